//! Nodes as child processes that end with this one: how to start, watch and stop them.

use super::login::{Observer, unready};
use crate::cli::client::{CallError, Target};
use crate::cli::cluster::document::Status;
use crate::cli::cluster::node_file::{Ports, failed};
use crate::cli::cluster::{print, shell_word};
use crate::limits::operators::{
    DEMO_LOG_LINES_TOLD, DEMO_LOOK_ROUNDS, DEMO_POLL_MS, DEMO_STOP_MS_MAX,
};
use crabcache_common::clock;
use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::unix::process::{CommandExt, parent_id};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;
use tokio::runtime::{self, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Ends a demo on a signal, or when the process that started it ends.
pub(super) struct Ending {
    runtime: Runtime,
    signals: RefCell<[Signal; 3]>,
    parent: u32,
    /// Whether it was started to outlive its terminal and its parent process, as by `nohup`.
    stays: bool,
}

impl Ending {
    /// From now on signals end the demo and not the process.
    pub(super) fn new() -> Result<Ending, CallError> {
        let stays = ignores_hangup();
        let all = || -> io::Result<(Runtime, [Signal; 3])> {
            let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
            let _context = runtime.enter();
            let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
            let [one, two, three] = kinds.map(signal);
            let signals = [one?, two?, three?];
            drop(_context);
            Ok((runtime, signals))
        };
        let (runtime, signals) = all().map_err(|error| CallError::Other(error.to_string()))?;
        Ok(Ending { runtime, signals: RefCell::new(signals), parent: parent_id(), stays })
    }

    /// Waits up to `ms` milliseconds, and returns whether the demo should end.
    pub(super) fn within(&self, ms: u64) -> bool {
        let mut signals = self.signals.borrow_mut();
        let [one, two, three] = &mut *signals;
        let came = self.runtime.block_on(async {
            tokio::select! {
                _ = one.recv() => true,
                _ = two.recv() => true,
                _ = three.recv(), if !self.stays => true,
                () = tokio::time::sleep(Duration::from_millis(ms)) => false,
            }
        });
        let is_orphan = !self.stays && parent_id() != self.parent;
        if is_orphan && !came {
            print("The demo ends with its parent process, unless you start it with nohup.\n");
        }
        came || is_orphan
    }
}

/// Whether this process was started with SIGHUP ignored.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (libc::SIGHUP - 1)) != 0)
}

/// The ports of a node; fails when another program has a required one. The others become 0 if they
/// are in use, and the node does without them: 9090 is the usual port of Prometheus too.
pub(super) fn check_ports(number: u64, mut ports: Ports, advice: &str) -> Result<Ports, CallError> {
    for (what, port, udp) in ports.required() {
        let at = (Ipv4Addr::LOCALHOST, port);
        let bound =
            if udp { UdpSocket::bind(at).map(drop) } else { TcpListener::bind(at).map(drop) };
        if let Err(error) = bound {
            let kind = if udp { "UDP" } else { "TCP" };
            return Err(CallError::Other(format!(
                "node {number} needs {kind} port {port} for {what}: {error}. {advice}"
            )));
        }
    }
    let Ports { standalone, sentinel, memcached, http, api, .. } = &mut ports;
    for port in [standalone, sentinel, memcached, http, api] {
        if TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_err() {
            *port = 0;
        }
    }
    Ok(ports)
}

/// Nodes that run.
#[derive(Default)]
pub(super) struct Nodes(Vec<Running>);

struct Running {
    number: u64,
    child: Child,
    log: PathBuf,
    arguments: Vec<String>,
    ended: bool,
}

