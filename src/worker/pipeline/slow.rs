//! Selects the command of a slow batch for the slow log. Cold path.

use super::{forwarded_wait, script_hashes};
use crate::dispatch::{Origin, Plan, is_slow};
use crate::worker::latency::Source;
use crate::worker::session::Session;
use crate::worker::slowlog::{SlowEntry, SlowRoute, shortened};
use crate::worker::{Later, Shared, Worker};
use cluster::node::NodeId;
use crabcache_common::clock;
use crabcache_protocol::command::parse::{self, Action};
use crabcache_protocol::command::secrets::redacted;
use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec::{Flag, Spec};
use crabcache_protocol::command::{Arg, Args, Time};
use futures_util::StreamExt;
use std::sync::Arc;

/// Records the command of a batch that probably took longest: one that is known to be slow, or else
/// the first.
#[cold]
pub(crate) fn note<'a>(
    worker: &Worker,
    session: &Session,
    now: Time,
    nanos: u64,
    plans: &[Plan<'_>],
    args: impl Fn(usize) -> Args<'a>,
) {
    let is_long = |plan: &Plan<'_>| matches!(plan, Plan::Data { command, .. } if is_slow(command));
    // A slow script ends its batch.
    let for_session = || plans.iter().rposition(|plan| matches!(plan, Plan::Session { .. }));
    let known = plans.iter().position(is_long).or_else(for_session);
    let i = known.unwrap_or(0);
    let Some(spec) = plans.get(i).and_then(Plan::spec) else { return };
    if spec.flags.contains(Flag::SkipSlowlog) && known.is_none() {
        return;
    }
    worker.shared.trace_slow(Some(&session.client), spec, nanos);
    worker.shared.slowlog.push(entry(session, now, nanos, spec, args(i)));
}

/// The entry for a forwarded blocking command, if it has been slow on this node since `began`.
pub(crate) fn entry_if_slow(
    (worker, session): (&Worker, &Session),
    began: u64,
    (spec, args): (&Spec, Args<'_>),
) -> Option<SlowEntry> {
    let nanos = clock::monotonic_nanos().saturating_sub(began);
    let is_slow = nanos > worker.shared.status.settings().slow_nanos;
    is_slow.then(|| entry(session, Time(0), nanos, spec, args))
}

/// Returns the reply to such a command. Like a local one, it is recorded when it is served.
pub(crate) fn note_when_served(
    shared: &Arc<Shared>,
    mut slow: Option<SlowEntry>,
    reply: Later,
) -> Later {
    if slow.is_none() {
        return reply;
    }
    let shared = shared.clone();
    Box::pin(reply.inspect(move |part| {
        if let Some(slow) = slow.take().filter(|_| !forwarded_wait::is_nothing(part)) {
            shared.slowlog.push(SlowEntry { unix_seconds: clock::now().0 / 1000, ..slow });
        }
    }))
}

fn entry(session: &Session, now: Time, nanos: u64, spec: &Spec, args: Args<'_>) -> SlowEntry {
    SlowEntry::new(Some(&session.client), now, nanos, logged_words(spec, args))
}

impl Shared {
    /// Records the duration of a request that was forwarded to this node. Returns whether it was
    /// slow and the client's node, which may be this one, is to log it.
    pub(crate) fn note_forwarded_duration(
        &self,
        origin: Origin,
        request: &[u8],
        nanos: u64,
    ) -> bool {
        if self.latency.is_long(nanos) {
            self.latency.note(Source::Command, clock::now().0, nanos);
        }
        if nanos <= self.status.settings().slow_nanos {
            return false;
        }
        let Some((spec, args)) = slowest_words(request) else { return false };
        self.trace_slow(None, spec, nanos);
        if origin == Origin::Peer {
            self.slowlog.push(SlowEntry::new(None, clock::now(), nanos, args));
        }
        true
    }

    /// Records a forwarded request of the client with this ID, which was slow on `node`, or on this
    /// node if that is `None`.
    #[cold]
    pub(crate) fn note_slow_request(
        &self,
        client: u64,
        node: Option<NodeId>,
        request: &[u8],
        nanos: u64,
    ) {
        // With a threshold of 0, the request was already logged when it was forwarded.
        if (1..nanos).contains(&self.status.settings().slow_nanos)
            && let Some((_, args)) = slowest_words(request)
        {
            let client = self.clients.find(client);
            let entry = SlowEntry::new(client.as_deref(), clock::now(), nanos, args);
            let route = node.map_or(SlowRoute::Local, SlowRoute::ForwardedTo);
            self.slowlog.push(SlowEntry { route, ..entry });
        }
    }
}

/// The words of the command of a forwarded request that probably took longest: a script, one that
/// is known to be slow, or else the first on data.
#[cold]
fn slowest_words(request: &[u8]) -> Option<(&'static Spec, Vec<Vec<u8>>)> {
    let mut first = None;
    for (_, words) in script_hashes::commands(request) {
        // Values may be huge, so they are not copied.
        let span = |word: &[u8]| {
            let start = word.as_ptr().addr() - request.as_ptr().addr();
            Some(Arg::Span {
                start: start.try_into().ok()?,
                end: (start + word.len()).try_into().ok()?,
            })
        };
        let list: Vec<Arg> = words.into_iter().map(span).collect::<Option<_>>()?;
        let args = Args::new(request, &list);
        let Ok(parsed) = parse::parse(args, Time(0), 0) else { continue };
        let words = || (parsed.spec, logged_words(parsed.spec, args));
        match &parsed.action {
            Action::Session(SessionOp::Run(_) | SessionOp::Search(_)) => return Some(words()),
            Action::Data(command) if is_slow(command) => return Some(words()),
            Action::Data(_) => first = first.or_else(|| Some(words())),
            Action::Session(_) => {}
        }
    }
    first
}

fn logged_words(spec: &Spec, args: Args<'_>) -> Vec<Vec<u8>> {
    shortened(redacted(spec, args), args.len())
}

/// Records a slow batch for LATENCY: it is one command if that is slow.
#[cold]
pub(crate) fn note_latency(worker: &Worker, now: Time, nanos: u64, plans: &[Plan<'_>]) {
    let is_fast = |plan: &Plan<'_>| plan.spec().is_some_and(|spec| spec.flags.contains(Flag::Fast));
    let source = if plans.iter().all(is_fast) { Source::FastCommand } else { Source::Command };
    worker.shared.latency.note(source, now.0, nanos);
}
