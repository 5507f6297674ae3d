//! Completes the commands on keys of several groups that have to wait or be retried. Each part is
//! atomic, the whole command is not. An MGET of many keys is executed in steps, as fast as the
//! client reads, so that no node holds all values at once.
//!
//! The first attempt has one part for each node. What it leaves undone is split by group, because
//! the groups of a part may have moved to different nodes.

use super::client::{Exchange, NONSENSE, RetryDeadline, Unit};
use super::course::{Course, values};
use super::queue::Ticket;
use super::split::{Part, PartState, Split, word};
use super::{LEASE_LOST, NotDone, Outcome, PARTLY_DONE, Request, error};
use crate::dispatch::{RemoteReplies, WakeupBudget};
use crate::limits::{
    FORWARD_REPLY_BYTES_MAX, FORWARD_VALUES_BYTES, FORWARD_VALUES_KEYS_MAX,
    FORWARD_VALUES_KEYS_MIN, FORWARD_VALUES_KEYS_TOGETHER,
};
use bytes::Bytes;
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::resp::{Forwarding, Scope, number};
use futures_util::future::join_all;
use std::collections::{HashMap, VecDeque};

impl Exchange {
    /// Executes a command in parts. `begun` has those that [`Exchange::start`] has sent, if any.
    pub(super) async fn on_keys(
        &self,
        spec: &'static Spec,
        whole: &Request,
        begun: Option<Split>,
    ) -> Bytes {
        let database = whole.caller.database;
        let split = begun.or_else(|| Split::by_node(whole, database, self.look().as_deref()));
        let Some(mut split) = split else { return error(NONSENSE) };
        let patience = RetryDeadline::new(whole.caller.id);
        let failure = self.finish_parts(&mut split, whole, !spec.is_write()).await;
        if let Some(text) = failure.filter(|_| split.replies().next().is_none())
            && !self.pause(&patience).await
        {
            return error(&text);
        }
        let (mut by_group, first) = (whole.blank(), split.parts.len());
        split.regroup(&whole.requests, &mut by_group);
        if !by_group.commands.is_empty() {
            let replies = self.on_groups(&mut Course::of(by_group), usize::MAX).await;
            for (part, reply) in split.parts[first..].iter_mut().zip(values(&replies)) {
                part.state = PartState::Replied(reply);
            }
        }
        let is_refused =
            |reply: &Bytes| reply.starts_with(b"-") && !reply.starts_with(b"-UNCERTAIN");
        if spec.is_write()
            && split.replies().any(is_refused)
            && !split.replies().all(is_refused)
            && self.look().is_some_and(|view| view.synchronous().contains(database))
        {
            return error(PARTLY_DONE);
        }
        split.combine()
    }

    /// Completes the first attempt. Returns the error of a part that can be tried again, in case
    /// there is no time for that.
    async fn finish_parts(
        &self,
        split: &mut Split,
        whole: &Request,
        is_read: bool,
    ) -> Option<String> {
        let (mut attempts, mut failure) = (Vec::new(), None);
        for index in 0..split.parts.len() {
            let Part { request, state } = std::mem::take(&mut split.parts[index]);
            let unit = Unit {
                groups: split.groups_in(index),
                on_all_keys: false,
                request: request.into(),
                caller: whole.loopback_caller(),
                client: whole.caller.id,
                is_transaction: false,
                reply_bytes_max: FORWARD_REPLY_BYTES_MAX,
            };
            attempts.push(async move {
                match state {
                    PartState::Undone => None,
                    state => Some(self.finish_part(&unit, state).await),
                }
            });
        }
        let outcomes = join_all(attempts).await;
        for (part, outcome) in split.parts.iter_mut().zip(outcomes) {
            let Some(outcome) = outcome else { continue };
            match outcome.or_else(|not_done| not_done.or_error(is_read)) {
                // A read may exceed a limit on replies that its groups would each keep.
                Ok(reply) if is_read && reply.starts_with(b"-") => {}
                Ok(reply) => part.state = PartState::Replied(reply),
                Err(text) => failure = Some(text),
            }
        }
        failure
    }

    /// Waits for the outcome of a part, and sends it first if that has not happened.
    pub(super) async fn finish_part(&self, unit: &Unit<'_>, state: PartState) -> Outcome {
        match state {
            PartState::Undone | PartState::Unsent(_) => self.round_of_one(unit).await,
            PartState::Sent(sent) => self.receive(unit, sent.node, Ticket::Channel(sent)).await,
            PartState::Held(RemoteReplies { replies, condition, wakeup, .. }) => {
                if let Some(wakeup) = wakeup {
                    wakeup.served_within(&mut WakeupBudget::default()).await;
                }
                let is_valid = condition.wait(self.server.node()).await;
                if is_valid { Ok(replies.into()) } else { Err(NotDone::unknown(LEASE_LOST)) }
            }
            PartState::Replied(reply) => Ok(reply),
        }
    }
}

/// The rest of a reply is missing whose beginning the client has received: no error can be
/// said in the middle of it, so the connection has to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BrokenOff;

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
        let answer = self.on_keys(values.spec, &part, None).await;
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

#[cfg(test)]
mod tests {
    use super::{FORWARD_VALUES_KEYS_MIN, Request, Values};
    use crate::dispatch::{Caller, Origin};
    use crabcache_protocol::command::spec;
    use crabcache_protocol::resp::{Forwarding, Scope, Version, write_command};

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