impl Nodes {
    /// Starts a node from its settings, without the listeners that have no port; it ends
    /// when this process does.
    pub(super) fn start(
        &mut self,
        number: u64,
        path: &Path,
        ports: Ports,
        replicated_port: Option<u16>,
    ) -> Result<(), CallError> {
        let log = path.with_file_name("log");
        let file = File::options().create(true).append(true).open(&log);
        let file = file.map_err(|error| failed(&log, &error))?;
        let program = std::env::current_exe().map_err(|e| CallError::Other(e.to_string()))?;
        let mut command = Command::new(&program);
        command.arg("server").arg("--config").arg(path).stdin(Stdio::null());
        if ports.http == 0 {
            command.args(["--set", "http.port=0"]);
        }
        // The settings of a kept demo may lack these.
        command.args(["--set", &format!("api.port={}", ports.api)]);
        command.args(["--set", &format!("server.standalone_port={}", ports.standalone)]);
        command.args(["--set", &format!("server.sentinel_port={}", ports.sentinel)]);
        // Listeners that a user has added to a kept demo take precedence.
        let has_listeners = |text: String| text.lines().any(|line| line.starts_with("listeners"));
        let mut listeners = Vec::new();
        if ports.memcached != 0 {
            listeners.push(format!("memcached 127.0.0.1:{} memcached", ports.memcached));
        }
        if let Some(port) = replicated_port {
            listeners.push(format!("replicas 127.0.0.1:{port} database 16 replicated"));
        }
        if !listeners.is_empty() && !std::fs::read_to_string(path).is_ok_and(has_listeners) {
            command.args(["--set", &format!("server.listeners={}", listeners.join(","))]);
        }
        let of_output = file.try_clone().map_err(|error| failed(&log, &error))?;
        command.stdout(of_output).stderr(file);
        // Ctrl-C is for this process, which ends the nodes.
        command.process_group(0);
        let me = std::process::id();
        // SAFETY: between fork and exec it makes two system calls and allocates nothing.
        unsafe {
            command.pre_exec(move || {
                let sent = libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM);
                let orphan = parent_id() != me;
                if sent == 0 && !orphan { Ok(()) } else { Err(io::Error::last_os_error()) }
            });
        }
        let child = command.spawn().map_err(|error| failed(&program, &error))?;
        let arguments = command.get_args().map(|it| shell_word(&it.to_string_lossy())).collect();
        self.0.push(Running { number, child, log, arguments, ended: false });
        Ok(())
    }

    /// Process ID of the node that was started last.
    pub(super) fn last_process(&self) -> u32 {
        self.0.last().map_or(0, |node| node.child.id())
    }

    /// Waits until every node reports a healthy cluster. Returns the time in milliseconds, or
    /// `None` if the demo was ended first.
    pub(super) fn wait_healthy(
        &mut self,
        observer: &Observer,
        all: &[(u64, Ports)],
        ending: &Ending,
        ms_max: u64,
    ) -> Result<Option<u64>, CallError> {
        let unwell = || all.iter().find_map(|node| unwell(observer, *node, all.len()));
        self.wait(ending, ms_max, unwell)
    }

    /// Waits until `amiss` finds no more problems. Returns the time in milliseconds, or `None` if
    /// the demo was ended first.
    pub(super) fn wait(
        &mut self,
        ending: &Ending,
        ms_max: u64,
        amiss: impl Fn() -> Option<String>,
    ) -> Result<Option<u64>, CallError> {
        let begun = clock::monotonic_nanos();
        let passed = || (clock::monotonic_nanos() - begun) / 1_000_000;
        loop {
            self.check()?;
            let Some(reason) = amiss() else { return Ok(Some(passed())) };
            if passed() > ms_max {
                return Err(CallError::Other(format!("not healthy after {ms_max} ms: {reason}")));
            }
            if ending.within(DEMO_POLL_MS) {
                return Ok(None);
            }
        }
    }

    /// Fails if a node has ended unexpectedly.
    fn check(&mut self) -> Result<(), CallError> {
        for node in &mut self.0 {
            if let Ok(Some(status)) = node.child.try_wait() {
                node.ended = true;
                let (number, tail) = (node.number, tail(&node.log));
                return Err(CallError::Other(format!("node {number} exited: {status}\n{tail}")));
            }
        }
        Ok(())
    }

    /// Returns when the demo is ended or its folder removed. A node that ends meanwhile is only
    /// reported, since users may kill nodes to try failover. Calls `look` now and then.
    pub(super) fn watch(&mut self, ending: &Ending, dir: &Path, look: impl Fn()) {
        let mut rounds = 0_u64;
        while !ending.within(DEMO_POLL_MS * 4) && dir.exists() {
            rounds += 1;
            if rounds.is_multiple_of(DEMO_LOOK_ROUNDS) {
                look();
            }
            for node in self.0.iter_mut().filter(|node| !node.ended) {
                if let Ok(Some(status)) = node.child.try_wait() {
                    node.ended = true;
                    print(&format!("node {} exited: {status}. To restart it:\n", node.number));
                    print(&format!("  crabcache {}\n", node.arguments.join(" ")));
                }
            }
            if self.0.iter().all(|node| node.ended) {
                return;
            }
        }
        look();
    }
}

