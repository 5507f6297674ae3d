//! Listeners for clients, each with the address under which its clients reach it, since a
//! container's inner and outer networks differ. Knows no socket.

use super::cluster::{host_and_port, without_brackets};
use super::sentinel::pinned_database;
use super::value::{Expected, Kind, Raw, Setting, Words};
use super::{Config, ConfigError, LOOPBACK, Port, Server, machine};
use crate::limits;
use ::cluster::database::{Database, Numbering};
use ::cluster::node::ClientAddress;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

/// Address that MOVED and CLUSTER SLOTS announce for a listener. Missing parts are taken from where
/// it listens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Advertised {
    /// Name or IP address.
    host: String,
    /// `None`: the port on which it listens.
    port: Option<u16>,
}

/// A listener for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Listeners with the same name on different nodes serve the same network.
    pub name: String,
    /// Address on which it listens; port 0: any free one. Loopback and port 0 for a Unix socket.
    pub address: SocketAddr,
    /// Address under which clients reach it.
    pub advertise: Advertised,
    /// Whether its connections always forward commands for other nodes.
    pub forward: bool,
    /// What it offers.
    pub service: Service,
    /// Whether its connections speak memcached's protocols instead of RESP.
    pub memcached: bool,
    /// Whether its connections speak TLS.
    pub tls: bool,
    /// Whether its connections come from proxies and begin with a PROXY header.
    pub proxy: bool,
    /// The setting that says where it listens.
    setting: &'static str,
    /// Present for a Unix socket.
    path: Option<PathBuf>,
}

/// What a listener offers its clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Service {
    /// All databases under their own numbers.
    #[default]
    Cluster,
    /// What looks like a single Redis, with this pinned database as database 0.
    Standalone(Database),
    /// The commands of a Redis Sentinel, and no data.
    Sentinel,
}

impl Service {
    /// The service of a listener that a node has registered; see [`Listener::registered`].
    pub fn of(address: &ClientAddress) -> Service {
        match address.listener.split_once(SERVICE_MARK) {
            None => Service::Cluster,
            Some((_, suffix)) => {
                pinned_database(suffix).map_or(Service::Sentinel, Service::Standalone)
            }
        }
    }

    /// The numbers under which clients see the databases.
    pub fn numbering(self) -> Numbering {
        match self {
            Service::Standalone(zero) => Numbering { zero },
            Service::Cluster | Service::Sentinel => Numbering::default(),
        }
    }
}

/// How a connection handles a command for another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Routing {
    /// Redirect the client to that node.
    #[default]
    Redirect,
    /// Forward the command and return the reply.
    Forward,
}

/// How clients see the cluster: a part of section `cluster`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clients {
    /// How connections handle commands for other nodes by default.
    pub routing: Routing,
    /// Whether CLUSTER SLOTS includes replicas.
    pub announce_replicas: bool,
}

/// Name of the listener on `server.port`.
const MAIN: &str = "";
/// Name of the listener on `server.forward_port`.
const FORWARD: &str = "forward";
/// The setting of the standalone port.
const STANDALONE_PORT: &str = "server.standalone_port";
/// Separates name and service in a registered name. No configured name contains it.
const SERVICE_MARK: char = '@';
/// Follows the name of a TLS listener in its registered name. No configured name contains it.
const TLS_MARK: &str = "+tls";
/// Precedes the registered name of a listener with the option `proxy`. No configured name has it.
const PROXY_MARK: &str = "proxy:";
/// Precedes the path of a Unix socket in `server.listeners`. An absolute path does not need it.
const UNIX_PREFIX: &str = "unix:";

/// Whether a registered listener accepts connections from proxies only.
pub fn is_proxy_listener(address: &ClientAddress) -> bool {
    address.listener.starts_with(PROXY_MARK)
}

/// The [registered name](Listener::registered_name) of a registered listener. The option `proxy`
/// is not part of it, so that nodes can get that option one by one.
pub fn listener_name(address: &ClientAddress) -> &str {
    address.listener.strip_prefix(PROXY_MARK).unwrap_or(&address.listener)
}

/// Whether the listener with this [registered name](Listener::registered_name) speaks TLS.
pub fn is_tls_listener(registered_name: &str) -> bool {
    registered_name.contains(TLS_MARK)
}

