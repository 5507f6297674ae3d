//! Writes the settings and the certificate of a new node. Knows no running node.

use crate::cli::client::CallError;
use crate::config::{Config, Secret, Sentinel};
use crate::security::{
    Authority, CA_CERT, Identity, JOIN_TOKEN, JoinToken, NODE_CERT, NODE_KEY, NodeName, is_written,
};
use ::cluster::node::NodeId;
use std::fmt::Write;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Name of the settings file.
pub(in crate::cli) const NODE_FILE: &str = "crabcache.toml";

/// Names and values of section `tls`, except the port.
pub(in crate::cli) type TlsSettings = Vec<(&'static str, String)>;

/// A node that does not exist yet.
#[derive(Clone, Debug)]
pub(in crate::cli) struct NewNode {
    pub(in crate::cli) id: NodeId,
    /// Host under which others reach it.
    pub(in crate::cli) host: String,
    /// Address that it listens on.
    pub(in crate::cli) bind: IpAddr,
    pub(in crate::cli) ports: Ports,
    /// Empty if it has no certificate for clients.
    pub(in crate::cli) tls: TlsSettings,
    /// Names and values of section `guard`.
    pub(in crate::cli) guard: Vec<(&'static str, String)>,
    /// A token for its clients, if the cluster uses tokens.
    pub(in crate::cli) clients_token: Option<Secret>,
    /// Whether it refuses to listen on other addresses than loopback without tokens
    /// (`server.protected`).
    pub(in crate::cli) protected: bool,
    /// The names that its Sentinel port knows, and whether that port needs a token.
    pub(in crate::cli) sentinel: Sentinel,
    pub(in crate::cli) seeds: Vec<String>,
    pub(in crate::cli) zone: String,
    /// Memory limit; `None`: chosen by the node.
    pub(in crate::cli) max_memory: Option<String>,
    pub(in crate::cli) factor: Option<u32>,
    /// `wal.policy`, if the node stores data on disk.
    pub(in crate::cli) policy: Option<String>,
    /// One-time token to join an existing cluster.
    pub(in crate::cli) token: Option<JoinToken>,
}

/// Ports of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) struct Ports {
    pub(in crate::cli) clients: u16,
    pub(in crate::cli) forward: u16,
    /// 0: none.
    pub(in crate::cli) standalone: u16,
    /// 0: none.
    pub(in crate::cli) sentinel: u16,
    /// 0: none.
    pub(in crate::cli) tls: u16,
    /// 0: none. Only a demo has it.
    pub(in crate::cli) memcached: u16,
    pub(in crate::cli) control: u16,
    pub(in crate::cli) data: u16,
    pub(in crate::cli) http: u16,
    /// The REST API; 0: none. Only a demo has it.
    pub(in crate::cli) api: u16,
}

impl Ports {
    /// The default ports, for a node on a machine of its own.
    pub(in crate::cli) const USUAL: Ports = Ports {
        clients: 7001,
        forward: 7201,
        standalone: 7401,
        sentinel: 26379,
        tls: 0,
        memcached: 0,
        control: 7101,
        data: 7301,
        http: 9090,
        api: 0,
    };

    /// Ports of node `i` of several on one machine; `None` if they would exceed 65535.
    pub(in crate::cli) fn of(base: u16, i: u64) -> Option<Ports> {
        let port = |offset: u16| {
            let port = u64::from(base) + u64::from(offset) + i;
            u16::try_from(port).ok()
        };
        Some(Ports {
            clients: port(0)?,
            forward: port(200)?,
            standalone: port(400)?,
            sentinel: port(500)?,
            tls: port(600)?,
            memcached: port(700)?,
            control: port(100)?,
            data: port(300)?,
            http: port(2089)?,
            api: port(800)?,
        })
    }

    /// The required ports of a node, with their purpose, and whether they use UDP.
    pub(in crate::cli) fn required(self) -> impl Iterator<Item = (&'static str, u16, bool)> {
        let all = [
            ("clients", self.clients, false),
            ("forwarding", self.forward, false),
            ("TLS clients", self.tls, false),
            ("control", self.control, true),
            ("data", self.data, true),
        ];
        all.into_iter().filter(|(_, port, _)| *port != 0)
    }
}

/// A section with these names and values; nothing without any.
fn section(title: &str, settings: &[(&str, String)]) -> String {
    let line =
        |(name, value): &(&str, String)| format!("{name} = {}\n", toml::Value::from(&**value));
    let lines: String = settings.iter().map(line).collect();
    if lines.is_empty() { lines } else { format!("\n[{title}]\n{lines}") }
}

impl NewNode {
    /// Creates the folder, the certificate and the settings, unless they exist, and replaces an
    /// earlier token. Returns the path of the settings.
    pub(in crate::cli) fn write(
        &self,
        authority: &Authority,
        dir: &Path,
    ) -> Result<PathBuf, CallError> {
        let dir = std::path::absolute(dir).map_err(|error| failed(dir, &error))?;
        let issued = authority.issue_missing(self.id, &dir);
        issued.map_err(|error| CallError::Other(error.to_string()))?;
        if let Some(token) = &self.token {
            token.save(&dir).map_err(|error| CallError::Other(error.to_string()))?;
        }
        let path = dir.join(NODE_FILE);
        if !path.exists() {
            // It may contain a token.
            let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
            let written = file.and_then(|mut file| file.write_all(self.toml(&dir).as_bytes()));
            written.map_err(|error| failed(&path, &error))?;
        }
        Ok(path)
    }

    /// Explains how existing files in the folder contradict this node, if they do:
    /// [`NewNode::write`] would keep them.
    pub(in crate::cli) fn differs(
        &self,
        authority: &Authority,
        dir: &Path,
    ) -> Result<Option<String>, CallError> {
        let own = NodeName { node: self.id, cluster: authority.cluster() };
        if let Some(found) = certified(dir)?.filter(|found| *found != own) {
            let (node, cluster) = (found.node.number(), found.cluster);
            return Ok(Some(format!("has the certificate of node {node} of cluster {cluster}")));
        }
        let path = dir.join(NODE_FILE);
        if !path.exists() {
            return Ok(None);
        }
        let config = Config::load(Some(&path), std::iter::empty(), &[]);
        Ok(self.differs_from(&config.map_err(|error| CallError::Other(error.to_string()))?))
    }

    /// Compares what other nodes depend on; operators may change the rest.
    fn differs_from(&self, found: &Config) -> Option<String> {
        let (server, cluster, ports) = (&found.server, &found.cluster, self.ports);
        if self.clients_token.is_some() && server.tokens.is_empty() {
            return Some("has no server.tokens, but clients of this cluster need one".into());
        }
        let texts = [
            ("cluster.advertise", cluster.host(), &self.host),
            ("cluster.zone", cluster.zone.clone(), &self.zone),
        ];
        let numbers = [
            ("server.port", server.port, ports.clients),
            ("server.forward_port", server.forward_port, ports.forward),
            ("cluster.port", cluster.port, ports.control),
            ("cluster.data_port", cluster.data_port, ports.data),
        ];
        let texts =
            texts.iter().map(|(name, is, asked)| (*name, format!("{is:?}"), format!("{asked:?}")));
        let numbers =
            numbers.iter().map(|(name, is, asked)| (*name, is.to_string(), asked.to_string()));
        let (name, is, asked) = texts.chain(numbers).find(|(_, is, asked)| is != asked)?;
        Some(format!("has {name} = {is}, but {asked} was requested"))
    }

    /// The settings as TOML, with all paths in `dir`.
    fn toml(&self, dir: &Path) -> String {
        let quoted = |text: &str| toml::Value::from(text).to_string();
        let file = |name: &str| quoted(&dir.join(name).display().to_string());
        let (bind, host) = (quoted(&self.bind.to_string()), quoted(&self.host));
        let ports = self.ports;
        let seeds: Vec<String> = self.seeds.iter().map(|seed| quoted(seed)).collect();
        let mut text = format!("# Node {} of a cluster.\n\n[server]\n", self.id.number());
        let _ = writeln!(text, "bind = {bind}\nport = {}\nadvertise = {host}", ports.clients);
        let _ = writeln!(text, "forward_port = {}\nforward_advertise = {host}", ports.forward);
        let _ = writeln!(text, "standalone_port = {}", ports.standalone);
        let _ = writeln!(text, "sentinel_port = {}", ports.sentinel);
        if let Some(token) = &self.clients_token {
            let _ = writeln!(text, "tokens = [{}]", quoted(token.expose()));
        }
        if !self.protected {
            let _ = writeln!(text, "protected = false");
        }
        if self.sentinel != Sentinel::default() {
            let Sentinel { masters, require_auth } = &self.sentinel;
            let masters: Vec<String> = masters.iter().map(|one| quoted(&one.to_string())).collect();
            let _ = writeln!(text, "\n[sentinel]\nmasters = [{}]", masters.join(", "));
            let _ = writeln!(text, "require_auth = {require_auth}");
        }
        if !self.tls.is_empty() {
            let _ = writeln!(text, "\n[tls]\nport = {}", ports.tls);
            for (name, value) in &self.tls {
                let value = match *name {
                    "enable_on" => toml::Value::from(value.split(',').collect::<Vec<_>>()),
                    _ => toml::Value::from(value.as_str()),
                };
                let _ = writeln!(text, "{name} = {value}");
            }
        }
        text += &section("guard", &self.guard);
        let _ = writeln!(text, "\n[http]\nport = {}", ports.http);
        if let Some(most) = &self.max_memory {
            let _ = writeln!(text, "\n[memory]\nmax_memory = {}", quoted(most));
        }
        let _ = writeln!(text, "\n[data]\ndir = {}", file("data"));
        if let Some(policy) = &self.policy {
            let _ = writeln!(text, "\n[wal]\npolicy = {}", quoted(policy));
        }
        let _ = writeln!(text, "\n[cluster]\nenabled = true\nbind = {bind}\nadvertise = {host}");
        let _ = writeln!(text, "port = {}\ndata_port = {}", ports.control, ports.data);
        let _ = writeln!(text, "seeds = [{}]", seeds.join(", "));
        if !self.zone.is_empty() {
            let _ = writeln!(text, "zone = {}", quoted(&self.zone));
        }
        if let Some(factor) = self.factor {
            let _ = writeln!(text, "replication_factor = {factor}");
        }
        // A token may be added later.
        let files =
            [("ca", CA_CERT), ("cert", NODE_CERT), ("key", NODE_KEY), ("join_token", JOIN_TOKEN)];
        for (key, name) in files {
            let _ = writeln!(text, "{key} = {}", file(name));
        }
        text
    }
}

/// The name in the folder's certificate, if there is one.
pub(super) fn certified(dir: &Path) -> Result<Option<NodeName>, CallError> {
    // An empty file is left from an interrupted write, and is written again.
    if !is_written(&dir.join(NODE_CERT)) {
        return Ok(None);
    }
    let [ca, cert, key] = [CA_CERT, NODE_CERT, NODE_KEY].map(|name| dir.join(name));
    let found = Identity::load(&ca, &cert, &key).map(|identity| identity.name());
    found.map(Some).map_err(|error| CallError::Other(error.to_string()))
}

/// Reports a failed file operation.
pub(in crate::cli) fn failed(path: &Path, error: &io::Error) -> CallError {
    CallError::Other(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::{NewNode, Ports};
    use crate::config::{Config, Secret, Sentinel};
    use crate::security::JoinToken;
    use ::cluster::node::NodeId;
    use std::net::Ipv4Addr;
    use std::path::Path;

    #[test]
    fn the_file_is_one_that_a_node_takes() {
        let node = NewNode {
            id: NodeId::new(4).unwrap(),
            host: "127.0.0.1".into(),
            bind: Ipv4Addr::LOCALHOST.into(),
            clients_token: Some(Secret::new("a \"b\"")),
            protected: false,
            tls: Vec::new(),
            guard: Vec::new(),
            ports: Ports::of(7000, 4).unwrap(),
            sentinel: Sentinel { require_auth: false, ..Sentinel::default() },
            seeds: vec!["127.0.0.1:7101".into(), "127.0.0.1:7102".into()],
            zone: "a".into(),
            max_memory: Some("256MiB".into()),
            factor: Some(2),
            policy: Some("async".into()),
            token: Some(JoinToken::new().unwrap()),
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), node.toml(Path::new("/a b"))).unwrap();
        let config = Config::load(Some(file.path()), std::iter::empty(), &[]).unwrap();
        assert!(config.cluster.enabled && !config.server.protected);
        assert_eq!(config.server.tokens, [Secret::new("a \"b\"")]);
        assert_eq!(node.differs_from(&config), None);
        let elsewhere = NewNode { host: "10.0.0.4".into(), ..node.clone() };
        let told = "has cluster.advertise = \"127.0.0.1\", but \"10.0.0.4\" was requested";
        assert_eq!(elsewhere.differs_from(&config).as_deref(), Some(told));
        assert_eq!(config.cluster.seeds, node.seeds);
        assert_eq!(config.cluster.key, Path::new("/a b/node.key"));
        assert_eq!(config.cluster.join_token, Path::new("/a b/join.token"));
        assert_eq!((config.server.port, config.cluster.port), (7004, 7104));
        assert_eq!(config.cluster.data_port, 7304);
        assert_eq!((config.server.standalone_port, config.server.sentinel_port), (7404, 7504));
        assert_eq!(config.sentinel, node.sentinel);
        assert_eq!((config.http.port, config.memory.max_bytes()), (9093, Some(256 << 20)));
    }

    #[test]
    fn ports_have_an_end() {
        assert!(Ports::of(65000, 1).is_none());
        assert_eq!(Ports::of(7000, 1).unwrap().http, 9090);
    }
}
