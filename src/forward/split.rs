//! Splits a command on many keys, or a pipeline, into a part for each node, and combines their
//! replies in the original order. Keys and values are copied in their encoded form. Sends nothing.

use super::channels::SentRequest;
use super::client::NONSENSE;
use super::error;
use crate::dispatch::{ClusterView, RemoteReplies};
use crate::limits::{FORWARD_CALL_BYTES_MAX, FORWARD_VALUES_KEYS_TOGETHER};
use bytes::Bytes;
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use cluster::slot::Group;
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::resp::{Forwarding, Routed, Scope, number, value_end};
use std::collections::BTreeMap;
use std::ops::Range;

/// A pipeline, or an MGET, JSON.MGET, MSET, DEL, UNLINK, EXISTS or TOUCH, in parts. Dropping it
/// discards the replies that are still to come.
pub(crate) struct Split {
    /// The command; the first one of a pipeline.
    spec: &'static Spec,
    is_pipeline: bool,
    keys: Vec<Key>,
    pub(super) parts: Vec<Part>,
}

/// A key of the command, or a whole command of a pipeline.
struct Key {
    /// Its bytes in the command, with those of its value if it has one.
    span: Range<usize>,
    group: Group,
    /// An index into [`Split::parts`].
    part: usize,
}

/// The request for one node or one group.
#[derive(Default)]
pub(super) struct Part {
    pub(super) request: Vec<u8>,
    pub(super) state: PartState,
}

#[derive(Default)]
pub(super) enum PartState {
    /// Its keys have to be requested by group.
    #[default]
    Undone,
    Unsent(NodeId),
    Sent(SentRequest),
    /// This node has executed it, but may not use the reply yet.
    Held(RemoteReplies),
    Replied(Bytes),
}

impl Part {
    fn reply(&self) -> Option<&Bytes> {
        if let PartState::Replied(reply) = &self.state { Some(reply) } else { None }
    }
}

impl Split {
    /// Makes one part for each node. Long parts and those of nodes that are down stay undone.
    /// `None` unless `commands` is a single command on keys of several slots.
    pub(super) fn by_node(
        commands: &Forwarding,
        database: Database,
        view: Option<&ClusterView>,
    ) -> Option<Split> {
        let [Routed { spec, scope: Scope::Keys, .. }] = commands.commands[..] else { return None };
        let command = &commands.requests[..];
        let keys = keys_of(spec, command, database)?;
        let mut split = Split { spec, is_pipeline: false, keys, parts: Vec::new() };
        // Each node, with the number and the size of its keys.
        let mut owners: Vec<(Option<NodeId>, usize, usize)> = Vec::new();
        for key in &mut split.keys {
            let owner = view.and_then(|view| view.topology().owner(key.group));
            key.part = owners.iter().position(|it| it.0 == owner).unwrap_or_else(|| {
                owners.push((owner, 0, 0));
                owners.len() - 1
            });
            let (_, count, bytes) = &mut owners[key.part];
            (*count, *bytes) = (*count + 1, *bytes + key.span.len());
        }
        for (index, (owner, count, bytes)) in owners.into_iter().enumerate() {
            let mut part = Part::default();
            if let Some((node, view)) = owner.zip(view)
                && view.is_up(node)
                && count <= FORWARD_VALUES_KEYS_TOGETHER
                && bytes <= FORWARD_CALL_BYTES_MAX
            {
                part.request.reserve(split.keys[0].span.start + bytes + split.path(command).len());
                split.write_part(command, count, split.keys_in(index), &mut part.request);
                part.state = PartState::Unsent(node);
            }
            split.parts.push(part);
        }
        Some(split)
    }

