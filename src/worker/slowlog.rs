//! The log of slow commands: bounded, newest first. Stores the text of commands, and reads no
//! clock.

use super::Client;
use crate::limits;
use cluster::node::NodeId;
use crabcache_common::limits::SLOWLOG_LEN_MAX;
use crabcache_protocol::command::Time;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// A slow command.
#[derive(Clone, Debug)]
pub struct SlowEntry {
    /// Its ID, starting at 0.
    pub id: u64,
    /// When it ended, in seconds since the Unix epoch.
    pub unix_seconds: u64,
    /// Duration in microseconds.
    pub micros: u64,
    /// Its arguments, shortened.
    pub args: Vec<Vec<u8>>,
    /// The client's address.
    pub peer: String,
    /// The client's name.
    pub name: Vec<u8>,
    /// The client's user; empty if it is unknown.
    pub user: String,
    /// Where it was executed.
    pub route: SlowRoute,
}

/// Where a slow command was executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowRoute {
    /// On this node.
    Local,
    /// On another node, which has an entry too, but without the client.
    ForwardedTo(NodeId),
}

impl SlowEntry {
    /// An entry for a command that has ended at `now`. `client` is `None` on another node than the
    /// client's.
    pub(crate) fn new(
        client: Option<&Client>,
        now: Time,
        nanos: u64,
        args: Vec<Vec<u8>>,
    ) -> SlowEntry {
        SlowEntry {
            id: 0,
            unix_seconds: now.0 / 1000,
            micros: nanos / 1000,
            args,
            peer: client.map_or_else(|| "0.0.0.0:0".into(), Client::shown_peer),
            name: client.map_or_else(|| b"forwarded".to_vec(), |it| it.names.lock().name.clone()),
            user: client.and_then(Client::user).map(|it| it.name().to_owned()).unwrap_or_default(),
            route: SlowRoute::Local,
        }
    }
}

/// The latest slow commands.
#[derive(Debug)]
pub struct Slowlog {
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    entries: VecDeque<SlowEntry>,
    next_id: u64,
    len_max: usize,
}

impl Slowlog {
    /// Creates an empty log with at most `len_max` entries.
    pub fn new(len_max: usize) -> Slowlog {
        Slowlog { inner: Mutex::new(Inner { entries: VecDeque::new(), next_id: 0, len_max }) }
    }

    /// Adds an entry, assigns its ID, and removes the oldest if there are too many.
    pub fn push(&self, mut entry: SlowEntry) {
        let mut inner = self.inner.lock();
        entry.id = inner.next_id;
        inner.next_id += 1;
        inner.entries.push_front(entry);
        inner.trim();
    }

    /// The latest `count` entries, newest first.
    pub fn latest(&self, count: usize) -> Vec<SlowEntry> {
        self.inner.lock().entries.iter().take(count).cloned().collect()
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.inner.lock().entries.len()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes all entries.
    pub fn clear(&self) {
        self.inner.lock().entries.clear();
    }

    /// Changes the largest number of entries.
    pub fn set_len_max(&self, len_max: usize) {
        let mut inner = self.inner.lock();
        inner.len_max = len_max;
        inner.trim();
    }
}

impl Inner {
    fn trim(&mut self) {
        let len_max = self.len_max.min(SLOWLOG_LEN_MAX);
        self.entries.truncate(len_max);
    }
}

/// The first of a command's `len` arguments, each limited to its first bytes.
pub(super) fn shortened<'w>(args: impl Iterator<Item = &'w [u8]>, len: usize) -> Vec<Vec<u8>> {
    let max = limits::SLOWLOG_ARGS_MAX;
    let shown = if len > max { max - 1 } else { len };
    let mut words: Vec<Vec<u8>> = args.take(shown).map(shortened_word).collect();
    if len > shown {
        words.push(format!("... ({} more arguments)", len - shown).into_bytes());
    }
    words
}

fn shortened_word(word: &[u8]) -> Vec<u8> {
    let max = limits::SLOWLOG_ARG_BYTES_MAX;
    let Some(rest) = word.len().checked_sub(max).filter(|rest| *rest > 0) else {
        return word.to_vec();
    };
    [&word[..max], format!("... ({rest} more bytes)").as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::{SlowEntry, Slowlog, shortened};
    use crabcache_protocol::command::{Arg, Args, Time};

    fn entry(micros: u64) -> SlowEntry {
        SlowEntry::new(None, Time(1000), micros * 1000, Vec::new())
    }

    #[test]
    fn newest_first_and_bounded() {
        let log = Slowlog::new(2);
        (1..=3).for_each(|micros| log.push(entry(micros)));
        let seen = |n| log.latest(n).iter().map(|e| (e.id, e.micros)).collect::<Vec<_>>();
        assert_eq!(seen(9), [(2, 3), (1, 2)]);
        assert_eq!(seen(1), [(2, 3)]);
        log.set_len_max(1);
        assert_eq!(log.len(), 1);
        log.clear();
        assert!(log.is_empty());
        log.push(entry(4));
        assert_eq!(seen(9), [(3, 4)]);
    }

    #[test]
    fn long_commands_are_shortened() {
        let buffer = vec![b'x'; 200];
        let list = vec![Arg::Span { start: 0, end: 200 }; 40];
        let words = shortened(Args::new(&buffer, &list).iter(), 40);
        assert_eq!(words.len(), 32);
        assert_eq!(words[31], b"... (9 more arguments)");
        assert!(words[0].ends_with(b"... (72 more bytes)"));
        assert_eq!(shortened(Args::new(&buffer, &list[..32]).iter(), 32).len(), 32);
    }
}
