//! Listeners for clients, each with the address under which its clients reach it, since a
//! container's inner and outer networks differ. Knows no socket.

mod syntax;

pub(super) use syntax::{Endpoint, FileMode, Listeners};

use super::sentinel::pinned_database;
use super::{Config, ConfigError, LOOPBACK, Port, Server, machine};
use crate::limits;
use ::cluster::database::{Database, Numbering};
use ::cluster::node::ClientAddress;
use std::net::SocketAddr;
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
    /// Whether it has the option `local`.
    local: bool,
    /// Whether it has the option `replicated`.
    replicated: bool,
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
/// Precedes the registered name of a memcached listener, after any [`PROXY_MARK`].
const MEMCACHED_MARK: &str = "memcached:";
/// Follows the name of a listener with the option `local` in its registered name.
const LOCAL_MARK: &str = "+local";
/// Follows the name of a listener with the option `replicated` in its registered name.
const REPLICATED_MARK: &str = "+replicated";

/// Whether a registered listener accepts connections from proxies only.
pub fn is_proxy_listener(address: &ClientAddress) -> bool {
    address.listener.starts_with(PROXY_MARK)
}

/// Whether a registered listener speaks memcached's protocols, so that Redis clients cannot use it.
pub fn is_memcached_listener(address: &ClientAddress) -> bool {
    address.listener.trim_start_matches(PROXY_MARK).starts_with(MEMCACHED_MARK)
}

/// The [registered name](Listener::registered_name) of a registered listener. The option `proxy`
/// is not part of it, so that nodes can get that option one by one.
pub fn listener_name(address: &ClientAddress) -> &str {
    address.listener.trim_start_matches(PROXY_MARK).trim_start_matches(MEMCACHED_MARK)
}

/// Whether the listener with this [registered name](Listener::registered_name) speaks TLS.
pub fn is_tls_listener(registered_name: &str) -> bool {
    registered_name.contains(TLS_MARK)
}

/// Whether the listener with this [registered name](Listener::registered_name) is
/// [local](Listener::is_local).
pub fn is_local_listener(registered_name: &str) -> bool {
    registered_name.contains(LOCAL_MARK)
}

/// Whether the listener with this [registered name](Listener::registered_name) is
/// [replicated](Listener::is_replicated).
pub fn is_replicated_listener(registered_name: &str) -> bool {
    registered_name.contains(REPLICATED_MARK)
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
            local: false,
            replicated: false,
            setting,
            path: None,
        }
    }

    /// A Unix socket without options, unless the path is empty.
    fn on_path(name: &str, path: &Path, setting: &'static str) -> Option<Listener> {
        let plain = Listener::plain(name, SocketAddr::new(LOOPBACK, 0), setting);
        (!path.as_os_str().is_empty()).then(|| Listener { path: Some(path.into()), ..plain })
    }

    /// The setting that says where it listens.
    pub fn setting(&self) -> &'static str {
        self.setting
    }

    /// The path on which it listens, if it is a Unix socket.
    pub fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    /// Whether it serves reads from the replicas in this node's zone.
    pub fn is_local(&self) -> bool {
        self.local
    }

    /// Whether it is presented to clients as a replica, except on the primary of its database.
    pub fn is_replicated(&self) -> bool {
        self.replicated
    }

    /// The name by which nodes match their listeners. It includes TLS, `local`, `replicated` and
    /// the service, so that a listener never matches one that offers something else.
    pub fn registered_name(&self) -> String {
        let mut name = self.name.clone();
        let marks =
            [(self.tls, TLS_MARK), (self.local, LOCAL_MARK), (self.replicated, REPLICATED_MARK)];
        name.extend(marks.into_iter().filter_map(|(is_set, mark)| is_set.then_some(mark)));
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
        let proxy = if self.proxy { PROXY_MARK } else { "" };
        let memcached = if self.memcached { MEMCACHED_MARK } else { "" };
        let listener = format!("{proxy}{memcached}{}", self.registered_name());
        ClientAddress { listener, host, port, forward }
    }

    /// For a forwarding listener, the redirecting one among `all` that its cluster clients are sent
    /// to. Both must serve the same network, for which a further listener has to advertise the same
    /// host.
    pub fn partner<'a>(&self, all: &'a [Listener]) -> Option<&'a Listener> {
        let serves_slots = |it: &Listener| it.service == Service::Cluster && !it.memcached;
        let is_further = |it: &Listener| it.setting == "server.listeners";
        let shares_network = |it: &Listener| match is_further(self) {
            true => it.reached_at(0).0 == self.reached_at(0).0,
            false => !is_further(it),
        };
        let fits = |it: &&Listener| {
            serves_slots(it)
                && !it.forward
                && !it.replicated
                && (it.tls, it.local) == (self.tls, self.local)
                && (self.proxy || !it.proxy)
                && shares_network(it)
        };
        let partner = all.iter().filter(fits).min_by_key(|it| !is_further(it));
        partner.filter(|_| self.forward && serves_slots(self) && self.path.is_none())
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
            advertise,
            forward: name != MAIN,
            service,
            tls: self.is_tls(setting),
            ..Listener::plain(name, SocketAddr::new(server.bind, port), setting)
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
        all.extend(server.listeners.iter().filter(|it| it.path.is_none()).map(|it| {
            // These serve the main listener's network unless they name another.
            let follows_main = (it.local || it.replicated) && it.address.ip().is_unspecified();
            let advertise =
                if follows_main { or_main_host(&it.advertise) } else { it.advertise.clone() };
            Listener { advertise, ..it.clone() }
        }));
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

