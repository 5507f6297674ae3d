//! Executes requests that a node has forwarded for one of its clients.
//!
//! A request is one or more commands in RESP2. In a transaction, the first command is one of these:
//!
//! ```text
//! WATCH key…                       a ticket for the watch, as an integer
//! EXEC ticket…, then the queue     the replies as an array; a null array if a watch ends it
//! EXECSCRIPTS ticket…, then …      the same with scripts
//! EVAL, FCALL and the like         a script on its own
//! ```

use super::caller::NOT_FORWARDED;
use super::{
    Admission, Answer, Caller, ClientSession, Dispatch, Elsewhere, ExecFailure, ExecutedAt,
    NodeContext, Origin, Plan, Queue, ReplyCondition, Retry, Rules, Tally, Wakeup, WorkerParts,
    encoded, exec_aborted, has_woken_clients, spare_buffers,
};
use crate::limits::{
    FORWARD_FRAME_BYTES_MAX, FORWARD_REPLY_BYTES_MAX, FORWARD_SCAN_COUNT_MAX,
    FORWARD_SPARE_BYTES_MAX, FORWARD_UNRESERVED_BYTES_MAX,
};
use bytes::Bytes;
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::message::Undone;
use crabcache_common::clock;
use crabcache_engine::engine::{Engine, Prefetcher};
use crabcache_protocol::command::parse::parse;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::spec::Flag;
use crabcache_protocol::command::{Arg, Args, Command, KeysOp, SpaceOp, Time};
use crabcache_protocol::limits::{
    BATCH_COMMANDS_MAX, SHARED_VALUE_BYTES_MIN, VALUE_BYTES_MAX_RELAXED,
};
use crabcache_protocol::resp::{DecodeLimits, Decoder, Mark, Output, Step, Version};
use std::cell::Cell;

/// Commands for the primary of their groups.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemoteRequest<'a> {
    pub(crate) caller: Caller,
    /// The commands in RESP2.
    pub(crate) commands: &'a [u8],
    pub(crate) kind: RequestKind<'a>,
    /// The size of replies at which no further command is executed, except in a transaction.
    pub(crate) reply_bytes_max: usize,
}

/// What the commands of a request are.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RequestKind<'a> {
    /// Commands on the keys that they name.
    Commands,
    /// A transaction, a WATCH or a script.
    Transaction,
    /// One command on all keys of these groups.
    AllKeys(&'a GroupSet),
    /// The part of a search query for these groups.
    Query(&'a GroupSet),
}

impl<'a> RequestKind<'a> {
    /// The kind of a message with these commands and fields.
    #[inline]
    pub(crate) fn of(commands: &[u8], groups: Option<&'a GroupSet>, is_transaction: bool) -> Self {
        match groups {
            Some(groups) if first_name(commands) == super::search::PART => Self::Query(groups),
            Some(groups) => Self::AllKeys(groups),
            None if is_transaction => Self::Transaction,
            None => Self::Commands,
        }
    }

    /// The groups, unless they follow from the keys.
    pub(crate) fn groups(self) -> Option<&'a GroupSet> {
        match self {
            Self::AllKeys(groups) | Self::Query(groups) => Some(groups),
            Self::Commands | Self::Transaction => None,
        }
    }
}

/// Memory that the requests on a thread reuse.
#[derive(Default)]
struct Scratch {
    tally: Tally,
    args: Vec<Arg>,
    ends: Vec<usize>,
    output: Output,
}

thread_local! {
    static SCRATCH: Cell<Option<Box<Scratch>>> = const { Cell::new(None) };
}

/// The result of a forwarded request.
#[derive(Debug)]
pub struct RemoteReplies {
    /// The encoded replies.
    pub(crate) replies: Vec<u8>,
    pub(crate) condition: ReplyCondition,
    /// Blocked clients that the last command has woken, which go before the caller's next one.
    pub(crate) wakeup: Option<Wakeup>,
    /// How long the commands ran.
    pub(crate) nanos: u64,
    /// Whether the client's node is to add them to its slow log.
    pub(crate) is_slow: bool,
}

/// The name of the first command of a request, which is its third line.
pub(crate) fn first_name(commands: &[u8]) -> &[u8] {
    commands.split(|byte| *byte == b'\n').nth(2).unwrap_or_default().trim_ascii_end()
}

