//! The hot path: decodes, plans, executes and counts the commands of a read buffer in batches.
//! Synchronous; knows no socket.

use super::blocked::{self, Blocked};
use super::checked;
use super::execute::{Batch, Progress};
use super::long;
use super::memcached;
use super::monitored;
use super::pause::{Next, Pause};
use super::postponed::Postponed;
use super::throttled::{self, Admitted};
use super::tracked;
use super::transaction::Piece;
use crate::dispatch::{Answer, Dispatch, Plan, ReplyCondition, Tally, Wakeup, uses_database};
use crate::limits;
use crate::worker::Worker;
use crate::worker::connection::state::ConnectionState;
use crate::worker::timing::Batches;
use crabcache_common::clock;
use crabcache_common::metrics::Failure;
use crabcache_engine::engine::Rest;
use crabcache_protocol::command::spec::Flag;
use crabcache_protocol::command::{Arg, Args};
use crabcache_protocol::limits::BATCH_ARGS_KEPT_MAX;
use crabcache_protocol::resp::{Output, Step};

/// Memory that all batches of a worker reuse.
#[derive(Default)]
pub(crate) struct Tools {
    args: Vec<Arg>,
    spans: Vec<CommandSpan>,
    plans: Vec<Plan<'static>>,
    pub(super) tally: Tally,
    /// The condition of the replies so far, if they have to wait for the log or for replicas.
    pub(crate) held: Option<ReplyCondition>,
    /// The wait of the command that is executed again, if it has found nothing before.
    blocked: Option<Blocked>,
    pub(super) memcached: Option<Box<memcached::Scratch>>,
}

impl Tools {
    /// Holds back the replies of this turn if a batch with this condition needs that.
    #[inline]
    pub(super) fn hold(&mut self, condition: ReplyCondition) {
        match &mut self.held {
            Some(held) => held.merge(condition),
            None if condition.must_wait() => self.held = Some(condition),
            None => {}
        }
    }
}

/// Position of a command.
#[derive(Clone, Copy, Debug)]
struct CommandSpan {
    /// Index of its first argument.
    args_from: usize,
    /// Index after its last argument. Without arguments, it stands for a command that was skipped
    /// because there was no memory for one of its values.
    args_to: usize,
    /// End of its bytes.
    end: usize,
}

/// The decoded commands of a batch.
#[derive(Clone, Copy)]
pub(crate) struct Commands<'a> {
    buffer: &'a [u8],
    args: &'a [Arg],
    /// Position of the first command.
    at: usize,
    spans: &'a [CommandSpan],
}

impl<'a> Commands<'a> {
    /// Arguments of the `i`-th command; none if there are fewer.
    pub(crate) fn args(self, i: usize) -> Args<'a> {
        let nothing = Args::new(self.buffer, &[]);
        self.spans.get(i).map_or(nothing, |span| self.args_of(*span))
    }

    /// Their number.
    pub(super) fn len(self) -> usize {
        self.spans.len()
    }

    /// Whether a value of the first command is stored separately, so that its bytes cannot be
    /// decoded again.
    pub(super) fn has_separate_value(self) -> bool {
        self.first()
            .is_some_and(|(_, args, _)| args.iter().any(|arg| matches!(arg, Arg::Shared(_))))
    }

    /// The commands from the `i`-th on.
    pub(crate) fn from(self, i: usize) -> Commands<'a> {
        let spans = self.spans.get(i..).unwrap_or_default();
        Commands { at: self.end(i), spans, ..self }
    }

    /// Bytes, arguments and position of the first command.
    pub(crate) fn first(self) -> Option<(&'a [u8], &'a [Arg], usize)> {
        let span = self.spans.first()?;
        let args = self.args.get(span.args_from..span.args_to)?;
        Some((self.buffer.get(self.at..span.end)?, args, self.at))
    }

    /// Approximate size of the arguments of the first `count` commands.
    #[inline]
    pub(crate) fn bytes(self, count: usize) -> u64 {
        let spans = self.spans.get(..count).unwrap_or(self.spans);
        let range = spans.first().zip(spans.last()).map(|(a, b)| a.args_from..b.args_to);
        let args = range.and_then(|range| self.args.get(range)).unwrap_or_default();
        let separate =
            args.iter().map(|arg| if let Arg::Shared(own) = arg { own.len() } else { 0 });
        (self.end(count).saturating_sub(self.at) + separate.sum::<usize>()) as u64
    }

    /// Position after the first `count` commands.
    #[inline]
    fn end(self, count: usize) -> usize {
        let last = count.checked_sub(1).and_then(|last| self.spans.get(last));
        last.map_or(self.at, |span| span.end)
    }

    #[inline]
    fn args_of(self, span: CommandSpan) -> Args<'a> {
        Args::new(self.buffer, self.args.get(span.args_from..span.args_to).unwrap_or_default())
    }
}

