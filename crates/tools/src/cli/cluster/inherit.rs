//! Configures a new node like an existing one. Every setting is copied unless this file or
//! `node_file` names it, so that a new setting needs no change here.

use super::document::{NodeValue, SettingRow, SettingsReport, Status, read};
use super::node_file::{IDENTITY, LOGINS, NewNode, OWN_DIRECTORY, Ports, WRITTEN_PATHS};
use super::ports::NodePorts;
use crate::cli::client::{CallError, Client, ClientError, ClientLimits, Reply, Target};
use ::cluster::node::NodeId;
use crabcache_common::config::shared::{self, Source, StoredCopy, Values};
use crabcache_common::config::{Config, KEYS, Key, Setting, host_and_port};
use crabcache_common::security::JoinToken;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

/// Settings that depend on the node's machine, in addition to [`IDENTITY`].
const OF_MACHINE: &[&str] = &["data.dir", "cluster.weight"];

/// The existing node whose settings are copied.
#[derive(Default)]
struct Model {
    /// The value of each setting, whatever its source.
    values: BTreeMap<String, String>,
    /// Whether the new node shares a host with other nodes.
    is_beside: bool,
    /// The values that its cluster shares.
    shared: Values,
    /// What the operator has to know or do, one line each.
    notes: Vec<String>,
}

/// A new node with the settings of `target`, and notes for the operator about them.
pub(super) fn new_node(
    target: &Target,
    status: &Status,
    id: NodeId,
    host: Option<&str>,
    is_packaged: bool,
) -> Result<(NewNode, Vec<String>), CallError> {
    let mut model = Model { values: values(target)?, ..Model::default() };
    let is_ipv6 = model.get("cluster.bind").contains(':');
    let (mut place, is_beside) = NodePorts::of(host, is_ipv6, status, id.number())?;
    model.is_beside = is_beside;
    model.adapt_ports(&mut place.ports);
    let seeds: Vec<String> = status.nodes.iter().map(|node| node.control.clone()).collect();
    let mut node = NewNode::new(id, &place, &seeds);
    let ports = place.ports.by_setting().map(|(name, _)| name);
    let not_copied = [IDENTITY, LOGINS, OF_MACHINE, &ports].concat();
    for (key, value) in model.configured(target, status.asked)? {
        if !not_copied.contains(&key.name)
            && let Some(value) = model.adapt(key, value, &place)
        {
            node.set(key.name, value);
        }
    }
    model.place_data(&mut node, is_packaged);
    model.require_login(target, &mut node)?;
    node.shared = StoredCopy { cluster: status.cluster.clone(), version: 0, values: model.shared };
    Ok((node, model.notes))
}

impl Model {
    fn get(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }

    /// The settings in the node's own configuration. A value from the cluster's shared settings is
    /// left out, since a copy in a file would override later changes.
    fn configured(
        &mut self,
        target: &Target,
        number: Option<u64>,
    ) -> Result<Vec<(&'static Key, String)>, CallError> {
        let report = match target.ask(&["SETTINGS", "NODES"]) {
            Ok(reply) => read(&reply)?,
            Err(CallError::Refused(why)) => {
                self.notes.push(format!(
                    "the file may repeat shared settings: remove those, or `cluster config set` \
                     cannot change them on this node. Reading their sources failed: {why}"
                ));
                SettingsReport::default()
            }
            Err(error) => return Err(error),
        };
        if !report.sources.is_empty() && number.is_none_or(|it| report.no_reply.contains(&it)) {
            let address = &target.endpoint()?.address;
            return Err(CallError::TryAgain(format!(
                "{address} has not joined its cluster yet, so its settings are not known: try \
                 again, or choose another node with --address"
            )));
        }
        let is_shared = |row: &&SettingRow| {
            row.source == Source::Cluster.name() && shared::keys().any(|key| key.name == row.name)
        };
        let rows = report.sources.iter().filter(is_shared);
        self.shared = rows.map(|row| (row.name.clone(), row.value.clone())).collect();
        let defaults = Config::default();
        let is_local = |own: &&NodeValue| {
            Some(own.node) == number
                && ![Source::Default.name(), Source::Cluster.name()].contains(&own.source.as_str())
        };
        let local_value = |key: &'static Key| {
            let value = match report.sources.iter().find(|row| row.name == key.name) {
                Some(row) => &row.nodes.iter().find(is_local)?.value,
                None => {
                    self.values.get(key.name).filter(|it| **it != key.get(&defaults).plain())?
                }
            };
            Some((key, value.clone()))
        };
        Ok(KEYS.iter().filter_map(local_value).collect())
    }

    /// Opens the same ports as the existing node, under the same numbers if they are free.
    fn adapt_ports(&self, ports: &mut Ports) {
        for (name, port) in ports.by_setting() {
            match self.get(name).parse().unwrap_or(0) {
                0 if Ports::is_always_open(name) => {}
                0 => *port = 0,
                theirs if !self.is_beside => *port = theirs,
                _ => {}
            }
        }
    }

    /// The new node's value for a setting of the existing one; `None` if it cannot be copied.
    fn adapt(&mut self, key: &Key, value: String, place: &NodePorts) -> Option<String> {
        let name = key.name;
        if matches!(key.get(&Config::default()), Setting::Hidden(_)) {
            self.notes.push(format!("{name} is secret and was not copied: add it to the file"));
            return None;
        }
        match name {
            // The new node's own address is already set.
            "server.bind" | "cluster.bind" => {
                value.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()).then_some(value)
            }
            "http.bind" | "api.bind" => Some(own_address(value.parse().ok()?, place).to_string()),
            "server.listeners" => {
                let all = value.split(',').filter_map(|listener| self.listener(listener, place));
                Some(toml::Value::from(Vec::from_iter(all)).to_string())
            }
            _ if WRITTEN_PATHS.contains(&name) => self.written_path(name, value),
            _ => Some(value),
        }
    }

    /// A host with the packages gets the same data directory. Elsewhere that path may not be
    /// writable, so the data stays in the new node's directory.
    fn place_data(&mut self, node: &mut NewNode, is_packaged: bool) {
        let (theirs, home) = (self.get("data.dir"), Path::new(self.get("cluster.cert")).parent());
        if self.is_beside || theirs.is_empty() || Path::new(theirs).parent() == home {
            return;
        }
        if is_packaged {
            node.set("data.dir", theirs);
            self.notes.push(format!("data.dir is {theirs}, as on the other node"));
        } else {
            self.notes.push(format!(
                "data.dir is in the new node's directory, while the other node has {theirs}"
            ));
        }
    }

    /// Moves a path from the existing node's directory to that of the new node.
    fn written_path(&mut self, name: &str, path: String) -> Option<String> {
        let directory = Path::new(self.get("cluster.cert")).parent();
        let file = Path::new(&path);
        if let Some(file_name) = file.file_name().filter(|_| file.parent() == directory) {
            return Some(format!("{OWN_DIRECTORY}{}", file_name.display()));
        }
        if self.is_beside {
            self.notes.push(format!("{name} was not copied, since another node uses {path}"));
            return None;
        }
        self.notes.push(format!("{name} is {path}: its directory must exist on the new host"));
        Some(path)
    }

    /// Moves a listener, `NAME ADDRESS:PORT [advertise HOST[:PORT]] OPTIONS`, to the new node.
    fn listener(&mut self, listener: &str, place: &NodePorts) -> Option<String> {
        let mut words: Vec<String> = listener.split_whitespace().map(str::to_owned).collect();
        let name = words.first()?.clone();
        let address = words.get(1)?.parse::<SocketAddr>().ok();
        let port = address.and_then(|address| self.listener_port(address.port(), place));
        let (Some(address), Some(port)) = (address, port) else {
            if self.is_beside {
                self.notes.push(format!("listener {name} was not copied: its address is in use"));
            }
            return (!self.is_beside).then(|| listener.to_owned());
        };
        words[1] = SocketAddr::new(own_address(address.ip(), place), port).to_string();
        if let Some([option, theirs]) = words.get_mut(2..4)
            && option == "advertise"
        {
            // The existing node's address would send clients to the wrong node.
            if *theirs != self.get("server.advertise") {
                let own = host_and_port(&place.host, port);
                self.notes.push(format!(
                    "listener {name} advertises {own}, where the other node has {theirs}: change \
                     it in the file if clients use another address"
                ));
            }
            theirs.clone_from(&place.host);
        }
        Some(words.join(" "))
    }

    /// On a shared host, a listener keeps its distance from the node's client port.
    fn listener_port(&self, theirs: u16, place: &NodePorts) -> Option<u16> {
        if !self.is_beside || theirs == 0 {
            return Some(theirs);
        }
        let clients = self.get("server.port").parse::<i32>().ok().filter(|port| *port != 0)?;
        u16::try_from(i32::from(theirs) - clients + i32::from(place.ports.clients)).ok()
    }

    /// Keeps the new node closed until it has joined and knows the cluster's users.
    fn require_login(&mut self, target: &Target, node: &mut NewNode) -> Result<(), CallError> {
        if target.setting("server.tokens")?.is_none_or(|shown| shown.is_empty()) {
            if !is_open(target)? {
                node.set_list("server.users", &["default off"]);
            }
        } else if let Some(own) = target.token()? {
            node.set_list("server.tokens", &[own.expose()]);
            let note = "clients need a token: yours is in the configuration file; add others there";
            self.notes.push(note.into());
        } else {
            // A user's password must not become a token: it could never be rotated.
            let random = JoinToken::new().map_err(|error| CallError::Other(error.to_string()))?;
            node.set_list("server.tokens", &[random.expose()]);
            self.notes.push(
                "clients need a token: the configuration file has a random one; replace it with \
                 the other nodes' server.tokens"
                    .into(),
            );
        }
        Ok(())
    }
}

/// The address on which the new node listens where the existing one listens on `theirs`.
fn own_address(theirs: IpAddr, place: &NodePorts) -> IpAddr {
    if theirs.is_unspecified() || theirs.is_loopback() { theirs } else { place.bind }
}

/// The values of all settings under our names, which are those with a dot.
fn values(target: &Target) -> Result<BTreeMap<String, String>, CallError> {
    let reply = target.connect(ClientLimits::ADMIN)?.call(&[b"CONFIG", b"GET", b"*.*"])?;
    let Reply::Array(words) = reply else { return Err(ClientError::Protocol.into()) };
    let words = words.into_iter().map(Reply::into_text).collect::<Result<Vec<_>, _>>()?;
    Ok(words.as_chunks::<2>().0.iter().map(|pair| (pair[0].clone(), pair[1].clone())).collect())
}

/// Whether a client without credentials is the unrestricted user `default`. If so, the cluster may
/// have no users yet, and would import those in the new node's file.
fn is_open(target: &Target) -> Result<bool, CallError> {
    let mut client = Client::connect(target.endpoint()?, ClientLimits::ADMIN)?;
    match client.call(&[b"ACL", b"WHOAMI"]).and_then(Reply::into_text) {
        Ok(user) => Ok(user == "default"),
        Err(ClientError::Refused(why)) => {
            Ok(!why.starts_with("NOAUTH") && !why.starts_with("NOPERM"))
        }
        Err(error) => Err(error.into()),
    }
}
