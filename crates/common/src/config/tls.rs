//! Section `tls`: TLS for clients. Connections between nodes use the certificates of `cluster`.

use super::value::{Expected, Kind, Raw, Setting, Word, Words};
use super::{Advertised, Config, ConfigError};
use std::path::PathBuf;

/// TLS for clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// Port that serves like `server.port`, with TLS; 0: none.
    pub port: u16,
    /// Address under which clients reach that port.
    pub advertise: Advertised,
    /// The other ports that speak TLS instead of plain text.
    pub enable_on: Vec<Port>,
    /// File with the node's certificate chain.
    pub cert: PathBuf,
    /// File with its private key.
    pub key: PathBuf,
    /// File with the authorities that sign client certificates.
    pub ca: PathBuf,
    /// Whether clients present a certificate.
    pub clients: ClientCertificates,
    /// Which name in a client's certificate selects its user.
    pub users: CertificateUsers,
}

/// A port that has a setting of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// `server.port`.
    Main,
    /// `server.forward_port`.
    Forward,
    /// `server.standalone_port`.
    Standalone,
    /// `server.sentinel_port`.
    Sentinel,
    /// `http.port`.
    Http,
    /// `api.port`.
    Api,
}

/// Whether clients present a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientCertificates {
    /// They are not asked for one.
    #[default]
    None,
    /// They may, and it must then be valid.
    Optional,
    /// They must.
    Required,
}

/// Which name in a client's certificate selects its user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CertificateUsers {
    /// None: a certificate logs nobody in.
    #[default]
    Off,
    /// The common name of the subject.
    CommonName,
    /// A URI among the subject's alternative names.
    Uri,
}

impl Tls {
    /// Whether this port speaks TLS.
    pub fn is_enabled_on(&self, port: Port) -> bool {
        self.enable_on.contains(&port)
    }
}

impl Config {
    /// Whether any port is set to speak TLS.
    pub fn uses_tls(&self) -> bool {
        let has_listener = self.server.listeners.iter().any(|listener| listener.tls);
        self.tls.port != 0 || !self.tls.enable_on.is_empty() || has_listener
    }

    /// Checks that the settings of TLS are complete and consistent.
    pub(super) fn check_tls(&self) -> Result<(), ConfigError> {
        let tls = &self.tls;
        let is_unset = |path: &PathBuf| path.as_os_str().is_empty();
        let verifies = tls.clients != ClientCertificates::None;
        let reason = if !self.uses_tls() {
            return Ok(());
        } else if is_unset(&tls.cert) || is_unset(&tls.key) {
            "TLS needs a certificate and its private key: set tls.cert and tls.key"
        } else if verifies && is_unset(&tls.ca) {
            "tls.clients needs tls.ca, the authority that signs the clients' certificates"
        } else if !verifies && tls.users != CertificateUsers::Off {
            "tls.users needs client certificates: set tls.clients to \"optional\" or \"required\""
        } else if tls.port != 0 && tls.is_enabled_on(Port::Main) {
            "tls.enable_on has \"main\", so server.port speaks TLS already: set tls.port to 0"
        } else if tls.cert == self.cluster.cert {
            "tls.cert must differ from cluster.cert: clients would need the cluster's ca.crt, \
             which must stay private"
        } else {
            return Ok(());
        };
        Err(ConfigError::Together { reason: reason.into() })
    }
}

impl Words for Port {
    const WORDS: &'static [(&'static str, Port)] = &[
        ("main", Port::Main),
        ("forward", Port::Forward),
        ("standalone", Port::Standalone),
        ("sentinel", Port::Sentinel),
        ("http", Port::Http),
        ("api", Port::Api),
    ];
}

impl Words for ClientCertificates {
    const WORDS: &'static [(&'static str, ClientCertificates)] = &[
        ("none", ClientCertificates::None),
        ("optional", ClientCertificates::Optional),
        ("required", ClientCertificates::Required),
    ];
}

impl Words for CertificateUsers {
    const WORDS: &'static [(&'static str, CertificateUsers)] = &[
        ("off", CertificateUsers::Off),
        ("cn", CertificateUsers::CommonName),
        ("uri", CertificateUsers::Uri),
    ];
}

/// Value type: a list of ports by name.
pub(super) struct Ports;

impl Kind<Vec<Port>> for Ports {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Vec<Port>, Expected> {
        let read = |name| {
            <Word as Kind<Port>>::read(&Raw::Text(name), ())
                .map_err(|names| format!("a list in which each entry is {names}"))
        };
        raw.list()
            .ok_or("a list such as [\"standalone\", \"http\"]")?
            .into_iter()
            .map(read)
            .collect()
    }

    fn show(value: &Vec<Port>) -> Setting {
        Setting::List(value.iter().map(|port| <Word as Kind<Port>>::show(port).plain()).collect())
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    fn load(sets: &[&str]) -> Result<Config, String> {
        let sets: Vec<String> = sets.iter().map(|set| (*set).to_owned()).collect();
        Config::load(None, std::iter::empty(), &sets).map_err(|error| error.to_string())
    }

    #[test]
    fn incomplete_settings_are_refused() {
        let complete = ["tls.port=7501", "tls.cert=a", "tls.key=b"];
        assert!(load(&complete).is_ok());
        for (set, reason) in [
            ("tls.key=", "set tls.cert and tls.key"),
            ("tls.clients=optional", "needs tls.ca"),
            ("tls.users=cn", "needs client certificates"),
            ("tls.enable_on=main", "set tls.port to 0"),
            ("tls.enable_on=http,dashboard", "each entry is one of \"main\""),
            ("cluster.cert=a", "must differ from cluster.cert"),
        ] {
            let error = load(&[&complete[..], &[set]].concat()).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn tls_listeners_never_match_plain_ones() {
        let config = load(&[
            "tls.port=7501",
            "tls.cert=a",
            "tls.key=b",
            "tls.enable_on=standalone",
            "server.listeners=outer 127.0.0.1:1 tls forward",
        ]);
        let listeners = config.unwrap().listeners(true);
        let names: Vec<String> = listeners.iter().map(|it| it.registered_name()).collect();
        assert_eq!(names, ["", "forward", "outer+tls", "+tls", "standalone+tls@16"]);
    }
}
