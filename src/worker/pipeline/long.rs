//! Long replies, which are written in steps as the client receives them. The rest of a reply is
//! kept with its command, and continues before any other command of the connection. Knows no
//! socket.

use super::batch::{Commands, Tools};
use super::execute::note_all;
use super::no_primary::duty;
use super::pause::Pause;
use super::postponed::Postponed;
use crate::clock;
use crate::command::parse::{self, Action, Request};
use crate::engine::{Access, Rest};
use crate::resp::Output;
use crate::worker::Worker;
use crate::worker::connection::state::ConnectionState;
use crate::worker::session::Answer;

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
    let (engine, now) = (&*worker.shared.engine, clock::at(began));
    let args = postponed.args();
    let Ok(Request { spec, action: Action::Data(command) }) = parse::parse(args, now, 0) else {
        unreachable!("it was a command before");
    };
    let view = worker.shared.views.load();
    let view = view.as_ref().and_then(|view| view.as_deref());
    let duty = duty(view, &state.session, spec);
    let no_touch = state.session.client.is_no_touch();
    let access = if no_touch { Access::Untouched } else { Access::Counted };
    let mut answer = Answer::new(out, state.session.version, worker.metrics())
        .pausing_at(worker.shared.buffers_left().for_answers());
    let is_leased = view.is_none_or(|view| view.is_leased_at(began));
    let done = match is_leased {
        true => engine.go_on(&command, &mut rest, duty, now, access, &mut answer).ok(),
        false => None,
    };
    let pause = match done {
        Some(more) => {
            state.patience.renew();
            if let Some(log) = worker.shared.log.as_deref().filter(|log| log.is_gating()) {
                note_all(engine, log, &command, &mut tools.waits);
            }
            more.then_some(Pause::Yield)
        }
        None if state.patience.may_last(began) => {
            state.patience.begin(began);
            Some(Pause::Primary)
        }
        // A reply that has begun cannot become an error.
        None => return Some(Pause::Close),
    };
    if pause.is_some() {
        postponed.rest = Some(rest);
        state.postponed = Some(postponed);
    }
    pause
}