impl From<Retry> for Undone {
    fn from(retry: Retry) -> Undone {
        match retry {
            Retry::Unserved => Undone::Elsewhere,
            Retry::Paused => Undone::Paused,
        }
    }
}

impl RemoteReplies {
    /// The reply to a request that has failed without an effect.
    pub(crate) fn of_error(text: &str) -> RemoteReplies {
        let replies = encoded(Version::Resp2, |out| out.error(text)).into();
        let condition = ReplyCondition::new(clock::monotonic_nanos());
        RemoteReplies { replies, condition, wakeup: None, nanos: 0, is_slow: false }
    }
}

impl RemoteRequest<'_> {
    /// A transaction or a script.
    pub(crate) fn transaction(caller: Caller, commands: &[u8]) -> RemoteRequest<'_> {
        let (kind, reply_bytes_max) = (RequestKind::Transaction, FORWARD_REPLY_BYTES_MAX);
        RemoteRequest { caller, commands, kind, reply_bytes_max }
    }

    pub(crate) fn is_transaction(&self) -> bool {
        matches!(self.kind, RequestKind::Transaction)
    }

    /// Whether it runs a script, so that a worker has to execute it.
    pub(crate) fn needs_worker(&self) -> bool {
        self.is_transaction() && !matches!(first_name(self.commands), b"WATCH" | b"EXEC")
    }

    /// Executes the request and returns its replies. At least the first command has a reply; those
    /// without one were not executed.
    ///
    /// # Errors
    /// When nothing was executed.
    pub(crate) fn execute(
        &self,
        node: &NodeContext,
        worker: Option<WorkerParts<'_>>,
        client: &mut dyn ClientSession,
    ) -> Result<RemoteReplies, Undone> {
        // Many scripts may have been admitted before the first one has a reply, which then waits
        // for another thread. So their replies are limited and counted here, on the worker.
        let is_script_of_peer = worker.is_some() && self.caller.origin == Origin::Peer;
        let lacks_memory = || node.engine.reserve_transfer(0, clock::now()).is_err();
        if is_script_of_peer
            && (node.is_full_for_peers() || node.peer_bytes() > 0 && lacks_memory())
        {
            return Err(Undone::Paused);
        }
        let mut scratch = SCRATCH.take().unwrap_or_default();
        let mut executed = self.execute_with(&mut scratch, node, worker, client)?;
        executed.condition.held =
            is_script_of_peer.then(|| Box::new(node.hold_replies(executed.replies.len())));
        if self.commands.len().max(executed.replies.len()) <= FORWARD_SPARE_BYTES_MAX {
            scratch.args.clear();
            scratch.ends.clear();
            scratch.output.clear();
            SCRATCH.set(Some(scratch));
        }
        Ok(executed)
    }

    fn execute_with(
        &self,
        Scratch { tally, args, ends, output }: &mut Scratch,
        node: &NodeContext,
        worker: Option<WorkerParts<'_>>,
        client: &mut dyn ClientSession,
    ) -> Result<RemoteReplies, Undone> {
        // MIGRATE makes such requests on a single node too.
        let view = node.views.load();
        let view = view.as_ref().and_then(|view| view.as_deref());
        if view.is_none() && node.views.is_on() {
            return Err(Undone::Refused);
        }
        let began = clock::monotonic_nanos();
        let user = node.acl.restricted_user(self.caller.user).map_err(|_| Undone::Refused)?;
        let caller = (self.caller, Rules::current(node), user.as_deref());
        let mut dispatch = Dispatch::new(node, worker, caller, view, tally, began);
        if !dispatch.is_leased {
            return Err(Undone::Refused);
        }
        let is_elsewhere = |group| view.is_some_and(|view| !view.primary_of().contains(group));
        if self.kind.groups().is_some_and(|groups| groups.iter().any(is_elsewhere)) {
            return Err(Undone::Elsewhere);
        }
        dispatch.scope = self.kind.groups();
        let words = Words::of(&node.engine, self.commands, (args, ends), dispatch.now);
        let words = words.ok_or(Undone::Refused)?;
        if words.ends.len() > 1 && !self.is_transaction() {
            words.prefetch(dispatch.engine);
        }
        let mut last_read = None;
        let out = &mut Answer::uncounted(output, self.caller.version);
        let first = words.commands().next().filter(|_| self.is_transaction());
        let executed = match first.map(|args| (args.get(0), args)) {
            Some((b"WATCH", args)) => dispatch.watch_remotely(args, out),
            Some((b"EXEC" | b"EXECSCRIPTS", args)) => {
                dispatch.exec_remotely(args.from(1), words.commands().skip(1), client, out)
            }
            Some(_) | None => dispatch.execute_each(
                words.commands(),
                self.reply_bytes_max,
                client,
                (out, &mut last_read),
            ),
        };
        let lacks_replicas = dispatch.lacks_replicas.get();
        executed.map_err(|retry| if lacks_replicas { Undone::NoReplicas } else { retry.into() })?;
        let mut replies = spare_buffers::take();
        if output.len() > FORWARD_FRAME_BYTES_MAX {
            self.make_room_for_replies(node, &words, (output, last_read), dispatch.now)?;
            replies.reserve_exact(output.len() + FORWARD_SPARE_BYTES_MAX);
        }
        output.move_to(&mut replies);
        let ended = clock::monotonic_nanos();
        let (condition, nanos) = (dispatch.commit(ended), ended.saturating_sub(began));
        Ok(RemoteReplies { replies, condition, wakeup: Wakeup::take(), nanos, is_slow: false })
    }

    /// Makes space for long replies and their copy. If there is none, a request that only reads is
    /// repeated once other long replies are gone. A read with a huge reply is refused.
    #[cold]
    fn make_room_for_replies(
        &self,
        node: &NodeContext,
        words: &Words<'_>,
        (output, last_read): (&mut Output, Option<Mark>),
        now: Time,
    ) -> Result<(), Undone> {
        let bytes = output.len() + output.unshared_bytes();
        let reads =
            |args| parse(args, now, 0).is_ok_and(|it| it.spec.flags.contains(Flag::ReadOnly));
        if node.engine.reserve_transfer(bytes, now).is_ok() {
            return Ok(());
        }
        let only_reads = !self.is_transaction() && words.commands().all(reads);
        if only_reads && node.peer_bytes() > FORWARD_FRAME_BYTES_MAX {
            return Err(Undone::Paused);
        }
        if let Some(start) = last_read {
            output.rollback(start);
            Answer::uncounted(output, self.caller.version).error(node.engine.no_working_memory());
            return Ok(());
        }
        node.engine.make_room_for_transfer(bytes, now);
        Ok(())
    }
}

