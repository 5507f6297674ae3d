//! Where the pieces of the log come from: from the log's thread, which gives each to the disk and
//! to here, or straight from the engine where there is no log on disk. Knows no peer.

use super::feed::{Fed, Feed};
use crate::config::WalPolicy;
use crate::engine::{Engine, LogPiece};
use crate::limits;
use crate::wal::log::{Log, LogState};
use cluster::control::Position;
use cluster::record::Seq;
use cluster::slot::{GROUPS_WITH_PINNED, Group};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Gives every piece of the log once, in order, but for those that had no room in the feed.
pub(super) struct Source {
    engine: Arc<Engine>,
    log: Option<Arc<Log>>,
    feed: Arc<Feed>,
    grown: Arc<Notify>,
    /// Whether a round of the log was requested and its records have not arrived.
    awaits_round: bool,
    /// The newest record of each group that was given.
    given: Box<[Seq]>,
}

impl Source {
    /// Creates the source for an engine and its log on disk. `grown` is notified when records are
    /// available.
    pub(super) fn new(
        engine: Arc<Engine>,
        log: Option<Arc<Log>>,
        feed: Arc<Feed>,
        grown: &Arc<Notify>,
    ) -> Source {
        let given = vec![Seq(0); usize::from(GROUPS_WITH_PINNED)].into();
        if let Some(log) = &log {
            let (feed, grown) = (feed.clone(), grown.clone());
            log.set_tap(Box::new(move |pieces| {
                pieces.iter().for_each(|piece| feed.push(piece.clone()));
                grown.notify_one();
            }));
        }
        let source = Source { engine, log, feed, grown: grown.clone(), awaits_round: false, given };
        // Under `sync`, a writer that waits for the disk requests a round itself.
        if source.log.is_none() || source.async_log().is_some() {
            let grown = grown.clone();
            source.engine.on_log(move || grown.notify_one());
        }
        source
    }

    /// Whether the log fails and has no place for more: what this node follows would only take
    /// memory.
    pub(super) fn is_stuck(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.is_stuck())
    }

    /// How far a group's records count as stored: all of them, unless `wal.policy` is `sync`.
    pub(super) fn stored(&self, group: Group) -> Seq {
        let log = self.log.as_ref().filter(|log| log.is_gating());
        log.map_or(Seq(u64::MAX), |log| log.last_durable(group))
    }

    /// Starts a round of the log. The result completes with the next one that ends.
    pub(super) fn next_round(&self) -> Option<impl Future<Output = ()> + use<>> {
        let log = self.log.clone()?;
        let round = log.rounds();
        log.ring();
        Some(async move { log.round_behind(round).await })
    }

    /// Takes the records logged since the last call.
    pub(super) fn take(&mut self) -> Fed {
        if self.log.is_none() {
            self.feed.fill(&self.engine);
        }
        let fed = self.feed.take();
        // The log thread would poll by itself, but replicas should not lag that much. Under `sync`
        // it batches many replies, and the waiters request a round.
        let ends_round = self.awaits_round && !fed.pieces.is_empty();
        self.awaits_round &= !ends_round;
        if let Some(log) = self.async_log()
            && self.engine.log_waits()
            && log.state() == LogState::Well
        {
            if ends_round {
                // Start the next round after the pause, so that its records are sent at once.
                self.grown.notify_one();
            } else {
                log.ring();
                self.awaits_round = true;
            }
        }
        self.note(&fed);
        fed
    }

    fn async_log(&self) -> Option<&Log> {
        self.log.as_deref().filter(|log| log.policy() != WalPolicy::Sync)
    }

    /// How long to collect further records after some were taken; `None` if more are on their way.
    pub(super) fn pause(&self) -> Option<Duration> {
        let micros = match self.async_log() {
            Some(_) => limits::REPLICATION_LOGGED_PAUSE_US,
            None => limits::REPLICATION_PAUSE_US,
        };
        (!self.awaits_round).then(|| Duration::from_micros(micros))
    }

    /// Something was recorded for which no client waits.
    pub(super) fn hurry(&self) {
        if let Some(log) = &self.log {
            log.ring();
        }
    }

    /// Everything up to these records of groups on which nothing is executed any more, in order.
    /// Waits for the log's thread, for a bounded time: a few milliseconds, unless the disk fails.
    pub(super) fn take_up_to(&mut self, ends: &[(Group, Position)]) -> Vec<Fed> {
        let mut all = vec![self.take()];
        for _ in 0..limits::REPLICATION_FLUSH_TRIES {
            let given = |group: Group| self.given[usize::from(group.number())];
            if ends.iter().all(|(group, end)| given(*group) >= end.seq) {
                break;
            }
            let Some(log) = &self.log else { break };
            log.ring();
            let fed = self.feed.wait(Duration::from_millis(limits::REPLICATION_FLUSH_MS));
            self.note(&fed);
            all.push(fed);
        }
        all
    }

    /// Resets the position of a group whose log restarts.
    pub(super) fn forget(&mut self, group: Group) {
        self.given[usize::from(group.number())] = Seq(0);
    }

    fn note(&mut self, fed: &Fed) {
        for (group, last) in &fed.missed {
            self.given[usize::from(group.number())] = *last;
        }
        for mark in fed.pieces.iter().flat_map(LogPiece::marks) {
            self.given[usize::from(mark.group.number())] = mark.last;
        }
    }
}
