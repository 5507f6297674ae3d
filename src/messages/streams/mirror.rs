//! This node's copies of the logs that its streams read, and the polls that keep them current.

use super::log::Log;
use super::table::Table;
use super::wire::{Batch, Poll};
use crate::limits::streams::{LINGER_MS, POLL_CHANNELS_MAX, UNAVAILABLE_MS_MAX};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The channels that this node follows.
#[derive(Debug, Default)]
pub(super) struct Mirror {
    pub(super) table: Table<Followed>,
    /// By primary, which may be this node.
    links: BTreeMap<u64, Link>,
    /// Counts the polls of all links.
    round: u64,
}

/// The state of a followed channel.
#[derive(Debug, Default)]
pub(super) struct Followed {
    primary: Option<u64>,
    /// The number of the primary's newest entry, which may not have arrived yet.
    pub(super) head: u64,
    /// The round of the last poll that returned the channel.
    pub(super) round: u64,
    /// Since when it has had no working link to its primary.
    pub(super) unavailable_since: Option<u64>,
    readers: usize,
    /// When its last reader left.
    left: u64,
}

/// The polls to one primary, of which one is open at a time.
#[derive(Debug, Default)]
struct Link {
    /// `None` before the first poll, and after one has failed.
    session: Option<u64>,
    /// The number of channels that are routed to it.
    channels: usize,
    /// Changes for the next poll.
    follow: BTreeSet<Bytes>,
    unfollow: BTreeSet<Bytes>,
    is_served: bool,
}

impl Mirror {
    /// The round of the latest poll.
    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// Adds a reader to a channel, whose position the next poll will fetch. Returns the shared copy
    /// of its name, or `None` without memory for it.
    pub(super) fn attach(&mut self, name: &[u8], primary: Option<u64>, now: u64) -> Option<Bytes> {
        let new = || Followed { unavailable_since: Some(now), ..Followed::default() };
        let name = self.table.add(name, || (Log::default(), new()))?;
        self.table.update(&name, |_, state| {
            state.readers += 1;
            state.route(&name, primary, &mut self.links, now);
            state.request(&name, &mut self.links);
        });
        Some(name)
    }

    pub(super) fn detach(&mut self, name: &[u8], now: u64) {
        self.table.update(name, |_, state| (state.readers, state.left) = (state.readers - 1, now));
    }

    /// The primaries for which the caller must start to poll, until `next_poll` returns `None`.
    pub(super) fn new_links(&mut self) -> Vec<u64> {
        let links = self.links.iter_mut();
        let is_new = |link: &mut Link| !std::mem::replace(&mut link.is_served, true);
        links.filter_map(|(primary, link)| is_new(link).then_some(*primary)).collect()
    }

    /// Whether channels wait for the next poll to a primary.
    pub(super) fn has_requests(&self, primary: u64) -> bool {
        self.links.get(&primary).is_some_and(|link| !link.follow.is_empty())
    }

    /// The next poll to a primary and its round. `None` if no channel needs that node any more.
    pub(super) fn next_poll(&mut self, primary: u64, random: u64) -> Option<(Poll, u64)> {
        let Some(link) = self.links.get_mut(&primary).filter(|link| link.channels > 0) else {
            self.links.remove(&primary);
            return None;
        };
        let take = |names: &mut BTreeSet<Bytes>| -> Vec<Bytes> {
            std::iter::from_fn(|| names.pop_first()).take(POLL_CHANNELS_MAX).collect()
        };
        let with_position =
            |name: Bytes| self.table.get(&name).map(|(_, log, _)| (name, log.head()));
        let poll = Poll {
            is_first: link.session.is_none(),
            session: *link.session.get_or_insert(random),
            follow: take(&mut link.follow).into_iter().filter_map(with_position).collect(),
            unfollow: take(&mut link.unfollow),
        };
        self.round += 1;
        Some((poll, self.round))
    }

    /// Applies the reply to a poll, and returns the channels that have changed.
    pub(super) fn apply(
        &mut self,
        primary: u64,
        round: u64,
        batches: &[Batch],
        now: u64,
    ) -> Vec<Bytes> {
        let mut changed = Vec::new();
        for batch in batches {
            self.table.update(&batch.channel, |log, state| {
                if state.primary != Some(primary) {
                    return;
                }
                let before = log.head();
                if before.epoch != batch.head.epoch || before.number < batch.after {
                    *log = Log::after(batch.start());
                }
                let known = usize::try_from(log.head().number - batch.after).unwrap_or(usize::MAX);
                batch.entries.iter().skip(known).for_each(|it| log.push(it.clone(), None, now));
                (state.head, state.round) = (batch.head.number, round);
                state.unavailable_since = None;
                changed.extend((log.head() != before).then(|| batch.channel.clone()));
            });
        }
        self.table.fit(now);
        changed
    }

    /// Notes that a poll has failed. Its reply may have had entries, so the next one starts a new
    /// session with the positions of all channels.
    pub(super) fn fail(&mut self, primary: u64, now: u64) {
        if let Some(link) = self.links.get_mut(&primary) {
            link.session = None;
            link.unfollow.clear();
        }
        self.table.retain(|name, _, state| {
            if state.primary == Some(primary) {
                state.unavailable_since.get_or_insert(now);
                state.request(name, &mut self.links);
            }
            true
        });
    }

    /// Drops old messages and unused channels, and routes the others to their current primaries.
    /// Returns the channels that have been unavailable for too long.
    pub(super) fn tick(&mut self, primary: impl Fn(&[u8]) -> Option<u64>, now: u64) -> Vec<Bytes> {
        let mut unavailable = Vec::new();
        self.table.retain(|name, log, state| {
            log.expire(now);
            let is_kept = state.readers > 0 || now < state.left + LINGER_MS;
            state.route(name, primary(name).filter(|_| is_kept), &mut self.links, now);
            if let Some(since) = state.unavailable_since.filter(|_| is_kept) {
                // The primary may have had no memory for it.
                state.request(name, &mut self.links);
                unavailable.extend((now >= since + UNAVAILABLE_MS_MAX).then(|| name.clone()));
            }
            is_kept
        });
        unavailable
    }
}

impl Followed {
    fn route(&mut self, name: &Bytes, to: Option<u64>, links: &mut BTreeMap<u64, Link>, now: u64) {
        if self.primary == to {
            return;
        }
        if let Some(old) = self.primary.and_then(|old| links.get_mut(&old)) {
            old.channels -= 1;
            old.follow.remove(name);
            old.unfollow.insert(name.clone());
        }
        if let Some(new) = to.map(|new| links.entry(new).or_default()) {
            new.channels += 1;
            new.unfollow.remove(name);
        }
        self.primary = to;
        self.unavailable_since.get_or_insert(now);
    }

    fn request(&self, name: &Bytes, links: &mut BTreeMap<u64, Link>) {
        if let Some(link) = self.primary.and_then(|primary| links.get_mut(&primary)) {
            link.follow.insert(name.clone());
        }
    }
}
