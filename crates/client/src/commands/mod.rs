//! Thin wrappers for what is not a cache: any command, scripts, scans, channels and streams.

mod argument;
mod batch;
mod scan;
mod stream;
mod subscription;

pub use argument::Argument;
pub use batch::Batch;
pub use scan::Scan;
pub use stream::{Consumer, Stream, StreamEntry};
pub use subscription::{Message, Subscription};

use crate::backend::{Request, Value};
use crate::client::Client;
use crate::error::{CacheError, Result};
use std::sync::Arc;

/// These would block the connection that all tasks share, or change it.
const EXCLUSIVE: &str = "AUTH HELLO SELECT RESET QUIT MULTI EXEC DISCARD WATCH READONLY MONITOR \
    SUBSCRIBE PSUBSCRIBE SSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE SUNSUBSCRIBE SYNC PSYNC WAIT WAITAOF \
    BLPOP BRPOP BRPOPLPUSH BLMOVE BLMPOP BZPOPMIN BZPOPMAX BZMPOP";

/// Any command that neither blocks nor changes its connection. It is repeated only if the server
/// has certainly not executed it.
///
/// ```no_run
/// # async fn example(client: crabcache_client::Client) -> Result<(), crabcache_client::BoxError> {
/// let length = client.command("RPUSH").key("jobs").arg("one").send().await?.as_i64();
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use]
pub struct Command {
    client: Client,
    words: Vec<Vec<u8>>,
    /// The position of its first key.
    key: Option<usize>,
}

impl Command {
    pub(crate) fn new(client: Client, name: &str) -> Command {
        Command { client, words: name.split(' ').map(Vec::from).collect(), key: None }
    }

    /// Adds an argument that is a key. The first one selects the node.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Command {
        self.key.get_or_insert(self.words.len());
        self.arg(key)
    }

    /// Adds another argument: text, bytes or a number.
    pub fn arg<Kind: ?Sized>(mut self, argument: impl Argument<Kind>) -> Command {
        self.words.push(argument.to_argument());
        self
    }

    /// Sends the command. Commands that are sent concurrently share round trips.
    pub async fn send(&self) -> Result<Value> {
        let words = self.words()?;
        self.client.router()?.send(self.request(&words)).await
    }

    /// Fails if the command cannot share a connection.
    fn words(&self) -> Result<Vec<&[u8]>> {
        let words: Vec<_> = self.words.iter().map(Vec::as_slice).collect();
        if is_exclusive(&words) {
            return Err(CacheError::Config(format!(
                "{} needs a connection of its own: use a script, subscribe or stream",
                words[0].escape_ascii()
            )));
        }
        Ok(words)
    }

    fn request<'a>(&self, words: &'a [&'a [u8]]) -> Request<'a> {
        let key = self.key.map(|at| words[at]);
        Request { key, words, writes: true, at_most_once: true, ..Request::default() }
    }
}

fn is_exclusive(words: &[&[u8]]) -> bool {
    let is = |at: usize, names: &str| {
        words.get(at).is_some_and(|word| {
            names.split(' ').any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
        })
    };
    is(0, EXCLUSIVE)
        || is(0, "CLIENT") && is(1, "REPLY TRACKING CACHING ROUTING")
        || is(0, "XREAD XREADGROUP")
            && (1..words.len()).take_while(|at| !is(*at, "STREAMS")).any(|at| is(at, "BLOCK"))
}

/// A Lua script. Its source is sent only to a node that lacks it.
#[derive(Clone, Debug)]
pub struct Script {
    client: Client,
    source: Arc<str>,
    sha: String,
}

impl Script {
    pub(crate) fn new(client: Client, source: &str) -> Script {
        Script {
            client,
            source: source.into(),
            sha: sha1_smol::Sha1::from(source).digest().to_string(),
        }
    }

    /// Runs the script. In a cluster, its keys must be in one slot.
    pub async fn run<T: AsRef<[u8]>>(&self, keys: &[T], arguments: &[T]) -> Result<Value> {
        let command = |name, script: &str| {
            let command = self.client.command(name).arg(script).arg(keys.len());
            arguments.iter().fold(keys.iter().fold(command, Command::key), Command::arg)
        };
        match command("EVALSHA", &self.sha).send().await {
            Err(error) if error.has_code("NOSCRIPT") => command("EVAL", &self.source).send().await,
            result => result,
        }
    }
}
