//! Executes commands so that others can follow them: each is the cause of its events, and is shown
//! to clients that sent MONITOR. Such a client is closed if it does not read them.

use super::batch::Commands;
use super::execute::Batch;
use super::pause::Pause;
use super::plan::Plan;
use super::prefetch;
use super::route::Elsewhere;
use crate::command::session::{ConnectionOp, SessionOp};
use crate::command::spec::{Flag, Spec};
use crate::command::{Args, Time};
use crate::messages::{Kind, Message};
use crate::worker::{Session, Worker};
use std::fmt::Display;
use std::ops::ControlFlow;

/// Like [`Batch::execute`], while someone wants to know of each command or of what it changes.
#[cold]
pub(crate) fn execute(
    batch: &mut Batch<'_, '_>,
    session: &mut Session,
    output_max: usize,
    plans: &[Plan<'_>],
    commands: Commands<'_>,
) -> (usize, Option<Pause>) {
    prefetch::batch(&batch.worker.shared.engine, plans);
    let mut done = 0;
    loop {
        let flow = batch.execute_first(session, &plans[done..], commands.from(done));
        let (ControlFlow::Continue(count) | ControlFlow::Break((count, _))) = flow;
        for (i, plan) in plans.iter().enumerate().skip(done).take(count) {
            show(batch, session, plan, commands.args(i));
        }
        done += count;
        if flow.is_break() || done == plans.len() || batch.answer.output().len() >= output_max {
            return (done, flow.break_value().and_then(|(_, pause)| pause));
        }
    }
}

/// Shows a command of a client that was executed or forwarded, and no other.
#[cold]
pub(crate) fn show(batch: &Batch<'_, '_>, session: &Session, plan: &Plan<'_>, args: Args<'_>) {
    let spec = match plan {
        Plan::Key { spec, .. }
        | Plan::Data { spec, .. }
        | Plan::Session { spec, .. }
        | Plan::Elsewhere { spec, elsewhere: Elsewhere::Forward(_), .. } => spec,
        Plan::Elsewhere { .. } | Plan::Refused(_) => return,
    };
    // A command that waits was shown at its first look.
    if is_watched(batch.worker) && !batch.last.is_again {
        show_one(batch.worker, &session.client.peer, batch.now, spec, args);
    }
}

/// Shows a queued command or script that is about to be sent to another node.
pub(crate) fn show_forwarded(
    worker: &Worker,
    session: &Session,
    now: Time,
    spec: &Spec,
    args: Args<'_>,
) {
    match spec.session_op() {
        _ if !is_watched(worker) => {}
        Some(SessionOp::Run(_)) => show_script(worker, session, now, args),
        _ => show_one(worker, &session.client.peer, now, spec, args),
    }
}

/// Whether a client sees all commands.
pub(crate) fn is_watched(worker: &Worker) -> bool {
    worker.shared.status.flags().is_observed() && worker.shared.channels.count(Kind::Monitor) > 0
}

/// Shows a command, which comes from a client's address or from a script. Those that run scripts
/// are shown by [`show_script`].
pub(crate) fn show_one(
    worker: &Worker,
    from: &dyn Display,
    now: Time,
    spec: &Spec,
    args: Args<'_>,
) {
    if ![Flag::SkipMonitor, Flag::Admin].iter().any(|flag| spec.flags.contains(*flag)) {
        let has_secret = matches!(
            spec.session_op(),
            Some(SessionOp::Connection(ConnectionOp::Auth | ConnectionOp::Hello))
        );
        send(worker, from, now, args, has_secret);
    }
}

/// Shows a command that is about to run a script.
pub(crate) fn show_script(worker: &Worker, session: &Session, now: Time, args: Args<'_>) {
    send(worker, &session.client.peer, now, args, false);
}

fn send(worker: &Worker, from: &dyn Display, now: Time, args: Args<'_>, has_secret: bool) {
    let (seconds, micros) = (now.0 / 1000, now.0 % 1000 * 1000);
    let mut line = format!("{seconds}.{micros:06} [0 {from}]").into_bytes();
    quote_all(args, has_secret, &mut line);
    worker.shared.channels.send(Kind::Monitor, b"", &Message::line(&line));
}

fn quote_all(args: Args<'_>, has_secret: bool, out: &mut Vec<u8>) {
    for (i, word) in args.iter().enumerate() {
        let word = if has_secret && i > 0 { &b"(redacted)"[..] } else { word };
        out.extend_from_slice(b" \"");
        for byte in word {
            match byte {
                b'"' | b'\\' => out.extend_from_slice(&[b'\\', *byte]),
                7 => out.extend_from_slice(b"\\a"),
                8 => out.extend_from_slice(b"\\b"),
                b' '..=b'~' => out.push(*byte),
                byte => out.extend(byte.escape_ascii()),
            }
        }
        out.push(b'"');
    }
}
