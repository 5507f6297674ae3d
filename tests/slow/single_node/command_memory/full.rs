//! Full nodes with the default limit of a container, whose peak is measured for each request.

use crate::stalls::move_databases;
use std::io::{Read, Write};
use tempfile::TempDir;
use testkit::cgroup::Cgroup;
use testkit::nodes::Nodes;
use testkit::replies::Reply;
use testkit::resident::Growth;
use testkit::{Client, Node, eventually};

const CONTAINER_BYTES: u64 = 256 << 20;
/// The length of the strings that fill a node.
/// Is in the name of a case whose command has one long argument.
pub(super) const ONE_LONG_WORD: &str = "with a long word";
const FILLER_BYTES: usize = 10_000;
/// What a node may evict beside any command, because its overhead changes.
const EVICTED_BYTES_TOLERATED: usize = 12 << 20;
/// The keys that the cases use. They are never evicted.
const KEYS: [&str; 3] = ["k", "k2", "knew"];
/// The fillers are copies of one value, and must take the memory that they are counted with.
const SETTINGS: [&str; 3] =
    ["memory.keep_prefixes=k", "server.script_time=1h", "memory.compression=false"];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Setup {
    /// One node with the default policy and a log.
    Default,
    /// One node without eviction and without a log.
    NoEviction,
    /// Three nodes with default settings, which a cache fills. The cases use database 1: the third
    /// node forwards them to the first, which replicates them to the second.
    Cluster,
}

enum Servers {
    Single { node: Node, _dir: TempDir },
    Cluster(Nodes),
}

/// Nodes that have seen the limit of their containers. That limit is then lifted, so that a peak is
/// measured instead of ending the test.
pub(super) struct FullNodes {
    setup: Setup,
    servers: Servers,
    _cgroups: Vec<Cgroup>,
    /// The commands that create the data.
    data: Vec<u8>,
    fillers: usize,
    pub(super) failures: Vec<String>,
}

impl Servers {
    fn start(setup: Setup, cgroups: &[Cgroup]) -> Servers {
        if setup == Setup::Cluster {
            let settings = [&SETTINGS[..], &["memory.max_memory=auto"]].concat();
            let mut nodes = Nodes::prepare(3, &settings, (0, ""));
            nodes.use_defaults();
            (1..).zip(cgroups).for_each(|(number, cgroup)| nodes.start_in(number, cgroup));
            nodes.until_well();
            nodes.steady_from_now();
            // The previous primary becomes the replica.
            [2, 1].into_iter().for_each(|node| move_databases(&nodes, node));
            return Servers::Cluster(nodes);
        }
        let mut command = cgroups[0].command();
        command.arg(env!("CARGO_BIN_EXE_crabcache"));
        let dir = TempDir::new().expect("a directory");
        let data_dir = format!("data.dir={}", dir.path().display());
        let own: &[&str] = match setup {
            Setup::Default => &[&data_dir, "wal.policy=async"],
            _ => &["memory.policy=noeviction"],
        };
        let node = Node::run(command, None, &[&SETTINGS, own].concat());
        Servers::Single { node, _dir: dir }
    }

    /// The process of each node, with a connection to database 0.
    fn all(&self) -> Vec<(u32, Client)> {
        match self {
            Servers::Single { node, .. } => vec![(node.process(), node.connect())],
            Servers::Cluster(nodes) => (1..=3)
                .map(|it| (nodes.process(it), Client::connect(nodes.forward_port(it))))
                .collect(),
        }
    }

    /// A connection to the database of the cases.
    fn connect(&self, is_forwarded: bool) -> Client {
        let nodes = match self {
            Servers::Single { node, .. } => return node.connect(),
            Servers::Cluster(nodes) => nodes,
        };
        let mut client = Client::connect(nodes.forward_port(if is_forwarded { 3 } else { 1 }));
        client.check(&["SELECT", "1"], "+OK\r\n");
        client
    }
}

impl FullNodes {
    pub(super) fn start(name: &str, setup: Setup, data: &[u8]) -> Option<FullNodes> {
        let numbers = 0..if setup == Setup::Cluster { 3 } else { 1 };
        let cgroups = numbers.map(|number| Cgroup::new(&format!("commands-{name}-{number}")));
        let cgroups: Vec<_> = cgroups.collect::<Option<_>>()?;
        cgroups.iter().for_each(|cgroup| cgroup.set_limit(CONTAINER_BYTES));
        let servers = Servers::start(setup, &cgroups);
        assert!(servers.all().iter_mut().all(|(_, it)| it.info("maxmemory") < CONTAINER_BYTES));
        cgroups.iter().for_each(|cgroup| cgroup.set_limit(16 * CONTAINER_BYTES));
        let (data, fillers, failures) = (data.to_vec(), 0, Vec::new());
        let full = FullNodes { setup, servers, _cgroups: cgroups, data, fillers, failures };
        full.create_data();
        Some(full)
    }

    fn create_data(&self) {
        let mut nodes = self.servers.all();
        for client in [&mut nodes[0].1, &mut self.servers.connect(false)] {
            eventually("a flush", || client.run(&["FLUSHALL"]) == Reply::ok());
        }
        eventually("the old data is freed", || {
            nodes.iter_mut().all(|(_, node)| node.info("used_memory") < CONTAINER_BYTES / 8)
        });
        self.wait_for_deleted_values();
        let replies = exchange(self.servers.connect(false), &self.data, usize::MAX);
        let error = replies.lines().find(|line| line.starts_with('-'));
        // A cluster has no space for the copies of some of the largest elements.
        let is_expected = |error: &&str| self.setup == Setup::Cluster && error.starts_with("-OOM ");
        assert_eq!(error.filter(|it| !is_expected(it)), None, "the data was not created");
    }

