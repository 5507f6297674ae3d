//! Collects the records of the shards for replication, through the log's queue if there is a log on
//! disk. Waits neither for the disk nor for a shard that a long command holds.

use super::Followers;
use super::feed::{Fed, Feed};
use super::inner::now;
use crate::config::WalPolicy;
use crate::engine::Engine;
use crate::limits;
use crate::wal::log::Log;
use cluster::record::Seq;
use cluster::slot::Group;
use cluster::time::Millis;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Provides every piece of the log once, in order.
pub(super) struct Source {
    engine: Arc<Engine>,
    log: Option<Arc<Log>>,
    feed: Arc<Feed>,
    followers: Arc<Followers>,
    /// The shards whose records the last [`Source::take`] left out, and since when.
    pub(super) skipped: BTreeMap<usize, Millis>,
    /// Since when the log has had no space for records of other nodes.
    full_since: Option<Millis>,
}

impl Source {
    /// Creates the source for an engine and its log on disk. `grown` is notified when records are
    /// available.
    pub(super) fn new(
        engine: Arc<Engine>,
        log: Option<Arc<Log>>,
        feed: Arc<Feed>,
        followers: Arc<Followers>,
        grown: &Arc<Notify>,
    ) -> Source {
        if let Some(log) = &log {
            let feed = feed.clone();
            log.set_tap(Box::new(move |pieces| {
                pieces.iter().for_each(|piece| feed.push(piece.clone()));
            }));
        }
        let (grown, lags) = (grown.clone(), followers.clone());
        engine.on_log(move || {
            lags.note_record();
            grown.notify_one();
        });
        Source { engine, log, feed, followers, skipped: BTreeMap::new(), full_since: None }
    }

    /// See [`Log::is_stuck`].
    pub(super) fn is_stuck(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.is_stuck())
    }

    /// Whether the log has space for records of other nodes.
    pub(super) fn has_space(&self) -> bool {
        self.log.as_ref().is_none_or(|log| log.accepts_replicated())
    }

    /// Whether the log has only just run out of space. A short wait is then cheaper than skipping
    /// records and requesting them again.
    pub(super) fn expects_space(&mut self) -> bool {
        self.full_since = (!self.has_space()).then(|| self.full_since.unwrap_or_else(now));
        self.full_since.is_some_and(|at| now().since(at) < limits::REPLICATION_LOG_WAIT_MS_MAX)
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

    /// Takes the records logged since the last call. Also returns when the oldest was executed.
    pub(super) fn take(&mut self) -> (Fed, Millis) {
        let since = self.followers.take_oldest_record().unwrap_or_else(now);
        let skipped = match &self.log {
            Some(log) => log.collect(),
            None => self.feed.fill(&self.engine),
        };
        let collected = self.skipped.extract_if(.., |shard, _| !skipped.contains(shard));
        let executed = collected.map(|(_, since)| since).fold(since, Millis::min);
        for shard in skipped {
            self.skipped.entry(shard).or_insert(since);
        }
        (self.feed.take(), executed)
    }

    /// How long to collect further records after some were taken.
    pub(super) fn pause(&self) -> Duration {
        Duration::from_micros(match self.log.as_ref().map(|log| log.policy()) {
            Some(WalPolicy::Async) => limits::REPLICATION_LOGGED_PAUSE_US,
            Some(WalPolicy::Sync | WalPolicy::None) | None => limits::REPLICATION_PAUSE_US,
        })
    }
}