/// Stops all nodes, and kills those that take too long.
impl Drop for Nodes {
    fn drop(&mut self) {
        for node in self.0.iter().filter(|node| !node.ended) {
            if let Ok(pid) = libc::pid_t::try_from(node.child.id()) {
                // SAFETY: a signal to a child that was not waited for; the number is its own.
                unsafe { libc::kill(pid, libc::SIGTERM) };
            }
        }
        let begun = clock::monotonic_nanos();
        for node in &mut self.0 {
            while matches!(node.child.try_wait(), Ok(None)) {
                if (clock::monotonic_nanos() - begun) / 1_000_000 > DEMO_STOP_MS_MAX {
                    let _ = node.child.kill();
                    let _ = node.child.wait();
                    break;
                }
                thread::park_timeout(Duration::from_millis(DEMO_POLL_MS));
            }
        }
    }
}

/// The nodes that were removed from the cluster, according to the node on this port. `None` if it
/// has no lease.
pub(super) fn removed(observer: &Observer, port: u16) -> Option<Vec<u64>> {
    observer.status(port).ok()?.filter(|status| status.lease).map(|status| status.gone)
}

/// The node on this port of this machine, with the credentials of `other`.
pub(super) fn target(other: &Target, port: u16) -> Target {
    other.at(&format!("127.0.0.1:{port}"))
}

/// Why a node's cluster is not healthy, if the node reports a problem.
fn unwell(observer: &Observer, node: (u64, Ports), nodes: usize) -> Option<String> {
    amiss(observer, node, |status| {
        let up = status.nodes.iter().filter(|node| node.up).count();
        let lacking = status.groups.under_replicated;
        let well = status.is_healthy() && up >= nodes;
        (!well).then(|| {
            format!("reaches {up} of {nodes} nodes, {lacking} groups are under-replicated")
        })
    })
}

/// Why a node has not joined its cluster yet. Problems of other nodes do not count.
pub(super) fn outside(observer: &Observer, number: u64, ports: Ports) -> Option<String> {
    amiss(observer, (number, ports), |status| {
        let inside = status.lease && status.nodes.iter().any(|node| node.id == number);
        (!inside).then(|| "has not joined yet".to_owned())
    })
}

/// The problem that a node reports, or else the one that `find` sees in its status.
fn amiss(
    observer: &Observer,
    (number, ports): (u64, Ports),
    find: impl FnOnce(&Status) -> Option<String>,
) -> Option<String> {
    match observer.status(ports.clients) {
        Ok(None) => unready(ports).map(|reason| format!("node {number} {reason}")),
        Ok(Some(status)) => {
            let found = find(&status)?;
            Some(match status.trouble {
                Some(trouble) => format!("node {number}: {trouble}"),
                None => format!("node {number} {found}"),
            })
        }
        Err(error) => Some(format!("node {number}: {error}")),
    }
}

/// The last lines of a log.
fn tail(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(DEMO_LOG_LINES_TOLD)..].join("\n")
}
