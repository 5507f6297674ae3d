//! Job queues while nodes are restarted and removed. Raw clients push and pop without a pause, and
//! repeat a command only if their connection closed before its reply. So every job must arrive
//! exactly once.

use crabcache::limits::SHED_IDLE_MS;
use crabcache_common::clock::monotonic_nanos;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicUsize, Ordering::SeqCst};
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;
use testkit::nodes::Nodes;
use testkit::{eventually, resp};

/// Most jobs in the queue.
const QUEUED_MAX: usize = 2000;
/// Longest wait for a reply.
const PATIENCE: Duration = Duration::from_secs(120);
const PUSH: &str = "return redis.call('LPUSH', 'jobs', ARGV[1])";

/// How a client finds a node.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Route {
    Sentinel,
    /// The standalone port of the node that is stopped next.
    Standalone,
    /// Its forwarding port.
    Forward,
}

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open(port: u16) -> Option<Connection> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
        stream.set_read_timeout(Some(PATIENCE)).ok()?;
        Some(Connection(BufReader::new(stream)))
    }

    /// Sends commands, and returns the last value in the first `count` replies; `None` if the
    /// connection has closed.
    fn call(&mut self, commands: &[&[&str]], count: usize) -> Option<String> {
        let request: Vec<u8> = commands.iter().flat_map(|words| resp(words)).collect();
        self.0.get_mut().write_all(&request).ok()?;
        self.last_of(count)
    }

    fn last_of(&mut self, count: usize) -> Option<String> {
        (0..count).try_fold(String::new(), |_, _| {
            let line = self.line()?;
            assert!(!line.starts_with('-'), "{line}");
            match (line.as_bytes()[0], line[1..].parse()) {
                (b'*', Ok(count)) => self.last_of(count),
                (b'$', Ok(_)) => self.line(),
                _ => Some(line),
            }
        })
    }

    fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        self.0.read_line(&mut line).ok()?;
        line.strip_suffix("\r\n").map(str::to_owned)
    }
}

/// What the clients share.
#[derive(Default)]
struct Queue {
    sentinels: Vec<u16>,
    /// The ports for [`Route::Standalone`] and [`Route::Forward`].
    standalone: AtomicU16,
    forward: AtomicU16,
    pushed: AtomicUsize,
    popped: Mutex<Vec<usize>>,
    is_over: AtomicBool,
}

/// Ends the clients when it is dropped, also in a test that fails.
struct Running<'a>(&'a Queue);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, SeqCst);
    }
}

impl Queue {
    fn master(&self) -> Option<u16> {
        let ask: &[&str] = &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"];
        self.sentinels
            .iter()
            .find_map(|port| Connection::open(*port)?.call(&[ask], 1)?.parse().ok())
    }

    fn connect(&self, route: Route) -> Option<Connection> {
        match route {
            Route::Sentinel => {
                let port = self.master()?;
                let connection = Connection::open(port);
                // Libraries pass a refused connection to the application. But this thread may have
                // been suspended for as long as the node took to stop.
                assert!(connection.is_some() || self.master() != Some(port), "a stopped master");
                connection
            }
            Route::Standalone => Connection::open(self.standalone.load(SeqCst)),
            Route::Forward => {
                let mut connection = Connection::open(self.forward.load(SeqCst))?;
                connection.call(&[&["SELECT", "16"]], 1).map(|_| connection)
            }
        }
    }

    /// Repeats `step` on a connection until it returns `None`, and then on a new one.
    fn repeat(&self, route: Route, mut step: impl FnMut(&mut Connection) -> Option<bool>) {
        let mut connection = None;
        eventually("the end of a client", || {
            connection = connection.take().or_else(|| self.connect(route));
            while let Some(open) = &mut connection {
                match step(open) {
                    Some(true) => {}
                    Some(false) => return true,
                    None => connection = None,
                }
            }
            false
        });
    }

    fn popped(&self) -> usize {
        self.popped.lock().expect("no panic").len()
    }

    fn produce(&self, route: Route) {
        let mut unconfirmed = None;
        self.repeat(route, |connection| {
            if unconfirmed.is_none() && self.is_over.load(SeqCst) {
                return Some(false);
            }
            if unconfirmed.is_none() && self.pushed.load(SeqCst) > self.popped() + QUEUED_MAX {
                thread::park_timeout(Duration::from_millis(2));
                return connection.call(&[&["LLEN", "jobs"]], 1).map(|_| true);
            }
            let number = *unconfirmed.get_or_insert_with(|| self.pushed.fetch_add(1, SeqCst));
            let job = number.to_string();
            let push: &[&str] = &["LPUSH", "jobs", &job];
            match number % 4 {
                0 => connection.call(&[push], 1),
                1 => connection.call(&[&["EVAL", PUSH, "0", &job]], 1),
                _ => connection.call(&[&["MULTI"], push, &["EXEC"]], 3),
            }?;
            unconfirmed = None;
            Some(true)
        });
    }

    fn consume(&self, route: Route) {
        self.repeat(route, |connection| {
            // The PING is input that the node may not have read when it closes the connection.
            let reply = connection.call(&[&["BRPOP", "jobs", "0.2"], &["PING"]], 1)?;
            let job = reply.parse::<usize>().ok();
            self.popped.lock().expect("no panic").extend(job);
            connection.last_of(1).map(|_| !self.is_over.load(SeqCst))
        });
    }

