//! A rolling upgrade under a reliable job queue: MULTI adds a job, BLMOVE takes it, and EVALSHA
//! completes it. Each node has a producer, whose jobs a consumer on the next node takes.

use super::{
    PAUSE, ROUNDS_MAX, ROUNDS_PER_STAGE, Stop, TRANSIENT, previous_release, start_release,
    upgrade_node, wait_for_newest_protocol,
};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;
use testkit::import::Connection;
use testkit::nodes::Nodes;
use testkit::{PATIENCE, eventually, resp};

const COMPLETE: &str = "redis.call('SADD', KEYS[2], ARGV[1]) \
                        return redis.call('LREM', KEYS[1], 1, ARGV[1])";

type Stream = BufReader<TcpStream>;

/// Sends commands and returns the last value of their replies. Returns `None` after a disconnect,
/// a transient error or NOSCRIPT, from which a client recovers with a new connection.
fn call(stream: &mut Stream, commands: &[&[&str]]) -> Option<String> {
    let request: Vec<u8> = commands.iter().flat_map(|words| resp(words)).collect();
    stream.get_mut().write_all(&request).ok()?;
    let (mut left, mut line) = (commands.len(), String::new());
    while left > 0 {
        line = stream.lines().next()?.ok()?;
        if TRANSIENT.iter().chain(&["-NOSCRIPT "]).any(|code| line.starts_with(code)) {
            return None;
        }
        match (line.as_bytes()[0], line[1..].parse::<usize>()) {
            (b'-', _) => panic!("{line} in reply to {commands:?}"),
            (b'*', Ok(count)) => left += count,
            (b'$', Ok(_)) => line = stream.lines().next()?.ok()?,
            _ => {}
        }
        left -= 1;
    }
    Some(line)
}

/// Runs `work` on one connection after another, until it has finished.
fn reconnecting(port: u16, mut work: impl FnMut(&mut Stream) -> Option<()>) {
    for _ in 0..ROUNDS_MAX {
        if let Ok(stream) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)) {
            stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
            if work(&mut BufReader::new(stream)).is_some() {
                return;
            }
        }
        thread::park_timeout(PAUSE);
    }
    panic!("port {port} does not serve");
}

/// A queue whose jobs are numbered from 0.
#[derive(Default)]
struct Queue {
    /// The number of the producer's node.
    node: u16,
    accepted: AtomicUsize,
    completed: AtomicUsize,
    stop_producer: AtomicBool,
    stop_consumer: AtomicBool,
}

impl Queue {
    fn keys(&self) -> [String; 3] {
        ["waiting", "working", "done"].map(|name| format!("{name}:{}", self.node))
    }

    fn produce(&self, stream: &mut Stream) -> Option<()> {
        let [waiting, ..] = self.keys();
        while !self.stop_producer.load(SeqCst) && self.accepted.load(SeqCst) < ROUNDS_MAX {
            let job = self.accepted.load(SeqCst).to_string();
            let (register, push) = (["SADD", "queues", &waiting], ["LPUSH", &waiting, &job]);
            let reply = call(stream, &[&["MULTI"], &register, &push, &["EXEC"]])?;
            assert!(reply.starts_with(':'), "{reply}");
            self.accepted.fetch_add(1, SeqCst);
            thread::park_timeout(PAUSE);
        }
        Some(())
    }

    fn consume(&self, stream: &mut Stream) -> Option<()> {
        let [waiting, working, done] = self.keys();
        let hash = call(stream, &[&["SCRIPT", "LOAD", COMPLETE]])?;
        while !self.stop_consumer.load(SeqCst) {
            let mut job = call(stream, &[&["BLMOVE", &waiting, &working, "RIGHT", "LEFT", "0.2"]])?;
            if job.parse::<usize>().is_err() {
                // A job whose reply was lost with an earlier connection.
                job = call(stream, &[&["LINDEX", &working, "0"]])?;
            }
            if job.parse::<usize>().is_ok() {
                call(stream, &[&["EVALSHA", &hash, "2", &working, &done, &job]])?;
                self.completed.fetch_add(1, SeqCst);
            }
        }
        Some(())
    }

    /// Waits until the consumer has completed every job that was accepted.
    fn drain(&self, nodes: &Nodes) {
        let ([.., done], accepted) = (self.keys(), self.accepted.load(SeqCst));
        let mut connection = Connection::to(&format!("127.0.0.1:{}", nodes.standalone_port(1)));
        eventually(&format!("all {accepted} jobs in {done}"), || {
            let jobs: BTreeSet<usize> = connection.get(&format!("SMEMBERS {done}"));
            jobs.range(..accepted).count() == accepted
        });
        println!("{accepted} jobs were accepted by node {} and completed", self.node);
    }
}

fn upgrade(nodes: &mut Nodes, more_jobs: impl Fn()) {
    let serve_from = |nodes: &Nodes, primary: &str| {
        nodes.until_well();
        nodes.operate(1, &["move", "--db", "16", "--to", primary]);
        more_jobs();
    };
    serve_from(nodes, "3");
    // Nodes of both releases forward to an old primary, and then old nodes to an upgraded one.
    upgrade_node(nodes, 1);
    serve_from(nodes, "3");
    serve_from(nodes, "1");
    // The other two restart while they are the primary.
    for (number, name) in [(2, "2"), (3, "3")] {
        serve_from(nodes, name);
        upgrade_node(nodes, number);
        more_jobs();
    }
    wait_for_newest_protocol(nodes, 3);
    serve_from(nodes, "2");
}

#[test]
fn rolling_upgrade_from_the_previous_release_loses_no_job() {
    let Some(previous) = previous_release() else { return };
    let mut nodes = start_release(&previous);
    let queues = [1, 2, 3].map(|node| Queue { node, ..Queue::default() });
    thread::scope(|scope| {
        let stop_consumers = queues.each_ref().map(|queue| Stop(&queue.stop_consumer));
        let stop_producers = queues.each_ref().map(|queue| Stop(&queue.stop_producer));
        let clients = queues.each_ref().map(|queue| {
            let [own, next] = [queue.node, queue.node % 3 + 1].map(|it| nodes.standalone_port(it));
            [
                scope.spawn(move || reconnecting(own, |stream| queue.produce(stream))),
                scope.spawn(move || reconnecting(next, |stream| queue.consume(stream))),
            ]
        });
        upgrade(&mut nodes, || {
            for (queue, clients) in queues.iter().zip(&clients) {
                let goal = queue.completed.load(SeqCst) + ROUNDS_PER_STAGE;
                eventually("jobs through every node", || {
                    assert!(!clients.iter().any(|it| it.is_finished()), "a client has failed");
                    queue.completed.load(SeqCst) >= goal
                });
            }
        });
        drop(stop_producers);
        for (queue, [producer, _]) in queues.iter().zip(clients) {
            producer.join().expect("a producer");
            queue.drain(&nodes);
        }
        drop(stop_consumers);
    });
}
