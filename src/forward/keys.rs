//! Commands on keys of several groups: splits them, and combines the replies in order. Each part is
//! atomic, the whole command is not. An MGET of many keys is executed in steps, as fast as the
//! client reads, so that no node holds all values at once.
//!
//! The first attempt has one part for each node. What it leaves undone is split by group, because
//! the groups of a part may have moved to different nodes.

use super::client::{Course, Exchange, NONSENSE, RetryDeadline, Unit, values};
use super::{PARTLY_DONE, Request, error};
use crate::command::spec::Spec;
use crate::dispatch::ClusterView;
use crate::limits::{
    FORWARD_CALL_BYTES_MAX, FORWARD_REPLY_BYTES_MAX, FORWARD_VALUES_BYTES, FORWARD_VALUES_KEYS_MAX,
    FORWARD_VALUES_KEYS_MIN, FORWARD_VALUES_KEYS_TOGETHER,
};
use crate::resp::{Forwarding, Scope, number, split_command, value_end, write_command};
use bytes::Bytes;
use cluster::features::DIRECT_FORWARDING_PROTOCOL;
use cluster::slot::Group;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

/// How the replies of the parts are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Together {
    /// A list of values in the order of the keys.
    List,
    /// A sum.
    Sum,
    /// OK.
    Ok,
}

/// A command on several keys.
struct KeysCommand<'a> {
    spec: &'static Spec,
    /// Its keys, with their values if it has any.
    words: &'a [&'a [u8]],
    /// The path of JSON.MGET, which follows the keys in every part.
    path: &'a [&'a [u8]],
    /// The number of words for each key.
    step: usize,
    /// The group of each key.
    groups: Vec<Group>,
}

impl KeysCommand<'_> {
    /// The same command on only the keys at these positions.
    fn part(&self, places: &[usize]) -> Vec<&[u8]> {
        let mut part = Vec::with_capacity(1 + places.len() * self.step);
        part.push(self.spec.name.as_bytes());
        for place in places {
            part.extend_from_slice(&self.words[place * self.step..][..self.step]);
        }
        part.extend_from_slice(self.path);
        part
    }
}

/// The result of a command's first attempt.
#[derive(Default)]
struct Progress {
    /// For each part that has a reply, the positions of its keys in the command.
    places: Vec<Vec<usize>>,
    replies: Vec<Bytes>,
    /// The positions of the other keys.
    left: Vec<usize>,
    /// The error of a part that can be tried again, in case there is no time for that.
    failure: Option<String>,
}

impl Exchange {
    /// Executes MGET, JSON.MGET, MSET, DEL, UNLINK, EXISTS or TOUCH.
    pub(super) async fn on_keys(&self, spec: &'static Spec, whole: &Request) -> Bytes {
        let words = split_command(&whole.requests).unwrap_or_default();
        let (together, step) = match spec.name {
            "mget" | "json.mget" => (Together::List, 1),
            "mset" => (Together::Ok, 2),
            _ => (Together::Sum, 1),
        };
        let Some(words) = words.get(1..) else { return error(NONSENSE) };
        let (words, path) = words.split_at(words.len() - usize::from(spec.name == "json.mget"));
        let groups = words.iter().step_by(step).map(|key| whole.caller.database.group_of(key));
        let command = KeysCommand { spec, words, path, step, groups: groups.collect() };
        let patience = RetryDeadline::new(whole.caller.id);
        let Progress { mut places, mut replies, left, failure } =
            self.by_node(&command, whole).await;
        if let Some(text) = failure.filter(|_| replies.is_empty())
            && !self.pause(&patience).await
        {
            return error(&text);
        }
        if !left.is_empty() {
            let mut by_group = whole.blank();
            for (group, part) in parts(left.into_iter(), |place| command.groups[place]) {
                by_group.add(spec, Scope::Group(group), command.part(&part).into_iter());
                places.push(part);
            }
            replies.extend(values(&self.on_groups(&mut Course::of(by_group), usize::MAX).await));
        }
        let is_refused =
            |reply: &Bytes| reply.starts_with(b"-") && !reply.starts_with(b"-UNCERTAIN");
        if spec.is_write()
            && replies.iter().any(is_refused)
            && !replies.iter().all(is_refused)
            && self.look().is_some_and(|view| view.synchronous().contains(whole.caller.database))
        {
            return error(PARTLY_DONE);
        }
        put_together(together, command.groups.len(), &places, &replies)
    }