    /// Runs `operate` while clients use the queue, and checks that each job was delivered once.
    fn check_during(&self, routes: &[Route], operate: impl FnOnce(&dyn Fn())) {
        self.is_over.store(false, SeqCst);
        thread::scope(|scope| {
            let _running = Running(self);
            let start = |route: &Route| {
                let route = *route;
                [scope.spawn(move || self.produce(route)), scope.spawn(move || self.consume(route))]
            };
            let clients: Vec<_> = routes.iter().flat_map(start).collect();
            let progress = || {
                let before = self.popped();
                eventually("more jobs", || {
                    assert!(!clients.iter().any(ScopedJoinHandle::is_finished), "a client failed");
                    self.popped() > before + 50
                });
            };
            operate(&progress);
            progress();
        });
        let mut connection = self.connect(Route::Sentinel).expect("a master");
        let mut popped = self.popped.lock().expect("no panic");
        let pop =
            || connection.call(&[&["RPOP", "jobs"]], 1).expect("a reply").parse::<usize>().ok();
        popped.extend(std::iter::from_fn(pop));
        let mut counts = vec![0; self.pushed.load(SeqCst)];
        popped.iter().for_each(|job| counts[*job] += 1);
        let wrong: Vec<_> = counts.iter().enumerate().filter(|(_, count)| **count != 1).collect();
        assert!(wrong.is_empty(), "(job, deliveries): {wrong:?}");
    }

    /// Sends the clients without Sentinel to this node when they connect next.
    fn send_to(&self, nodes: &Nodes, number: u16) {
        self.standalone.store(nodes.standalone_port(number), SeqCst);
        self.forward.store(nodes.forward_port(number), SeqCst);
    }

    fn primary(&self, nodes: &Nodes) -> u16 {
        let port = self.master().expect("a master");
        (1..=3).find(|number| nodes.standalone_port(*number) == port).expect("a node")
    }
}

#[test]
fn restarts_and_a_removal_deliver_every_job_once() {
    use Route::{Forward, Sentinel, Standalone};
    let mut nodes = Nodes::steady();
    nodes.hurry();
    nodes.operate(1, &["config", "set", "linger=1h"]);
    let sentinels = (1..=3).map(|number| nodes.sentinel_port(number)).collect();
    let queue = Queue { sentinels, ..Queue::default() };

    // The first node forwards to the primary, and the other clients move to the primary after it.
    let primary = queue.primary(&nodes);
    let order = [primary % 3 + 1, primary, (primary + 1) % 3 + 1];
    queue.send_to(&nodes, order[0]);
    queue.check_during(&[Sentinel, Standalone, Forward, Forward, Forward], |progress| {
        for pair in order.windows(2) {
            progress();
            queue.send_to(&nodes, pair[1]);
            nodes.stop(pair[0]);
            nodes.start_one(pair[0]);
            nodes.until_well();
        }
    });

    let primary = queue.primary(&nodes);
    let other = primary % 3 + 1;
    let mut subscriber = Connection::open(nodes.sentinel_port(primary)).expect("a Sentinel");
    subscriber.call(&[&["SUBSCRIBE", "news"]], 1).expect("a reply");
    let mut idle = Connection::open(nodes.standalone_port(primary)).expect("a node");
    queue.check_during(&[Sentinel, Sentinel], |progress| {
        progress();
        // Much shorter than `linger`, which it would wait for if a client stayed.
        nodes.operate(other, &["remove", &primary.to_string(), "--timeout", "100"]);
    });
    assert_eq!((subscriber.line(), idle.line()), (None, None));
    assert!(!nodes.is(primary, "--ready"));
}

/// redis-rb writes the commands of a pipeline one by one, and repeats it only if it got no reply.
#[test]
fn a_stopping_node_answers_a_pipeline_completely_or_not_at_all() {
    let mut nodes = Nodes::steady();
    nodes.hurry();
    let port = nodes.standalone_port(1);
    let pushed = AtomicUsize::new(0);
    // Returns whether the connection closed within a pipeline, and the pause in that pipeline.
    let produce = |interval_ms| {
        let mut connection = Connection::open(port).expect("a node");
        connection.0.get_ref().set_nodelay(true).expect("a socket");
        for _ in 0..10_000 {
            thread::park_timeout(Duration::from_millis(interval_ms));
            let began = monotonic_nanos();
            connection.call(&[&["SADD", "queues", "jobs"]], 0);
            thread::park_timeout(Duration::from_millis(10));
            connection.call(&[&["LPUSH", "jobs", "job"]], 0);
            let pause_ms = (monotonic_nanos() - began) / 1_000_000;
            match [connection.line(), connection.line()] {
                [Some(_), Some(_)] => pushed.fetch_add(1, SeqCst),
                [first, _] => return (first.is_some(), pause_ms),
            };
        }
        panic!("the connection stays open")
    };
    thread::scope(|scope| {
        let producers: Vec<_> =
            (20..60).step_by(5).map(|ms| scope.spawn(move || produce(ms))).collect();
        eventually("jobs", || pushed.load(SeqCst) > 50);
        nodes.stop(1);
        for producer in producers {
            let (is_torn, pause_ms) = producer.join().expect("no panic");
            // A client that was suspended for that long counts as idle.
            assert!(!is_torn || pause_ms >= SHED_IDLE_MS, "closed after {pause_ms} ms");
        }
    });
    let mut other = Connection::open(nodes.standalone_port(2)).expect("a node");
    assert_eq!(other.call(&[&["LLEN", "jobs"]], 1), Some(format!(":{}", pushed.into_inner())));
}
