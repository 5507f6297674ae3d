//! The writes of the model test: their commands, their effect on the model, and the memory that
//! they need while they run.

use super::data::{Element, Key, Keyspace, Kind, Value};
use crate::connection::{Words, words};
use std::collections::BTreeSet;

/// Runs the commands in ARGV, each of which is preceded by its number of words.
const SCRIPT: &str = "local at = 1 \
    while at <= #ARGV do \
        local count = tonumber(ARGV[at]) \
        redis.call(unpack(ARGV, at + 1, at + count)) \
        at = at + count + 1 \
    end \
    return 1";
/// Long enough that nothing expires.
const TTL_SECONDS: &str = "100000";

/// One command.
#[derive(Clone, Debug)]
pub(super) enum Op {
    /// SET or MSET, or with `has_ttl` MSETEX.
    Set {
        pairs: Vec<(Key, Element)>,
        has_ttl: bool,
    },
    /// Strings, bitmaps and streams take one element at a time.
    Add(Key, Vec<Element>),
    Remove(Key, Element),
    Delete(Key),
    Expire(Key),
    Copy {
        from: Key,
        to: Key,
    },
    Rename {
        from: Key,
        to: Key,
    },
    ListMove {
        from: Key,
        to: Key,
    },
    SetUnion {
        from: Key,
        to: Key,
    },
}

/// How commands are made atomic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Command,
    Transaction,
    /// A script with this first line.
    Script(&'static str),
}

/// Commands on one slot that must take effect together or not at all.
pub(super) struct Unit {
    pub(super) form: Form,
    pub(super) ops: Vec<Op>,
}

impl Op {
    fn keys(&self) -> Vec<Key> {
        match *self {
            Op::Set { ref pairs, .. } => pairs.iter().map(|(key, _)| *key).collect(),
            Op::Add(key, _) | Op::Remove(key, _) | Op::Delete(key) | Op::Expire(key) => vec![key],
            Op::Copy { from, to }
            | Op::Rename { from, to }
            | Op::ListMove { from, to }
            | Op::SetUnion { from, to } => vec![from, to],
        }
    }

    fn command(&self) -> Words {
        match self {
            Op::Set { pairs, has_ttl } => {
                let mut command = match (pairs.len(), has_ttl) {
                    (1, _) => words(&["SET"]),
                    (_, false) => words(&["MSET"]),
                    (count, true) => words(&["MSETEX", &count.to_string()]),
                };
                command.extend(pairs.iter().flat_map(|(key, value)| [key.name(), value.text()]));
                command.extend(words(if *has_ttl { &["EX", TTL_SECONDS] } else { &[] }));
                command
            }
            Op::Add(key, elements) => add_command(*key, elements),
            Op::Remove(key, element) => match key.kind {
                Kind::List => words(&["LREM", &key.name(), "0", &element.text()]),
                Kind::Set => words(&["SREM", &key.name(), &element.text()]),
                Kind::SortedSet => words(&["ZREM", &key.name(), &element.text()]),
                Kind::Hash => words(&["HDEL", &key.name(), &element.id.to_string()]),
                Kind::Stream => words(&["XDEL", &key.name(), &element.id.to_string()]),
                Kind::String | Kind::Bitmap => unreachable!("only collections lose elements"),
            },
            Op::Delete(key) => words(&["DEL", &key.name()]),
            Op::Expire(key) => words(&["EXPIRE", &key.name(), TTL_SECONDS]),
            Op::Copy { from, to } => words(&["COPY", &from.name(), &to.name(), "REPLACE"]),
            Op::Rename { from, to } => words(&["RENAME", &from.name(), &to.name()]),
            Op::ListMove { from, to } => {
                words(&["LMOVE", &from.name(), &to.name(), "LEFT", "RIGHT"])
            }
            Op::SetUnion { from, to } => {
                words(&["SUNIONSTORE", &to.name(), &to.name(), &from.name()])
            }
        }
    }

    pub(super) fn apply(&self, data: &mut Keyspace) {
        match self {
            Op::Set { pairs, has_ttl } => {
                let value = |element| Value { elements: vec![element], has_ttl: *has_ttl };
                data.extend(pairs.iter().map(|(key, element)| (*key, value(*element))));
            }
            Op::Add(key, elements) => data.entry(*key).or_default().elements.extend(elements),
            Op::Remove(key, element) => {
                data.entry(*key).and_modify(|value| value.elements.retain(|e| e != element));
            }
            Op::Delete(key) => drop(data.remove(key)),
            Op::Expire(key) => drop(data.entry(*key).and_modify(|value| value.has_ttl = true)),
            Op::Copy { from, to } => {
                let value = data.get(from).cloned();
                data.extend(value.map(|value| (*to, value)));
            }
            Op::Rename { from, to } => {
                let value = data.remove(from);
                data.extend(value.map(|value| (*to, value)));
            }
            Op::ListMove { from, to } => {
                if let Some(element) = data.get_mut(from).map(|list| list.elements.remove(0)) {
                    data.entry(*to).or_default().elements.push(element);
                }
            }
            Op::SetUnion { from, to } => {
                let sets = [from, to].into_iter().filter_map(|key| data.get(key));
                let union: BTreeSet<_> = sets.flat_map(|set| set.elements.clone()).collect();
                data.insert(*to, Value { elements: union.into_iter().collect(), has_ttl: false });
            }
        }
        data.retain(|key, value| key.kind == Kind::Stream || !value.elements.is_empty());
    }