    /// Sends each node its part of a command, once. Leaves out long parts and nodes that are down.
    async fn by_node(&self, command: &KeysCommand<'_>, whole: &Request) -> Progress {
        // Older nodes put no limit on the reply to an MGET.
        let is_bounded = |view: &Arc<ClusterView>| {
            command.spec.name != "mget" || view.protocol() >= DIRECT_FORWARDING_PROTOCOL
        };
        let view = self.look().filter(is_bounded);
        let owner = |place: usize| view.as_ref()?.topology().owner(command.groups[place]);
        let (mut sent, mut units, mut progress) = (Vec::new(), Vec::new(), Progress::default());
        for (node, places) in parts(0..command.groups.len(), owner) {
            let words = command.part(&places);
            if !view.as_ref().zip(node).is_some_and(|(view, node)| view.is_up(node))
                || places.len() > FORWARD_VALUES_KEYS_TOGETHER
                || words.iter().map(|word| word.len()).sum::<usize>() > FORWARD_CALL_BYTES_MAX
            {
                progress.left.extend(places);
                continue;
            }
            let mut request = Vec::new();
            write_command(words.into_iter(), &mut request);
            units.push(Unit {
                groups: places.iter().map(|place| command.groups[*place]).collect(),
                on_all_keys: false,
                request: request.into(),
                caller: whole.loopback_caller(),
                client: whole.caller.id,
                is_transaction: false,
                reply_bytes_max: FORWARD_REPLY_BYTES_MAX,
            });
            sent.push(places);
        }
        drop(view);
        let is_read = !command.spec.is_write();
        for (places, outcome) in sent.into_iter().zip(self.round(&units).await) {
            match outcome.or_else(|not_done| not_done.or_error(is_read)) {
                // A read may exceed a limit on replies that its groups would each keep.
                Ok(reply) if is_read && reply.starts_with(b"-") => progress.left.extend(places),
                Ok(reply) => {
                    progress.places.push(places);
                    progress.replies.push(reply);
                }
                Err(text) => {
                    progress.left.extend(places);
                    progress.failure = Some(text);
                }
            }
        }
        progress
    }
}

/// Divides the positions of keys by their node or group, and keeps their order.
fn parts<K: Ord>(
    places: impl Iterator<Item = usize>,
    part_of: impl Fn(usize) -> K,
) -> BTreeMap<K, Vec<usize>> {
    let mut parts: BTreeMap<K, Vec<usize>> = BTreeMap::new();
    places.for_each(|place| parts.entry(part_of(place)).or_default().push(place));
    parts
}

/// Combines the replies of the parts, or returns an error if there is one among them.
fn put_together(
    together: Together,
    keys: usize,
    places: &[Vec<usize>],
    replies: &[Bytes],
) -> Bytes {
    if let Some(error) = replies.iter().find(|reply| reply.first() == Some(&b'-')) {
        return error.clone();
    }
    let whole = match together {
        Together::Ok => Some(Bytes::from_static(b"+OK\r\n")),
        Together::Sum => sum(replies),
        Together::List => list(keys, places, replies),
    };
    whole.unwrap_or_else(|| error(NONSENSE))
}

/// The sum of replies that are numbers.
pub(super) fn sum(replies: &[Bytes]) -> Option<Bytes> {
    let numbers = replies.iter().map(|reply| Some(number(reply, 0, b':')?.0));
    let sum: i64 = numbers.sum::<Option<i64>>()?;
    Some(format!(":{sum}\r\n").into())
}