    /// Makes one part for each node from commands on one group each. `None` if one has no primary
    /// that is up.
    pub(super) fn of_pipeline(pipeline: &Forwarding, view: &ClusterView) -> Option<Split> {
        let (mut keys, mut parts) = (Vec::with_capacity(pipeline.commands.len()), Vec::new());
        let mut from = 0;
        for &Routed { scope, end, .. } in &pipeline.commands {
            let Scope::Group(group) = scope else { return None };
            let node = view.topology().owner(group)?;
            let is_for_node = |it: &Part| matches!(it.state, PartState::Unsent(to) if to == node);
            let part = parts.iter().position(is_for_node).unwrap_or(parts.len());
            if part == parts.len() {
                view.is_up(node).then_some(())?;
                let request = Vec::with_capacity(pipeline.requests.len() - from);
                parts.push(Part { request, state: PartState::Unsent(node) });
            }
            parts[part].request.extend_from_slice(&pipeline.requests[from..end]);
            keys.push(Key { span: std::mem::replace(&mut from, end)..end, group, part });
        }
        Some(Split { spec: pipeline.commands.first()?.spec, is_pipeline: true, keys, parts })
    }

    /// The positions of a part's commands in their pipeline.
    pub(super) fn places_in(&self, part: usize) -> impl Iterator<Item = usize> {
        (0..self.keys.len()).filter(move |place| self.keys[*place].part == part)
    }

    /// Makes one further part for each group with keys that have no reply, and adds the commands of
    /// these parts to `out`.
    pub(super) fn regroup(&mut self, command: &[u8], out: &mut Forwarding) {
        let mut groups: BTreeMap<Group, Vec<usize>> = BTreeMap::new();
        for (place, key) in self.keys.iter().enumerate() {
            if self.parts[key.part].reply().is_none() {
                groups.entry(key.group).or_default().push(place);
            }
        }
        for (group, places) in groups {
            let keys = places.iter().map(|place| &self.keys[*place]);
            self.write_part(command, places.len(), keys, &mut out.requests);
            let (scope, end) = (Scope::Group(group), out.requests.len());
            out.commands.push(Routed { spec: self.spec, scope, end });
            places.iter().for_each(|place| self.keys[*place].part = self.parts.len());
            self.parts.push(Part::default());
        }
    }

    fn keys_in(&self, part: usize) -> impl Iterator<Item = &Key> {
        self.keys.iter().filter(move |key| key.part == part)
    }

    pub(super) fn groups_in(&self, part: usize) -> GroupSet {
        self.keys_in(part).map(|key| key.group).collect()
    }

    /// The path of JSON.MGET, which follows the keys in every part. Empty for other commands.
    fn path<'a>(&self, command: &'a [u8]) -> &'a [u8] {
        &command[self.keys.last().map_or(command.len(), |key| key.span.end)..]
    }

    /// Appends the same command on only these `count` keys.
    fn write_part<'a>(
        &self,
        command: &[u8],
        count: usize,
        keys: impl Iterator<Item = &'a Key>,
        out: &mut Vec<u8>,
    ) {
        let (name, path) = (self.spec.name.as_bytes(), self.path(command));
        write_head(b'*', 1 + count * words_per_key(self.spec) + usize::from(!path.is_empty()), out);
        write_head(b'$', name.len(), out);
        out.extend_from_slice(name);
        out.extend_from_slice(b"\r\n");
        keys.for_each(|key| out.extend_from_slice(&command[key.span.clone()]));
        out.extend_from_slice(path);
    }

    /// The replies that the parts have so far.
    pub(super) fn replies(&self) -> impl Iterator<Item = &Bytes> {
        self.parts.iter().filter_map(Part::reply)
    }

    /// Combines replies that do not begin with an error. `None` if a command of a pipeline has
    /// failed or has no reply.
    pub(super) fn plain_reply(&self) -> Option<Bytes> {
        match self.is_pipeline {
            true => self.in_order(),
            false => Some(self.combine()),
        }
    }

    /// Combines the replies of the parts, or returns an error if there is one among them.
    pub(super) fn combine(&self) -> Bytes {
        if let Some(error) = self.replies().find(|reply| reply.starts_with(b"-")) {
            return error.clone();
        }
        let whole = match self.spec.name {
            "mget" | "json.mget" => self.in_order(),
            "mset" => Some(Bytes::from_static(b"+OK\r\n")),
            _ => sum(self.replies()),
        };
        whole.unwrap_or_else(|| error(NONSENSE))
    }

    /// The replies of a pipeline, or the list of the values of all keys.
    fn in_order(&self) -> Option<Bytes> {
        let values = self.parts.iter().map(|part| {
            let reply = part.reply()?;
            reply.get(if self.is_pipeline { 0 } else { number(reply, 0, b'*')?.1 }..)
        });
        let mut unread: Vec<&[u8]> = values.map(Option::unwrap_or_default).collect();
        let mut whole = Vec::with_capacity(self.replies().map(Bytes::len).sum());
        if !self.is_pipeline {
            write_head(b'*', self.keys.len(), &mut whole);
        }
        for key in &self.keys {
            let (value, rest) = unread[key.part].split_at(value_end(unread[key.part], 0)?);
            if self.is_pipeline && value.first().is_none_or(|kind| *kind == b'-') {
                return None;
            }
            whole.extend_from_slice(value);
            unread[key.part] = rest;
        }
        Some(whole.into())
    }
}