    /// The most memory that the command needs in addition to what is stored before it.
    pub(super) fn working_bytes(&self, data: &Keyspace) -> u64 {
        let stored = |key: &Key| data.get(key).map_or(0, Value::bytes) * key.kind.copies();
        let sum = |elements: &[Element]| elements.iter().map(|element| element.len).sum::<u64>();
        match self {
            Op::Set { pairs, .. } => pairs.iter().map(|(_, element)| element.len).sum(),
            // A string that grows may be copied.
            Op::Add(key, new) if key.kind == Kind::String => stored(key) + 2 * sum(new),
            // The argument and the stored element exist at the same time.
            Op::Add(key, new) => (1 + key.kind.copies()) * sum(new),
            Op::Remove(_, element) => element.len,
            Op::Delete(_) | Op::Expire(_) | Op::Rename { .. } => 0,
            Op::Copy { from, .. } => stored(from),
            Op::ListMove { from, .. } => data.get(from).map_or(0, |list| list.elements[0].len),
            Op::SetUnion { from, to } => stored(from) + stored(to),
        }
    }
}

fn add_command(key: Key, elements: &[Element]) -> Words {
    let name = match key.kind {
        Kind::String => "APPEND",
        Kind::Bitmap => "SETBIT",
        Kind::List => "RPUSH",
        Kind::Set => "SADD",
        Kind::SortedSet => "ZADD",
        Kind::Hash => "HSET",
        Kind::Stream => "XADD",
    };
    let arguments = elements.iter().flat_map(|element| match key.kind {
        Kind::String | Kind::List | Kind::Set => vec![element.text()],
        Kind::Bitmap => vec![element.id.to_string(), "1".into()],
        Kind::SortedSet | Kind::Hash => vec![element.id.to_string(), element.text()],
        Kind::Stream => vec![format!("{}-0", element.id), "f".into(), element.text()],
    });
    [name.to_owned(), key.name()].into_iter().chain(arguments).collect()
}

impl std::fmt::Debug for Unit {
    /// Shows the first words of each command, and its size.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.form)?;
        self.ops.iter().map(Op::command).try_for_each(|command| {
            let bytes: usize = command.iter().map(String::len).sum();
            let third = command.get(2).map_or("", String::as_str);
            let count = command.len();
            write!(f, " [{} {} {third:.20}: {count} words, {bytes} bytes]", command[0], command[1])
        })
    }
}

impl Unit {
    pub(super) fn keys(&self) -> Vec<Key> {
        self.ops.iter().flat_map(Op::keys).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The commands to send. The last reply is the unit's result.
    pub(super) fn commands(&self) -> Vec<Words> {
        let commands = self.ops.iter().map(Op::command);
        match self.form {
            Form::Command => commands.collect(),
            Form::Transaction => {
                [words(&["MULTI"])].into_iter().chain(commands).chain([words(&["EXEC"])]).collect()
            }
            Form::Script(header) => {
                let keys = self.keys();
                let mut eval = vec!["EVAL".into(), format!("{header}{SCRIPT}")];
                eval.push(keys.len().to_string());
                eval.extend(keys.into_iter().map(Key::name));
                for command in commands {
                    eval.push(command.len().to_string());
                    eval.extend(command);
                }
                vec![eval]
            }
        }
    }

    /// The part of `data` that the unit uses.
    pub(super) fn inputs(&self, data: &Keyspace) -> Keyspace {
        self.keys().into_iter().filter_map(|key| Some((key, data.get(&key)?.clone()))).collect()
    }

    pub(super) fn applied_to(&self, mut data: Keyspace) -> Keyspace {
        self.ops.iter().for_each(|op| op.apply(&mut data));
        data
    }

    /// The most memory that the unit needs in addition to what is stored before it.
    pub(super) fn working_bytes(&self, data: &Keyspace) -> u64 {
        let mut data = self.inputs(data);
        let sizes = self.ops.iter().map(|op| {
            // A script stores a copy of its argument.
            let is_copied = matches!((self.form, op), (Form::Script(_), Op::Set { .. }));
            let bytes = op.working_bytes(&data) * (1 + u64::from(is_copied));
            op.apply(&mut data);
            bytes
        });
        sizes.sum()
    }
}