fn list(keys: usize, places: &[Vec<usize>], replies: &[Bytes]) -> Option<Bytes> {
    let mut values = vec![&b""[..]; keys];
    for (places, reply) in places.iter().zip(replies) {
        let (_, mut at) = number(reply, 0, b'*')?;
        for place in places {
            let end = value_end(reply, at)?;
            values[*place] = &reply[at..end];
            at = end;
        }
    }
    let head = format!("*{keys}\r\n");
    values.insert(0, head.as_bytes());
    Some(values.concat().into())
}

/// The rest of a reply is missing whose beginning the client has received: no error can be
/// said in the middle of it, so the connection has to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokenOff;

/// An MGET on its way.
pub(super) struct Values {
    spec: &'static Spec,
    /// All of its keys.
    keys: usize,
    left: usize,
    /// Where the next one begins in the command.
    at: usize,
    /// How many go together next.
    step: usize,
    /// For each key of the current step, its position among the distinct ones that are requested.
    positions: Vec<usize>,
    /// Values that are still to be sent. Those of a repeated key share their memory.
    unsent: VecDeque<Bytes>,
}

impl Values {
    /// `None` when it is another command, or one of few keys.
    pub(super) fn of(commands: &Forwarding) -> Option<Values> {
        let [command] = &commands.commands[..] else { return None };
        let (words, at) = number(&commands.requests, 0, b'*')?;
        let keys = usize::try_from(words).ok()?.checked_sub(1)?;
        let step = match command.scope {
            Scope::Group(_) => FORWARD_VALUES_KEYS_TOGETHER,
            Scope::Keys | Scope::Everywhere => FORWARD_VALUES_KEYS_MIN,
        };
        if keys <= step || command.spec.name != "mget" {
            return None;
        }
        let (_, at) = word(&commands.requests, at)?;
        let (positions, unsent) = Default::default();
        Some(Values { spec: command.spec, keys, left: keys, at, step, positions, unsent })
    }

    /// The next keys as a command of their own, each of them once.
    fn next(&mut self, commands: &Request) -> Option<Request> {
        let count = self.left.min(self.step);
        let (mut words, mut known) =
            (vec![self.spec.name.as_bytes()], HashMap::with_capacity(count));
        self.positions.clear();
        for _ in 0..count {
            let (key, end) = word(&commands.requests, self.at)?;
            self.positions.push(*known.entry(key).or_insert_with(|| {
                words.push(key);
                words.len() - 2
            }));
            self.at = end;
        }
        self.left -= count;
        let mut part = commands.blank();
        part.add(self.spec, Scope::Keys, words.into_iter());
        Some(part)
    }

    /// Takes the `count` values of a step, and returns the first part of the reply for its keys.
    fn expand(&mut self, distinct: Bytes, count: i64) -> Option<Bytes> {
        if usize::try_from(count) == Ok(self.positions.len()) {
            return Some(distinct);
        }
        let distinct: Vec<Bytes> = values(&distinct).collect();
        for position in &self.positions {
            self.unsent.push_back(distinct.get(*position)?.clone());
        }
        self.take_unsent()
    }

    /// The next values that wait to be sent, if there are any.
    fn take_unsent(&mut self) -> Option<Bytes> {
        let mut part = Vec::new();
        while part.len() < FORWARD_VALUES_BYTES
            && let Some(value) = self.unsent.pop_front()
        {
            part.extend_from_slice(&value);
        }
        (!part.is_empty()).then(|| part.into())
    }

    /// The number of keys whose values come to a part of useful length, by those before.
    fn adapt(&mut self, bytes: usize) {
        let fitting = self.step * FORWARD_VALUES_BYTES / bytes.max(1);
        self.step = fitting.clamp(1, FORWARD_VALUES_KEYS_MAX).min(self.step * 4);
    }
}

