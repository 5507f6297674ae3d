//! Applies rate limits to the commands of a batch before they are planned: lets some run, suspends
//! the connection, or refuses them. Only connections with a limit come here.

use super::batch::Commands;
use super::pause::{Next, Pause};
use super::postponed::Postponed;
use crate::dispatch::{Answer, command_index};
use crate::guard::{Shortage, Subject, Throttle, Verdict, address_group};
use crate::worker::Worker;
use crate::worker::connection::Connection;
use crate::worker::connection::state::ConnectionState;
use crate::worker::session::Replies;
use crabcache_common::acl::UserId;
use crabcache_common::clock;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::{ClientOp, ClusterOp, ConnectionOp, SessionOp};
use crabcache_protocol::command::spec::{Flag, Spec};
use crabcache_protocol::resp::Output;
use std::num::NonZeroU32;
use std::time::Duration;

/// The rate limits of a connection, with the user and the rates for which they were set up.
pub(crate) struct RateLimits {
    basis: (UserId, [Option<NonZeroU32>; 2]),
    throttle: Throttle,
}

/// What becomes of the decoded commands. Those that are not mentioned are decoded again.
pub(super) enum Admitted {
    /// All run, and the connection goes on as it would without a limit.
    All,
    /// The first ones run.
    First(usize),
    /// The first ones were refused.
    Refused(usize),
    /// The connection is suspended, after so many were postponed.
    Suspended(usize),
}

/// Decides about at least one decoded command.
pub(super) fn admit(
    worker: &Worker,
    state: &mut ConnectionState,
    commands: Commands<'_>,
    out: &mut Output,
) -> Admitted {
    if commands.args(0).is_empty() {
        // It was skipped for lack of memory, and only gets its error.
        return Admitted::First(1);
    }
    let charged = match state.session.client.is_stateless() {
        true => (0..commands.len()).take_while(|i| !is_bookkeeping(commands.args(*i))).count(),
        false => commands.len(),
    };
    if charged == 0 {
        return Admitted::First(1);
    }
    let (now, wait) = (clock::monotonic_nanos(), state.rare.settings.throttle_wait);
    let wait =
        u64::try_from(wait.as_nanos()).ok().filter(|_| !must_wait(state)).unwrap_or(u64::MAX);
    let (throttle, is_final) = (throttle(worker, state, now), commands.has_separate_value());
    let verdict = match is_final {
        true => throttle.admit_once(now, wait),
        false => throttle.admit(charged, now, wait),
    };
    match verdict {
        Verdict::Run(count) if count == commands.len() && !throttle.is_behind() => Admitted::All,
        Verdict::Run(count) => Admitted::First(count),
        Verdict::Wait => {
            let takes = |spec: &Spec| spec.is_write() && spec.flags.contains(Flag::Blocking);
            state.holds_taker = spec_of(commands.args(0)).is_some_and(takes);
            state.postponed = Postponed::with_value(commands).map(Box::new);
            Admitted::Suspended(usize::from(is_final))
        }
        Verdict::Refuse(shortage) => {
            let count = refuse(worker, state, commands, &shortage, out);
            self::throttle(worker, state, now).note_unpaid(count.max(1));
            if count == 0 { Admitted::First(1) } else { Admitted::Refused(count) }
        }
    }
}

/// Whether the REST API has sent a command to prepare or clean up its connection. Its users cannot
/// send these, and are not charged for them.
fn is_bookkeeping(args: Args<'_>) -> bool {
    !args.is_empty() && matches!(args.get(0), b"SELECT" | b"RESET")
}

/// Whether the next command waits for its token even beyond `guard.wait`. A client without replies
/// would not learn of a refusal, and a transaction that is larger than the bucket would fail on
/// every try. A connection reserves only a few tokens at a time, which bounds each wait.
fn must_wait(state: &ConnectionState) -> bool {
    let queued = state.session.transaction.as_ref().and_then(|it| it.sizes().0);
    queued.is_some_and(|count| count > 0)
        || !matches!(state.session.replies, Replies::On)
        || state.is_memcached && state.rare.has_silent_request
}

/// How a connection goes on whose buffer has no further complete command.
pub(super) fn catch_up(state: &mut ConnectionState, next: Next) -> Next {
    let Some(limits) = &mut state.rare.rate_limits else { return next };
    let is_suspended =
        limits.throttle.is_behind() && limits.throttle.catch_up(clock::monotonic_nanos());
    if is_suspended && next == Next::Read { Next::Pause(Pause::Throttled) } else { next }
}