impl Listener {
    /// The setting that says where it listens.
    pub fn setting(&self) -> &'static str {
        self.setting
    }

    /// The path on which it listens, if it is a Unix socket.
    pub fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    /// The name by which nodes match their listeners. It includes TLS and the service, so that a
    /// listener never matches one with the same name that offers something else.
    pub fn registered_name(&self) -> String {
        let name = format!("{}{}", self.name, if self.tls { TLS_MARK } else { "" });
        match self.service {
            Service::Cluster => name,
            Service::Standalone(database) => format!("{name}{SERVICE_MARK}{database}"),
            Service::Sentinel => format!("{name}{SERVICE_MARK}sentinel"),
        }
    }

    /// What other nodes learn about the listener when it is bound to `port`.
    pub fn registered(&self, port: u16) -> ClientAddress {
        let (host, port) = self.reached_at(port);
        // A node that finds no listener of the same name takes the first one with the same flag.
        // Without the flag that is never this one, since the listener of `server.port` comes first.
        let forward = self.forward && self.service == Service::Cluster;
        let mark = if self.proxy { PROXY_MARK } else { "" };
        ClientAddress { listener: format!("{mark}{}", self.registered_name()), host, port, forward }
    }

    /// The address advertised to clients when the listener is bound to `port`.
    pub fn reached_at(&self, port: u16) -> (String, u16) {
        let host = match (self.advertise.host.as_str(), self.address.ip()) {
            ("", ip) if ip.is_unspecified() => machine::host_name(),
            ("", ip) => ip.to_string(),
            (host, _) => host.to_owned(),
        };
        (host, self.advertise.port.unwrap_or(port))
    }
}

impl Config {
    /// All TCP listeners, beginning with that of `server.port`. The forwarding, Sentinel and
    /// standalone ports exist only in a cluster. The standalone port is last, so that it takes no
    /// other listener's port.
    pub fn listeners(&self, clustered: bool) -> Vec<Listener> {
        let server = &self.server;
        let at = |name: &str, setting, port, advertise, service| Listener {
            name: name.into(),
            address: SocketAddr::new(server.bind, port),
            advertise,
            forward: name != MAIN,
            service,
            memcached: false,
            tls: self.is_tls(setting),
            proxy: false,
            setting,
            path: None,
        };
        let is_on = |port| clustered && port != 0;
        let or_main_host = |own: &Advertised| match own.host.is_empty() {
            true => Advertised { host: server.advertise.host.clone(), port: None },
            false => own.clone(),
        };
        let advertise = server.advertise.clone();
        let mut all = vec![at(MAIN, "server.port", server.port, advertise, Service::Cluster)];
        if is_on(server.forward_port) {
            let (port, advertise) = (server.forward_port, server.forward_advertise.clone());
            all.push(at(FORWARD, "server.forward_port", port, advertise, Service::Cluster));
        }
        all.extend(server.listeners.iter().filter(|it| it.path.is_none()).cloned());
        if self.tls.port != 0 {
            let advertise = or_main_host(&self.tls.advertise);
            all.push(at(MAIN, "tls.port", self.tls.port, advertise, Service::Cluster));
        }
        if is_on(server.sentinel_port) {
            let (port, advertise) =
                (server.sentinel_port, or_main_host(&server.sentinel_advertise));
            all.push(at("sentinel", "server.sentinel_port", port, advertise, Service::Sentinel));
        }
        if is_on(server.standalone_port) {
            let advertise = or_main_host(&server.standalone_advertise);
            let service = Service::Standalone(Database::STANDALONE);
            all.push(at("standalone", STANDALONE_PORT, server.standalone_port, advertise, service));
        }
        all
    }

    /// The listeners on Unix sockets. In a cluster they forward, because their clients cannot
    /// follow a redirect.
    pub fn unix_sockets(&self, clustered: bool) -> Vec<Listener> {
        let Server { unix_socket, listeners, .. } = &self.server;
        let main = Listener::on_path(MAIN, unix_socket, "server.unix_socket");
        let others = listeners.iter().filter(|it| it.path.is_some()).cloned();
        let all = main.into_iter().chain(others);
        all.map(|it| Listener { forward: it.forward || clustered, ..it }).collect()
    }

