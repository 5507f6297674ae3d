//! `crabcache cluster init`: writes everything that a new cluster needs, and prints how to start
//! it. Contacts no host.

use super::deploy::scp;
use super::node_file::{
    IDENTITY, LOGINS, NODE_FILE, NewNode, OWN_DIRECTORY, Ports, WRITTEN_PATHS, failed,
    write_private,
};
use super::password::{self, User};
use super::ports::{NodePorts, application_urls, host, is_local};
use super::site::{ADMIN_ENV, DEPLOY, HAPROXY, Inventory, PACKAGE_SETTINGS, PROMETHEUS, Site};
use super::tls_ca::{Profile, TLS_CA_CERT, TLS_CA_KEY, TlsCa, copy_ca};
use super::{CallResult, other, print, refuse, shell_path};
use crate::cli::client::CallError;
use ::cluster::node::NodeId;
use clap::Args;
use crabcache_common::config::shared::{self, Values};
use crabcache_common::config::{Config, Scope, host_and_port};
use crabcache_common::folder;
use crabcache_common::security::Authority;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs::{self, DirBuilder};
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The directory with the keys of both certificate authorities.
const CA: &str = "ca";

/// Options of `init`.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct InitOptions {
    /// Name or IP address of each node, separated by commas. Repeat a host to run several nodes
    /// on it.
    #[arg(long, required = true, value_name = "HOST", value_delimiter = ',', value_parser = host)]
    hosts: Vec<String>,
    /// Failure domain of each node, such as its rack, in the order of --hosts.
    #[arg(long, value_name = "ZONE", value_delimiter = ',')]
    zones: Vec<String>,
    /// Serve clients and the dashboard only over TLS, with certificates from a new CA.
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    profile: Profile,
    /// For hosts with the .deb or .rpm: also write a script that installs and starts the nodes and
    /// their daily backups, and configurations for Prometheus and HAProxy.
    #[arg(long)]
    systemd: bool,
    /// Listen on IPv6 where a host is a name; implied by an IPv6 address in --hosts.
    #[arg(long)]
    ipv6: bool,
    /// A setting for all nodes, such as memory.max_memory=8GiB; may be repeated.
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    sets: Vec<String>,
    /// Number the ports as `crabcache demo` does: node i has the client port PORT+i [default: 7000
    /// if nodes share a host; otherwise all nodes have the default ports].
    #[arg(long, value_name = "PORT")]
    port_base: Option<u16>,
    /// Directory to create; it must not exist.
    #[arg(long, value_name = "DIR", default_value = "cluster")]
    out: PathBuf,
}

/// The values of `--set`.
#[derive(Default)]
struct Sets {
    /// Those for each node's file.
    of_nodes: BTreeMap<&'static str, String>,
    /// Those with which the cluster starts, and which `cluster config set` can change.
    shared: Values,
}

/// A cluster that has been checked, but not written yet.
struct Plan {
    nodes: Vec<NewNode>,
    tls_ca: Option<TlsCa>,
    /// The nodes get only the hashes.
    passwords: Vec<(User, String)>,
    inventory: Inventory,
}

pub(super) fn run(options: &InitOptions) -> CallResult {
    let out = &options.out;
    if out.symlink_metadata().is_ok() {
        let out = out.display();
        return refuse(format!("{out} already exists: choose another directory with --out DIR"));
    }
    let plan = Plan::new(options)?;
    let absolute = std::path::absolute(out).map_err(|error| failed(out, &error))?;
    create_whole(&absolute, |dir| plan.write(dir, &absolute, options.systemd))?;
    print(&(plan.instructions(options) + &plan.notes()));
    Ok(())
}

impl InitOptions {
    /// Whether two nodes need different ports. All loopback addresses count as one host.
    fn shares_hosts(&self) -> bool {
        let machine = |host: &String| (!is_local(host)).then(|| host.to_ascii_lowercase());
        BTreeSet::from_iter(self.hosts.iter().map(machine)).len() < self.hosts.len()
    }

    /// Refuses options that do not go together.
    fn check(&self, places: &[NodePorts], has_tls_ca: bool) -> CallResult {
        if !has_tls_ca && self.profile != Profile::default() {
            return refuse("--tls-days and --tls-names need --tls without your own certificates");
        }
        if self.systemd && places.iter().any(|place| place.ports.http == 0) {
            return refuse("--systemd needs http.port, for Prometheus and the load balancer");
        }
        Ok(())
    }

