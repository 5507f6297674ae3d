//! A host in memory with the commands that the tests' scripts use, and replies as text.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;

use scripts::{Bounds, Host, Reply, Runtime, Script};

/// A value of a key.
#[derive(Clone, Debug)]
pub(crate) enum Data {
    Text(Vec<u8>),
    Hash(BTreeMap<Vec<u8>, Vec<u8>>),
    List(Vec<Vec<u8>>),
    Sorted(Vec<(f64, Vec<u8>)>),
}

/// Keys, their deadlines, and what was published and logged.
#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) keys: HashMap<Vec<u8>, (Data, Option<u64>)>,
    pub(crate) now: u64,
    pub(crate) resp: u8,
    pub(crate) published: Vec<String>,
    pub(crate) logged: Vec<String>,
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn number(bytes: &[u8]) -> Option<f64> {
    text(bytes).replace("inf", "infinity").parse().ok()
}

fn bulk(value: Option<&Vec<u8>>) -> Reply {
    value.map_or(Reply::Null, |value| Reply::Bulk(value.clone()))
}

fn bulks<'a>(values: impl IntoIterator<Item = &'a Vec<u8>>) -> Reply {
    Reply::Array(values.into_iter().map(|value| Reply::Bulk(value.clone())).collect())
}

fn count(count: usize) -> Reply {
    Reply::Integer(count as i64)
}

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

macro_rules! typed {
    ($name:ident, $kind:ident, $type:ty) => {
        /// The value of a key, made if it has none.
        fn $name(&mut self, key: &[u8]) -> Result<&mut $type, Reply> {
            let made = || (Data::$kind(Default::default()), None);
            match &mut self.keys.entry(key.to_vec()).or_insert_with(made).0 {
                Data::$kind(value) => Ok(value),
                _ => Err(Reply::error(WRONG_TYPE)),
            }
        }
    };
}

impl Memory {
    typed!(string, Text, Vec<u8>);
    typed!(hash, Hash, BTreeMap<Vec<u8>, Vec<u8>>);
    typed!(list, List, Vec<Vec<u8>>);
    typed!(sorted, Sorted, Vec<(f64, Vec<u8>)>);

    /// Drops what is over or empty, as Redis does.
    fn clean(&mut self) {
        let now = self.now;
        self.keys.retain(|_, (data, deadline)| {
            let empty = match data {
                Data::Text(_) => false,
                Data::Hash(hash) => hash.is_empty(),
                Data::List(list) => list.is_empty(),
                Data::Sorted(set) => set.is_empty(),
            };
            !empty && deadline.is_none_or(|deadline| deadline > now)
        });
    }

    fn increment(&mut self, key: &[u8], by: &[u8]) -> Result<Reply, Reply> {
        let value = self.string(key)?;
        let old = if value.is_empty() { 0 } else { text(value).parse().unwrap_or(i64::MIN) };
        let new = text(by).parse::<i64>().ok().and_then(|by| old.checked_add(by));
        let new = new.filter(|_| old != i64::MIN);
        let new = new.ok_or_else(|| Reply::error("ERR value is not an integer or out of range"))?;
        *value = new.to_string().into_bytes();
        Ok(Reply::Integer(new))
    }

    fn set(&mut self, key: &[u8], value: &[u8], options: &[&[u8]]) -> Reply {
        let mut deadline = None;
        for (i, option) in options.iter().enumerate() {
            let ms = options.get(i + 1).and_then(|ms| number(ms)).unwrap_or(0.0) as u64;
            match text(option).to_uppercase().as_str() {
                "NX" if self.keys.contains_key(key) => return Reply::Null,
                "XX" if !self.keys.contains_key(key) => return Reply::Null,
                "PX" => deadline = Some(self.now + ms),
                "EX" => deadline = Some(self.now + 1000 * ms),
                _ => {}
            }
        }
        self.keys.insert(key.to_vec(), (Data::Text(value.to_vec()), deadline));
        Reply::Simple(b"OK".to_vec())
    }

    fn expire(&mut self, key: &[u8], ms: u64) -> Reply {
        let deadline = self.now + ms;
        let known = self.keys.get_mut(key).map(|(_, old)| *old = Some(deadline));
        Reply::Integer(i64::from(known.is_some()))
    }

