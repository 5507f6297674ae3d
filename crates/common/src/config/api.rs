//! Section `api`: the REST API for applications.

use super::value::{Expected, Kind, Raw, Setting};
use super::{Config, ConfigError, LOOPBACK};
use crate::limits::api::CONNECTIONS_DEFAULT;
use std::net::IpAddr;

/// The REST API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Api {
    /// Address to listen on.
    pub bind: IpAddr,
    /// Port to listen on; 0: do not listen.
    pub port: u16,
    /// The origins whose web pages may use the API, in lower case.
    pub origins: Vec<String>,
    /// Most connections at a time.
    pub max_connections: usize,
}

impl Default for Api {
    fn default() -> Api {
        Api { bind: LOOPBACK, port: 0, origins: Vec::new(), max_connections: CONNECTIONS_DEFAULT }
    }
}

impl Config {
    /// Checks that the API does not share the operators' port.
    pub(super) fn check_api(&self) -> Result<(), ConfigError> {
        if self.api.port == 0 || self.api.port != self.http.port {
            return Ok(());
        }
        let reason = "api.port must differ from http.port, which is for operators".into();
        Err(ConfigError::Together { reason })
    }
}

/// Value type: a list of web origins.
pub(super) struct Origins;

const ORIGINS: &str = "a list of origins such as \"https://app.example\" or \
                       \"http://localhost:3000\", without paths or wildcards";

impl Kind<Vec<String>> for Origins {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Vec<String>, Expected> {
        let read = |text: String| parse(&text).ok_or_else(|| ORIGINS.into());
        raw.list().ok_or(ORIGINS)?.into_iter().map(read).collect()
    }

    fn show(value: &Vec<String>) -> Setting {
        Setting::List(value.clone())
    }
}

/// An origin as browsers send it: in lower case, and without the scheme's default port.
fn parse(text: &str) -> Option<String> {
    let text = text.to_ascii_lowercase();
    let (scheme, host) = text.split_once("://")?;
    let host = match scheme {
        "http" => host.strip_suffix(":80").unwrap_or(host),
        "https" => host.strip_suffix(":443").unwrap_or(host),
        _ => host,
    };
    let is_plain = |part: &str, signs: &str| {
        !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
    };
    (is_plain(scheme, "+-.") && is_plain(host, "-._:[]")).then(|| format!("{scheme}://{host}"))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn origins_are_exact() {
        assert_eq!(parse("HTTPS://App.example:443").as_deref(), Some("https://app.example"));
        assert_eq!(parse("http://[::1]:3000").as_deref(), Some("http://[::1]:3000"));
        for wrong in ["*", "null", "app.example", "https://*.example", "https://a.example/"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
