//! Interprets a command of the replication stream: its keys, and its effect on their TTLs. Pure.

use bytes::Bytes;
use crabcache_protocol::command::parse::number;
use crabcache_wal::wal::backup::{self, replayable};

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
    /// Changes search indexes.
    Indexes,
    /// Its effect needs a full copy, for this reason.
    NeedsFullCopy(&'static str),
    /// Moves or copies the key `from` to the key `to` of another database.
    Transfer {
        from: Bytes,
        database: u64,
        to: Bytes,
        is_move: bool,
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
    /// The only key that it writes is replaced by one without a TTL.
    Stored,
}

impl Replicated {
    pub(super) fn of(mut words: Vec<Bytes>) -> Replicated {
        let mut name = String::from_utf8_lossy(&words[0]).to_ascii_uppercase();
        match (name.as_str(), &words[1..]) {
            // A transaction may span slots, so its commands are applied one by one.
            ("MULTI" | "EXEC" | "PING" | "REPLCONF" | "PUBLISH" | "SPUBLISH" | "SCRIPT", _) => {
                return Replicated::Ignored;
            }
            ("SELECT", [database]) if let Some(database) = number::unsigned(database) => {
                return Replicated::Select(database);
            }
            ("FLUSHALL" | "FLUSHDB", _) => return Replicated::Flush { all: name == "FLUSHALL" },
            ("FUNCTION", _) => return Replicated::Function(words),
            (name, _) if changes_indexes(name) => return Replicated::Indexes,
            ("SWAPDB", _) => return Replicated::NeedsFullCopy("the source swapped two databases"),
            ("RESTORE-ASKING" | "TRIMSLOTS" | "CLUSTER", _) => {
                return Replicated::NeedsFullCopy("the source is moving slots");
            }
            ("MOVE", [key, database, ..]) if let Some(database) = number::unsigned(database) => {
                return Replicated::Transfer {
                    from: key.clone(),
                    database,
                    to: key.clone(),
                    is_move: true,
                };
            }
            ("COPY", [from, to, rest @ ..]) if let Some(database) = option(rest, "DB") => {
                return Replicated::Transfer {
                    from: from.clone(),
                    database,
                    to: to.clone(),
                    is_move: false,
                };
            }
            // It is replicated only if it succeeded, and MSET may span slots.
            ("MSETNX", _) => (name, words[0]) = ("MSET".into(), "MSET".into()),
            // Their conditions held on the source, but a field may have expired on the target.
            ("HSETNX", _) => (name, words[0]) = ("HSET".into(), "HSET".into()),
            ("HSETEX", _) if let Some(end) = fields_position(&words) => {
                let is_condition = |word: &mut Bytes| {
                    [&b"FNX"[..], b"FXX", b"NX", b"XX"]
                        .iter()
                        .any(|it| it.eq_ignore_ascii_case(word))
                };
                words.extract_if(2..end, is_condition).for_each(drop);
            }
            // Its condition held on the source, but the target may have another expiry time.
            ("PEXPIREAT", _) => words.truncate(3),
            _ => {}
        }
        let keys = key_positions(&words);
        Replicated::Write(Write { name, words, keys })
    }
}

/// What a command does to fields of a hash.
pub(super) struct FieldChange<'a> {
    pub(super) fields: Vec<&'a Bytes>,
    /// Whether its result depends on what they held.
    pub(super) reads: bool,
    /// `None` if their new expiry time is unknown.
    pub(super) expiry: Option<Expiry>,
}

/// How a command on several keys is applied one key at a time.
pub(super) enum Parts {
    /// A pop, and a push that still lacks the element.
    Element(Write, Write),
    /// Its second key gets the value of the first, which may then be deleted.
    Value { is_move: bool },
    /// The only key that it writes is computed from the keys at these positions.
    Computed(Vec<usize>),
}

impl Write {
    /// A command whose first argument is its only key.
    pub(super) fn new(name: &'static str, arguments: &[Bytes]) -> Write {
        Write { name: name.into(), words: [&[name.into()], arguments].concat(), keys: vec![1] }
    }