    /// The address and the ports of each node.
    fn places(&self, sets: &Sets) -> Result<Vec<NodePorts>, CallError> {
        let hosts = &self.hosts;
        if let Some(near) = hosts.iter().find(|host| is_local(host))
            && let Some(far) = hosts.iter().find(|host| !is_local(host))
        {
            return refuse(format!("{far} cannot reach {near}: use that machine's own address"));
        }
        let addresses = || hosts.iter().filter_map(|host| host.parse::<IpAddr>().ok());
        let is_ipv6 = self.ipv6 || addresses().any(|address| address.is_ipv6());
        if let Some(address) = addresses().find(|address| is_ipv6 && address.is_ipv4()) {
            return refuse(format!("{address} is an IPv4 address, which IPv6 nodes cannot reach"));
        }
        let base = self.port_base.or(self.shares_hosts().then_some(Ports::USUAL.clients - 1));
        if base.is_some() && hosts.len() > Ports::NODES_MAX {
            return refuse(format!("at most {} nodes can have numbered ports", Ports::NODES_MAX));
        }
        let place = |(number, host): (u64, &String)| {
            let ports = base.map_or(Some(Ports::USUAL), |base| Ports::of(base, number));
            let ports = ports.ok_or_else(|| other("--port-base is too large"))?;
            let mut ports = Ports { tls: 0, api: 0, ..ports };
            self.set_ports(&mut ports, sets)?;
            Ok(NodePorts::on(host, is_ipv6, ports))
        };
        (1..).zip(hosts).map(place).collect()
    }

    fn set_ports(&self, ports: &mut Ports, sets: &Sets) -> CallResult {
        for (name, port) in ports.by_setting() {
            let Some(value) = sets.of_nodes.get(name) else { continue };
            match value.trim().parse() {
                Ok(0) if !Ports::is_always_open(name) => *port = 0,
                Ok(0) | Err(_) => {
                    return refuse(format!("{name} is {value:?}, expected a port from 1 to 65535"));
                }
                Ok(_) if self.shares_hosts() => return Err(not_shareable(name)),
                Ok(number) => *port = number,
            }
        }
        let mut used = BTreeMap::new();
        for (name, port) in ports.by_setting().into_iter().filter(|(_, port)| **port != 0) {
            let is_udp = name.starts_with("cluster.");
            if let Some(first) = used.insert((*port, is_udp), name) {
                return refuse(format!(
                    "{first} and {name} are both {port}: change one with --set"
                ));
            }
        }
        Ok(())
    }

    /// Sorts the values of `--set` by their scope.
    fn sets(&self) -> Result<Sets, CallError> {
        let mut sets = Sets::default();
        if self.systemd && self.shares_hosts() {
            return refuse(
                "--systemd needs a host for each node, since the packages run only one. All \
                 loopback addresses count as one host",
            );
        }
        let defaults = PACKAGE_SETTINGS.into_iter().filter(|_| self.systemd);
        for set in defaults.chain(self.sets.iter().map(String::as_str)) {
            let Some((name, value)) = set.split_once('=') else {
                return refuse("--set expects SECTION.KEY=VALUE");
            };
            let name = name.trim();
            let key = shared::find(name).ok_or_else(|| unknown(name))?;
            if key.scope == Scope::Cluster {
                sets.shared
                    .insert(key.name.into(), shared::parse(key, name, value).map_err(other)?);
                continue;
            }
            let is_own = value.is_empty() || value.starts_with(OWN_DIRECTORY);
            let is_exclusive = key.name == "server.listeners" || WRITTEN_PATHS.contains(&key.name);
            if IDENTITY.contains(&key.name) {
                return refuse(format!("{name} cannot be set: it follows from --hosts or --zones"));
            } else if LOGINS.contains(&key.name) {
                return refuse(format!(
                    "{name} cannot be set: the cluster starts with the user admin, who creates \
                     others with ACL SETUSER"
                ));
            } else if is_exclusive && !is_own && self.shares_hosts() {
                return Err(not_shareable(name));
            }
            sets.of_nodes.insert(key.name, value.to_owned());
        }
        if let Some(name) = sets.shared.keys().next()
            && sets.of_nodes.get("data.dir").is_some_and(|dir| dir.trim().is_empty())
        {
            return refuse(format!(
                "nodes without data.dir cannot start with {name}: set it with `crabcache cluster \
                 config set` once the cluster runs"
            ));
        }
        Ok(sets)
    }
}

fn not_shareable(name: &str) -> CallError {
    other(format!("nodes on one host cannot have the same {name}: set it in each node's file"))
}