/// How far a buffer was processed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Processed {
    /// Number of processed bytes.
    pub(crate) used: usize,
    /// How the connection goes on.
    pub(crate) next: Next,
}

impl Processed {
    fn paused(used: usize, pause: Pause) -> Processed {
        Processed { used, next: Next::Pause(pause) }
    }
}

/// Executes the commands in `buffer` and writes the replies to `out`.
#[inline]
pub(crate) fn process(
    worker: &Worker,
    tools: &mut Tools,
    state: &mut ConnectionState,
    buffer: &[u8],
    out: &mut Output,
) -> Processed {
    if state.is_memcached {
        return memcached::process(worker, tools, state, buffer, out);
    }
    process_resp(worker, tools, state, buffer, out)
}

/// Like [`process`], for commands and replies in RESP.
pub(super) fn process_resp(
    worker: &Worker,
    tools: &mut Tools,
    state: &mut ConnectionState,
    buffer: &[u8],
    out: &mut Output,
) -> Processed {
    let began = clock::monotonic_nanos();
    state.session.client.heard_nanos.set(began);
    let mut batches = Batches::new(state.session.database, began);
    let done = run_batches(worker, tools, state, buffer, out, &mut batches);
    // Large values must not stay until this worker's next command, which may be far off.
    tools.args.clear();
    worker.time_batches(&state.session.client, batches, done.next, tools.held.is_some());
    done
}

/// Runs batches until the buffer has no complete command or the connection must pause.
#[inline]
fn run_batches(
    worker: &Worker,
    tools: &mut Tools,
    state: &mut ConnectionState,
    buffer: &[u8],
    out: &mut Output,
    batches: &mut Batches,
) -> Processed {
    let mut at = 0;
    if let Some(pause) = resume(worker, tools, state, out, batches) {
        return Processed::paused(0, pause);
    }
    loop {
        state.look(worker);
        let flags = state.node_flags;
        if flags.may_close_connections()
            && let Some(pause) = state.session.closing(flags, at < buffer.len())
        {
            return Processed::paused(at, pause);
        }
        let mut end = decode(state, tools, buffer, at);
        if state.is_limited {
            (at, end) = limit_rate(worker, tools, state, (buffer, at), out, end);
        }
        if !tools.spans.is_empty() {
            let done = run_batch(worker, tools, state, (buffer, at), out, batches);
            at = done.at;
            if !done.is_complete || done.pause.is_some() {
                if state.is_limited {
                    let left = tools.spans.iter().filter(|span| span.end > at).count();
                    throttled::refund(state, left);
                }
                state.rewind();
                end = done.pause.map(|pause| Processed::paused(at, pause));
            }
        }
        if let Some(end) = end {
            return end;
        }
        if batches.ended_nanos - batches.began_nanos > limits::TURN_NANOS_MAX {
            return Processed::paused(at, Pause::Yield);
        }
    }
}

/// Leaves only those decoded commands that the rate limits admit. Returns the position of the first
/// of them, and what replaces the result of `decode`.
#[inline(never)]
fn limit_rate(
    worker: &Worker,
    tools: &mut Tools,
    state: &mut ConnectionState,
    (buffer, at): (&[u8], usize),
    out: &mut Output,
    end: Option<Processed>,
) -> (usize, Option<Processed>) {
    if tools.spans.is_empty() {
        return (
            at,
            end.map(|end| Processed { next: throttled::catch_up(state, end.next), ..end }),
        );
    }
    let commands = Commands { buffer, args: &tools.args, at, spans: &tools.spans };
    let (done, admitted, pause) = match throttled::admit(worker, state, commands, out) {
        Admitted::All => return (at, end),
        Admitted::First(count) => (0, count, None),
        Admitted::Refused(count) => (count, 0, None),
        Admitted::Suspended(count) => (count, 0, Some(Pause::Throttled)),
    };
    let at = commands.end(done);
    tools.spans.truncate(admitted);
    state.rewind();
    (at, pause.map(|pause| Processed::paused(at, pause)))
}

