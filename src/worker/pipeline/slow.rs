//! Selects the command of a slow batch for the slow log. Cold path.

use crate::command::session::{ConfigOp, ConnectionOp, SessionOp};
use crate::command::spec::{Flag, Spec};
use crate::command::{Args, Time, migrate};
use crate::dispatch::{Plan, is_slow};
use crate::worker::Worker;
use crate::worker::latency::Source;
use crate::worker::session::Session;
use crate::worker::slowlog::{SlowEntry, shortened};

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
    let words = if spec.session_op() == Some(SessionOp::Migrate) {
        let words = shortened(args(i)).into_iter().zip(migrate::secrets(args(i)));
        words.map(|(word, is_secret)| if is_secret { b"(redacted)".into() } else { word }).collect()
    } else if may_be_shown(spec, args(i)) {
        shortened(args(i))
    } else {
        vec![spec.name.into(), b"(redacted)".to_vec()]
    };
    let client = &session.client;
    worker.shared.slowlog.push(SlowEntry {
        id: 0,
        unix_seconds: now.0 / 1000,
        micros: nanos / 1000,
        args: words,
        peer: client.peer.to_string(),
        name: client.names.lock().name.clone(),
    });
}

/// Records a slow batch for LATENCY: it is one command if that is slow.
#[cold]
pub(crate) fn note_latency(worker: &Worker, now: Time, nanos: u64, plans: &[Plan<'_>]) {
    let is_fast = |plan: &Plan<'_>| plan.spec().is_some_and(|spec| spec.flags.contains(Flag::Fast));
    let source = if plans.iter().all(is_fast) { Source::FastCommand } else { Source::Command };
    worker.shared.latency.note(source, now.0, nanos);
}

/// Whether the slow log may contain these arguments: some are secret.
fn may_be_shown(spec: &Spec, args: Args<'_>) -> bool {
    let secret = |word: &[u8]| {
        word.eq_ignore_ascii_case(b"server.tokens") || word.eq_ignore_ascii_case(b"requirepass")
    };
    match spec.session_op() {
        Some(SessionOp::Connection(ConnectionOp::Auth)) => false,
        Some(SessionOp::Connection(ConnectionOp::Hello)) => args.len() < 3,
        Some(SessionOp::Config(ConfigOp::Set)) => !args.iter().any(secret),
        _ => true,
    }
}
