//! Interprets a command of the replication stream: its keys, and its effect on their TTLs. Pure.

use crate::command::parse::number;
use crate::command::{Arg, Args, spec};
use crate::wal::backup::without_unused_options;
use bytes::Bytes;

/// What a command of the stream means for the target.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Replicated {
    /// It changes no data.
    Ignored,
    Select(u64),
    /// Empties the selected database, or all.
    Flush {
        all: bool,
    },
    /// Changes function libraries.
    Function(Vec<Bytes>),
    /// Its effect needs a full copy, for this reason.
    NeedsFullCopy(&'static str),
    /// Moves or copies the key `from` to the key `to` of another database.
    Transfer {
        from: Bytes,
        database: u64,
        to: Bytes,
    },
    Write(Write),
}

/// A command on keys of the selected database.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Write {
    /// Its name in upper case.
    pub(super) name: String,
    pub(super) words: Vec<Bytes>,
    /// The positions of its keys in `words`.
    pub(super) keys: Vec<usize>,
}

/// What a command does to the expiry time of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry {
    Kept,
    /// They now have this one, or none.
    Set(Option<u64>),
    /// The second key gets that of the first.
    Passed,
}

impl Replicated {
    pub(super) fn of(mut words: Vec<Bytes>) -> Replicated {
        let mut name = String::from_utf8_lossy(&words[0]).to_ascii_uppercase();
        match (name.as_str(), &words[1..]) {
            // A transaction may span slots, so its commands are applied one by one.
            ("MULTI" | "EXEC" | "PING" | "REPLCONF" | "PUBLISH" | "SPUBLISH" | "SCRIPT", _)
            | ("XCFGSET" | "XIDMPRECORD", _) => return Replicated::Ignored,
            ("SELECT", [database]) if let Some(database) = number::unsigned(database) => {
                return Replicated::Select(database);
            }
            ("FLUSHALL" | "FLUSHDB", _) => return Replicated::Flush { all: name == "FLUSHALL" },
            ("FUNCTION", _) => return Replicated::Function(words),
            ("SWAPDB", _) => return Replicated::NeedsFullCopy("the source swapped two databases"),
            ("RESTORE-ASKING" | "TRIMSLOTS" | "CLUSTER", _) => {
                return Replicated::NeedsFullCopy("the source is moving slots");
            }
            ("MOVE", [key, database, ..]) if let Some(database) = number::unsigned(database) => {
                return Replicated::Transfer { from: key.clone(), database, to: key.clone() };
            }
            ("COPY", [from, to, rest @ ..]) if let Some(database) = option(rest, "DB") => {
                return Replicated::Transfer { from: from.clone(), database, to: to.clone() };
            }
            // It is replicated only if it succeeded, and MSET may span slots.
            ("MSETNX", _) => (name, words[0]) = ("MSET".into(), "MSET".into()),
            ("XADD" | "XTRIM", _) => words = without_unused_options(&words),
            _ => {}
        }
        let keys = key_positions(&words);
        Replicated::Write(Write { name, words, keys })
    }
}

/// Whether a DUMP payload has one of Redis's or Valkey's types for hashes whose fields expire.
pub(super) fn has_field_ttls(payload: &[u8]) -> bool {
    matches!(payload.first(), Some(22..=25))
}

impl Write {
    /// Whether hash fields may expire after it.
    pub(super) fn sets_field_ttls(&self) -> bool {
        match self.name.as_str() {
            "RESTORE" => self.words.get(3).is_some_and(|payload| has_field_ttls(payload)),
            name => {
                ["HEXPIRE", "HPEXPIRE", "HSETEX", "HGETEX"].iter().any(|it| name.starts_with(it))
            }
        }
    }

    /// The same effect with one key per command, where that is possible. A cluster needs a round
    /// trip for each command on several slots, but forwards the others in batches.
    pub(super) fn split(self) -> Vec<Write> {
        let (name, words_per_key) = match self.name.as_str() {
            "MSET" => ("SET", 2),
            "DEL" | "UNLINK" => ("UNLINK", 1),
            _ => return vec![self],
        };
        let single = |part: &[Bytes]| Write {
            name: name.into(),
            words: [&[name.into()], part].concat(),
            keys: vec![1],
        };
        self.words[1..].chunks(words_per_key).map(single).collect()
    }

    /// The positions of the keys that it may change.
    pub(super) fn written(&self) -> &[usize] {
        let stores_first = self.name.ends_with("STORE") || self.name == "BITOP";
        let first = self.keys.iter().min().filter(|_| stores_first);
        first.map_or(&self.keys, std::slice::from_ref)
    }

    /// Whether its result is independent of what its keys held.
    pub(super) fn overwrites(&self) -> bool {
        match self.name.as_str() {
            "DEL" | "UNLINK" | "MSET" => true,
            "SET" => self.words.len() == 3 || self.words.len() == 5 && self.pxat().is_some(),
            _ => false,
        }
    }

    /// Whether it may read keys that it does not name.
    pub(super) fn has_hidden_keys(&self) -> bool {
        matches!(self.name.as_str(), "SORT" | "EVAL" | "EVALSHA")
    }

    pub(super) fn expiry(&self) -> Expiry {
        let third = || self.words.get(2).and_then(|word| number::unsigned(word));
        match self.name.as_str() {
            "SET" | "MSETEX" if self.pxat().is_some() => Expiry::Set(self.pxat()),
            "PEXPIREAT" | "RESTORE" => Expiry::Set(third().filter(|time| *time > 0)),
            "RENAME" | "RENAMENX" | "COPY" => Expiry::Passed,
            "PERSIST" => Expiry::Set(None),
            _ if self.overwrites() => Expiry::Set(None),
            _ => Expiry::Kept,
        }
    }

    fn pxat(&self) -> Option<u64> {
        option(self.words.get(3..)?, "PXAT")
    }
}

/// The number that follows the option `name`.
fn option(words: &[Bytes], name: &str) -> Option<u64> {
    let pair = words.windows(2).rfind(|pair| pair[0].eq_ignore_ascii_case(name.as_bytes()))?;
    number::unsigned(&pair[1])
}

/// The first argument of an unknown command, such as a module's, counts as its key.
fn key_positions(words: &[Bytes]) -> Vec<usize> {
    let list: Vec<_> = words.iter().cloned().map(Arg::Shared).collect();
    let args = Args::new(&[], &list);
    let found = spec::lookup(&words[0]).and_then(|spec| match spec.subcommands() {
        [] => Some(spec),
        _ => spec::subcommand(spec, args.get(1)),
    });
    let mut keys: Vec<_> = found.map_or(vec![1], |spec| spec.key_positions(args).collect());
    if words[0].eq_ignore_ascii_case(b"SORT") {
        let store = words.windows(2).rposition(|pair| pair[0].eq_ignore_ascii_case(b"STORE"));
        keys = store.map(|at| at + 1).into_iter().collect();
    }
    keys.retain(|at| *at < words.len());
    keys
}