/// Executes the command that was postponed, if there is one.
#[inline]
fn resume(
    worker: &Worker,
    tools: &mut Tools,
    state: &mut ConnectionState,
    out: &mut Output,
    batches: &mut Batches,
) -> Option<Pause> {
    let mut postponed = state.postponed.take()?;
    if postponed.rest.is_some() {
        return long::go_on(worker, tools, state, postponed, out);
    }
    let _recheck = match postponed.blocked.take() {
        Some(blocked) => {
            let recheck = blocked.look_again(worker, state, out)?;
            tools.blocked = Some(blocked);
            Some(recheck)
        }
        None => None,
    };
    let (bytes, args) = postponed.into_parts();
    state.look(worker);
    tools.spans.clear();
    tools.spans.push(CommandSpan { args_from: 0, args_to: args.len(), end: bytes.len() });
    tools.args.clear();
    tools.args.extend(args);
    batches.ended_nanos = clock::monotonic_nanos();
    run_batch(worker, tools, state, (&bytes, 0), out, batches).pause
}

/// Decodes commands from `at` on, as many as a batch may contain. `None` means that there may be
/// more.
#[inline]
fn decode(
    state: &mut ConnectionState,
    tools: &mut Tools,
    buffer: &[u8],
    mut at: usize,
) -> Option<Processed> {
    tools.args.clear();
    tools.args.shrink_to(BATCH_ARGS_KEPT_MAX);
    tools.spans.clear();
    let mut empty_left = limits::EMPTY_COMMANDS_MAX;
    while tools.spans.len() < usize::from(state.commands_max) {
        let args_from = tools.args.len();
        let next = match state.decoder.decode(buffer, at, &mut tools.args) {
            Ok(Step::Command { used }) => {
                at += used;
                tools.spans.push(CommandSpan { args_from, args_to: tools.args.len(), end: at });
                if state.is_checked && tools.args.len() == args_from + 1 {
                    // This is probably EXEC, with which the batch ends.
                    return None;
                }
                continue;
            }
            Ok(Step::Refused { used }) => {
                at += used;
                tools.spans.push(CommandSpan { args_from, args_to: args_from, end: at });
                continue;
            }
            Ok(Step::Empty { used }) => {
                at += used;
                if empty_left > 0 {
                    empty_left -= 1;
                    continue;
                }
                Next::Pause(Pause::Yield)
            }
            Ok(Step::More) => Next::Read,
            Ok(Step::Shared { used, len }) => Next::ReadValue { kept: used, len },
            Err(error) => Next::Pause(Pause::Broken(error)),
        };
        return Some(Processed { used: at, next });
    }
    None
}

/// The result of a batch.
struct BatchEnd {
    /// Position of the next command.
    at: usize,
    /// Whether all decoded commands were executed.
    is_complete: bool,
    pause: Option<Pause>,
}