    fn ttl(&self, key: &[u8], unit: u64) -> Reply {
        Reply::Integer(match self.keys.get(key) {
            None => -2,
            Some((_, None)) => -1,
            Some((_, Some(deadline))) => ((deadline - self.now) / unit) as i64,
        })
    }

    fn strings(&mut self, name: &str, args: &[&[u8]]) -> Option<Result<Reply, Reply>> {
        Some(match (name, args) {
            ("PING", []) => Ok(Reply::Simple(b"PONG".to_vec())),
            ("SET", [key, value, options @ ..]) => Ok(self.set(key, value, options)),
            ("GET", [key]) => match self.keys.get(*key) {
                None => Ok(Reply::Null),
                Some((Data::Text(value), _)) => Ok(Reply::Bulk(value.clone())),
                Some(_) => Err(Reply::error(WRONG_TYPE)),
            },
            ("MGET", keys) => {
                let get = |key: &&[u8]| match self.keys.get(*key) {
                    Some((Data::Text(value), _)) => Reply::Bulk(value.clone()),
                    _ => Reply::Null,
                };
                Ok(Reply::Array(keys.iter().map(get).collect()))
            }
            ("INCR", [key]) => self.increment(key, b"1"),
            ("INCRBY", [key, by]) => self.increment(key, by),
            ("DEL", keys) => {
                Ok(count(keys.iter().filter(|key| self.keys.remove(**key).is_some()).count()))
            }
            ("EXISTS", [key]) => Ok(count(usize::from(self.keys.contains_key(*key)))),
            ("PEXPIRE", [key, ms]) => Ok(self.expire(key, number(ms)? as u64)),
            ("EXPIRE", [key, s]) => Ok(self.expire(key, number(s)? as u64 * 1000)),
            ("PTTL", [key]) => Ok(self.ttl(key, 1)),
            ("TTL", [key]) => Ok(self.ttl(key, 1000)),
            ("PUBLISH", [channel, message]) => {
                self.published.push(format!("{} {}", text(channel), text(message)));
                Ok(Reply::Integer(0))
            }
            ("XADD", [stream, ..]) => {
                self.published.push(format!("{} {}", text(stream), text(args[args.len() - 1])));
                Ok(Reply::Bulk(b"1-0".to_vec()))
            }
            ("TIME", []) => Ok(bulks(&[
                (self.now / 1000).to_string().into_bytes(),
                (self.now % 1000 * 1000).to_string().into_bytes(),
            ])),
            _ => return None,
        })
    }

    fn hashes(&mut self, name: &str, args: &[&[u8]]) -> Option<Result<Reply, Reply>> {
        let [key, rest @ ..] = args else { return None };
        let hash = match self.hash(name.starts_with('H').then_some(key)?) {
            Ok(hash) => hash,
            Err(error) => return Some(Err(error)),
        };
        Some(Ok(match (name, rest) {
            ("HSET", pairs) => {
                let new = pairs
                    .chunks(2)
                    .filter(|pair| hash.insert(pair[0].to_vec(), pair[1].to_vec()).is_none());
                count(new.count())
            }
            ("HMSET", pairs) => {
                hash.extend(pairs.chunks(2).map(|pair| (pair[0].to_vec(), pair[1].to_vec())));
                Reply::Simple(b"OK".to_vec())
            }
            ("HGET", [field]) => bulk(hash.get(*field)),
            ("HMGET", fields) => {
                Reply::Array(fields.iter().map(|field| bulk(hash.get(*field))).collect())
            }
            ("HGETALL", []) => {
                let pair = |(field, value): (&Vec<u8>, &Vec<u8>)| {
                    (Reply::Bulk(field.clone()), Reply::Bulk(value.clone()))
                };
                Reply::Map(hash.iter().map(pair).collect())
            }
            ("HEXISTS", [field]) => count(usize::from(hash.contains_key(*field))),
            ("HDEL", fields) => {
                count(fields.iter().filter(|field| hash.remove(**field).is_some()).count())
            }
            ("HINCRBY", [field, by]) => {
                let value = hash.entry(field.to_vec()).or_default();
                let new = number(value).unwrap_or(0.0) as i64 + number(by)? as i64;
                *value = new.to_string().into_bytes();
                Reply::Integer(new)
            }
            _ => return None,
        }))
    }

