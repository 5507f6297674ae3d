//! Builds commands and interprets replies for the tests of full nodes.

use testkit::Client;
use testkit::replies::Reply;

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
    /// The part of `bytes` that is not data.
    pub(crate) overhead_bytes: u64,
    pub(crate) evictions: u64,
}

/// The command whose reply [`Usage::parse`] takes.
pub(crate) const USAGE_REQUEST: [&str; 4] = ["INFO", "memory", "stats", "crabcache"];

impl Usage {
    pub(crate) fn parse(info: &str) -> Usage {
        let field = |name| number_after(info, name).expect(name);
        Usage {
            bytes: field("used_memory:"),
            loose_bytes: field("loose_bytes:"),
            overhead_bytes: field("mem_counted_overhead:"),
            evictions: field("evicted_keys:"),
        }
    }
}

/// Reads figures from INFO and STATS.
pub(crate) trait Info {
    fn usage(&mut self) -> Usage;
    /// Number of keys on the node, including replicas.
    fn stored_keys(&mut self) -> u64;
}

impl Info for Client {
    fn usage(&mut self) -> Usage {
        Usage::parse(&self.text(&USAGE_REQUEST))
    }

    fn stored_keys(&mut self) -> u64 {
        let stats: serde_json::Value = self.text(&["STATS"]).parse().expect("JSON");
        stats["global"]["items"].as_u64().expect("a number")
    }
}

fn number_after(info: &str, prefix: &str) -> Option<u64> {
    let rest = info.lines().find_map(|line| line.strip_prefix(prefix))?;
    rest.split(',').next()?.parse().ok()
}