impl NodeContext {
    /// The error for a command that the caller may not run by this node's present ACL rules.
    pub(crate) fn denial_of(&self, caller: Caller, words: &[Bytes]) -> Option<String> {
        let user = self.acl.restricted_user(caller.user).ok()??;
        let words: Vec<Arg> = words.iter().cloned().map(Arg::Shared).collect();
        let (args, rules) = (Args::new(&[], &words), Rules::current(self));
        let request = parse(args, clock::now(), 0).ok()?;
        let (mut tally, now) = (Tally::default(), clock::monotonic_nanos());
        let dispatch = Dispatch::new(self, None, (caller, rules, None), None, &mut tally, now);
        Some(dispatch.denial(&user, (request.spec, args), Some(&request.action))?.text.into())
    }

    /// Shows MONITOR clients a command that a script has called on another node.
    pub(crate) fn show_script_call(&self, database: Database, args: Args<'_>) {
        let Ok(request) = parse(args, clock::now(), 0) else { return };
        let caller = Caller::remote(Origin::Peer, Version::Resp2, false, false);
        let caller = (Caller { database, ..caller }, Rules::current(self), None);
        let (mut tally, now) = (Tally::default(), clock::monotonic_nanos());
        Dispatch::new(self, None, caller, None, &mut tally, now).show(&"lua", request.spec, args);
    }
}