/// Plans the commands that were decoded from `at` on, executes them, and judges what follows.
#[inline]
fn run_batch(
    worker: &Worker,
    tools: &mut Tools,
    state: &mut ConnectionState,
    (buffer, at): (&[u8], usize),
    out: &mut Output,
    batches: &mut Batches,
) -> BatchEnd {
    let (began, database) = (batches.ended_nanos, state.session.database);
    let Tools { args, spans, plans, tally, blocked, .. } = tools;
    let blocked = blocked.take();
    let commands = Commands { buffer, args, at, spans };
    let view = worker.shared.views.load();
    let view = view.as_ref().and_then(|view| view.as_deref());
    let user = state.restricted_user();
    let caller = state.caller(user.as_deref().map(|user| &**user));
    let mut dispatch =
        Dispatch::new(&worker.shared, Some(worker.parts()), caller, view, tally, began);
    dispatch.is_unblocking = blocked.is_some();
    dispatch.is_memcached = state.is_memcached;

    let mut planned: Vec<Plan<'_>> = std::mem::take(plans);
    make_plans(&dispatch, state, commands, &mut planned);
    let keeps_copies = state.session.tracked.is_some();
    let tracked = keeps_copies
        .then(|| tracked::begin(&mut state.session, &mut dispatch.caller, &planned, commands));
    let mark = out.mark();
    let room = worker.shared.buffers_left().for_answers();
    let output_max = state.output_max.min(room);
    let answer = Answer::new(out, state.session.version, worker.metrics()).pausing_at(room);
    // A batch may end with SELECT, which changes what an outage does.
    let (patient, closes) = (state.patience.may_last(), state.session.client.closes_in_outage());
    // The slow log names the command that ends a batch, and its time must not get old.
    let nanos_max = state.slow_nanos.min(limits::TURN_NANOS_MAX);
    let mut batch =
        Batch { worker, dispatch, answer, patient, nanos_max, last: Progress::default() };
    let (mut executed, mut pause) = execute(&mut batch, state, output_max, &planned, commands);
    tracked.into_iter().for_each(|tracked| tracked.end(&mut state.session, executed));
    let ended_nanos = clock::monotonic_nanos();
    let (begun, slow) = (&planned[..executed.max(1)], (&state.session, state.slow_nanos));
    let outage = batch.answer.outage().filter(|_| closes);
    let timed = timed_commands(&planned[..executed], &batch.last);
    let (condition, Progress { rest, may_be_whole, request, .. }) =
        batch.finish(ended_nanos, slow, begun, commands);
    // Once replies are held, the wait belongs to the database that has caused it.
    let decides_database = (timed > 0 || executed == 0) && tools.held.is_none();
    batches.add(timed, decides_database.then_some(database), ended_nanos);

    if let Some(view) = view {
        if condition.wrote_without_lease(view, ended_nanos) {
            // Another node may already be primary, so it is unknown whether these are valid.
            out.rollback(mark);
            // Replies that are held are counted when their condition fails.
            if !condition.must_wait() && tools.held.is_none() {
                worker.metrics().outcomes(database).fail(Failure::Uncertain, timed);
            }
            pause = Some(Pause::Close);
        } else if let Some(outage) = outage {
            out.rollback(outage);
            pause = Some(Pause::Close);
        } else if pause.is_none()
            && condition.is_throttled(&worker.shared)
            // A blocked command pauses for its keys; any other pause would end its wait.
            && !matches!(rest, Some(Rest::Waits(_)))
        {
            pause = Some(Pause::Replicas);
        }
    }
    state.patience.judge(executed, pause);
    let (is_full, left) = (out.len() >= output_max, (rest, blocked));
    if left.0.is_some() || left.1.is_some() || pause.is_some() || is_full {
        (state.forwarded, state.holds_taker) = (request, planned.get(executed).is_some_and(takes));
        (executed, pause) = put_off(worker, state, left, commands, (executed, pause), is_full);
    }
    if let Some(wakeup) = Wakeup::take()
        && matches!(pause, None | Some(Pause::Yield))
    {
        *state.session.client.wakeup.lock() = Some(wakeup);
        pause = Some(Pause::Woken);
    }
    let last = executed.checked_sub(1).and_then(|i| planned.get(i));
    state.pace(last, may_be_whole, matches!(pause, Some(Pause::Primary | Pause::Woken)));
    *plans = recycled(planned);
    let (at, is_complete) = (commands.end(executed), executed == commands.spans.len());
    tools.hold(condition);
    BatchEnd { at, is_complete, pause }
}

