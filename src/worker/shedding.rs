//! Sends the clients of pinned databases and of Sentinel away from a node that stops or is being
//! removed. They know no redirects, and look for another node only when their connection closes.
//!
//! The order matters to job queues, which use several connections. Celery records each job that
//! BRPOP returns over a second connection, and loses the job if that closes in between. When the
//! blocked connection closes, it puts its prefetched jobs back, over whichever connection still
//! seems to be open. So jobs stop first, then ordinary connections close, and blocked ones last.

use super::Shared;
use super::clients::Client;
use super::pipeline::pause::Pause;
use super::session::Session;
use crate::dispatch::{NodeFlags, Shedding};
use crate::limits::{SHED_GRACE_MS, SHED_STAGE_MS_MAX, SHED_STEP_MS};
use std::time::Duration;
use tokio::time::{sleep, timeout};

impl Shared {
    /// Closes the connections of those clients, and new ones from now on. Every command that
    /// was executed gets its reply first. Waits for a limited time until they are closed.
    pub async fn shed_clients(&self) {
        self.status.shed(Shedding::NoJobs);
        if self.clients.all().iter().any(|client| client.closes_in_outage()) {
            sleep(Duration::from_millis(SHED_GRACE_MS)).await;
        }
        for stage in [Shedding::Ordinary, Shedding::All] {
            self.status.shed(stage);
            let _ = timeout(Duration::from_millis(SHED_STAGE_MS_MAX), self.close_shed()).await;
        }
    }

    /// Gives a turn to the connections that are due, until all have closed.
    async fn close_shed(&self) {
        loop {
            let (mut due, flags) = (self.clients.all(), self.status.flags());
            due.retain(|client| client.is_shed(flags));
            if due.is_empty() {
                return;
            }
            due.into_iter().for_each(|client| client.ring());
            sleep(Duration::from_millis(SHED_STEP_MS)).await;
        }
    }
}

impl Client {
    /// Whether shedding has reached this connection.
    pub(super) fn is_shed(&self, flags: NodeFlags) -> bool {
        match flags.shedding() {
            Shedding::Off | Shedding::NoJobs => false,
            Shedding::Ordinary => {
                let is_last =
                    self.is_sentinel() || self.is_subscriber() || self.has_sent_blocking();
                self.closes_in_outage() && !is_last
            }
            Shedding::All => self.closes_in_outage() || self.is_sentinel(),
        }
    }
}

impl Session {
    /// How the connection closes instead of executing another command, if it does. `has_input` is
    /// whether one has been received.
    #[cold]
    pub(super) fn closing(&self, flags: NodeFlags, has_input: bool) -> Option<Pause> {
        // Another node has executed the transaction, and the next command writes its reply. A
        // client that did not get it would send the transaction again.
        if has_input && self.transaction.as_ref().is_some_and(|it| it.has_asked()) {
            return None;
        }
        let is_shed = self.client.is_shed(flags);
        if flags.is_ending() || is_shed && flags.shedding() == Shedding::All {
            return Some(Pause::Close);
        }
        (is_shed && !has_input && self.transaction.is_none()).then_some(Pause::Shed)
    }
}
