//! Makes a connection wait while its next command has no primary.

use super::pause::Pause;
use crate::dispatch::Awaited;
use crate::worker::connection::Connection;
use crabcache_common::clock;

/// The state of a connection's wait for a primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Patience {
    #[default]
    NotWaiting,
    Waiting,
    /// The commands of the next batch fail if they have no primary.
    Exhausted,
}

impl Patience {
    /// A command was executed.
    #[inline]
    pub(crate) fn renew(&mut self) {
        *self = Patience::NotWaiting;
    }

    /// Notes how a batch ended.
    #[inline]
    pub(crate) fn judge(&mut self, executed: usize, pause: Option<Pause>) {
        if executed > 0 || pause != Some(Pause::Primary) {
            self.renew();
        }
    }

    /// Whether a command may wait or continue to.
    #[inline]
    pub(crate) fn may_last(self) -> bool {
        self != Patience::Exhausted
    }
}

impl Connection {
    /// Waits until the next command may have a primary.
    pub(crate) async fn wait_for_primary(&mut self) {
        let shared = self.worker.shared.clone();
        // A reply that has begun cannot fail without closing the connection, so it always waits.
        let client = if self.state.postponed.is_some() { 0 } else { self.state.session.client.id };
        let now = clock::monotonic_nanos();
        if self.state.patience != Patience::Waiting {
            self.state.rare.primary_wait_nanos = now;
        }
        let since = self.state.rare.primary_wait_nanos;
        let Some(step) = shared.views.primary_waits.step(client, &[Awaited::Unrouted], since, now)
        else {
            self.state.patience = Patience::Exhausted;
            return;
        };
        self.state.patience = Patience::Waiting;
        let waiting = self.waiting();
        let changed = tokio::time::timeout(step, shared.views.changed());
        tokio::pin!(changed);
        tokio::select! {
            _ = &mut changed => {}
            // Waiting replies are still sent.
            _ = self.flush() => { let _ = changed.await; }
        }
        drop(waiting);
    }
}