    fn check_unix_sockets(&self) -> Result<(), ConfigError> {
        let sockets = self.unix_sockets(self.cluster.enabled);
        for (at, socket) in sockets.iter().enumerate() {
            let Some(path) = socket.path() else { continue };
            let max = limits::UNIX_SOCKET_PATH_BYTES_MAX;
            let fault = if path.as_os_str().len() > max {
                format!("is too long: the path of a Unix socket has at most {max} bytes")
            } else if sockets[..at].iter().any(|other| other.path == socket.path) {
                "is configured twice: give each Unix socket its own path".to_owned()
            } else {
                continue;
            };
            let reason = format!("{}: {} {fault}", socket.setting, path.display());
            return Err(ConfigError::Together { reason });
        }
        Ok(())
    }

    /// Whether the port with this setting speaks TLS.
    fn is_tls(&self, setting: &str) -> bool {
        match setting {
            "server.port" => self.tls.is_enabled_on(Port::Main),
            "server.forward_port" => self.tls.is_enabled_on(Port::Forward),
            "server.sentinel_port" => self.tls.is_enabled_on(Port::Sentinel),
            STANDALONE_PORT => self.tls.is_enabled_on(Port::Standalone),
            other => other == "tls.port",
        }
    }

    /// Whether this is the default standalone port, without which the node starts if it is in use.
    pub fn is_optional(&self, listener: &Listener) -> bool {
        listener.setting == STANDALONE_PORT
            && !self.given.has(STANDALONE_PORT)
            && self.server.standalone_port == Server::default().standalone_port
    }

    /// Checks that the listeners are consistent.
    pub(super) fn check_listeners(&self) -> Result<(), ConfigError> {
        let together = |reason| Err(ConfigError::Together { reason });
        let mut names = vec![MAIN, FORWARD];
        for Listener { name, .. } in &self.server.listeners {
            if names.contains(&name.as_str()) {
                return together(format!("duplicate listener name \"{name}\""));
            }
            names.push(name);
        }
        let all = self.listeners(self.cluster.enabled);
        for (at, listener) in all.iter().enumerate() {
            let name = listener.registered_name();
            if all[..at].iter().any(|other| other.registered_name() == name) {
                return together(format!(
                    "duplicate listener name \"{}\": rename it in server.listeners, or set {} to 0",
                    listener.name, listener.setting
                ));
            }
        }
        self.check_unix_sockets()
    }
}

/// Value type: `HOST`, `HOST:PORT` or nothing.
pub(super) struct Endpoint;
/// Value type: a list of listeners.
pub(super) struct Listeners;
/// Value type: the permission bits of a file, in octal.
pub(super) struct FileMode;

const ENDPOINT: &str = "a host, or host:port, such as \"cache1.example\" or \"127.0.0.1:7001\"";
const FILE_MODE: &str = "a string with octal permissions up to \"777\", such as \"770\"";
const LISTENER: &str = "strings such as \"outer 0.0.0.0:17001 advertise localhost:17001\" (name, \
    address and port; optionally advertise and host:port; optionally one of forward, sentinel, \
    or database and a number from 1 to 16; optionally memcached, except with sentinel; \
    optionally tls; optionally proxy) or \"local /run/crabcache/local.sock\" (a Unix socket takes \
    only the options forward, database and memcached)";

/// Whether the text can be announced as a host name or address.
fn is_host(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-._:".contains(c);
    !text.is_empty() && text.len() <= limits::HOST_BYTES_MAX && text.chars().all(plain)
}

impl Advertised {
    fn parse(text: &str) -> Option<Advertised> {
        let bare = |host: &str, port| {
            let host = without_brackets(host);
            is_host(host).then(|| Advertised { host: host.into(), port })
        };
        // An IPv6 address contains colons itself.
        let alone = without_brackets(text);
        if text.is_empty() || alone.parse::<IpAddr>().is_ok() {
            return Some(Advertised { host: alone.into(), port: None });
        }
        match text.rsplit_once(':') {
            Some((host, port)) => bare(host, Some(port.parse().ok().filter(|port| *port > 0)?)),
            None => bare(text, None),
        }
    }
}

impl fmt::Display for Advertised {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) => f.write_str(&host_and_port(&self.host, port)),
            None => f.write_str(&self.host),
        }
    }
}

impl Listener {
    /// A TCP listener without options.
    fn plain(name: &str, address: SocketAddr, setting: &'static str) -> Listener {
        Listener {
            name: name.into(),
            address,
            advertise: Advertised::default(),
            forward: false,
            service: Service::Cluster,
            memcached: false,
            tls: false,
            proxy: false,
            setting,
            path: None,
        }
    }

