//! A command that found nothing to take: it waits with its connection, and is executed again when a
//! key has changed. Knows no command by name.

use super::batch::Commands;
use super::postponed::Postponed;
use super::wait_keys::Wait;
use crate::dispatch::{Answer, Recheck, Ticket, Unblocked, WaitKeys, Waiter, Wants, encoded};
use crate::worker::Worker;
use crate::worker::connection::state::ConnectionState;
use bytes::Bytes;
use crabcache_common::clock;
use crabcache_engine::engine::Waits;
use crabcache_protocol::command::Arg;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::resp::{Output, Version};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

const NO_MEMORY: &str = "ERR too many keys to wait for: the keys of all blocked clients together \
                         are limited to an eighth of memory.max_memory, and one client may use \
                         two thirds of what others have left";
const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";
const DEMOTED: &str =
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";

/// The wait of a command.
pub(crate) struct Blocked {
    ticket: Arc<Ticket>,
    shared: Arc<crate::worker::Shared>,
    until: Option<u64>,
}

impl Blocked {
    /// A client begins to wait for these keys, for so long at most; 0: for ever.
    pub(crate) fn begin(
        shared: &Arc<crate::worker::Shared>,
        client: Waiter,
        keys: WaitKeys,
        timeout_ms: u64,
    ) -> Blocked {
        Blocked::new(shared, shared.waiters.join(&shared.engine, client, keys), timeout_ms)
    }

    fn new(shared: &Arc<crate::worker::Shared>, ticket: Arc<Ticket>, timeout_ms: u64) -> Blocked {
        let millis = Some(timeout_ms).filter(|timeout| *timeout > 0);
        let until =
            millis.and_then(|ms| ms.checked_mul(1_000_000)?.checked_add(clock::monotonic_nanos()));
        Blocked { ticket, shared: shared.clone(), until }
    }

    /// Monotonic nanoseconds of its end; `None`: it waits for ever.
    pub(crate) fn until(&self) -> Option<u64> {
        self.until
    }

    /// See [`Ticket::is_woken`].
    pub(crate) fn is_woken(&self, waker: &Waker) -> bool {
        self.ticket.is_woken(waker)
    }

    /// Lets the clients behind it go first, until its command is executed again.
    pub(crate) fn suspend(&self) {
        self.shared.waiters.suspend(&self.shared.engine, &self.ticket);
    }

    /// Whether its command takes something that other clients then do not get.
    pub(crate) fn takes(&self) -> bool {
        self.ticket.keys().wants != Wants::Entries
    }

    /// A monotonic time since which no element was added to its keys.
    pub(crate) fn last_push_nanos(&self) -> u64 {
        self.shared.waiters.last_push_nanos(&self.ticket)
    }

    /// Waits for so long at most, and not beyond the end of the wait.
    pub(crate) async fn pause(&self, longest: Duration) {
        let left = self.until.map(|until| until.saturating_sub(clock::monotonic_nanos()));
        let longest = left.map_or(longest, |left| longest.min(Duration::from_nanos(left)));
        let _ = tokio::time::timeout(longest, self.ticket.woken()).await;
    }

    /// The reply if the wait has ended before its time.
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
        Some(Unblocked::NoMemory) => out.error(NO_MEMORY),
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
            let client = Waiter::Local(state.session.client.id);
            let keys = Wait::of(postponed.args()).unwrap_or_default().keys(state.session.database);
            let Worker { shared, last_ticket, .. } = worker;
            let ticket = shared.waiters.join_after(&shared.engine, client, keys, last_ticket.get());
            last_ticket.set(ticket.number);
            Blocked::new(shared, ticket, waits.timeout_ms)
        }
    };
    postponed.blocked = Some(blocked);
    state.postponed = Some(Box::new(postponed));
}

impl Blocked {
    /// Begins another look at the keys; or writes the reply and returns `None` if the wait is over.
    pub(crate) fn look_again(
        &self,
        worker: &Worker,
        state: &ConnectionState,
        out: &mut Output,
    ) -> Option<Recheck> {
        let unblocked = self.ticket.unblocked();
        if unblocked.is_none() && !self.has_ended() {
            self.shared.waiters.resume(&self.shared.engine, &self.ticket);
            return Some(self.ticket.begin_look());
        }
        write_end(unblocked, &mut Answer::new(out, state.session.version, worker.metrics()));
        None
    }
}
