//! Removals that the server has not confirmed, and recent ones that a failure could undo. No I/O.

use crate::limits::{RECENT_REMOVAL_MS, REMOVALS_MAX};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// What to remove.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    /// All keys that begin with this.
    Prefix(Bytes),
    Key(Bytes),
}

#[derive(Clone, Debug)]
pub(crate) struct Removal {
    pub(crate) target: Target,
    /// Takes its place when there are too many.
    pub(crate) wider: Target,
}

#[derive(Default)]
pub(crate) struct Removals {
    /// Each with a number, so that only a request that was sent later confirms it.
    pending: BTreeMap<Target, u64>,
    last: u64,
    recent: VecDeque<(u64, Removal)>,
}

impl Removals {
    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    /// The number of the latest pending removal, for [`Removals::confirm`].
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Returns the target that was added.
    pub(crate) fn add(&mut self, Removal { target, wider }: Removal) -> Target {
        let target = if self.pending.len() < REMOVALS_MAX { target } else { wider };
        self.last += 1;
        self.pending.insert(target.clone(), self.last);
        target
    }

    /// Ends a removal, unless it was added again after `last`.
    pub(crate) fn confirm(&mut self, target: &Target, last: u64) {
        if self.pending.get(target).is_some_and(|number| *number <= last) {
            self.pending.remove(target);
        }
    }

    pub(crate) fn pending(&self) -> Vec<Target> {
        self.pending.keys().cloned().collect()
    }

    /// The pending removal that covers a key.
    pub(crate) fn of_key(&self, key: &[u8]) -> Option<Target> {
        let mut prefixes = self.pending.keys().take_while(|it| matches!(it, Target::Prefix(_)));
        let prefix = prefixes.find(|it| matches!(it, Target::Prefix(it) if key.starts_with(it)));
        let own = Target::Key(Bytes::copy_from_slice(key));
        prefix.cloned().or_else(|| self.pending.contains_key(&own).then_some(own))
    }

    pub(crate) fn remember(&mut self, removal: Removal, now_ms: u64) {
        self.forget_old(now_ms);
        if self.recent.len() == REMOVALS_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((now_ms, removal));
    }

    /// Makes the recent removals pending again, and returns whether there were any.
    pub(crate) fn repeat_recent(&mut self, now_ms: u64) -> bool {
        self.forget_old(now_ms);
        self.recent.clone().into_iter().for_each(|(_, removal)| drop(self.add(removal)));
        !self.recent.is_empty()
    }

    fn forget_old(&mut self, now_ms: u64) {
        while self.recent.pop_front_if(|(at, _)| *at + RECENT_REMOVAL_MS < now_ms).is_some() {}
    }
}