impl Dispatch<'_> {
    /// Executes commands in order, until one has to be retried, a blocked client is woken, or the
    /// replies are long. If the last is a huge reply to a read, `last_read` is its start.
    fn execute_each<'c>(
        &mut self,
        commands: impl Iterator<Item = Args<'c>>,
        reply_bytes_max: usize,
        client: &mut dyn ClientSession,
        (out, last_read): (&mut Answer<'_>, &mut Option<Mark>),
    ) -> Result<(), Retry> {
        let mut random = clock::random_source();
        for (i, args) in commands.enumerate() {
            let (start, before) = (out.output().mark(), out.output().len());
            let mut plan = self.check(args, random());
            if let Plan::Data { spec, command: Command::Space(op), .. } = &mut plan {
                if self.scope.is_none() {
                    self.reject(Some(spec), NOT_FORWARDED, out);
                    continue;
                }
                // SCAN may look at fewer items than COUNT asks for.
                if let SpaceOp::Scan(op) = op {
                    op.count = op.count.min(FORWARD_SCAN_COUNT_MAX);
                }
            }
            match self.execute(&plan, client, out) {
                Ok(Some(mut rest)) => while self.continue_reply(args, &mut rest, client, out)? {},
                Ok(None) => {}
                Err(_) if i > 0 => break,
                Err(retry) => return Err(retry),
            }
            if out.output().len() > FORWARD_REPLY_BYTES_MAX && i == 0 && self.spans_groups(&plan) {
                // The sender then asks for one group at a time, so that less is copied at once.
                return Err(Retry::Unserved);
            }
            let is_huge = out.output().len() > before + FORWARD_UNRESERVED_BYTES_MAX;
            if is_huge || out.output().len() >= reply_bytes_max || has_woken_clients() {
                let reads = plan.spec().is_some_and(|spec| spec.flags.contains(Flag::ReadOnly));
                *last_read = (is_huge && reads).then_some(start);
                break;
            }
        }
        Ok(())
    }

    /// Whether a plan is of an MGET on keys of several groups.
    #[cold]
    fn spans_groups(&self, plan: &Plan<'_>) -> bool {
        let Plan::Data { command: Command::Keys(op @ KeysOp::MGet(_)), .. } = plan else {
            return false;
        };
        let mut groups = op.keys().map(|key| self.caller.database.group_of(key));
        groups.next().is_some_and(|first| groups.any(|group| group != first))
    }

    fn watch_remotely(&mut self, args: Args<'_>, out: &mut Answer<'_>) -> Result<(), Retry> {
        let (plan, names) = (self.check_rules(args, 0), args.from(1));
        if let Plan::Refused(refusal) = &plan {
            self.reject(refusal.spec, &refusal.text, out);
        } else if names
            .iter()
            .any(|name| self.route_slot(true, self.caller.database.slot_of(name)).is_some())
        {
            return Err(Retry::Unserved);
        } else if self.is_locked_out(&plan) {
            return Err(Retry::Paused);
        } else {
            let watch = self.watch(&names.iter().collect::<Vec<_>>())?;
            let bytes_max = super::Buffers::bytes_max(self.engine.max_memory());
            out.integer(self.node.watch_tickets.add(watch, bytes_max) as i64);
        }
        Ok(())
    }

    fn exec_remotely<'c>(
        &mut self,
        tickets: Args<'_>,
        commands: impl Iterator<Item = Args<'c>>,
        client: &mut dyn ClientSession,
        out: &mut Answer<'_>,
    ) -> Result<(), Retry> {
        let Some(queue) = Queue::of_remote(self.caller.database, commands) else {
            out.error(NOT_FORWARDED);
            return Ok(());
        };
        if let Some(refusal) = self.denial_in(&queue) {
            out.error(&exec_aborted(&refusal.text));
            return Ok(());
        }
        let admission = match self.route_queue(&queue, None) {
            None => self.admit_queue(&queue, ExecutedAt::Here),
            Some(Elsewhere::Refused(text)) => Admission::Refuse(text.into()),
            Some(_) => return Err(Retry::Unserved),
        };
        let watched = self.node.watch_tickets.groups(tickets);
        match admission {
            Admission::Refuse(text) => out.error(&exec_aborted(&text)),
            Admission::Run if !self.is_queue_locked_out(&queue, watched.iter()) => {
                // A ticket is good for one EXEC, so it is taken only now.
                let refusal = match self.node.watch_tickets.take_all(tickets) {
                    Some(watches) => {
                        self.execute_transaction((&queue, &watches), client, out, None)?
                    }
                    None => Some(ExecFailure::WatchedKeyChanged),
                };
                if let Some(reason) = refusal {
                    reason.reply(out);
                }
            }
            Admission::Run | Admission::Wait => return Err(Retry::Paused),
        }
        Ok(())
    }
}

