//! The client: a backend, and the caches that share it.

use crate::backend::{Backend, Memory, NodeHealth, Router};
use crate::cache::CacheBuilder;
use crate::codec::{Codec, MessagePack};
use crate::commands::{Batch, Command, Scan, Script, Stream, Subscription};
use crate::config::ClientBuilder;
use crate::error::{CacheError, Result};
use crate::events::Event;
use crate::limits::MEMORY_BYTES_MAX;
use crate::stats::CacheStats;
use crate::store::{Local, Store, replay_removals};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

static GLOBAL: OnceLock<Client> = OnceLock::new();

/// A connection to a server or cluster. Create one for the process; clones share it.
#[derive(Clone)]
pub struct Client {
    pub(crate) store: Arc<Store>,
    router: Option<Arc<Router>>,
}

impl Client {
    /// Connects to `redis[s]://[user:password@]host[:port][,host[:port]…][/database]`. One node of
    /// a cluster is enough; further ones help if it is down. The default port is 6379.
    ///
    /// `redis[s]+sentinel://[user:password@]host[:port][,host[:port]…]/master[/database]` lists
    /// Sentinels, whose default port is 26379, and connects to the primary that they report.
    pub async fn connect(url: impl AsRef<str>) -> Result<Client> {
        Client::builder(url).connect().await
    }

    /// Like [`Client::connect`], with further settings.
    pub fn builder(url: impl AsRef<str>) -> ClientBuilder {
        ClientBuilder::new(url.as_ref())
    }

    /// Connects with the variables that [`ClientBuilder::from_env`] lists.
    pub async fn from_env() -> Result<Client> {
        ClientBuilder::from_env()?.connect().await
    }

    /// A client for tests, which keeps up to 256 MiB in the process. Caches, tags, counters and
    /// scans work; commands, scripts, channels and streams need a server.
    pub fn in_memory() -> Client {
        Client::with_memory(MEMORY_BYTES_MAX)
    }

    /// A client that stores nothing, so that every read is a miss.
    pub fn disabled() -> Client {
        Client::with_memory(0)
    }

    fn with_memory(bytes_max: u64) -> Client {
        let local = Local::new("");
        Client::new(Arc::new(Memory::new(local.clone(), bytes_max)), local)
    }

    pub(crate) fn new(backend: Arc<dyn Backend>, local: Arc<Local>) -> Client {
        Client { store: Arc::new(Store { backend, local }), router: None }
    }

    pub(crate) fn remote(router: Arc<Router>, local: Arc<Local>) -> Client {
        let client = Client { router: Some(router.clone()), ..Client::new(router, local.clone()) };
        tokio::spawn(replay_removals(Arc::downgrade(&client.store), local));
        client
    }

    pub(crate) fn router(&self) -> Result<&Arc<Router>> {
        let reason = "this call needs a server, but the client is in memory or disabled";
        self.router.as_ref().ok_or_else(|| CacheError::Config(reason.into()))
    }

    /// Makes this the client of `#[cached]` functions. Returns false if there is one already.
    pub fn set_global(&self) -> bool {
        GLOBAL.set(self.clone()).is_ok()
    }

    /// The client of [`Client::set_global`].
    pub fn global() -> Option<&'static Client> {
        GLOBAL.get()
    }

    /// Lets time pass for an in-memory client, so that a test of expiry need not sleep. It has no
    /// effect with a server.
    pub fn advance_time(&self, by: Duration) {
        if self.router.is_none() {
            self.store.local.clock.advance(by);
        }
    }

    /// Begins a cache whose keys are `name:key`. The name has letters, digits, `_`, `-` and `.`.
    pub fn cache<K: ?Sized, V: Serialize + DeserializeOwned>(
        &self,
        name: &str,
    ) -> CacheBuilder<K, V> {
        self.cache_with(name, MessagePack)
    }

    /// Like [`Client::cache`], with another serializer.
    pub fn cache_with<K: ?Sized, V>(&self, name: &str, codec: impl Codec<V>) -> CacheBuilder<K, V> {
        CacheBuilder::new(self.store.clone(), name, Box::new(codec))
    }

    /// Invalidates the entries with this tag, in all caches with the client's prefix. Errors are as
    /// for [`Cache::remove`](crate::Cache::remove).
    pub async fn invalidate_tag(&self, tag: impl AsRef<str>) -> Result<()> {
        self.store.invalidate_tag(tag.as_ref()).await.inspect_err(|error| {
            self.store
                .local
                .hooks
                .emit(Event::Error { cache: String::new(), error: error.clone() });
        })
    }

    /// Sends the removals that have failed so far. Call it before the process exits, since they
    /// are lost then.
    pub async fn flush_removals(&self) -> Result<()> {
        self.store.replay().await
    }

    /// The statistics of all caches that exist, in the order in which they were built.
    pub fn caches(&self) -> Vec<CacheStats> {
        self.store.local.caches(None).iter().map(|cache| cache.counters().read()).collect()
    }

    /// The state of each known node.
    pub fn health(&self) -> Vec<NodeHealth> {
        self.router.as_deref().map(Router::health).unwrap_or_default()
    }

    /// Adds a hook. It runs in the task that causes the event, so it must not block.
    pub fn on_event(&self, hook: impl Fn(&Event) + Send + Sync + 'static) {
        self.store.local.hooks.add(Arc::new(hook));
    }

    /// Begins any command. The client's prefix does not apply to it.
    pub fn command(&self, name: &str) -> Command {
        Command::new(self.clone(), name)
    }

    /// Begins a batch of commands.
    pub fn batch(&self) -> Batch {
        Batch::new(self.clone())
    }

    /// Iterates over the keys that begin with `prefix`, on all nodes.
    pub fn scan(&self, prefix: impl AsRef<[u8]>) -> Scan {
        Scan::new(self.store.backend.clone(), prefix.as_ref(), 0)
    }

    /// Prepares a Lua script.
    pub fn script(&self, source: &str) -> Script {
        Script::new(self.clone(), source)
    }

    /// Publishes a message.
    pub async fn publish(
        &self,
        channel: impl AsRef<[u8]>,
        message: impl AsRef<[u8]>,
    ) -> Result<()> {
        self.command("PUBLISH").arg(channel).arg(message).send().await.map(drop)
    }

    /// Subscribes to channels, on a connection of its own.
    pub async fn subscribe(&self, channels: &[impl AsRef<[u8]>]) -> Result<Subscription> {
        Subscription::open(self.router()?.clone(), "SUBSCRIBE", channels).await
    }

    /// Like [`Client::subscribe`], for patterns such as `news.*`.
    pub async fn psubscribe(&self, patterns: &[impl AsRef<[u8]>]) -> Result<Subscription> {
        Subscription::open(self.router()?.clone(), "PSUBSCRIBE", patterns).await
    }

    /// The stream with this key.
    pub fn stream(&self, key: &str) -> Stream {
        Stream::new(self.clone(), key)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("nodes", &self.health()).finish()
    }
}