    pub(super) fn bytes(&self) -> usize {
        self.words.iter().map(Bytes::len).sum()
    }

    pub(super) fn field_change(&self) -> Option<FieldChange<'_>> {
        let (words, cleared) = (&self.words, Some(Expiry::Set(None)));
        let listed = || Some(fields_position(words)? + 2);
        let until = |word: &Bytes| Some(Expiry::Set(Some(number::unsigned(word)?)));
        let (first, stride, reads, expiry) = match self.name.as_str() {
            "HSET" | "HMSET" => (2, 2, false, cleared),
            "HDEL" => (2, 1, false, cleared),
            "HINCRBY" | "HINCRBYFLOAT" => (2, 2, true, Some(Expiry::Kept)),
            "HPERSIST" => (listed()?, 1, true, cleared),
            "HPEXPIREAT" => (listed()?, 1, true, until(&words[2])),
            "HEXPIRE" | "HPEXPIRE" | "HEXPIREAT" | "HGETEX" => (listed()?, 1, true, None),
            "HSETEX" => {
                // Redis accepts options on both sides of the fields.
                let count = usize::try_from(number::unsigned(words.get(listed()? - 1)?)?).ok()?;
                let (before, rest) = words.split_at(listed()?);
                let (pairs, after) = rest.split_at_checked(count.checked_mul(2)?)?;
                let expiry = match &[&before[2..before.len() - 2], after].concat()[..] {
                    [] => cleared,
                    [option] if option.eq_ignore_ascii_case(b"KEEPTTL") => Some(Expiry::Kept),
                    [option, time] if option.eq_ignore_ascii_case(b"PXAT") => until(time),
                    _ => None,
                };
                let (fields, reads) =
                    (pairs.iter().step_by(2).collect(), expiry == Some(Expiry::Kept));
                return Some(FieldChange { fields, reads, expiry });
            }
            _ => return None,
        };
        Some(FieldChange {
            fields: words.get(first..)?.iter().step_by(stride).collect(),
            reads,
            expiry,
        })
    }

    /// `None` if it cannot be applied one key at a time.
    pub(super) fn parts(&self) -> Option<Parts> {
        let one = |name, key| Write::new(name, std::slice::from_ref(key));
        let is_left = |end: &Bytes| end.eq_ignore_ascii_case(b"LEFT");
        Some(match (self.name.as_str(), &self.words[1..], self.written()) {
            _ if self.keys.len() < 2 || self.has_hidden_keys() => return None,
            ("RPOPLPUSH", [from, to], _) => Parts::Element(one("RPOP", from), one("LPUSH", to)),
            ("LMOVE", [from, to, popped, pushed], _) => Parts::Element(
                one(if is_left(popped) { "LPOP" } else { "RPOP" }, from),
                one(if is_left(pushed) { "LPUSH" } else { "RPUSH" }, to),
            ),
            (name @ ("RENAME" | "RENAMENX" | "COPY"), ..) => {
                Parts::Value { is_move: name != "COPY" }
            }
            ("PFMERGE", ..) => Parts::Computed(self.keys.clone()),
            (_, _, [written]) => {
                Parts::Computed(self.keys.iter().copied().filter(|at| at != written).collect())
            }
            _ => return None,
        })
    }

    /// The same effect with one key per command, where that is possible. A cluster needs a round
    /// trip for each command on several slots, but forwards the others in batches.
    /// An XADD becomes the commands that a client may send for it, which can be none.
    pub(super) fn split(self) -> Vec<Write> {
        let (name, words_per_key) = match self.name.as_str() {
            "MSET" => ("SET", 2),
            "DEL" | "UNLINK" => ("UNLINK", 1),
            "SMOVE" if let [_, from, to, member] = &self.words[..] => {
                let one = |name, key: &Bytes| Write::new(name, &[key.clone(), member.clone()]);
                return vec![one("SREM", from), one("SADD", to)];
            }
            "XADD" | "XTRIM" => {
                let write = |words: Vec<Bytes>| {
                    let name = String::from_utf8_lossy(&words[0]).to_ascii_uppercase();
                    Write { name, words, keys: vec![1] }
                };
                return replayable(&self.words).into_iter().map(write).collect();
            }
            _ => return vec![self],
        };
        self.words[1..].chunks(words_per_key).map(|part| Write::new(name, part)).collect()
    }

    /// The positions of the keys that it may change.
    pub(super) fn written(&self) -> &[usize] {
        let only = match self.name.as_str() {
            "COPY" | "GEORADIUS" | "GEORADIUSBYMEMBER" | "SORT" => self.keys.iter().max(),
            "BITOP" | "PFMERGE" => self.keys.iter().min(),
            name => self.keys.iter().min().filter(|_| name.ends_with("STORE")),
        };
        only.map_or(&self.keys, std::slice::from_ref)
    }

    /// Whether its result is independent of what its keys held.
    pub(super) fn overwrites(&self) -> bool {
        match self.name.as_str() {
            "DEL" | "UNLINK" | "MSET" => true,
            "SET" => self.words.len() == 3 || self.words.len() == 5 && self.pxat().is_some(),
            _ => false,
        }
    }

    /// Whether it changes only what a stream remembers of idempotent producers.
    pub(super) fn is_about_producers(&self) -> bool {
        matches!(self.name.as_str(), "XCFGSET" | "XIDMPRECORD")
    }

    /// Whether it may read keys that it does not name.
    pub(super) fn has_hidden_keys(&self) -> bool {
        let is_pattern = |pair: &[Bytes]| {
            pair[0].eq_ignore_ascii_case(b"BY") && pair[1].contains(&b'*')
                || pair[0].eq_ignore_ascii_case(b"GET") && pair[1] != "#"
        };
        match self.name.as_str() {
            "SORT" => self.words.windows(2).skip(2).any(is_pattern),
            name => matches!(name, "EVAL" | "EVALSHA"),
        }
    }

    pub(super) fn expiry(&self) -> Expiry {
        let third = || self.words.get(2).and_then(|word| number::unsigned(word));
        match self.name.as_str() {
            "SET" | "MSETEX" if self.pxat().is_some() => Expiry::Set(self.pxat()),
            "PEXPIREAT" | "RESTORE" => Expiry::Set(third().filter(|time| *time > 0)),
            "RENAME" | "RENAMENX" | "COPY" => Expiry::Passed,
            "PERSIST" => Expiry::Set(None),
            _ if self.overwrites() => Expiry::Set(None),
            name if name != "PFMERGE" && self.written().len() < self.keys.len() => Expiry::Stored,
            _ => Expiry::Kept,
        }
    }

    fn pxat(&self) -> Option<u64> {
        option(self.words.get(3..)?, "PXAT")
    }
}

/// Whether a command belongs to the search module and writes no key, as its suggestions do.
fn changes_indexes(name: &str) -> bool {
    name.trim_start_matches('_').strip_prefix("FT.").is_some_and(|rest| !rest.starts_with("SUG"))
}

/// The position of the word FIELDS.
fn fields_position(words: &[Bytes]) -> Option<usize> {
    (2..words.len()).find(|at| words[*at].eq_ignore_ascii_case(b"FIELDS"))
}

/// The number that follows the option `name`.
fn option(words: &[Bytes], name: &str) -> Option<u64> {
    let pair = words.windows(2).rfind(|pair| pair[0].eq_ignore_ascii_case(name.as_bytes()))?;
    number::unsigned(&pair[1])
}

/// The first argument of an unknown command, such as a module's, counts as its key.
fn key_positions(words: &[Bytes]) -> Vec<usize> {
    let mut keys = backup::key_positions(words).unwrap_or_else(|| vec![1]);
    keys.retain(|at| *at < words.len());
    keys
}