/// Keeps the tokens of commands that were admitted but not executed.
pub(super) fn refund(state: &mut ConnectionState, count: usize) {
    if let Some(limits) = &mut state.rare.rate_limits {
        limits.throttle.refund(count);
    }
}

/// The connection's throttle, which is replaced when its user or a rate has changed.
fn throttle<'s>(worker: &Worker, state: &'s mut ConnectionState, now: u64) -> &'s mut Throttle {
    let (client, rare) = (&state.session.client, &mut *state.rare);
    let rates @ [of_user, of_address] = [client.rate(), rare.settings.rate_per_address];
    let basis = (state.session.client.user_id(), rates);
    // Switching users must not spare a client the pause for its unpaid commands.
    let replaced = rare.rate_limits.take_if(|limits| limits.basis != basis);
    let unpaid = replaced.map_or(0, |limits| limits.throttle.unpaid());
    let create = || {
        let user = client.user().map(|user| Subject::User(user.name().into()));
        let address = Some(Subject::Address(address_group(client.peer.ip())));
        let limits = user.zip(of_user).into_iter().chain(address.zip(of_address));
        let buckets =
            limits.map(|(subject, rate)| worker.shared.guard.buckets.get(subject, rate, now));
        let mut throttle = Throttle::new(buckets.collect());
        throttle.note_unpaid(unpaid);
        Box::new(RateLimits { basis, throttle })
    };
    &mut rare.rate_limits.get_or_insert_with(create).throttle
}

/// Refuses commands up to the first that must run, and returns their number.
#[cold]
fn refuse(
    worker: &Worker,
    state: &mut ConnectionState,
    commands: Commands<'_>,
    shortage: &Shortage,
    out: &mut Output,
) -> usize {
    let (metrics, text) = (worker.metrics(), shortage.to_string());
    let counter = match shortage.bucket.subject() {
        Subject::User(_) => &metrics.throttled_by_user,
        Subject::Address(_) => &metrics.throttled_by_address,
    };
    for i in 0..commands.len() {
        let spec = spec_of(commands.args(i));
        if spec.and_then(Spec::session_op).is_some_and(affects_later_commands) {
            return i;
        }
        counter.add(1);
        metrics.rejected(spec.map(command_index));
        let session = &mut state.session;
        if !session.abort_queue() {
            session.forget_caching();
        }
        Answer::new(out, session.version, metrics).error(&text);
    }
    commands.len()
}

/// Whether a command is never refused, because those behind it in a pipeline would then run outside
/// their transaction, in another database or as another user.
fn affects_later_commands(op: SessionOp) -> bool {
    match op {
        SessionOp::Connection(op) => !matches!(op, ConnectionOp::Ping | ConnectionOp::Echo),
        SessionOp::Transaction(_)
        | SessionOp::Cluster(ClusterOp::ReadOnly | ClusterOp::ReadWrite)
        | SessionOp::Client(
            ClientOp::Reply | ClientOp::Tracking | ClientOp::Caching | ClientOp::Routing,
        ) => true,
        _ => false,
    }
}

fn spec_of(args: Args<'_>) -> Option<&'static Spec> {
    parse::parse(args, clock::now(), 0).map_or_else(|refusal| refusal.spec, |it| Some(it.spec))
}

impl Connection {
    /// Waits until the connection may go on, or the settings or the users change.
    pub(crate) async fn wait_for_tokens(&mut self) {
        let Some(limits) = &self.state.rare.rate_limits else { return };
        let (worker, began) = (self.worker.clone(), clock::monotonic_nanos());
        let longest = Duration::from_nanos(limits.throttle.ready_nanos().saturating_sub(began));
        let over = worker.shared.status.changed(self.state.node_flags, longest);
        tokio::pin!(over);
        // Its commands are complete, so no timeout applies. It does not count as blocked.
        self.client().set_waiting(true);
        tokio::select! {
            () = &mut over => {}
            // Waiting replies and messages are still sent.
            _ = self.until_gone(true) => over.await,
        }
        self.client().set_waiting(false);
        worker.metrics().throttled_nanos.add(clock::monotonic_nanos().saturating_sub(began));
    }
}