    fn lists(&mut self, name: &str, args: &[&[u8]]) -> Option<Result<Reply, Reply>> {
        if let ("RPOPLPUSH", [from, to]) = (name, args) {
            let moved = self.list(from).ok()?.pop();
            if let Some(value) = &moved {
                self.list(to).ok()?.insert(0, value.clone());
            }
            return Some(Ok(bulk(moved.as_ref())));
        }
        let [key, rest @ ..] = args else { return None };
        let list = match self.list(name.starts_with(['L', 'R']).then_some(key)?) {
            Ok(list) => list,
            Err(error) => return Some(Err(error)),
        };
        Some(Ok(match (name, rest) {
            ("LPUSH", values) => {
                values.iter().for_each(|value| list.insert(0, value.to_vec()));
                count(list.len())
            }
            ("RPUSH", values) => {
                list.extend(values.iter().map(|value| value.to_vec()));
                count(list.len())
            }
            ("LPOP", []) if list.is_empty() => Reply::Null,
            ("LPOP", []) => Reply::Bulk(list.remove(0)),
            ("RPOP", []) => bulk(list.pop().as_ref()),
            ("LLEN", []) => count(list.len()),
            ("LINDEX", [at]) => bulk(list.get(number(at)? as usize)),
            ("LRANGE", [start, end]) => {
                let (start, end) = (number(start)? as usize, number(end)?);
                let end = if end < 0.0 { list.len() } else { (end as usize + 1).min(list.len()) };
                bulks(list.get(start..end).unwrap_or_default())
            }
            ("LREM", [_, value]) => {
                let before = list.len();
                list.retain(|element| element != value);
                count(before - list.len())
            }
            _ => return None,
        }))
    }

    fn sorted_sets(&mut self, name: &str, args: &[&[u8]]) -> Option<Result<Reply, Reply>> {
        let [key, rest @ ..] = args else { return None };
        let set = match self.sorted(name.starts_with('Z').then_some(key)?) {
            Ok(set) => set,
            Err(error) => return Some(Err(error)),
        };
        let between = |low: &[u8], high: &[u8]| {
            let range = number(low)?..=number(high)?;
            Some(move |(score, _): &(f64, Vec<u8>)| range.contains(score))
        };
        Some(Ok(match (name, rest) {
            ("ZADD", [score, member]) => {
                let before = set.len();
                set.retain(|(_, known)| known != member);
                let added = before == set.len();
                set.push((number(score)?, member.to_vec()));
                set.sort_by(|a, b| a.0.total_cmp(&b.0).then_with(|| a.1.cmp(&b.1)));
                count(usize::from(added))
            }
            ("ZREM", [member]) => {
                let before = set.len();
                set.retain(|(_, known)| known != member);
                count(before - set.len())
            }
            ("ZCARD", []) => count(set.len()),
            ("ZSCORE", [member]) => match set.iter().find(|(_, known)| known == member) {
                Some((score, _)) => Reply::Double(*score),
                None => Reply::Null,
            },
            ("ZCOUNT", [low, high]) => {
                let inside = between(low, high)?;
                count(set.iter().filter(|one| inside(one)).count())
            }
            ("ZREMRANGEBYSCORE", [low, high]) => {
                let before = set.len();
                let inside = between(low, high)?;
                set.retain(|element| !inside(element));
                count(before - set.len())
            }
            ("ZRANGEBYSCORE", [low, high, limit @ ..]) => {
                let most =
                    limit.get(2).and_then(|most| number(most)).map_or(usize::MAX, |n| n as usize);
                let inside = between(low, high)?;
                bulks(set.iter().filter(|e| inside(e)).take(most).map(|(_, member)| member))
            }
            ("ZRANGE", [start, end, options @ ..]) => {
                let (start, end) = (number(start)? as usize, number(end)?);
                let end = if end < 0.0 { set.len() } else { (end as usize + 1).min(set.len()) };
                let part = set.get(start..end).unwrap_or_default();
                if options.is_empty() {
                    return Some(Ok(bulks(part.iter().map(|(_, member)| member))));
                }
                let pair = |(score, member): &(f64, Vec<u8>)| {
                    [Reply::Bulk(member.clone()), Reply::Bulk(score.to_string().into_bytes())]
                };
                Reply::Array(part.iter().flat_map(pair).collect())
            }
            _ => return None,
        }))
    }
}

