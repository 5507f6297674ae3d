//! redis-rs with cluster-async as its users have it: once through what it offers, or at work in a
//! thread while nodes come and go, until it is asked what it saw.

use redis::cluster::ClusterClientBuilder;
use redis::cluster_async::ClusterConnection;
use redis::{AsyncCommands, ProtocolVersion, RedisError, RedisResult};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use testkit::within_patience;
use tokio::task::JoinSet;

/// Tasks that write and read back over one connection.
const TASKS: u64 = 4;
/// Keys of each.
const KEYS: u64 = 500;
/// Keys that are asked for together.
const MANY: usize = 300;

/// Connects with the library's default settings.
async fn connect(port: u16, protocol: ProtocolVersion) -> ClusterConnection {
    let client = ClusterClientBuilder::new([format!("redis://127.0.0.1:{port}")])
        .use_protocol(protocol)
        .build()
        .expect("settings");
    client.get_async_connection().await.expect("a cluster")
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(work)
}

/// Once through what it offers.
///
/// # Errors
/// What its user would be shown.
pub(crate) fn basics(port: u16, protocol: ProtocolVersion) -> RedisResult<()> {
    block_on(async {
        let mut cluster = connect(port, protocol).await;
        many_keys(&mut cluster).await?;
        pipelines(&mut cluster).await?;
        cluster.flushall().await
    })
}

/// Commands on keys of all nodes: it takes them apart, asks each node, puts the answers together.
async fn many_keys(cluster: &mut ClusterConnection) -> RedisResult<()> {
    let keys: Vec<String> = (0..MANY).map(|i| format!("basic:{i}")).collect();
    for (i, key) in keys.iter().enumerate() {
        let () = cluster.set(key, i).await?;
        assert_eq!(cluster.get::<_, usize>(key).await?, i);
    }
    assert!(cluster.mget::<_, Vec<usize>>(&keys).await?.into_iter().eq(0..MANY));
    let pairs: Vec<(&String, &str)> = keys.iter().map(|key| (key, "x")).collect();
    let () = cluster.mset(&pairs).await?;
    assert_eq!(cluster.exists::<_, usize>(&keys).await?, MANY);
    assert_eq!(redis::cmd("DBSIZE").query_async::<usize>(cluster).await?, MANY);
    assert_eq!(cluster.keys::<_, Vec<String>>("basic:*").await?.len(), MANY);
    assert_eq!(cluster.del::<_, usize>(&keys).await?, MANY);
    Ok(())
}

/// Each is for one slot: the library refuses others.
async fn pipelines(cluster: &mut ClusterConnection) -> RedisResult<()> {
    for tag in 0..50 {
        let key = format!("{{{tag}}}");
        let mut pipeline = redis::pipe();
        pipeline.set(&key, 1).ignore().incr(&key, 2).get(&key).expire(&key, 100);
        assert_eq!(pipeline.query_async::<(u8, u8, bool)>(cluster).await?, (3, 3, true));
    }
    Ok(())
}

/// The library at work.
pub(crate) struct Busy {
    state: Arc<State>,
    thread: JoinHandle<Seen>,
}

#[derive(Default)]
struct State {
    calls: AtomicU64,
    ending: AtomicBool,
}

/// What its user saw.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Seen {
    /// How often each error was shown.
    pub errors: BTreeMap<String, u64>,
    /// Keys that did not have the value that was acknowledged last.
    pub wrong: u64,
}

impl Busy {
    /// Begins, and waits until it is at work.
    pub(crate) fn start(port: u16, protocol: ProtocolVersion) -> Busy {
        let state = Arc::new(State::default());
        let given = state.clone();
        let work = async move {
            let cluster = connect(port, protocol).await;
            let mut tasks = JoinSet::new();
            for task in 0..TASKS {
                let name = format!("{protocol:?}:{task}");
                tasks.spawn(write_and_read(cluster.clone(), name, given.clone()));
            }
            tasks.join_all().await.into_iter().fold(Seen::default(), Seen::and)
        };
        let busy = Busy { state, thread: thread::spawn(|| block_on(work)) };
        busy.go_on(100);
        busy
    }

    /// Lets it make so many calls more.
    #[track_caller]
    pub(crate) fn go_on(&self, calls: u64) {
        let made = || self.state.calls.load(Ordering::Relaxed);
        let goal = made() + calls;
        assert!(within_patience(|| made() >= goal), "it makes no calls any more");
    }

    /// Ends it.
    pub(crate) fn end(self) -> Seen {
        self.state.ending.store(true, Ordering::Relaxed);
        self.thread.join().expect("it ends well")
    }
}

impl Seen {
    fn error(&mut self, error: &RedisError) {
        *self.errors.entry(error.to_string()).or_default() += 1;
    }

    async fn read(&mut self, cluster: &mut ClusterConnection, key: &str, value: u64) {
        match cluster.get::<_, Option<u64>>(key).await {
            Ok(found) => self.wrong += u64::from(found != Some(value)),
            Err(error) => self.error(&error),
        }
    }

    fn and(mut self, other: Seen) -> Seen {
        for (name, count) in other.errors {
            *self.errors.entry(name).or_default() += count;
        }
        Seen { wrong: self.wrong + other.wrong, ..self }
    }
}

/// Sets keys and reads them back until it is to end; then reads all of them once more.
async fn write_and_read(mut cluster: ClusterConnection, name: String, state: Arc<State>) -> Seen {
    let (mut seen, mut acknowledged) = (Seen::default(), HashMap::new());
    let mut value = 0;
    while !state.ending.load(Ordering::Relaxed) {
        value += 1;
        let key = format!("{name}:{}", value % KEYS);
        let set: RedisResult<()> = cluster.set(&key, value).await;
        match set {
            Ok(()) => {
                seen.read(&mut cluster, &key, value).await;
                acknowledged.insert(key, value);
            }
            Err(error) => {
                seen.error(&error);
                // Nobody knows what it has.
                acknowledged.remove(&key);
            }
        }
        state.calls.fetch_add(1, Ordering::Relaxed);
        // Others have the machine too.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for (key, value) in acknowledged {
        seen.read(&mut cluster, &key, value).await;
    }
    seen
}
