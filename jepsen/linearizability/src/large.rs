//! Data and commands that exceed a node's buffers. They use the standalone port's database.

use crate::nemesis::Done;
use crate::workload::PORT_STANDALONE;
use jepsen::Failure;
use jepsen::clock;
use jepsen::limits::WELL_NS_MAX;
use jepsen::reply::Reply;
use jepsen::status::{Asker, stored_keys};
use std::net::{IpAddr, SocketAddr};

/// The replication backlog and the staging buffer each have 16 MiB.
const LARGE_BYTES: usize = 20 << 20;
const FILLER_BYTES: usize = 256 << 10;
const FILLERS: usize = LARGE_BYTES / FILLER_BYTES;
const REPLY_MS_MAX: u64 = 30_000;
const LONG_SCRIPT: &str = "redis.call('INCR', KEYS[1]) \
    local began = os.clock() \
    while os.clock() - began < 4 do end";

/// A string whose content depends on its key.
pub struct Value {
    key: String,
    bytes: usize,
}

impl Value {
    /// A value that is larger than the buffers.
    pub fn large(number: u64) -> Value {
        Value { key: format!("large:{number}"), bytes: LARGE_BYTES }
    }

    /// Values that together make the database larger than the buffers.
    pub fn fillers() -> impl Iterator<Item = Value> {
        let filler = |number| Value { key: format!("filler:{number}"), bytes: FILLER_BYTES };
        (0..FILLERS).map(filler)
    }

    fn content(&self) -> String {
        self.key.repeat(self.bytes / self.key.len())
    }

    /// Makes one attempt to write it, and returns whether that was acknowledged.
    pub fn try_write(&self, host: IpAddr) -> bool {
        attempt(host, &["SET", &self.key, &self.content()]).is_some()
    }

    pub fn write(&self, host: IpAddr) -> Done {
        Ok(repeat(host, &["SET", &self.key, &self.content()]).map(drop)?)
    }

    pub fn is_intact(&self, host: IpAddr) -> Result<bool, Failure> {
        Ok(repeat(host, &["GET", &self.key])?.text() == Some(&self.content()))
    }

    pub fn delete(&self, host: IpAddr) -> Done {
        Ok(repeat(host, &["DEL", &self.key]).map(drop)?)
    }
}

/// Whether each of these nodes lacks many of the fillers, judging by its earlier number of keys.
pub fn have_discarded(before: &[(SocketAddr, u64)]) -> bool {
    let has_discarded = |&(node, count): &(SocketAddr, u64)| {
        stored_keys(node).is_some_and(|now| now + FILLERS as u64 / 4 < count)
    };
    !before.is_empty() && before.iter().all(has_discarded)
}

/// Runs a script that writes and then holds the database for four seconds.
pub fn run_long_script(host: IpAddr) {
    attempt(host, &["EVAL", LONG_SCRIPT, "1", "scripts"]);
}

fn attempt(host: IpAddr, words: &[&str]) -> Option<Reply> {
    let mut connection = Asker::connect((host, PORT_STANDALONE).into(), REPLY_MS_MAX).ok()?;
    connection.ask(words).ok().filter(|reply| !matches!(reply, Reply::Error(_)))
}

fn repeat(host: IpAddr, words: &[&str]) -> Result<Reply, Failure> {
    let reply = clock::eventually(WELL_NS_MAX, || attempt(host, words));
    reply.ok_or_else(|| format!("{} never succeeds", words[..2].join(" ")))
}