impl Host for Memory {
    fn call(&mut self, args: &[&[u8]]) -> Reply {
        self.clean();
        let name = text(args[0]).to_uppercase();
        let args = &args[1..];
        let reply = (self.strings(&name, args))
            .or_else(|| self.hashes(&name, args))
            .or_else(|| self.lists(&name, args))
            .or_else(|| self.sorted_sets(&name, args));
        self.clean();
        match reply {
            Some(Ok(reply) | Err(reply)) => reply,
            None if ["GET", "SET"].contains(&name.as_str()) => {
                Reply::error("ERR Wrong number of args calling Redis command from script")
            }
            None => Reply::error("ERR Unknown Redis command called from script"),
        }
    }

    fn log(&mut self, level: u8, line: &[u8]) {
        self.logged.push(format!("{level} {}", text(line)));
    }

    fn now_ms(&self) -> u64 {
        self.now
    }

    fn set_resp(&mut self, version: u8) {
        self.resp = version;
    }
}

/// A runtime whose scripts run as long as they want.
pub(crate) fn runtime() -> Runtime {
    Runtime::new(Bounds::default(), || ControlFlow::Continue(())).expect("a runtime")
}

/// Runs a script on `memory`.
pub(crate) fn eval(
    runtime: &mut Runtime,
    memory: &mut Memory,
    source: &str,
    keys: &[&str],
    args: &[&str],
) -> Reply {
    let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
    eval_bytes(runtime, memory, source, keys, &args)
}

/// Runs a script on `memory`, with arguments that are no text.
pub(crate) fn eval_bytes(
    runtime: &mut Runtime,
    memory: &mut Memory,
    source: &str,
    keys: &[&str],
    args: &[&[u8]],
) -> Reply {
    let keys: Vec<&[u8]> = keys.iter().map(|key| key.as_bytes()).collect();
    match Script::compile(source.as_bytes()) {
        Ok(script) => runtime.eval(memory, &script, &keys, args),
        Err(text) => Reply::error(text),
    }
}

/// A reply as one line.
pub(crate) fn shown(reply: &Reply) -> String {
    let all = |replies: &[Reply]| replies.iter().map(shown).collect::<Vec<_>>().join(", ");
    let line = |bytes: &[u8]| bytes.iter().copied().map(char::from).collect::<String>();
    match reply {
        Reply::Simple(text) => format!("+{}", line(text)),
        Reply::Error(text) => {
            format!("-{}", text.utf8_chunks().map(|c| c.valid()).collect::<String>())
        }
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(text) => quoted(text),
        Reply::Null => "null".into(),
        Reply::Array(values) => format!("[{}]", all(values)),
        Reply::Set(values) => format!("~[{}]", all(values)),
        Reply::Map(pairs) => {
            let pair = |(key, value): &(Reply, Reply)| format!("{}: {}", shown(key), shown(value));
            format!("{{{}}}", pairs.iter().map(pair).collect::<Vec<_>>().join(", "))
        }
        Reply::Double(number) => format!(",{number}"),
        Reply::Boolean(value) => if *value { "#t" } else { "#f" }.into(),
        Reply::BigNumber(text) => format!("({}", line(text)),
        Reply::Verbatim { format, text } => format!("={}:{}", line(format), quoted(text)),
    }
}

fn quoted(text: &[u8]) -> String {
    let mut out = String::from("\"");
    for byte in text {
        match byte {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            b'\n' => out.push_str("\\n"),
            b'\r' => out.push_str("\\r"),
            32..127 => out.push(char::from(*byte)),
            _ => out.push_str(&format!("\\x{byte:02x}")),
        }
    }
    out + "\""
}
