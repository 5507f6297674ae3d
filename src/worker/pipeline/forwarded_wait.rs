//! Commands that wait for a key of another node. That node answers at once, so it is asked again
//! until there is something or their time is over.
//!
//! A request cannot be called back, and what it takes for a client that has hung up is lost. So a
//! command that has found nothing is sent again only after EXISTS has found one of its keys.

use super::blocked::Blocked;
use crate::command::parse::{self, Action};
use crate::command::types::{SeveralOp, streams::ReadOp};
use crate::command::{Args, Command, KeysOp, Time, spec};
use crate::dispatch::{Caller, Wants};
use crate::limits::{WAIT_AGAIN_MS_MAX, WAIT_AGAIN_MS_MIN};
use crate::resp::{Forwarding, Scope};
use crate::worker::Later;
use crate::worker::Shared;
use bytes::Bytes;
use cluster::slot::Slot;
use futures_util::stream::{self, StreamExt};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;

/// A command that waits.
struct Waiting {
    spec: &'static spec::Spec,
    /// What is sent in turn until something is found: the command, or one for each of its keys.
    requests: Vec<Request>,
    /// Positions of the IDs that stand for the end of a stream, and of their keys.
    ends: Vec<(usize, usize)>,
    /// Its wait as CLIENT UNBLOCK finds it. The keys are at another node.
    blocked: Blocked,
}

/// Words of a command, and where it is executed.
struct Request {
    scope: Scope,
    words: Vec<Bytes>,
    /// The keys that it takes elements from. None for streams, which keep their entries.
    sources: Vec<Bytes>,
}

impl Request {
    /// One for each key of a command whose keys are in several slots.
    fn of_keys(args: Args<'_>) -> Vec<Request> {
        let [name, timeout] = [0, args.len() - 1].map(|at| Bytes::copy_from_slice(args.get(at)));
        let keys = args.from(1).take(args.len() - 2);
        let request = |key: &[u8]| Request {
            scope: Scope::Group(Slot::of(key).group()),
            words: vec![name.clone(), Bytes::copy_from_slice(key), timeout.clone()],
            sources: vec![Bytes::copy_from_slice(key)],
        };
        keys.iter().map(request).collect()
    }

    /// Whether the command may find something now, or the error reply of the question.
    async fn has_source(&self, sender: &Sender, blank: &Forwarding) -> Result<bool, Bytes> {
        const EXISTS: spec::CommandId = spec::id_of("exists");
        if self.sources.is_empty() {
            return Ok(true);
        }
        let mut words: Vec<&[u8]> = vec![b"exists"];
        words.extend(self.sources.iter().map(|key| &key[..]));
        let blank = Forwarding { readonly: false, ..blank.clone() };
        let to = (spec::by_id(EXISTS), self.scope);
        match sender.send(&blank, to, words.into_iter()).next().await {
            Some(reply) if reply.starts_with(b"-") => Err(reply),
            reply => Ok(reply.as_deref() != Some(b":0\r\n")),
        }
    }
}

/// The reply to a command that waits; `None` if it does not.
pub(crate) fn answer(
    shared: &Arc<Shared>,
    caller: Caller,
    (spec, args): (&'static spec::Spec, Args<'_>),
    scope: Scope,
    blank: Forwarding,
) -> Option<Later> {
    let Wait { timeout_ms, ends, sources } = wait_of(args)?;
    let blocked = Blocked::begin(shared, caller.id, (Vec::new(), Wants::Entries), timeout_ms);
    let requests = match scope {
        Scope::Keys => Request::of_keys(args),
        Scope::Group(_) | Scope::Everywhere => {
            let words = args.iter().map(Bytes::copy_from_slice).collect();
            vec![Request { scope, words, sources }]
        }
    };
    let waiting = Waiting { spec, requests, ends, blocked };
    let sender = Sender { shared: shared.clone(), caller };
    let all = stream::once(waiting.found(sender, blank))
        .flat_map(|(first, rest)| stream::iter(first).chain(rest));
    Some(Box::pin(all))
}

/// What the words of a command say about its wait.
struct Wait {
    timeout_ms: u64,
    /// See [`Waiting::ends`].
    ends: Vec<(usize, usize)>,
    /// See [`Request::sources`].
    sources: Vec<Bytes>,
}

