//! An application with the client's default timeouts, while nodes fail, return, join and leave.

use super::{Outcome, connect, ok, run, until, url};
use crabcache_client::{Cache, Client, Event, LoadError, Message, hours, millis};
use futures_util::future::join_all;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use testkit::nodes::Nodes;
use testkit::ports::free_port;
use testkit::{Node, eventually};
use tokio::task::JoinSet;

const KEYS: usize = 499;
/// Ten requests start in each tick of 10 ms.
const TICKS_MAX: usize = 60_000;
const OUTAGE_LOADS: u64 = 32;

#[derive(Default)]
struct Application {
    /// For each key its version in the source, and the latest one whose removal has returned.
    versions: Vec<(AtomicU64, AtomicU64)>,
    loads: AtomicU64,
    loads_max: AtomicU64,
    requests: AtomicU64,
    /// Requests since the cache last failed.
    healthy: AtomicU64,
    is_done: AtomicBool,
}

struct Done<'a>(&'a Application);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.is_done.store(true, SeqCst);
    }
}

impl Application {
    async fn request(self: Arc<Self>, cache: Cache<usize, u64>, number: usize) {
        let key = number % KEYS;
        let (source, removed) = &self.versions[key];
        if number.is_multiple_of(50) {
            let version = source.fetch_add(1, SeqCst) + 1;
            let _ = cache.remove(&key).await;
            removed.fetch_max(version, SeqCst);
        } else {
            let least = removed.load(SeqCst);
            let version = cache.get_or_set(&key, || self.load(source)).await.expect("no error");
            assert!(version >= least, "the removed version {version} of key {key} has returned");
        }
        self.requests.fetch_add(1, SeqCst);
        self.healthy.fetch_add(1, SeqCst);
    }

    async fn load(&self, source: &AtomicU64) -> Outcome<u64> {
        let version = source.load(SeqCst);
        self.loads_max.fetch_max(self.loads.fetch_add(1, SeqCst) + 1, SeqCst);
        tokio::time::sleep(millis(50)).await;
        self.loads.fetch_sub(1, SeqCst);
        Ok(version)
    }

    async fn serve(self: &Arc<Self>, url: &str) -> Outcome {
        let _done = Done(self);
        let build = |client: Client| client.cache("c").ttl(hours(1)).near_cache(KEYS / 4).build();
        // Loads are bounded only around an outage, so the cache must not begin cold.
        let warm: Cache<usize, u64> = build(connect(url).await?);
        for key in 0..KEYS {
            until("a stored value", async || warm.try_set(&key, 0).await.is_ok()).await;
        }
        drop(warm);
        let cache: Cache<usize, u64> = build(Client::builder(url).prefix("app").connect_lazy()?);
        let (mut ticks, mut tasks, mut errors) =
            (tokio::time::interval(millis(10)), JoinSet::new(), 0);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        for tick in (0..TICKS_MAX).take_while(|_| !self.is_done.load(SeqCst)) {
            ticks.tick().await;
            (0..10).for_each(|i| {
                drop(tasks.spawn(self.clone().request(cache.clone(), 10 * tick + i)))
            });
            std::iter::from_fn(|| tasks.try_join_next()).collect::<Result<(), _>>()?;
            if std::mem::replace(&mut errors, cache.stats().errors) != errors {
                self.healthy.store(0, SeqCst);
            }
        }
        tasks.join_all().await;
        println!("{} requests: {:?}", self.requests.load(SeqCst), cache.stats());
        Ok(())
    }

    fn wait_for(&self, what: &str, holds: impl Fn() -> bool) {
        eventually(what, || {
            assert!(!self.is_done.load(SeqCst), "the application has failed");
            holds()
        });
    }

    /// Waits until all keys were requested twice without a failure of the cache.
    fn settle(&self) {
        self.healthy.store(0, SeqCst);
        self.wait_for("a working cache", || self.healthy.load(SeqCst) > 2 * KEYS as u64);
    }
}

fn under_load(url: &str, faults: impl FnOnce(&Application)) {
    let versions = (0..KEYS).map(|_| Default::default()).collect();
    let application = Arc::new(Application { versions, ..Application::default() });
    std::thread::scope(|scope| {
        let _done = Done(&application);
        scope.spawn(|| run(application.serve(url)));
        application.settle();
        faults(&application);
    });
    let loads = application.loads_max.load(SeqCst);
    assert!(loads <= OUTAGE_LOADS, "{loads} concurrent loads");
}

/// A node that returns with its last snapshot, and so without the removals since.
fn node_with_snapshots() -> (String, impl Fn() -> Node) {
    let (port, directory) = (free_port(), tempfile::tempdir().expect("a directory"));
    (url(port), move || {
        let (port, directory) =
            (format!("server.port={port}"), format!("data.dir={}", directory.path().display()));
        let node = Node::start(&[&port, &directory, "wal.policy=none"]);
        node.until("the end of loading", |client| {
            client.send_command(&["EXISTS", "key"]);
            client.line() == ":0"
        });
        node
    })
}

