//! Long replies, which are written in steps as the client receives them. The rest of a reply is
//! kept with its command, and continues before any other command of the connection. Knows no
//! socket.

use super::batch::{Commands, Tools};
use super::monitored;
use super::pause::Pause;
use super::postponed::Postponed;
use crate::dispatch::{Answer, Dispatch};
use crate::worker::Worker;
use crate::worker::connection::state::ConnectionState;
use crabcache_common::clock;
use crabcache_common::metrics::Failure;
use crabcache_engine::engine::Rest;
use crabcache_protocol::resp::Output;

/// Keeps the rest of the reply to the last executed command.
#[cold]
pub(crate) fn keep(
    state: &mut ConnectionState,
    rest: Rest,
    commands: Commands<'_>,
    executed: usize,
) {
    let Some(last) = executed.checked_sub(1) else { return };
    state.postponed = Postponed::new(commands.from(last), Some(rest)).map(Box::new);
}

/// Writes more of a reply. Returns why the connection pauses; `None` if the reply is complete.
#[cold]
pub(crate) fn go_on(
    worker: &Worker,
    tools: &mut Tools,
    state: &mut ConnectionState,
    mut postponed: Box<Postponed>,
    out: &mut Output,
) -> Option<Pause> {
    let mut rest = postponed.rest.take()?;
    let began = clock::monotonic_nanos();
    let shared = &*worker.shared;
    let view = shared.views.load();
    let view = view.as_ref().and_then(|view| view.as_deref());
    let mut dispatch = Dispatch::new(
        shared,
        Some(worker.parts()),
        state.caller(None),
        view,
        &mut tools.tally,
        began,
    );
    let length = out.len();
    let mut answer = Answer::new(out, state.session.version, worker.metrics())
        .pausing_at(shared.buffers_left().for_answers());
    let client = &mut worker.client(&mut state.session);
    let done = dispatch.continue_reply(postponed.args(), &mut rest, client, &mut answer);
    let condition = dispatch.commit(began);
    tools.hold(condition);
    monitored::record_step(worker, postponed.args(), began, out.len().saturating_sub(length));
    let pause = match done.ok() {
        Some(more) => {
            state.patience.renew();
            more.then_some(Pause::Yield)
        }
        None if state.patience.may_last() => Some(Pause::Primary),
        // A reply that has begun cannot become an error.
        None => {
            worker.metrics().outcomes(state.session.database).fail(Failure::TryAgain, 1);
            return Some(Pause::Close);
        }
    };
    if pause.is_some() {
        postponed.rest = Some(rest);
        state.postponed = Some(postponed);
    }
    pause
}