fn wait_of(args: Args<'_>) -> Option<Wait> {
    let Ok(Action::Data(Command::Keys(keys @ KeysOp::Typed(_, op)))) =
        parse::parse(args, Time(0), 0).map(|request| request.action)
    else {
        return None;
    };
    match op {
        SeveralOp::Wait(op) => {
            let sources = keys.keys().take(op.take.sources_max()).map(Bytes::copy_from_slice);
            Some(Wait { timeout_ms: op.timeout_ms, ends: Vec::new(), sources: sources.collect() })
        }
        SeveralOp::Streams(op) => {
            let read = ReadOp::parse(op.args, op.by_group).ok()?;
            let len = read.keys.len();
            let is_end = |i: &usize| read.ids.get(*i) == b"$";
            let ends = (0..len).filter(is_end).map(|i| (read.ids_at + i, read.ids_at - len + i));
            Some(Wait { timeout_ms: read.block?, ends: ends.collect(), sources: Vec::new() })
        }
        _ => None,
    }
}

impl Waiting {
    /// Sends the command until the reply is something, or the wait is over. There is no reply if
    /// the client has hung up.
    async fn found(mut self, sender: Sender, blank: Forwarding) -> (Option<Bytes>, Later) {
        for (id, key) in std::mem::take(&mut self.ends) {
            self.requests[0].words[id] = self.end_of(&sender, &blank, key).await;
        }
        let whole = |reply| -> (_, Later) { (reply, Box::pin(stream::empty())) };
        let (mut step, mut is_again) = (WAIT_AGAIN_MS_MIN, false);
        loop {
            for request in &self.requests {
                if is_again {
                    let has_source = request.has_source(&sender, &blank).await;
                    match (has_source, self.cut_short(&blank)) {
                        (_, Break(reply)) => return whole(reply),
                        (Err(error), Continue(())) => return whole(Some(error)),
                        (Ok(false), Continue(())) => continue,
                        (Ok(true), Continue(())) => {}
                    }
                }
                let words = request.words.iter().map(|word| &word[..]);
                let mut later = sender.send(&blank, (self.spec, request.scope), words);
                let first = later.next().await;
                if !matches!(first.as_deref(), Some(b"*-1\r\n" | b"$-1\r\n" | b"_\r\n")) {
                    return (first, later);
                }
                if let Break(reply) = self.cut_short(&blank) {
                    return whole(reply);
                }
            }
            if let Some(reply) = self.blocked.timed_out(blank.version) {
                return whole(Some(reply));
            }
            self.blocked.pause(Duration::from_millis(step)).await;
            if let Break(reply) = self.cut_short(&blank) {
                return whole(reply);
            }
            (step, is_again) = ((2 * step).min(WAIT_AGAIN_MS_MAX), true);
        }
    }

    /// Whether the wait ends before its time, and with what reply.
    fn cut_short(&self, blank: &Forwarding) -> ControlFlow<Option<Bytes>> {
        if blank.is_abandoned() {
            return Break(None);
        }
        self.blocked.unblocked(blank.version).map_or(Continue(()), |reply| Break(Some(reply)))
    }

    /// The ID of a stream's last entry.
    async fn end_of(&self, sender: &Sender, blank: &Forwarding, key: usize) -> Bytes {
        const XREVRANGE: spec::CommandId = spec::id_of("xrevrange");
        let Request { scope, words, .. } = &self.requests[0];
        let words: [&[u8]; 6] = [b"xrevrange", &words[key], b"+", b"-", b"count", b"1"];
        let to = (spec::by_id(XREVRANGE), *scope);
        let reply = sender.send(blank, to, words.into_iter()).next().await.unwrap_or_default();
        // One entry, of two parts, of which the first is its ID.
        let id = reply.strip_prefix(b"*1\r\n*2\r\n$").and_then(|rest| {
            rest.split(|byte| *byte == b'\n').nth(1).map(|line| line.trim_ascii_end())
        });
        Bytes::copy_from_slice(id.unwrap_or(b"0-0"))
    }
}

/// Forwards requests for one client.
struct Sender {
    shared: Arc<Shared>,
    caller: Caller,
}

impl Sender {
    fn send<'w>(
        &self,
        blank: &Forwarding,
        (spec, scope): (&'static spec::Spec, Scope),
        words: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
    ) -> Later {
        let mut forwarding = blank.clone();
        forwarding.add(spec, scope, words);
        match self.shared.others.forwarder.get() {
            Some(forwarder) => forwarder.forward(self.caller, forwarding),
            None => Box::pin(stream::empty()),
        }
    }
}