impl Exchange {
    /// The next values, the first ones after the head of the reply; `None` if there are no more.
    pub(super) async fn more_values(
        &self,
        values: &mut Values,
        commands: &Request,
    ) -> Option<Result<Bytes, BrokenOff>> {
        if let Some(part) = values.take_unsent() {
            return Some(Ok(part));
        }
        if values.left == 0 {
            return None;
        }
        let is_first = values.left == values.keys;
        let Some(part) = values.next(commands) else { return Some(Err(BrokenOff)) };
        let answer = self.on_keys(values.spec, &part).await;
        let Some((count, from)) = number(&answer, 0, b'*') else {
            values.left = 0;
            return Some(if is_first { Ok(answer) } else { Err(BrokenOff) });
        };
        values.adapt(answer.len());
        let Some(part) = values.expand(answer.slice(from..), count) else {
            return Some(Err(BrokenOff));
        };
        if !is_first {
            return Some(Ok(part));
        }
        let head = format!("*{}\r\n", values.keys);
        Some(Ok([head.as_bytes(), &part].concat().into()))
    }
}

/// The word at `at` of a command that this node has written itself, and where the next one begins.
fn word(request: &[u8], at: usize) -> Option<(&[u8], usize)> {
    let (len, from) = number(request, at, b'$')?;
    let to = from.checked_add(usize::try_from(len).ok()?)?;
    Some((request.get(from..to)?, to + 2))
}

#[cfg(test)]
mod tests {
    use super::{FORWARD_VALUES_KEYS_MIN, Request, Together, Values, parts, put_together};
    use crate::command::spec;
    use crate::dispatch::{Caller, Origin};
    use crate::resp::{Forwarding, Scope, Version, write_command};
    use bytes::Bytes;

    #[test]
    fn answers_come_in_the_order_of_the_keys() {
        let keys: [&[u8]; 4] = [b"foo", b"bar", b"{foo}2", b"nobody"];
        let parts = parts(0..4, |place| cluster::slot::Slot::of(keys[place]).group());
        assert_eq!(parts.len(), 3);
        let places: Vec<Vec<usize>> = parts.into_values().collect();
        let answer = |places: &Vec<usize>| {
            let values: String = places.iter().map(|place| format!(":{place}\r\n")).collect();
            Bytes::from(format!("*{}\r\n{values}", places.len()))
        };
        let replies: Vec<Bytes> = places.iter().map(answer).collect();
        let whole = put_together(Together::List, 4, &places, &replies);
        assert_eq!(whole, "*4\r\n:0\r\n:1\r\n:2\r\n:3\r\n");
        let failed = [&replies[..2], &["-NO\r\n".into()]].concat();
        assert_eq!(put_together(Together::List, 4, &places, &failed), "-NO\r\n");
        let counts = [":2\r\n".into(), ":1\r\n".into()];
        assert_eq!(put_together(Together::Sum, 3, &places[..2], &counts), ":3\r\n");
        let odd = ["+OK\r\n".into()];
        assert!(put_together(Together::Sum, 1, &places[..1], &odd).starts_with(b"-ERR "));
    }

    #[test]
    fn keys_go_in_order_and_as_many_as_their_values_allow() {
        let count = 5 * FORWARD_VALUES_KEYS_MIN;
        let keys: Vec<String> = (0..count).map(|i| format!("key{i}")).collect();
        let words = std::iter::once("MGET").chain(keys.iter().map(String::as_str));
        let words: Vec<&[u8]> = words.map(str::as_bytes).collect();
        let mget = spec::all().iter().find(|spec| spec.name == "mget").expect("a command");
        let caller = Caller::remote(Origin::Client, Version::Resp2, false, false);
        let mut commands = Request { caller, forwarding: Forwarding::new(Version::Resp2, false) };
        commands.add(mget, Scope::Keys, words.into_iter());
        let mut values = Values::of(&commands).expect("many keys");
        let mut at = 0;
        for bytes in [1, 1 << 30, 1, 1, 1, 1, 1] {
            let step = values.step.min(values.left);
            let part = values.next(&commands).expect("keys");
            let mut want = Vec::new();
            let these = keys[at..at + step].iter().map(|key| key.as_bytes());
            let these: Vec<&[u8]> = std::iter::once(&b"mget"[..]).chain(these).collect();
            write_command(these.into_iter(), &mut want);
            assert_eq!(part.requests, want);
            at += step;
            values.adapt(bytes);
        }
        assert_eq!((at, values.left), (count, 0));
    }
}
