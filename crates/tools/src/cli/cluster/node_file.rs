//! Writes the settings and the certificate of a new node. It contacts no running node.

use super::other;
use super::ports::NodePorts;
use super::tls_ca::{Issued, SERVER_CERT, SERVER_KEY, TlsCa};
use crate::cli::client::CallError;
use ::cluster::node::NodeId;
use crabcache_common::config::shared::StoredCopy;
use crabcache_common::config::{Config, KEYS, Setting, replace_file, text};
use crabcache_common::folder;
use crabcache_common::security::{
    Authority, CA_CERT, Identity, JOIN_TOKEN, JoinToken, NODE_CERT, NODE_KEY, NodeName, is_written,
    replace_keeping_owner,
};
use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::fs::DirBuilder;
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Name of the settings file.
pub(in crate::cli) const NODE_FILE: &str = "crabcache.toml";
/// Name of the data directory in a node's directory.
const DATA: &str = "data";
/// Starts a path in the node's directory, wherever that is moved.
pub(super) const OWN_DIRECTORY: &str = "${config_dir}/";

/// Settings that identify one node, so that two nodes never get the same value.
pub(super) const IDENTITY: &[&str] = &[
    "server.advertise",
    "server.forward_advertise",
    "server.standalone_advertise",
    "server.sentinel_advertise",
    "tls.advertise",
    "cluster.enabled",
    "cluster.advertise",
    "cluster.seeds",
    "cluster.zone",
    "cluster.join_token",
    "cluster.ca",
    "cluster.cert",
    "cluster.key",
];
/// Settings that define who may log in. A running cluster keeps its users in Raft.
pub(super) const LOGINS: &[&str] = &[
    "server.tokens",
    "server.requirepass",
    "server.users",
    "server.acl_file",
    "server.reset_default_user",
];
/// Paths that a node writes to, so that nodes on one host cannot share them.
pub(super) const WRITTEN_PATHS: &[&str] = &["data.dir", "server.unix_socket", "guard.audit_file"];

/// A node that does not exist yet.
pub(in crate::cli) struct NewNode {
    pub(in crate::cli) id: NodeId,
    /// Host under which others reach it.
    pub(super) host: String,
    /// The content of its file, with values as they follow `--set name=`.
    settings: BTreeMap<&'static str, String>,
    /// Its certificate for clients, if that belongs in its directory.
    server_certificate: Option<Issued>,
    /// One-time token to join an existing cluster.
    pub(in crate::cli) token: Option<JoinToken>,
    /// The shared settings with which it starts. It sizes its shards and buffers by them before it
    /// hears from its cluster.
    pub(super) shared: StoredCopy,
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
    /// The REST API; 0: none.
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

    /// The highest `i` for which the ports of [`Ports::of`] do not overlap.
    pub(super) const NODES_MAX: usize = 100;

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