#[cfg(test)]
mod tests {
    use super::{Advertised, Listener, Service};
    use crate::config::Config;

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
        config.server.listeners = vec![Listener::parse("near 0.0.0.0:6390 local").unwrap()];
        assert_eq!(told(&config, 2, 6390), "near crab1 6390 false");
    }

    #[test]
    fn registered_names_tell_services_apart() {
        let mut config = Config::default();
        (config.cluster.enabled, config.server.sentinel_port) = (true, 26379);
        config.server.advertise = Advertised::parse("crab1:17001").unwrap();
        let custom = [
            "standalone 10.0.0.1:1",
            "billing 10.0.0.1:2 database 3",
            "near 10.0.0.1:3 local tls",
            "copies 10.0.0.1:4 database 3 replicated",
        ];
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
            "near+tls+local 10.0.0.1:3",
            "copies+replicated@3 10.0.0.1:4",
            "sentinel@sentinel crab1:26379",
            "standalone@16 crab1:7401",
        ]));
        config.server.listeners = vec![Listener::parse("standalone [::]:1 database 16").unwrap()];
        let error = config.check_listeners().unwrap_err().to_string();
        assert!(error.contains("server.standalone_port"), "{error}");
    }

    #[test]
    fn a_forwarding_listener_has_a_partner_on_its_own_network_with_its_own_transport() {
        let mut config = Config::default();
        config.server.advertise = Advertised::parse("crab1").unwrap();
        config.server.forward_advertise = Advertised::parse("balancer").unwrap();
        config.tls.port = 7601;
        let further = [
            ("outer 0.0.0.0:1 advertise localhost:1", None),
            ("plain 0.0.0.0:2 advertise localhost:2 forward", Some("outer")),
            ("inner 0.0.0.0:3 advertise crab1 forward", Some("")),
            ("secure 0.0.0.0:4 advertise crab1 forward tls", Some("+tls")),
            ("outer-tls 0.0.0.0:5 advertise localhost forward tls", None),
            ("elsewhere 0.0.0.0:6 advertise gateway forward", None),
            ("near 0.0.0.0:7 forward local", None),
            ("billing 0.0.0.0:8 advertise crab1 database 3", None),
            ("old 0.0.0.0:9 advertise crab1 memcached", None),
        ];
        config.server.listeners = further.map(|(text, _)| Listener::parse(text).unwrap()).into();
        let all = config.listeners(true);
        let partner = |listener: &Listener| listener.partner(&all).map(Listener::registered_name);
        assert_eq!([partner(&all[0]), partner(&all[1])], [None, Some(String::new())]);
        for (listener, (text, expected)) in all[2..].iter().zip(further) {
            assert_eq!(partner(listener).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn a_node_on_all_addresses_names_its_machine() {
        let mut config = Config::default();
        config.server.bind = "0.0.0.0".parse().unwrap();
        let (host, port) = config.listeners(false)[0].reached_at(1);
        assert!(!host.is_empty() && host != "0.0.0.0" && port == 1, "{host}");
    }
}