fn kill(mut node: Node) {
    node.signal("KILL");
    node.ended();
}

#[test]
fn a_killed_server_returns_with_old_values() {
    let (url, start) = node_with_snapshots();
    let (node, mut restarted) = (start(), None);
    under_load(&url, |application| {
        let pass = |count| {
            let goal = application.requests.load(SeqCst) + count;
            application.wait_for("requests", || application.requests.load(SeqCst) > goal);
        };
        node.connect().check(&["SAVE"], "+OK\r\n");
        pass(200);
        kill(node);
        pass(1500);
        restarted = Some(start());
        application.settle();
    });
}

#[test]
fn an_outage_has_a_fallback_and_loses_no_invalidation() {
    let (url, start) = node_with_snapshots();
    let node = start();
    run(async {
        let client = connect(&url).await?;
        let build = |client: &Client| {
            ["few", "many"].map(|name| {
                client
                    .cache::<u32, u8>(name)
                    .ttl(hours(1))
                    .fallback_ttl(hours(1))
                    .outage_loads(1)
                    .soft_timeout(millis(1))
                    .build()
            })
        };
        let ([few, many], mut news) = (build(&client), client.subscribe(&["news"]).await?);
        client.on_event(|event| {
            assert!(!matches!(event, Event::Disconnected { .. }), "a faulty hook")
        });
        few.set_many(&[(1, 1), (2, 1), (3, 1)]).await;
        few.set_with_tags(&4, 1, &["tag"]).await;
        many.set(&10_500, 1).await;
        client.command("SAVE").send().await?;
        kill(node);

        assert_eq!(
            [few.get_or_set(&2, || ok(2)).await?, few.get_or_set(&2, || ok(3)).await?],
            [2, 2]
        );
        assert!(few.remove(&2).await.is_err_and(|error| error.is_transient()));
        assert!(few.get(&2).await.is_none() && client.health()[0].unavailable_since.is_some());
        few.set(&3, 2).await;
        assert!(client.invalidate_tag("tag").await.is_err());
        assert!(many.remove_many(&(0..11_000).collect::<Vec<_>>()).await.is_err());
        assert!(client.cache::<u8, u8>("all").ttl(hours(1)).build().clear().await.is_err());
        let stuck = |key| few.get_or_set(key, std::future::pending::<Outcome<u8>>);
        let first = tokio::select! { result = stuck(&8) => result, result = stuck(&9) => result };
        assert!(matches!(first, Err(LoadError::Overloaded)));

        let _node = start();
        assert_eq!(news.next().await?, Message::Gap);
        let other = connect(&url).await?;
        let [few, many] = build(&other);
        let reads = || {
            join_all([
                few.try_get(&1),
                few.try_get(&2),
                few.try_get(&3),
                few.try_get(&4),
                many.try_get(&10_500),
            ])
        };
        until("the replay", async || reads().await == [Some(1), None, None, None, None].map(Ok))
            .await;
        other.publish("news", "back").await?;
        assert!(matches!(news.next().await?, Message::Data { payload, .. } if payload == "back"));
        Ok(())
    });
}

mod quiet {
    use super::{Nodes, under_load, url};

    #[test]
    fn nodes_fail_over_behind_the_forwarding_port() {
        let mut nodes = Nodes::with_default_timeouts(3, &[]);
        nodes.until_well();
        nodes.hurry();
        under_load(&url(nodes.forward_port(1)), |application| {
            nodes.pause(2);
            application.settle();
            nodes.signal(2, "CONT");
            nodes.until_well();
            nodes.kill(3);
            application.settle();
        });
    }

    #[test]
    fn nodes_fail_over_join_and_leave() {
        let mut nodes = Nodes::prepare_with_default_timeouts(4, &["cluster.join=certificate"]);
        let seeds = &nodes.control_addresses()[..3];
        (1..=3).for_each(|number| nodes.start_with_seeds(number, seeds));
        nodes.until_well();
        nodes.hurry();
        under_load(&url(nodes.port(1)), |application| {
            nodes.kill(1);
            application.settle();
            nodes.start_with_seeds(1, seeds);
            nodes.until_well();
            nodes.pause(2);
            application.settle();
            nodes.signal(2, "CONT");
            nodes.until_well();
            nodes.steady_from_now();
            nodes.start_with_seeds(4, seeds);
            nodes.until_well();
            nodes.operate(4, &["config", "set", "linger=1s"]);
            nodes.operate(4, &["remove", "1", "--timeout", "200"]);
            nodes.kill(1);
            application.settle();
        });
    }
}