fn words_per_key(spec: &Spec) -> usize {
    1 + usize::from(spec.name == "mset")
}

fn keys_of(spec: &Spec, command: &[u8], database: Database) -> Option<Vec<Key>> {
    let (words, name_at) = number(command, 0, b'*')?;
    let (step, others) = (words_per_key(spec), 1 + usize::from(spec.name == "json.mget"));
    let count = usize::try_from(words).ok()?.checked_sub(others)? / step;
    let (mut keys, mut at) = (Vec::with_capacity(count), word(command, name_at)?.1);
    for _ in 0..count {
        let (name, end) = word(command, at)?;
        let end = if step == 1 { end } else { word(command, end)?.1 };
        keys.push(Key { span: at..end, group: database.group_of(name), part: 0 });
        at = end;
    }
    Some(keys)
}

/// The word at `at` of a command that this node has written itself, and where the next one begins.
pub(super) fn word(request: &[u8], at: usize) -> Option<(&[u8], usize)> {
    let (len, from) = number(request, at, b'$')?;
    let to = from.checked_add(usize::try_from(len).ok()?)?;
    Some((request.get(from..to)?, to + 2))
}

fn write_head(kind: u8, len: usize, out: &mut Vec<u8>) {
    out.push(kind);
    out.extend_from_slice(itoa::Buffer::new().format(len).as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// The sum of replies that are numbers.
pub(super) fn sum<'a>(replies: impl IntoIterator<Item = &'a Bytes>) -> Option<Bytes> {
    let numbers = replies.into_iter().map(|reply| Some(number(reply, 0, b':')?.0));
    let sum: i64 = numbers.sum::<Option<i64>>()?;
    Some(format!(":{sum}\r\n").into())
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Database, Forwarding, PartState, Scope, Split};
    use crabcache_protocol::command::spec;
    use crabcache_protocol::resp::Version;

    /// The reply to a command on three keys, given those for the groups of `bar` and of `foo`.
    fn combined(name: &str, replies: [&'static str; 2]) -> Bytes {
        let spec = spec::all().iter().find(|spec| spec.name == name).expect("a command");
        let [mut whole, mut parts] = [(); 2].map(|()| Forwarding::new(Version::Resp2, false));
        whole.add(spec, Scope::Keys, [name, "foo", "bar", "{foo}2"].map(str::as_bytes).into_iter());
        let mut split = Split::by_node(&whole, Database::new(0).unwrap(), None).unwrap();
        split.regroup(&whole.requests, &mut parts);
        assert_eq!(parts.commands.len(), 2);
        for (part, reply) in split.parts[1..].iter_mut().zip(replies) {
            part.state = PartState::Replied(reply.into());
        }
        split.combine()
    }

    #[test]
    fn replies_are_combined_in_the_order_of_the_keys() {
        let (one, two) = ("*1\r\n:1\r\n", "*2\r\n:0\r\n:2\r\n");
        assert_eq!(combined("mget", [one, two]), "*3\r\n:0\r\n:1\r\n:2\r\n");
        assert_eq!(combined("mget", [one, "-NO\r\n"]), "-NO\r\n");
        assert_eq!(combined("del", [":1\r\n", ":2\r\n"]), ":3\r\n");
        assert!(combined("mget", [one, one]).starts_with(b"-ERR "));
        assert!(combined("del", [":1\r\n", "+OK\r\n"]).starts_with(b"-ERR "));
    }
}
