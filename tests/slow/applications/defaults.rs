//! Queues, locks and rate limits beside a cache that overflows, with no setting but a memory limit.

use super::{Application, connect};
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::path::Path;
use std::thread;
use testkit::nodes::{Nodes, answered};
use testkit::{Node, crabcache, eventually, ports};

const LIMIT: &str = "memory.max_memory=32MiB";
const LIMIT_MIB: usize = 32;
const JOBS_PER_ROUND: usize = 40;

/// The applications, and how many jobs each has enqueued.
struct Site {
    cache: Option<Application>,
    queues: Vec<Application>,
    jobs: usize,
}

impl Site {
    /// The cache uses database 0, and all others this one.
    fn new(port: u16, database: u8) -> Site {
        let find = |name| Application::find(name, ("PORT", port.to_string()));
        let names = ["celery", "rq", "arq", "sidekiq", "bullmq", "redis"];
        let mut queues: Vec<_> = names.into_iter().filter_map(find).collect();
        queues.iter_mut().for_each(|queue| queue.database = database);
        Site { cache: find("django"), queues, jobs: 0 }
    }

    /// Enqueues jobs while so much is written to the cache. Any error reply fails the test.
    fn use_for_a_while(&mut self, cached_mib: usize) {
        let [first, count] = [self.jobs, JOBS_PER_ROUND].map(|number| number.to_string());
        thread::scope(|scope| {
            if let Some(cache) = &self.cache {
                scope.spawn(move || cache.run(&[&cached_mib.to_string()]));
            }
            self.queues.iter().for_each(|queue| queue.run(&["enqueue", &first, &count]));
        });
        self.jobs += JOBS_PER_ROUND;
    }

    fn check_that_every_job_is_done(&self) {
        let numbers: Range<usize> = 0..self.jobs;
        super::hurry(&self.queues);
        let _workers: Vec<_> = self.queues.iter().map(|queue| queue.start(&["work"])).collect();
        for queue in &self.queues {
            eventually(queue.name, || queue.done(&numbers) == numbers.len());
        }
    }
}

/// Counts up until the connection breaks or `disturb` has returned, and checks afterwards that no
/// acknowledged step is lost.
fn while_counting(port: u16, database: &str, disturb: impl FnOnce()) {
    let count = || {
        let mut client = connect(port);
        assert_eq!(answered(&mut client, &["SELECT", database]), "+OK");
        let reply = answered(&mut client, &["INCRBY", "steps", "0"]);
        (reply[1..].parse::<u64>().unwrap_or_else(|_| panic!("{reply}")), client)
    };
    let (before, mut client) = count();
    let socket = client.stream().try_clone().expect("a socket");
    let acknowledged = thread::scope(|scope| {
        let counter = scope.spawn(move || {
            let socket = &*client.stream();
            let (mut writer, mut lines) = (socket, BufReader::new(socket).lines());
            let step =
                |_| writer.write_all(b"INCR steps\r\n").ok().and_then(|()| lines.next()?.ok());
            let replies = (0..10_000_000).map_while(step);
            replies.filter_map(|reply| reply.strip_prefix(':')?.parse::<u64>().ok()).last()
        });
        eventually("some steps", || count().0 > before + 20);
        disturb();
        let _ = socket.shutdown(std::net::Shutdown::Both);
        counter.join().expect("no panic")
    });
    let (acknowledged, stored) = (acknowledged.expect("a reply"), count().0);
    assert!(stored >= acknowledged, "{stored} of {acknowledged} steps are left");
}

fn start_in(directory: &Path, port: u16) -> Node {
    let port = format!("server.port={port}");
    let mut command =
        crabcache(&["server", "--set", LIMIT, "--set", &port, "--set", "http.port=0"]);
    command.current_dir(directory);
    let node = Node::start_as(command);
    node.until("loaded", |client| answered(client, &["DBSIZE"]).starts_with(':'));
    node
}

#[test]
fn a_single_node_loses_only_cache_entries() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), ports::free_port());
    let (mut node, mut site) = (start_in(directory.path(), port), Site::new(port, 0));
    for signal in ["TERM", "KILL", "KILL"] {
        site.use_for_a_while(LIMIT_MIB + 8);
        assert!(site.cache.is_none() || node.connect().info("evicted_keys") > 0);
        while_counting(port, "0", || {
            node.signal(signal);
            node.ended();
            node = start_in(directory.path(), port);
        });
    }
    site.check_that_every_job_is_done();
}

mod quiet {
    use super::{LIMIT, LIMIT_MIB, Nodes, Site, eventually, while_counting};

    fn restart_all(nodes: &mut Nodes, signal: &str) {
        (1..=3).for_each(|number| nodes.signal(number, signal));
        for number in 1..=3 {
            eventually("the exit", || !nodes.is_running(number));
        }
        (1..=3).for_each(|number| nodes.start_one(number));
        nodes.until_well();
    }

    fn kill_the_primary(nodes: &mut Nodes) {
        let status = nodes.status(1).expect("a status");
        let mut databases = status["databases"].as_array().expect("a list").iter();
        let primary =
            databases.find(|it| it["database"] == 1).and_then(|it| it["primary"].as_u64());
        let primary = primary.expect("a primary") as u16;
        nodes.kill(primary);
        nodes.start_one(primary);
        nodes.until_well();
    }

    fn restart_in_turn(nodes: &mut Nodes) {
        for number in 1..=3 {
            nodes.stop(number);
            nodes.start_one(number);
            nodes.until_well();
        }
    }

    #[test]
    fn a_cluster_loses_only_cache_entries() {
        let mut nodes = Nodes::prepare_with_default_timeouts(3, &[LIMIT]);
        nodes.use_defaults();
        (1..=3).for_each(|number| nodes.start_one(number));
        nodes.until_well();
        let port = nodes.forward_port(1);
        let mut site = Site::new(port, 1);
        let disturbances: [fn(&mut Nodes); 4] = [
            |nodes| restart_all(nodes, "TERM"),
            kill_the_primary,
            |nodes| restart_all(nodes, "KILL"),
            restart_in_turn,
        ];
        for disturb in disturbances {
            // Each entry is stored on two of the three nodes.
            site.use_for_a_while(LIMIT_MIB * 3 / 2);
            while_counting(port, "1", || disturb(&mut nodes));
        }
        site.check_that_every_job_is_done();
    }
}
