//! `crabcache demo`: a cluster of processes on loopback that ends with this one. Knows how to start
//! and query nodes, not how they work.

mod add;
mod certificates;
mod folder;
mod login;
mod nodes;
mod standby;
mod told;

use super::client::CallError;
use super::cluster::node_file::{NODE_FILE, NewNode, Ports, failed};
use super::cluster::ports::NodePorts;
use super::cluster::print;
use crate::limits::operators::{DEMO_NODES_MAX, DEMO_START_MS_MAX};
use ::cluster::node::NodeId;
use clap::{Args, Subcommand};
use crabcache_common::security::Authority;
use folder::{Folder, was_kept};
use login::{Login, Observer};
use nodes::{Ending, Nodes};
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Size and place of a demo.
#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct DemoOptions {
    #[command(subcommand)]
    more: Option<More>,
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = node_count())]
    nodes: u64,
    #[command(flatten)]
    place: DemoSite,
    /// Memory limit for the data of each node [default: 256MiB].
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// Replication factor, including the primary [default: 2].
    #[arg(long, value_name = "N")]
    factor: Option<u32>,
    /// Keep the directory on exit, so that the next demo continues with the same data.
    #[arg(long)]
    keep: bool,
    /// Also serve clients over TLS, with throw-away certificates for the nodes and for a client.
    #[arg(long)]
    tls: bool,
    /// Also present the standalone port's database as one primary with replicas, on PORT+900+i.
    /// Sentinel then announces these ports.
    #[arg(long)]
    replicas: bool,
    /// Also start a standby cluster that follows this one over TLS, with PORT+50 as its base port.
    #[arg(long)]
    standby: bool,
    #[command(flatten)]
    login: Login,
}

/// What to do if a port of a new demo is in use.
const OTHER_PORTS: &str = "If another demo is running, choose other ports with --port-base PORT";

fn node_count() -> clap::builder::RangedU64ValueParser {
    clap::value_parser!(u64).range(1..=DEMO_NODES_MAX)
}

#[derive(Clone, Debug, Subcommand)]
enum More {
    /// Add a node to a running demo.
    Add {
        #[command(flatten)]
        place: DemoSite,
        #[command(flatten)]
        login: Login,
    },
}

/// Identifies a demo by folder and ports.
#[derive(Args, Clone, Debug)]
struct DemoSite {
    /// Directory for certificates, data and logs, kept on exit [default: a temporary directory,
    /// removed on exit].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Base port. Applications connect to node i on PORT+200+i. It also uses PORT+i for redirected
    /// clients and operators, PORT+400+i as standalone port, PORT+500+i for Sentinel, PORT+600+i
    /// for cluster clients over TLS, PORT+700+i for memcached, PORT+800+i for the REST API,
    /// PORT+100+i and PORT+300+i (UDP) for cluster traffic, and PORT+2089+i for HTTP.
    #[arg(long, default_value_t = 7000, value_name = "PORT")]
    port_base: u16,
}

impl DemoSite {
    fn dir(&self) -> PathBuf {
        let usual = || std::env::temp_dir().join(format!("crabcache-demo-{}", self.port_base));
        self.dir.clone().unwrap_or_else(usual)
    }

    fn ports(&self, i: u64, has_tls: bool) -> Result<Ports, CallError> {
        let none = || CallError::Other(format!("--port-base {} is too large", self.port_base));
        let ports = Ports::of(self.port_base, i).ok_or_else(none)?;
        Ok(if has_tls { ports } else { Ports { tls: 0, ..ports } })
    }

    /// The port of node `i`'s `replicated` listener, if the demo was started with `--replicas`.
    fn replicated_port(&self, i: u64) -> Option<u16> {
        let port = u16::try_from(u64::from(self.port_base) + 900 + i).ok();
        port.filter(|_| self.dir().join(REPLICAS).exists())
    }

