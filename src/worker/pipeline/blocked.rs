//! A command that found nothing to take: it waits with its connection, and is executed again when a
//! key has changed. Knows no command by name.

use super::batch::Commands;
use super::postponed::Postponed;
use crate::clock;
use crate::command::parse::{self, Action};
use crate::command::reply::ReplyWriter;
use crate::command::types::{SeveralOp, Take, WaitOp};
use crate::command::{Arg, Command, KeysOp, Time};
use crate::dispatch::{Answer, Serving, Ticket, Unblocked, WaitKeys, Wants, encoded};
use crate::engine::Waits;
use crate::resp::{Output, Version};
use crate::worker::Worker;
use crate::worker::connection::Connection;
use crate::worker::connection::state::ConnectionState;
use crate::worker::connection::wait::Gone;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";
const DEMOTED: &str =
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";

/// The wait of a command.
pub(crate) struct Blocked {
    ticket: Arc<Ticket>,
    shared: Arc<crate::worker::Shared>,
    /// Monotonic nanoseconds of its end; `None`: it waits for ever.
    until: Option<u64>,
}

impl Blocked {
    /// A client begins to wait for these keys, for so long at most; 0: for ever.
    pub(crate) fn begin(
        shared: &Arc<crate::worker::Shared>,
        client: u64,
        keys: WaitKeys,
        timeout_ms: u64,
    ) -> Blocked {
        let ticket = shared.waiters.join(&shared.engine, client, keys);
        let millis = Some(timeout_ms).filter(|timeout| *timeout > 0);
        let until =
            millis.and_then(|ms| ms.checked_mul(1_000_000)?.checked_add(clock::monotonic_nanos()));
        Blocked { ticket, shared: shared.clone(), until }
    }

    /// Waits for so long at most, and not beyond the end of the wait.
    pub(crate) async fn pause(&self, longest: Duration) {
        let left = self.until.map(|until| until.saturating_sub(clock::monotonic_nanos()));
        let longest = left.map_or(longest, |left| longest.min(Duration::from_nanos(left)));
        let _ = tokio::time::timeout(longest, self.ticket.woken()).await;
    }

    /// The reply if CLIENT UNBLOCK has ended the wait.
    pub(crate) fn unblocked(&self, version: Version) -> Option<Bytes> {
        let unblocked = self.ticket.unblocked()?;
        Some(encoded(version, |out| write_end(Some(unblocked), out)))
    }

    /// The reply if its time is over.
    pub(crate) fn timed_out(&self, version: Version) -> Option<Bytes> {
        self.has_ended().then(|| encoded(version, |out| write_end(None, out)))
    }

    /// Whether its time is over.
    fn has_ended(&self) -> bool {
        self.until.is_some_and(|until| until <= clock::monotonic_nanos())
    }
}

/// Writes the reply to a command whose wait is over.
fn write_end(unblocked: Option<Unblocked>, out: &mut impl ReplyWriter) {
    match unblocked {
        Some(Unblocked::WithError) => out.error(UNBLOCKED),
        Some(Unblocked::Demoted) => out.error(DEMOTED),
        Some(Unblocked::AsTimeout) | None => out.null_array(),
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        self.shared.waiters.leave(&self.shared.engine, &self.ticket);
    }
}

/// Keeps the last executed command, which waits from now on or still.
#[cold]
pub(crate) fn keep(
    worker: &Worker,
    state: &mut ConnectionState,
    (waits, before): (Waits, Option<Blocked>),
    commands: Commands<'_>,
    executed: usize,
) {
    let Some(last) = executed.checked_sub(1) else { return };
    let Some(mut postponed) = Postponed::new(commands.from(last), None) else { return };
    for (at, word) in waits.words {
        postponed.replace(at, Arg::Shared(Bytes::from(word)));
    }
    let blocked = match before {
        Some(blocked) => blocked,
        None => {
            let client = state.session.client.id;
            let (names, wants) = keys(&postponed);
            let by_group = postponed.args().get(0).eq_ignore_ascii_case(b"xreadgroup");
            let keys = WaitKeys { database: state.session.database, names, wants, by_group };
            Blocked::begin(&worker.shared, client, keys, waits.timeout_ms)
        }
    };
    postponed.blocked = Some(blocked);
    state.postponed = Some(Box::new(postponed));
}

/// The keys that the command waits for, and what it wants of them.
fn keys(postponed: &Postponed) -> (Vec<Box<[u8]>>, Wants) {
    let parsed = parse::parse(postponed.args(), Time(0), 0).map(|request| request.action);
    let Ok(Action::Data(Command::Keys(KeysOp::Typed(names, op)))) = parsed else {
        return (Vec::new(), Wants::Entries);
    };
    let keys = KeysOp::Typed(names, op).keys().map(Box::from);
    match op {
        SeveralOp::Wait(WaitOp { take, .. }) => {
            (keys.take(take.sources_max()).collect(), wants_of(take))
        }
        _ => (keys.collect(), Wants::Entries),
    }
}

/// What a command that takes elements waits for.
pub(super) fn wants_of(take: Take) -> Wants {
    match take {
        Take::Value(_) | Take::Values(..) | Take::Move(..) => Wants::Values,
        Take::Member(_) | Take::Members(..) => Wants::Members,
    }
}

impl Blocked {
    /// Begins another look at the keys; or writes the reply and returns `None` if the wait is over.
    pub(crate) fn look_again(
        &self,
        worker: &Worker,
        state: &ConnectionState,
        out: &mut Output,
    ) -> Option<Serving> {
        let unblocked = self.ticket.unblocked();
        if unblocked.is_none() && !self.has_ended() {
            return Some(self.ticket.begin_look());
        }
        write_end(unblocked, &mut Answer::new(out, state.session.version, worker.metrics()));
        None
    }
}

impl Connection {
    /// Waits until a command that found nothing may find something. Returns whether the connection
    /// continues: a client that has hung up takes nothing.
    pub(crate) async fn wait_for_keys(&mut self) -> bool {
        let blocked = self.state.postponed.as_ref().and_then(|one| one.blocked.as_ref());
        let Some(Blocked { ticket, until, .. }) = blocked else { return true };
        let (ticket, until) = (ticket.clone(), *until);
        let waiting = self.waiting();
        let over = async {
            match until {
                Some(until) => {
                    let left = until.saturating_sub(clock::monotonic_nanos());
                    let _ = tokio::time::timeout(Duration::from_nanos(left), ticket.woken()).await;
                }
                None => ticket.woken().await,
            }
        };
        let (shared, client) = (self.worker.shared.clone(), self.client().clone());
        let is_shed = shared.status.until(|flags| client.is_shed(flags));
        let is_there = tokio::select! {
            biased;
            // What a client that has hung up takes would be lost.
            gone = self.until_taker_gone(true) => gone == Gone::Behind,
            () = over => true,
            () = is_shed, if client.closes_in_outage() => {
                self.close().await;
                false
            }
        };
        drop(waiting);
        is_there
    }
}