/// The arguments of several commands.
struct Words<'a> {
    buffer: &'a [u8],
    args: &'a [Arg],
    /// Index after the last argument of each command.
    ends: &'a [usize],
}

impl<'a> Words<'a> {
    /// Decodes commands; `None` unless the bytes are complete commands. Large values are copied to
    /// buffers that the engine stores as they are, so that they are not copied under a shard lock.
    fn of(
        engine: &Engine,
        request: &'a [u8],
        (args, ends): (&'a mut Vec<Arg>, &'a mut Vec<usize>),
        now: Time,
    ) -> Option<Words<'a>> {
        let mut decoder = Decoder::new(DecodeLimits::authenticated(VALUE_BYTES_MAX_RELAXED));
        let mut at = 0;
        while at < request.len() {
            let Step::Command { used } = decoder.decode(request, at, args).ok()? else {
                return None;
            };
            at += used;
            ends.push(args.len());
        }
        if request.len() > FORWARD_FRAME_BYTES_MAX {
            engine.make_room_for_transfer(0, now);
        }
        let mut before = 0;
        for arg in &mut *args {
            if let Arg::Span { start, end } = *arg
                && let Some(bytes) = request.get(start as usize..end as usize)
                && bytes.len() >= SHARED_VALUE_BYTES_MIN
                && let Some(value) = stored_as_it_is(engine, bytes, before, now)
            {
                before += value.len() as u64;
                *arg = Arg::Shared(value);
            }
        }
        Some(Words { buffer: request, args, ends })
    }

    /// Prefetches the first argument of each command, which is usually its key.
    fn prefetch(&self, engine: &Engine) {
        let mut prefetcher = Prefetcher::new(engine);
        for args in self.commands().take(BATCH_COMMANDS_MAX).filter(|args| args.len() > 1) {
            prefetcher.add(&engine.key(args.get(1)), 0);
        }
        prefetcher.start();
        prefetcher.finish();
    }

    /// The commands in order.
    fn commands(&self) -> impl Iterator<Item = Args<'_>> {
        let starts = std::iter::once(&0).chain(self.ends);
        starts.zip(self.ends).map(|(from, to)| Args::new(self.buffer, &self.args[*from..*to]))
    }
}

/// Copies a value to a buffer of the engine, after `before` bytes of other values. `None` if there
/// is not enough free memory, in which case storing it makes space.
fn stored_as_it_is(engine: &Engine, bytes: &[u8], before: u64, now: Time) -> Option<Bytes> {
    let mut buffer = engine.incoming_buffer(bytes.len())?;
    if !engine.claim(&mut buffer, bytes.len(), before, now) {
        return None;
    }
    buffer.copy_from_slice(bytes);
    Some(buffer.freeze())
}

#[cfg(test)]
mod tests {
    use super::Words;
    use crabcache_engine::engine::{Engine, EngineOptions};
    use crabcache_protocol::command::{Time, Value};
    use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;
    use crabcache_protocol::resp::write_command;

    #[test]
    fn long_values_are_ready_before_a_shard_is_locked() {
        let engine = Engine::new(&EngineOptions::default());
        let (long, short) = (vec![7; SHARED_VALUE_BYTES_MIN], vec![8; SHARED_VALUE_BYTES_MIN - 1]);
        let mut request = Vec::new();
        write_command([&b"SET"[..], b"a", &long].into_iter(), &mut request);
        write_command([&b"SET"[..], b"b", &short].into_iter(), &mut request);
        let (args, ends) = &mut Default::default();
        let words = Words::of(&engine, &request, (args, ends), Time(0)).expect("whole commands");
        let values: Vec<Value<'_>> = words.commands().map(|args| args.value(2)).collect();
        assert!(matches!(values[0], Value::Shared(value) if *value == long));
        assert!(matches!(values[1], Value::Slice(value) if value == short));
        assert_eq!(engine.big_bytes(), SHARED_VALUE_BYTES_MIN as u64);
        assert!(Words::of(&engine, &request[..request.len() - 1], (args, ends), Time(0)).is_none());
    }
}