    /// A new node with all its ports, also those that another program has today.
    fn node(&self, id: NodeId, seeds: &[String], has_tls: bool) -> Result<NewNode, CallError> {
        // The node gets the port of the REST API as an argument.
        let ports = Ports { api: 0, ..self.ports(id.number(), has_tls)? };
        let place = NodePorts { host: "127.0.0.1".into(), bind: Ipv4Addr::LOCALHOST.into(), ports };
        let mut node = NewNode::new(id, &place, seeds);
        if has_tls {
            certificates::configure(&mut node, &self.dir());
        }
        Ok(node)
    }
}

/// Runs the demo until a signal ends it.
pub(super) fn run(options: &DemoOptions) -> ExitCode {
    let done = match &options.more {
        Some(More::Add { place, login }) => {
            add::run(place, login).map_err(login::without_address_advice)
        }
        None => demo(options),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("crabcache: {error}");
            ExitCode::FAILURE
        }
    }
}

/// One cluster of a demo, whose nodes have their settings.
struct Prepared {
    place: DemoSite,
    observer: Observer,
    ids: Vec<(u64, Ports)>,
    /// The settings of each node.
    paths: Vec<PathBuf>,
    folder: Folder,
}

fn demo(options: &DemoOptions) -> Result<(), CallError> {
    let dir = options.place.dir();
    let has_standby =
        options.standby || was_kept(&dir) && first_settings(&dir).contains_key("standby");
    let keep = options.keep || options.place.dir.is_some() || was_kept(&dir);
    let of_standby = has_standby.then(|| standby::options(options)).transpose()?;
    let first = Prepared::new(options, of_standby.as_ref(), keep)?;
    let second = of_standby.map(|own| Prepared::new(&own, Some(options), keep)).transpose()?;
    let clusters = || std::iter::once(&first).chain(&second);
    let (ending, mut running) = (Ending::new()?, Nodes::default());
    first.start(&mut running)?;
    let process = running.last_process();
    second.iter().try_for_each(|second| second.start(&mut running))?;
    let (mut ms, ms_max) = (0, start_ms_max());
    for Prepared { observer, ids, .. } in clusters() {
        let Some(waited) = running.wait_healthy(observer, ids, &ending, ms_max)? else {
            return Ok(());
        };
        ms += waited;
    }
    if let Some(Prepared { place, folder, .. }) = &second {
        let target = options.login.target(place.ports(1, false)?.clients)?;
        let waited = standby::follow(&target, &folder.dir, (&mut running, &ending, ms_max))?;
        let Some(waited) = waited else { return Ok(()) };
        ms += waited;
    }
    print(&told::ready(&dir, &first.ids, ms, &options.place, process));
    second.iter().for_each(|second| print(&told::standby(&first.ids, &second.ids, &second.place)));
    print(&told::folder(&dir, keep));
    print(&first.observer.advice());
    let look = || clusters().for_each(|it| mark_removed(&it.folder.dir, &it.observer, &it.ids));
    running.watch(&ending, &dir, look);
    print("stopping\n");
    Ok(())
}

impl Prepared {
    /// Checks the ports and creates the files. `peer` is the other cluster of a pair.
    fn new(
        options: &DemoOptions,
        peer: Option<&DemoOptions>,
        keep: bool,
    ) -> Result<Prepared, CallError> {
        let (place, dir) = (options.place.clone(), options.place.dir());
        let has_tls = options.tls || peer.is_some() || was_kept(&dir) && uses_tls(&dir);
        let observer = Observer::new(options.login.target(place.ports(1, false)?.clients)?);
        let mut ids = Vec::new();
        for number in 1..=options.nodes {
            let ports = nodes::check_ports(number, place.ports(number, has_tls)?, OTHER_PORTS)?;
            ids.push((number, ports));
        }
        let folder = Folder::take(&dir, keep)?;
        if let Some(reason) = differs(&dir, options) {
            return Err(CallError::Other(reason));
        }
        ids.retain(|(number, _)| !was_removed(&dir, *number));
        let added = added(&place, &dir, options.nodes, has_tls)?;
        if has_tls {
            certificates::create(&dir)?;
        }
        if options.replicas {
            let mark = dir.join(REPLICAS);
            fs::write(&mark, "").map_err(|error| failed(&mark, &error))?;
        }
        let mut paths = make(options, peer, &ids, has_tls)?;
        for (number, ports, path) in added {
            ids.push((number, ports));
            paths.push(path);
        }
        Ok(Prepared { place, observer, ids, paths, folder })
    }