fn unknown(name: &str) -> CallError {
    other(match shared::nearest(name) {
        Some(nearest) => format!("unknown setting {name}; did you mean {nearest}?"),
        None => format!(
            "unknown setting {name}: --set takes the settings of crabcache.toml, and \
             `crabcache cluster config set` changes others once the cluster runs"
        ),
    })
}

impl Plan {
    fn new(options: &InitOptions) -> Result<Plan, CallError> {
        let (count, zones) = (options.hosts.len(), &options.zones);
        if !zones.is_empty() && (zones.len() != count || zones.iter().any(String::is_empty)) {
            return refuse(format!("--zones needs one zone for each of the {count} hosts"));
        }
        let sets = options.sets()?;
        let places = options.places(&sets)?;
        let seeds =
            Vec::from_iter(places.iter().map(|it| host_and_port(&it.host, it.ports.control)));
        let has_own_certificate =
            ["tls.cert", "tls.key"].iter().any(|it| sets.of_nodes.contains_key(it));
        let tls_ca = (options.tls && !has_own_certificate).then(TlsCa::new).transpose()?;
        options.check(&places, tls_ca.is_some())?;
        let tls_ca = tls_ca.map(|ca| ca.with(&options.profile));
        let mut passwords = vec![(User::Admin, password::generate()?)];
        if options.systemd {
            passwords.push((User::Backup, password::generate()?));
        }
        let entries = passwords.iter().map(|(user, password)| user.entry(password));
        let users = Vec::from_iter(entries.chain(["default off".into()]));
        let mut inventory = Inventory { nodes: BTreeMap::new(), has_tls_ca: tls_ca.is_some() };
        let mut nodes = Vec::new();
        for (id, place) in (1..).filter_map(NodeId::new).zip(&places) {
            let mut node = NewNode::new(id, place, &seeds);
            node.set_list("server.users", &users);
            node.set("http.bind", place.bind);
            if place.ports.api != 0 {
                node.set("api.bind", place.bind);
            }
            if let Some(zone) = zones.get(nodes.len()) {
                node.set("cluster.zone", zone);
            }
            if options.tls {
                node.set("tls.enable_on", "main,forward,standalone,sentinel,http,api");
            }
            if let Some(ca) = &tls_ca {
                node.issue_server_certificate(ca)?;
            }
            sets.of_nodes.iter().for_each(|(name, value)| node.set(name, value));
            node.shared.values = sets.shared.clone();
            let config = check(&node, count)?;
            // Otherwise a synchronous database waits for an operator after a power cut.
            if is_synchronous(&config) && !sets.of_nodes.contains_key("wal.policy") {
                node.set("wal.policy", "sync");
            }
            inventory.nodes.insert(id.number(), config);
            nodes.push(node);
        }
        Ok(Plan { nodes, tls_ca, passwords, inventory })
    }

    /// Writes all files into `dir`, which will be renamed to `out`.
    fn write(&self, dir: &Path, out: &Path, is_site: bool) -> CallResult {
        let authority = Authority::init(&dir.join(CA)).map_err(other)?;
        if let Some(ca) = &self.tls_ca {
            write_private(&dir.join(CA).join(TLS_CA_KEY), &ca.key())?;
            ca.save_profile(&dir.join(CA))?;
            write_private(&dir.join(TLS_CA_CERT), &ca.certificate()?)?;
        }
        for node in &self.nodes {
            node.write(&authority, &dir.join(directory(node)))?;
            copy_ca(dir, &dir.join(directory(node)))?;
        }
        for (user, password) in &self.passwords {
            write_private(&user.file(dir), &format!("{password}\n"))?;
        }
        match is_site {
            true => Site::create(dir, out),
            false => write_private(&dir.join(ADMIN_ENV), &self.inventory.admin_env(out)),
        }
    }

    /// The consequences of the cluster's size and log policy that may come as a surprise.
    fn notes(&self) -> String {
        let mut text = String::new();
        if self.nodes.len() == 2 {
            text += "\nWarning: only one of two nodes votes, and nothing is served while it is \
                     down.\nUse three nodes to survive the loss of any one.\n";
        }
        if self.inventory.nodes.values().any(is_synchronous) {
            text += match self.nodes.first().and_then(|node| node.get("wal.policy")) {
                Some("sync") => {
                    "\nwal.policy is sync, so that synchronous databases return after a power \
                     cut.\nWrites to all databases wait for the disk.\n"
                }
                _ => {
                    "\nWarning: without wal.policy=sync, synchronous databases stay down after a \
                     power cut,\nuntil you run `crabcache cluster recover`.\n"
                }
            };
        }
        text
    }

