//! A buffered connection that sends pipelines and returns their replies as values.

use crate::common::{Client, resp};
use crate::replies::read_reply;
use crabcache::command::reply::Reply;
use std::io::{BufReader, Write};
use std::net::TcpStream;

/// A command with its arguments.
pub(crate) type Words = Vec<String>;

pub(crate) fn words(words: &[&str]) -> Words {
    words.iter().map(|word| (*word).to_owned()).collect()
}

pub(crate) fn is_oom(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.contains("OOM "))
}

/// Whether the command was not executed because its slot is changing its primary.
pub(crate) fn is_retryable(reply: &Reply) -> bool {
    let codes = ["TRYAGAIN ", "CLUSTERDOWN ", "LOADING ", "MOVED "];
    matches!(reply, Reply::Error(text) if codes.iter().any(|code| text.contains(code)))
}

/// What a node reports about its memory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    /// Large values that are being received, or that only replies and log records still use.
    pub(crate) loose_bytes: u64,
    pub(crate) evictions: u64,
}

pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) fn new(mut client: Client) -> Connection {
        Connection(BufReader::new(client.stream().try_clone().expect("a socket")))
    }

    pub(crate) fn send(&mut self, commands: &[Words]) {
        let encode = |words: &Words| resp(&words.iter().map(String::as_str).collect::<Vec<_>>());
        let bytes = commands.iter().map(encode).collect::<Vec<_>>().concat();
        self.0.get_mut().write_all(&bytes).expect("the node accepts commands");
    }

    pub(crate) fn run_all(&mut self, commands: &[Words]) -> Vec<Reply> {
        self.send(commands);
        commands.iter().map(|_| read_reply(&mut self.0)).collect()
    }

    pub(crate) fn run(&mut self, command: &[&str]) -> Reply {
        self.run_all(&[words(command)]).remove(0)
    }

    pub(crate) fn number(&mut self, command: &[&str]) -> u64 {
        match self.run(command) {
            Reply::Integer(number) => number.unsigned_abs(),
            other => panic!("{command:?}: {other:?}"),
        }
    }

    pub(crate) fn usage(&mut self) -> Usage {
        let info = self.info(&["INFO", "memory", "stats", "crabcache"]);
        let field = |name| number_after(&info, name).expect(name);
        Usage {
            bytes: field("used_memory:"),
            loose_bytes: field("loose_bytes:"),
            evictions: field("evicted_keys:"),
        }
    }

    /// Number of keys on the node, including replicas. Not for a forwarding port.
    pub(crate) fn stored_keys(&mut self) -> u64 {
        number_after(&self.info(&["INFO", "keyspace"]), "db0:keys=").unwrap_or(0)
    }

    fn info(&mut self, command: &[&str]) -> String {
        match self.run(command) {
            Reply::Bulk(text) => String::from_utf8_lossy(&text).into_owned(),
            other => panic!("{command:?}: {other:?}"),
        }
    }
}

fn number_after(info: &str, prefix: &str) -> Option<u64> {
    let rest = info.lines().find_map(|line| line.strip_prefix(prefix))?;
    rest.split(',').next()?.parse().ok()
}