    /// The ports that have a setting of their own, with its name.
    pub(super) fn by_setting(&mut self) -> [(&'static str, &mut u16); 9] {
        [
            ("server.port", &mut self.clients),
            ("server.forward_port", &mut self.forward),
            ("server.standalone_port", &mut self.standalone),
            ("server.sentinel_port", &mut self.sentinel),
            ("tls.port", &mut self.tls),
            ("http.port", &mut self.http),
            ("api.port", &mut self.api),
            ("cluster.port", &mut self.control),
            ("cluster.data_port", &mut self.data),
        ]
    }

    /// Whether 0 in this setting means any free port, instead of none.
    pub(super) fn is_always_open(setting: &str) -> bool {
        ["server.port", "cluster.port", "cluster.data_port"].contains(&setting)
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

impl NewNode {
    /// A node with addresses, ports and paths, and defaults for everything else.
    pub(in crate::cli) fn new(id: NodeId, place: &NodePorts, seeds: &[String]) -> NewNode {
        let (host, settings) = (place.host.clone(), BTreeMap::new());
        let mut node = NewNode {
            id,
            host,
            settings,
            server_certificate: None,
            token: None,
            shared: StoredCopy::default(),
        };
        for name in ["server.bind", "cluster.bind"] {
            node.set(name, place.bind);
        }
        for name in ["server.advertise", "server.forward_advertise", "cluster.advertise"] {
            node.set(name, &place.host);
        }
        let mut ports = place.ports;
        for (name, port) in ports.by_setting() {
            if *port != 0 || !["tls.port", "api.port"].contains(&name) {
                node.set(name, port);
            }
        }
        node.set("cluster.enabled", true);
        node.set_list("cluster.seeds", seeds);
        for (name, file) in [
            ("data.dir", DATA),
            ("cluster.ca", CA_CERT),
            ("cluster.cert", NODE_CERT),
            ("cluster.key", NODE_KEY),
            // A token may be added later.
            ("cluster.join_token", JOIN_TOKEN),
        ] {
            node.set(name, format!("{OWN_DIRECTORY}{file}"));
        }
        node
    }

    /// Puts a setting into the node's file.
    pub(in crate::cli) fn set(&mut self, name: &'static str, value: impl Display) {
        self.settings.insert(name, value.to_string());
    }

    /// Puts a list into the node's file. Its entries may contain commas.
    pub(super) fn set_list(&mut self, name: &'static str, entries: &[impl AsRef<str>]) {
        self.set(name, toml::Value::from(Vec::from_iter(entries.iter().map(AsRef::as_ref))));
    }

    /// The value of a setting in the node's file.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    /// Gives the node a certificate for clients that is valid for its host.
    pub(super) fn issue_server_certificate(&mut self, ca: &TlsCa) -> Result<(), CallError> {
        self.server_certificate = Some(ca.node(&self.host)?);
        self.set("tls.cert", format!("{OWN_DIRECTORY}{SERVER_CERT}"));
        self.set("tls.key", format!("{OWN_DIRECTORY}{SERVER_KEY}"));
        Ok(())
    }

    /// Checks the settings. Paths in the result still start with [`OWN_DIRECTORY`].
    pub(super) fn config(&self) -> Result<Config, CallError> {
        let sets = self.settings.iter().map(|(name, value)| format!("{name}={value}"));
        let config = Config::load(None, std::iter::empty(), &Vec::from_iter(sets));
        config.map_err(|error| CallError::Other(error.to_string()))
    }

    /// Creates the folder, the certificates and the settings, unless they exist, and replaces an
    /// earlier token. Returns the path of the settings.
    pub(in crate::cli) fn write(
        &self,
        authority: &Authority,
        dir: &Path,
    ) -> Result<PathBuf, CallError> {
        let dir = std::path::absolute(dir).map_err(|error| failed(dir, &error))?;
        let path = dir.join(NODE_FILE);
        let text = (!path.exists()).then(|| self.toml()).transpose()?;
        let issued = authority.issue_missing(self.id, &dir);
        issued.map_err(|error| CallError::Other(error.to_string()))?;
        if let Some(token) = &self.token {
            token.save(&dir).map_err(|error| CallError::Other(error.to_string()))?;
        }
        if let Some(Issued { cert, key }) = &self.server_certificate
            && !is_written(&dir.join(SERVER_CERT))
        {
            write_private(&dir.join(SERVER_KEY), key)?;
            write_private(&dir.join(SERVER_CERT), cert)?;
        }
        let data = dir.join(DATA);
        let has_shared = !self.shared.values.is_empty();
        if has_shared && self.get("data.dir") != Some(&format!("{OWN_DIRECTORY}{DATA}")) {
            // The node looks here while its data directory has no copy.
            self.shared.write(&dir).map_err(CallError::Other)?;
        } else if has_shared && !data.exists() {
            DirBuilder::new().mode(0o700).create(&data).map_err(|error| failed(&data, &error))?;
            self.shared.write(&data).map_err(CallError::Other)?;
        }
        if let Some(text) = text {
            write_private(&path, &text)?;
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
        Ok(difference(&config_in(dir)?, &self.config()?))
    }

    /// The content of the node's file.
    fn toml(&self) -> Result<String, CallError> {
        let config = self.config()?;
        let mut text = format!(
            "# Node {} of a cluster. `crabcache cluster config set` changes the shared settings of \
             all nodes;\n# a value in this file overrides that.\n",
            self.id.number()
        );
        let mut section = "";
        for key in KEYS {
            let Some(given) = self.get(key.name) else { continue };
            if section != key.section() {
                section = key.section();
                let _ = writeln!(text, "\n[{section}]");
            }
            let value = match key.get(&config) {
                Setting::Number(number) if i64::try_from(number).is_ok() => number.to_string(),
                Setting::Flag(flag) => flag.to_string(),
                Setting::List(list) => toml::Value::from(list).to_string(),
                Setting::Hidden(_) => {
                    let list = given.parse().ok().filter(toml::Value::is_array);
                    list.unwrap_or_else(|| given.into()).to_string()
                }
                _ => toml::Value::from(given).to_string(),
            };
            let _ = writeln!(text, "{} = {value}", &key.name[section.len() + 1..]);
        }
        Ok(text)
    }
}

/// Compares what other nodes depend on; operators may change the rest.
fn difference(found: &Config, requested: &Config) -> Option<String> {
    if !requested.server.tokens.is_empty() && found.server.tokens.is_empty() {
        return Some("has no server.tokens, but clients of this cluster need one".into());
    }
    let compared = |Config { server, cluster, .. }: &Config| {
        [
            ("cluster.advertise", format!("{:?}", cluster.host())),
            ("cluster.zone", format!("{:?}", cluster.zone)),
            ("server.port", server.port.to_string()),
            ("server.forward_port", server.forward_port.to_string()),
            ("cluster.port", cluster.port.to_string()),
            ("cluster.data_port", cluster.data_port.to_string()),
        ]
    };
    let mut pairs = compared(found).into_iter().zip(compared(requested));
    let ((name, is), (_, asked)) = pairs.find(|(is, asked)| is != asked)?;
    Some(format!("has {name} = {is}, but {asked} was requested"))
}

/// Writes a file that only its owner can read, and waits until it is on disk.
pub(super) fn write_private(path: &Path, text: &str) -> Result<(), CallError> {
    let write = || {
        let mut file = folder::private_file().open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        path.parent().map_or(Ok(()), folder::sync)
    };
    write().map_err(|error| failed(path, &error))
}

/// Gives a file this content in one step. A new file is private, and an old one keeps its owner.
pub(super) fn update(path: &Path, text: &str) -> Result<(), CallError> {
    match (std::fs::read(path), path.parent(), path.file_name().and_then(|it| it.to_str())) {
        (Ok(old), ..) if old == text.as_bytes() => Ok(()),
        (Ok(_), Some(dir), Some(name)) => replace_keeping_owner(dir, name, text).map_err(other),
        _ => replace_file(path, text.as_bytes())
            .map_err(|reason| other(format!("{}: {reason}", path.display()))),
    }
}

/// Reads a text file, as any editor may have saved it.
pub(super) fn read_text(path: &Path) -> Result<String, CallError> {
    text::read(path).map_err(|error| other(format!("{}: {error}", path.display())))
}

/// The configuration in a node's directory.
pub(super) fn config_in(dir: &Path) -> Result<Config, CallError> {
    Config::load(Some(&dir.join(NODE_FILE)), std::iter::empty(), &[]).map_err(other)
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
    use super::{IDENTITY, LOGINS, NewNode, NodePorts, Ports, WRITTEN_PATHS, difference};
    use ::cluster::node::NodeId;
    use crabcache_common::config::{Config, Key, Secret};
    use std::net::Ipv4Addr;

    #[test]
    fn written_file_is_valid() {
        let ports = Ports::of(7000, 4).unwrap();
        let place = NodePorts { host: "127.0.0.1".into(), bind: Ipv4Addr::LOCALHOST.into(), ports };
        let seeds = ["[::1]:7101".to_owned(), "[::1]:7102".to_owned()];
        let mut node = NewNode::new(NodeId::new(4).unwrap(), &place, &seeds);
        node.set_list("server.tokens", &["a, \"b\""]);
        node.set("tls.port", 0);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), node.toml().unwrap()).unwrap();
        let config = Config::load(Some(file.path()), std::iter::empty(), &[]).unwrap();
        assert_eq!(config.server.tokens, [Secret::new("a, \"b\"")]);
        assert_eq!(config.cluster.seeds, seeds);
        assert_eq!(config.cluster.key, file.path().with_file_name("node.key"));
        assert_eq!((config.server.port, config.cluster.port, config.http.port), (7004, 7104, 9093));
        assert_eq!(difference(&config, &node.config().unwrap()), None);
    }

    #[test]
    fn listed_settings_exist() {
        for name in [IDENTITY, LOGINS, WRITTEN_PATHS].concat() {
            assert!(Key::find(name).is_some(), "{name}");
        }
    }

    #[test]
    fn ports_have_an_end() {
        assert!(Ports::of(65000, 1).is_none());
        assert_eq!(Ports::of(7000, 1).unwrap().http, 9090);
    }
}