    /// What was written, and what to run next.
    fn instructions(&self, options: &InitOptions) -> String {
        let out = &options.out;
        let mut text = format!("Created {}:\n", out.display());
        let mut files = vec![
            ("node-N/", "everything that node N needs on its host"),
            ("ca/", "secret keys that add nodes; keep them safe, and off the nodes"),
            ("admin.password", "the password of the user admin"),
        ];
        files.extend(self.tls_ca.as_ref().map(|_| (TLS_CA_CERT, "the CA that clients must trust")));
        if options.systemd {
            files.push((PROMETHEUS, "a configuration for Prometheus"));
            files.push((HAPROXY, "a configuration for a load balancer"));
        }
        for (name, purpose) in files {
            let _ = writeln!(text, "  {name:<16}{purpose}");
        }
        if let Some(node) = self.nodes.first()
            && let Some(port) = node.get("http.port").filter(|port| *port != "0")
        {
            let _ = writeln!(text, "The dashboard of node 1 is on port {port}.");
        }
        if options.systemd {
            text += "\nInstall the package on each host. Then start the nodes and their backups:\n";
            let _ = writeln!(text, "  {}", word(out, DEPLOY));
        } else if options.hosts.iter().all(|host| is_local(host)) {
            text += "\nStart each node in a terminal of its own:\n";
            for node in &self.nodes {
                let file = word(&out.join(directory(node)), NODE_FILE);
                let _ = writeln!(text, "  crabcache server --config {file}");
            }
        } else {
            text += "\nCopy each directory to its host:\n";
            for node in &self.nodes {
                let _ = writeln!(text, "  {}", scp(&out.join(directory(node)), &node.host));
            }
            text += "\nStart the nodes there:\n";
            for node in &self.nodes {
                let (own, host) = (directory(node), &node.host);
                let _ =
                    writeln!(text, "  crabcache server --config {own}/{NODE_FILE}   # on {host}");
            }
        }
        let _ = writeln!(
            text,
            "\nThe cluster forms once all nodes run. Then log in and check it:\n  . {}\n  \
             crabcache cluster status",
            word(out, ADMIN_ENV)
        );
        let has_limit = |node: &NewNode| node.shared.values.contains_key("memory.max_memory");
        if options.shares_hosts() && !self.nodes.iter().any(has_limit) {
            text += "\nEach node may use 75 % of its host's memory, so set a lower limit:\n  \
                     crabcache cluster config set memory.max_memory=1GiB\n";
        }
        if let Some(first) = self.inventory.nodes.values().next() {
            let _ = write!(text, "\n{}", application_urls(first));
        }
        text
    }
}

/// Checks the settings of one of `count` nodes, and returns them.
fn check(node: &NewNode, count: usize) -> Result<Config, CallError> {
    let config = node.config()?;
    let settings = config.cluster.settings();
    if is_synchronous(&config) && count < settings.sync_factor() {
        let needed = settings.sync_factor();
        return refuse(format!("a synchronous database needs at least {needed} nodes in --hosts"));
    }
    Ok(config)
}

fn is_synchronous(config: &Config) -> bool {
    !config.cluster.settings().synchronous().is_empty()
}

fn directory(node: &NewNode) -> String {
    format!("node-{}", node.id.number())
}

/// The path of a file in `dir`, quoted for a shell.
fn word(dir: &Path, name: &str) -> String {
    shell_path(&dir.join(name))
}

fn create_private(dir: &Path) -> CallResult {
    DirBuilder::new().mode(0o700).create(dir).map_err(|error| failed(dir, &error))
}

/// Creates the directory `out` with everything that `fill` writes, or not at all.
fn create_whole(out: &Path, fill: impl FnOnce(&Path) -> CallResult) -> CallResult {
    let parent = out.parent().unwrap_or(out);
    let unfinished = parent.join(format!(".crabcache-init-{}.unfinished", std::process::id()));
    DirBuilder::new().mode(0o700).create(&unfinished).map_err(|error| failed(parent, &error))?;
    let done = fill(&unfinished).and_then(|()| {
        // Renaming alone would replace an empty directory that has appeared meanwhile.
        create_private(out)?;
        fs::rename(&unfinished, out).map_err(|error| {
            let _ = fs::remove_dir(out);
            failed(out, &error)
        })
    });
    if done.is_err() {
        let _ = fs::remove_dir_all(&unfinished);
    }
    done.and_then(|()| folder::sync(parent).map_err(|error| failed(parent, &error)))
}