    /// A Unix socket without options, unless the path is empty.
    fn on_path(name: &str, path: &Path, setting: &'static str) -> Option<Listener> {
        let plain = Listener::plain(name, SocketAddr::new(LOOPBACK, 0), setting);
        (!path.as_os_str().is_empty()).then(|| Listener { path: Some(path.into()), ..plain })
    }

    fn parse(text: &str) -> Option<Listener> {
        let mut words = text.split_ascii_whitespace();
        let name = words.next().filter(|name| {
            let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
            name.len() <= limits::LISTENER_NAME_BYTES_MAX && name.chars().all(plain)
        })?;
        let (place, setting) = (words.next()?, "server.listeners");
        let path = place.strip_prefix(UNIX_PREFIX).or(place.starts_with('/').then_some(place));
        let mut listener = match path {
            Some(path) if path.contains(char::is_control) => return None,
            Some(path) => Listener::on_path(name, Path::new(path), setting)?,
            None => Listener::plain(name, place.parse().ok()?, setting),
        };
        while let Some(word) = words.next() {
            let is_plain = listener.service == Service::Cluster;
            match word {
                "sentinel" | "advertise" | "tls" | "proxy" if path.is_some() => return None,
                "database" if is_plain => {
                    listener.service = Service::Standalone(pinned_database(words.next()?)?);
                }
                "sentinel" if is_plain => listener.service = Service::Sentinel,
                "advertise" => listener.advertise = Advertised::parse(words.next()?)?,
                "forward" => listener.forward = true,
                "memcached" => listener.memcached = true,
                "tls" => listener.tls = true,
                "proxy" => listener.proxy = true,
                _ => return None,
            }
        }
        listener.forward |= listener.service != Service::Cluster || listener.memcached;
        (!listener.memcached || listener.service != Service::Sentinel).then_some(listener)
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.path {
            Some(path) if path.is_absolute() => write!(f, "{} {}", self.name, path.display()),
            Some(path) => write!(f, "{} {UNIX_PREFIX}{}", self.name, path.display()),
            None => write!(f, "{} {}", self.name, self.address),
        }?;
        if self.advertise != Advertised::default() {
            write!(f, " advertise {}", self.advertise)?;
        }
        match self.service {
            Service::Cluster if self.forward && !self.memcached => f.write_str(" forward"),
            Service::Cluster => Ok(()),
            Service::Standalone(database) => write!(f, " database {database}"),
            Service::Sentinel => f.write_str(" sentinel"),
        }?;
        f.write_str(if self.memcached { " memcached" } else { "" })?;
        f.write_str(if self.tls { " tls" } else { "" })?;
        f.write_str(if self.proxy { " proxy" } else { "" })
    }
}

impl Kind<Advertised> for Endpoint {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Advertised, Expected> {
        let Raw::Text(text) = raw else { return Err(ENDPOINT.into()) };
        Advertised::parse(text.trim()).ok_or_else(|| ENDPOINT.into())
    }

    fn show(value: &Advertised) -> Setting {
        Setting::Text(value.to_string())
    }
}

impl Kind<Vec<Listener>> for Listeners {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Vec<Listener>, Expected> {
        let list = raw.list().ok_or(LISTENER)?;
        if list.len() > limits::LISTENERS_MAX {
            return Err(format!("at most {} {LISTENER}", limits::LISTENERS_MAX));
        }
        let parsed: Option<Vec<_>> = list.iter().map(|text| Listener::parse(text)).collect();
        parsed.ok_or_else(|| LISTENER.into())
    }

    fn show(value: &Vec<Listener>) -> Setting {
        Setting::List(value.iter().map(Listener::to_string).collect())
    }
}

impl Kind<u32> for FileMode {
    type Bound = ();

    /// A TOML integer is refused, because 504 could have been written as 0o770.
    fn read(raw: &Raw, (): ()) -> Result<u32, Expected> {
        let Raw::Text(text) = raw else { return Err(FILE_MODE.into()) };
        let mode = u32::from_str_radix(text.trim(), 8).ok();
        mode.filter(|mode| *mode <= 0o777).ok_or_else(|| FILE_MODE.into())
    }

    fn show(value: &u32) -> Setting {
        Setting::Text(format!("{value:o}"))
    }
}

