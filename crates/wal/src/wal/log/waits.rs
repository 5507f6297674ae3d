//! Waiting for log records: whether they are on disk, or never will be. Knows neither the thread
//! that writes nor the callers.

use super::{Log, LogState};
use crate::limits;
use cluster::record::{Epoch, Seq};
use cluster::slot::Group;
use crabcache_common::clock;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

impl Log {
    /// Returns when the log is on disk up to these records, or never will be because it was
    /// abandoned or restarted from an earlier record.
    ///
    /// # Errors
    /// When the node is ending, or the log has run out of disk space.
    pub fn wait_durable(&self, groups: &[(Group, Epoch, Seq)]) -> io::Result<()> {
        self.wait_durable_until(groups, u64::MAX)
    }

    /// Like [`Log::wait_durable`], but at most until this time of [`clock::monotonic_nanos`].
    pub(super) fn wait_durable_until(
        &self,
        groups: &[(Group, Epoch, Seq)],
        until_nanos: u64,
    ) -> io::Result<()> {
        let mut state = self.state.lock();
        let is_done = |group, seq| self.is_durable(group, seq) || self.is_gone(group, seq);
        while !groups.iter().all(|&(group, _, seq)| is_done(group, seq)) {
            if let LogState::GivenUp(_) = &*state {
                return Ok(());
            }
            // A snapshot that waited would keep the space that the log needs.
            if let (LogState::Failing(reason), true) = (&*state, self.is_disk_small()) {
                return Err(io::Error::other(reason.clone()));
            }
            if self.ended.load(Ordering::Acquire) || self.waits_cancelled.load(Ordering::Acquire) {
                return Err(io::Error::other("the node is shutting down"));
            }
            if clock::monotonic_nanos() >= until_nanos {
                return Err(io::ErrorKind::TimedOut.into());
            }
            self.request_sync();
            self.became_durable.wait_for(&mut state, Duration::from_millis(limits::WAL_IDLE_MS));
        }
        Ok(())
    }

    /// Requests a sync, and blocks until the next round ends or for `longest`.
    pub fn sync_within(&self, longest: Duration) {
        let mut state = self.state.lock();
        self.request_sync();
        self.became_durable.wait_for(&mut state, longest);
    }

    /// Asks the log's thread to sync now, whatever the policy.
    pub fn request_sync(&self) {
        self.asked.store(true, Ordering::Release);
        self.bell.ring();
    }

    /// Whether a group's record and all records before it are on disk.
    #[inline]
    pub fn is_durable(&self, group: Group, seq: Seq) -> bool {
        self.has_reached(&self.durable, group, seq)
    }

    /// Whether they are stored as the policy requires for a reply: on disk, or under `async` with
    /// the system, where they survive the end of the process.
    #[inline]
    pub fn is_stored(&self, group: Group, seq: Seq) -> bool {
        if self.is_gating() {
            return self.has_reached(&self.durable, group, seq);
        }
        let is_written = self.has_reached(&self.written, group, seq);
        // Only a sync completes the restart of a group's log.
        if !is_written && self.engine.log_restarts(group) {
            self.request_sync();
        }
        is_written
    }

    #[inline]
    fn has_reached(&self, positions: &[AtomicU64], group: Group, seq: Seq) -> bool {
        // Check in this order: the last durable record of the log before a restart says nothing of
        // records behind the restart, which may be on disk by the time of the second check.
        !self.engine.log_restarts(group)
            && seq.0 <= positions[usize::from(group.number())].load(Ordering::Acquire)
    }

    /// Whether the last attempt to write or sync has failed.
    pub fn is_failing(&self) -> bool {
        self.failing.load(Ordering::Relaxed)
    }

    /// The last record for which [`Log::is_durable`] holds, or 0.
    pub fn last_durable(&self, group: Group) -> Seq {
        match self.engine.log_restarts(group) {
            true => Seq(0),
            false => Seq(self.durable[usize::from(group.number())].load(Ordering::Acquire)),
        }
    }

    /// Whether a record that is not on disk never will be, because the group's log restarted from
    /// an earlier record that is on disk. Without a cluster, logs never restart, and this takes no
    /// lock. False while a long command holds the shard.
    pub fn is_gone(&self, group: Group, seq: Seq) -> bool {
        if !self.engine.log_has_restarted(group) {
            return false;
        }
        // Check in this order, so that a restart in between is noticed.
        self.engine.try_log_position(group).is_some_and(|(_, last)| last < seq)
            && !self.engine.log_restarts(group)
    }
}