/// Executes plans on the fastest path that the connection allows. Returns their number, and why the
/// connection pauses.
#[inline(always)]
fn execute(
    batch: &mut Batch<'_>,
    state: &mut ConnectionState,
    output_max: usize,
    plans: &[Plan<'_>],
    commands: Commands<'_>,
) -> (usize, Option<Pause>) {
    match state.is_checked {
        true => checked::execute(batch, state, plans, commands),
        false if state.node_flags.is_observed() || batch.worker.shared.hot.recorder.is_on() => {
            monitored::execute(batch, &mut state.session, output_max, plans, commands)
        }
        false => batch.execute(&mut state.session, output_max, plans, commands),
    }
}

/// How many of the executed commands count in the latency of their database. Only the last one of a
/// batch can be blocked, or be about the connection or the node. WATCH counts unless it is last.
#[inline]
fn timed_commands(executed: &[Plan<'_>], progress: &Progress) -> u64 {
    let Some(last) = executed.last() else { return 0 };
    let is_timed = !progress.is_blocked() && last.spec().is_some_and(uses_database);
    executed.len() as u64 - u64::from(!is_timed)
}

/// Keeps what is left of the commands until the connection goes on. Returns how many are done with
/// and why the connection pauses.
#[cold]
fn put_off(
    worker: &Worker,
    state: &mut ConnectionState,
    (rest, mut blocked): (Option<Rest>, Option<Blocked>),
    commands: Commands<'_>,
    (mut executed, mut pause): (usize, Option<Pause>),
    is_full: bool,
) -> (usize, Option<Pause>) {
    let rest = match rest {
        Some(Rest::Waits(waits)) if pause.is_none() => {
            blocked::keep(worker, state, (waits, blocked.take()), commands, executed);
            pause = Some(Pause::Keys);
            None
        }
        rest => rest,
    };
    if is_full || rest.is_some() {
        pause = pause.or(Some(Pause::Yield));
    }
    if executed == 0 && pause.is_some_and(Pause::retries) {
        state.postponed = match blocked.take() {
            None => Postponed::with_value(commands),
            Some(blocked) => Postponed::new(commands, None).map(|one| one.with_wait(blocked)),
        }
        .map(Box::new);
        executed = usize::from(state.postponed.is_some());
    }
    if let Some(rest) = rest.filter(|_| pause != Some(Pause::Close)) {
        long::keep(state, rest, commands, executed);
    }
    (executed, pause)
}

/// Reuses the memory of plans for the next batch; collecting nothing in place keeps it.
#[inline]
#[expect(clippy::unnecessary_filter_map, reason = "a filter could not change the lifetime")]
fn recycled<'a>(mut plans: Vec<Plan<'_>>) -> Vec<Plan<'a>> {
    plans.clear();
    plans.into_iter().filter_map(|_| None).collect()
}

/// Plans commands in order, up to the first one that may change the session. Scripts and WATCH do
/// not, nor do transactions that are there whole.
#[inline]
fn make_plans<'a>(
    dispatch: &Dispatch<'_>,
    state: &ConnectionState,
    commands: Commands<'a>,
    plans: &mut Vec<Plan<'a>>,
) {
    let mut random = clock::random_source();
    let session = &state.session;
    let is_plain = || {
        let is_single = state.is_checked || state.node_flags.is_observed();
        !is_single && session.tracked.is_none()
    };
    // Position of a MULTI whose EXEC has not been found yet.
    let mut begun = None;
    for (i, span) in commands.spans.iter().enumerate() {
        dispatch.check_into(commands.args_of(*span), random(), plans);
        let Some(plan) = plans.last() else { break };
        if begun.is_none() && !matches!(plan, Plan::Session { .. }) {
            continue;
        }
        match (begun, Piece::of(plan)) {
            (None, Piece::Begin) if is_plain() => begun = Some(i),
            (None, _) if plan.keeps_session() && is_plain() => {}
            (None, _) => break,
            (Some(_), Piece::Command) => {}
            (Some(_), Piece::End) => begun = None,
            (Some(multi), Piece::Begin | Piece::Other) => return plans.truncate(multi + 1),
        }
    }
    if let Some(multi) = begun {
        // The next batch begins with it and may have all of it. If this one does, it is queued.
        plans.truncate(multi.max(1));
    }
}

/// Whether a plan is of a command that waits for something to take.
pub(super) fn takes(plan: &Plan<'_>) -> bool {
    plan.spec().is_some_and(|spec| spec.is_write() && spec.flags.contains(Flag::Blocking))
}

#[cfg(test)]
mod tests {
    use super::{Plan, recycled};

    #[test]
    fn plans_use_their_memory_again() {
        let plans: Vec<Plan<'_>> = Vec::with_capacity(64);
        let (at, capacity) = (plans.as_ptr(), plans.capacity());
        let plans = recycled(plans);
        assert_eq!((plans.as_ptr(), plans.capacity()), (at, capacity));
        assert!(size_of::<Plan<'_>>() <= 128);
    }
}