impl Words for Routing {
    const WORDS: &'static [(&'static str, Routing)] =
        &[("redirect", Routing::Redirect), ("forward", Routing::Forward)];
}

#[cfg(test)]
mod tests {
    use super::{Advertised, Listener, Service};
    use crate::config::Config;

    fn shown(text: &str) -> Option<String> {
        Listener::parse(text).map(|listener| listener.to_string())
    }

    #[test]
    fn listeners_are_shown_as_they_are_written() {
        for text in [
            "outer 0.0.0.0:17001",
            "outer [::]:0 advertise localhost:17001",
            "plain 127.0.0.1:7201 advertise 10.0.0.1 forward",
            "six [::1]:7201 advertise [fe80::1]:80",
            "billing 0.0.0.0:6380 database 3",
            "watch 0.0.0.0:26379 advertise localhost sentinel",
            "balanced 0.0.0.0:7601 forward tls proxy",
            "jobs /run/crabcache/jobs.sock database 3",
            "mc unix:mc.sock memcached",
        ] {
            assert_eq!(shown(text).as_deref(), Some(text));
        }
        assert_eq!(shown("a unix:"), None);
        for text in ["", "outer", "outer 7001", "out;er 1.2.3.4:1", "a 1.2.3.4:1 advertise"] {
            assert_eq!(shown(text), None, "{text}");
        }
        for options in ["database", "database 0", "database 17", "database 1 sentinel"] {
            assert_eq!(shown(&format!("a 1.2.3.4:1 {options}")), None, "{options}");
        }
        for text in ["fd00::4", "[fd00::4]"] {
            assert_eq!(Advertised::parse(text).unwrap().to_string(), "fd00::4");
        }
        for text in ["a b", "host:0", "host:x", ":7001", "a\"b"] {
            assert_eq!(Advertised::parse(text), None, "{text}");
        }
    }

    #[test]
    fn clients_are_told_what_they_can_reach() {
        let mut config = Config::default();
        let told = |config: &Config, i: usize, port| {
            let listener = &config.listeners(true)[i];
            let (host, port) = listener.reached_at(port);
            format!("{} {host} {port} {}", listener.name, listener.forward)
        };
        assert_eq!(told(&config, 0, 7001), " 127.0.0.1 7001 false");
        assert_eq!(told(&config, 1, 7201), "forward 127.0.0.1 7201 true");
        assert_eq!(config.listeners(false).len(), 1);
        config.server.advertise = Advertised::parse("crab1").unwrap();
        config.server.listeners =
            vec![Listener::parse("outer 0.0.0.0:0 advertise localhost:17001").unwrap()];
        assert_eq!(told(&config, 0, 7001), " crab1 7001 false");
        assert_eq!(told(&config, 2, 4711), "outer localhost 17001 false");
    }

    #[test]
    fn registered_names_tell_services_apart() {
        let mut config = Config::default();
        (config.cluster.enabled, config.server.sentinel_port) = (true, 26379);
        config.server.advertise = Advertised::parse("crab1:17001").unwrap();
        let custom = ["standalone 10.0.0.1:1", "billing 10.0.0.1:2 database 3"];
        config.server.listeners = custom.map(|text| Listener::parse(text).unwrap()).into();
        assert!(config.check_listeners().is_ok());
        let shown = |listener: &Listener| {
            let address = listener.registered(listener.address.port());
            assert_eq!(Service::of(&address), listener.service);
            format!("{} {}:{}", address.listener, address.host, address.port)
        };
        assert!(config.listeners(true)[2..].iter().map(shown).eq([
            "standalone 10.0.0.1:1",
            "billing@3 10.0.0.1:2",
            "sentinel@sentinel crab1:26379",
            "standalone@16 crab1:7401",
        ]));
        config.server.listeners = vec![Listener::parse("standalone [::]:1 database 16").unwrap()];
        let error = config.check_listeners().unwrap_err().to_string();
        assert!(error.contains("server.standalone_port"), "{error}");
    }

    #[test]
    fn a_node_on_all_addresses_names_its_machine() {
        let mut config = Config::default();
        config.server.bind = "0.0.0.0".parse().unwrap();
        let (host, port) = config.listeners(false)[0].reached_at(1);
        assert!(!host.is_empty() && host != "0.0.0.0" && port == 1, "{host}");
    }
}