    fn start(&self, running: &mut Nodes) -> Result<(), CallError> {
        self.ids.iter().zip(&self.paths).try_for_each(|((number, ports), path)| {
            running.start(*number, path, *ports, self.place.replicated_port(*number))
        })
    }
}

/// Explains how these options contradict an earlier demo in this folder, if they do. Its nodes keep
/// their settings, and know each other by them.
fn differs(dir: &Path, options: &DemoOptions) -> Option<String> {
    let (path, table) = (dir.join("node-1").join(NODE_FILE), first_settings(dir));
    let setting = |room: &str, name: &str| table.get(room)?.get(name);
    let first = setting("server", "port")?.as_integer()?;
    let seeds = setting("cluster", "seeds")?.as_array()?.len();
    let (dir, path) = (dir.display(), path.display());
    if i64::from(options.place.port_base) + 1 != first {
        return Some(format!("the demo in {dir} uses other ports: --port-base {}", first - 1));
    }
    if options.nodes != seeds as u64 {
        return Some(format!(
            "the demo in {dir} was started with --nodes {seeds}; use that number, and run \
             `crabcache demo add` to add a node while it runs"
        ));
    }
    if options.tls && !table.contains_key("tls") {
        return Some(format!("the demo in {dir} was started without --tls: choose another --dir"));
    }
    if options.standby && !table.contains_key("standby") {
        return Some(format!("the demo in {dir} has no standby: choose another --dir"));
    }
    let factor = setting("cluster", "replication_factor").and_then(toml::Value::as_integer);
    if options.factor.is_some_and(|wanted| Some(i64::from(wanted)) != factor) {
        return Some(format!(
            "the demo in {dir} was started with a different replication factor; while it runs, \
             change it with `crabcache cluster config set replication_factor=N`"
        ));
    }
    let memory = setting("memory", "max_memory").and_then(toml::Value::as_str);
    let differs = options.memory.as_deref().is_some_and(|wanted| Some(wanted) != memory);
    differs.then(|| {
        format!("the demo in {dir} has a different memory limit: see memory.max_memory in {path}")
    })
}

/// The settings of the first node of the demo in this folder; empty if there are none.
fn first_settings(dir: &Path) -> toml::Table {
    let text = fs::read_to_string(dir.join("node-1").join(NODE_FILE)).unwrap_or_default();
    text.parse().unwrap_or_default()
}

/// Whether the demo in this folder was started with `--tls`.
fn uses_tls(dir: &Path) -> bool {
    first_settings(dir).contains_key("tls")
}

/// Marks the folders of nodes that were removed from the cluster, so that the next demo does not
/// start them.
fn mark_removed(dir: &Path, observer: &Observer, ids: &[(u64, Ports)]) {
    let removed = ids.iter().find_map(|(_, ports)| nodes::removed(observer, ports.clients));
    let Some(removed) = removed else { return };
    for number in 1..=DEMO_NODES_MAX {
        let folder = dir.join(format!("node-{number}"));
        let is_marked = was_removed(dir, number);
        let marked = match removed.contains(&number) {
            true if !is_marked && folder.exists() => fs::write(folder.join(REMOVED), ""),
            false if is_marked => fs::remove_file(folder.join(REMOVED)),
            _ => Ok(()),
        };
        if let Err(error) = marked {
            eprintln!("crabcache: {}: {error}", folder.display());
        }
    }
}

/// File in the folder of a demo that was started with `--replicas`.
const REPLICAS: &str = "replicas";

/// File in the folder of a removed node.
const REMOVED: &str = "removed";

fn was_removed(dir: &Path, number: u64) -> bool {
    dir.join(format!("node-{number}")).join(REMOVED).exists()
}