    /// The log and snapshots keep large values until they have written them.
    fn wait_for_deleted_values(&self) {
        if let Servers::Single { node, .. } = &self.servers {
            node.until("freed values", |client| {
                let info = client.text(&["INFO", "crabcache"]);
                let bytes = info.lines().find_map(|line| line.strip_prefix("loose_bytes:"));
                bytes.and_then(|it| it.parse::<u64>().ok()).expect("a number")
                    < CONTAINER_BYTES / 64
            });
        }
    }

    /// Writes strings until each node has evicted, or one is refused. Copies cost the network and
    /// the log least.
    fn fill(&mut self) {
        const SLOTS: usize = 8;
        const COPIES: usize = 25;
        let (value, mut nodes) = ("f".repeat(FILLER_BYTES), self.servers.all());
        let before: Vec<_> = nodes.iter_mut().map(|(_, node)| node.info("evicted_keys")).collect();
        for _ in 0..nodes.len() * CONTAINER_BYTES as usize / (SLOTS * COPIES * value.len()) {
            let mut batch = Vec::new();
            for name in (self.fillers..self.fillers + SLOTS).map(|slot| format!("f{{{slot}}}")) {
                batch.push(["SET".into(), name.clone(), value.clone()]);
                batch.extend(
                    (0..COPIES).map(|i| ["COPY".into(), name.clone(), format!("{name}{i}")]),
                );
            }
            self.fillers += SLOTS;
            let is_refusal = |it: &Reply| matches!(it, Reply::Error(text) if text.contains("OOM "));
            if nodes[0].1.run_all(&batch).iter().any(is_refusal)
                || nodes.iter_mut().zip(&before).all(|(it, old)| it.1.info("evicted_keys") > *old)
            {
                return;
            }
        }
        panic!("the nodes do not become full");
    }

    /// Sends a case to the full nodes, notes what is wrong, and returns the start of the reply.
    pub(super) fn check(&mut self, case: &str, request: &[u8]) -> String {
        self.wait_for_deleted_values();
        self.fill();
        let client = &mut self.servers.connect(false);
        let sizes = |client: &mut Client| client.run_all(&KEYS.map(|key| ["MEMORY", "USAGE", key]));
        let before = sizes(client);
        client.check(&[&["WATCH"], &KEYS[..]].concat(), "+OK\r\n");
        let mut memory =
            Vec::from_iter(self.servers.all().iter().map(|it| Growth::from_zero(it.0)));
        let evicted_before = client.info("evicted_keys");
        let reply = exchange(self.servers.connect(true), request, 200);
        let evicted_bytes = (client.info("evicted_keys") - evicted_before) as usize * FILLER_BYTES;
        let is_touched = client.run_all(&[["MULTI"], ["EXEC"]])[1] == Reply::Null;
        let after = sizes(client);
        let peaks = Vec::from_iter(memory.iter_mut().map(|it| it.peak_bytes() >> 20));
        let is_changed = is_touched || after != before;
        let is_refused = reply.contains("OOM ");
        let must_run = match self.setup {
            Setup::Default => case.starts_with(['!', '+']),
            Setup::NoEviction => case.starts_with('!'),
            Setup::Cluster => false,
        };
        let (setup, evicted_mib) = (self.setup, evicted_bytes >> 20);
        let outcome =
            format!("{peaks:?} MiB, {evicted_mib} evicted, {setup:?}, {case:.90?}: {reply:.70?}");
        // A node must receive and parse many arguments before it knows what a command needs. The
        // length of a single one shows that, though not whether the argument itself will fit.
        let is_for_copies = case.contains(ONE_LONG_WORD) && reply.contains("needs more memory");
        let received = if is_for_copies { 0 } else { 3 * request.len() };
        let has_evicted_much = evicted_bytes > received + EVICTED_BYTES_TOLERATED;
        println!("{outcome:.220}");
        // Only running a script or a query shows how much it needs. A forwarded command also needs
        // memory for its reply after it has run.
        let is_foreseeable = setup != Setup::Cluster
            && !["eval", "fcall", "ft."].iter().any(|name| case.starts_with(name));
        let faults = [
            (peaks.iter().any(|peak| *peak >= CONTAINER_BYTES >> 20), "too much memory"),
            (is_refused && is_changed, "refused after a change"),
            (is_refused && is_foreseeable && has_evicted_much, "refused after evicting"),
            (is_refused && must_run, "refused"),
        ];
        let faults = faults.iter().filter(|(is_found, _)| *is_found);
        self.failures.extend(faults.map(|(_, fault)| format!("{fault}: {outcome:.220}")));
        let has_only_added = after[..2] == before[..2] && client.number(&["DEL", KEYS[2]]) > 0;
        if is_changed && !has_only_added {
            self.create_data();
        }
        reply
    }
}

/// Sends commands, reads all replies, and returns their first bytes.
fn exchange(mut client: Client, request: &[u8], kept_bytes: usize) -> String {
    let mut socket = &*client.stream();
    let (mut kept, mut buffer) = (Vec::new(), vec![0; 1 << 20]);
    std::thread::scope(|scope| {
        // The node closes the connection after a command that is too long.
        scope.spawn(move || {
            socket.write_all(request)?;
            socket.write_all(b"RESET\r\nQUIT\r\n")
        });
        loop {
            match socket.read(&mut buffer) {
                Ok(0) => break,
                Ok(len) => kept.extend_from_slice(&buffer[..len.min(kept_bytes - kept.len())]),
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => break,
                Err(error) => panic!("no reply: {error}"),
            }
        }
    });
    String::from_utf8_lossy(&kept).into_owned()
}