/// The nodes that were added to an earlier demo in this folder, with their settings.
fn added(
    place: &DemoSite,
    dir: &Path,
    first: u64,
    has_tls: bool,
) -> Result<Vec<(u64, Ports, PathBuf)>, CallError> {
    let mut found = Vec::new();
    for number in first + 1..=DEMO_NODES_MAX {
        let path = dir.join(format!("node-{number}")).join(NODE_FILE);
        if path.exists() && !was_removed(dir, number) {
            let ports = nodes::check_ports(number, place.ports(number, has_tls)?, OTHER_PORTS)?;
            found.push((number, ports, path));
        }
    }
    Ok(found)
}

/// Creates the authority, the certificates and the settings, except those that exist.
fn make(
    options: &DemoOptions,
    peer: Option<&DemoOptions>,
    ids: &[(u64, Ports)],
    has_tls: bool,
) -> Result<Vec<PathBuf>, CallError> {
    let dir = options.place.dir();
    let authority = Authority::load_or_init(&dir.join("ca"))
        .map_err(|error| CallError::Other(error.to_string()))?;
    let seeds: Vec<String> =
        ids.iter().map(|(_, ports)| format!("127.0.0.1:{}", ports.control)).collect();
    let mut made = Vec::new();
    for (number, _) in ids {
        let Some(id) = NodeId::new(*number) else { continue };
        let mut node = options.place.node(id, &seeds, has_tls)?;
        node.set("memory.max_memory", options.memory.as_deref().unwrap_or("256MiB"));
        node.set("cluster.replication_factor", options.factor.unwrap_or(2));
        peer.into_iter().try_for_each(|peer| standby::configure(&mut node, peer))?;
        made.push(node.write(&authority, &dir.join(format!("node-{number}")))?);
    }
    Ok(made)
}

/// How long the demo waits for its nodes to start.
fn start_ms_max() -> u64 {
    crabcache_common::clock::timeout_ms("DEMO_START_MS_MAX", DEMO_START_MS_MAX)
}

#[cfg(test)]
mod tests {
    use super::{DemoOptions, DemoSite, Login, NODE_FILE, differs};
    use std::fs;

    fn options() -> DemoOptions {
        let place = DemoSite { dir: None, port_base: 7000 };
        DemoOptions {
            more: None,
            nodes: 3,
            place,
            memory: None,
            factor: None,
            keep: false,
            tls: false,
            replicas: false,
            standby: false,
            login: Login::default(),
        }
    }

    #[test]
    fn a_folder_goes_on_as_it_began() {
        let dir = tempfile::tempdir().expect("a folder");
        assert_eq!(differs(dir.path(), &options()), None, "a new one");
        let node = dir.path().join("node-1");
        fs::create_dir(&node).expect("made");
        let settings = "[server]\nport = 7001\n[memory]\nmax_memory = \"32MiB\"\n[cluster]\n\
                        seeds = [\"a:1\", \"b:1\", \"c:1\"]\nreplication_factor = 3\n";
        fs::write(node.join(NODE_FILE), settings).expect("written");
        assert_eq!(differs(dir.path(), &options()), None);
        let same = DemoOptions { memory: Some("32MiB".into()), factor: Some(3), ..options() };
        assert_eq!(differs(dir.path(), &same), None);
        let place = DemoSite { dir: None, port_base: 18_000 };
        for (other, reason) in [
            (DemoOptions { place, ..options() }, "uses other ports: --port-base 7000"),
            (DemoOptions { nodes: 4, ..options() }, "--nodes 3;"),
            (DemoOptions { tls: true, ..options() }, "without --tls"),
            (DemoOptions { standby: true, ..options() }, "has no standby"),
            (DemoOptions { factor: Some(2), ..options() }, "set replication_factor=N"),
            (DemoOptions { memory: Some("64MiB".into()), ..options() }, "memory.max_memory in "),
        ] {
            let told = differs(dir.path(), &other).expect("a reason");
            assert!(told.contains(reason), "{told}");
        }
    }
}
