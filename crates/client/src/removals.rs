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
    /// A key, if it still holds this lease.
    Lease(Bytes, Bytes),
}

#[derive(Clone, Debug)]
pub(crate) struct Removal {
    pub(crate) target: Target,
    /// Takes its place when there are too many.
    pub(crate) wider: Target,
}

#[derive(Default)]
pub(crate) struct Removals {
    /// Each with a number, so that only a request that was sent later confirms it. One
    /// that has never succeeded keeps its wider target, to become a recent removal.
    pending: BTreeMap<Target, (u64, Option<Target>)>,
    /// How long it can take to detect a failure. Removals stay recent for that much longer.
    pub(crate) detection_ms: u64,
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
    pub(crate) fn add(&mut self, removal: Removal) -> Target {
        match removal.target {
            // It expires by itself, and must not take the place of a removal.
            Target::Lease(..) if self.pending.len() >= REMOVALS_MAX / 2 => removal.target,
            Target::Lease(..) => self.insert(removal, false),
            _ => self.insert(removal, true),
        }
    }

    fn insert(&mut self, Removal { target, wider }: Removal, has_failed: bool) -> Target {
        let fits = self.pending.len() < REMOVALS_MAX || self.pending.contains_key(&target);
        let target = if fits { target } else { wider.clone() };
        self.last += 1;
        let entry = self.pending.entry(target.clone()).or_default();
        *entry = (self.last, entry.1.take().or(has_failed.then_some(wider)));
        target
    }

    /// Ends a removal, unless it was added again after `last`. Returns it if it had failed.
    pub(crate) fn confirm(&mut self, target: &Target, last: u64) -> Option<Removal> {
        self.pending.get(target).filter(|(number, _)| *number <= last)?;
        Some(Removal { target: target.clone(), wider: self.pending.remove(target)?.1? })
    }

    pub(crate) fn pending(&self) -> Vec<Target> {
        self.pending.keys().cloned().collect()
    }

    /// The pending removal that covers a key.
    pub(crate) fn of_key(&self, key: &[u8]) -> Option<Target> {
        let mut prefixes = self.pending.keys().take_while(|it| matches!(it, Target::Prefix(_)));
        let prefix = prefixes.find(|it| matches!(it, Target::Prefix(it) if key.starts_with(it)));
        let key = Bytes::copy_from_slice(key);
        let own = self.pending.get_key_value(&Target::Key(key.clone()));
        let lease = self.pending.range(Target::Lease(key.clone(), Bytes::new())..).next();
        let lease = lease.filter(|(it, _)| matches!(it, Target::Lease(it, _) if *it == key));
        prefix.or(own.or(lease).map(|(target, _)| target)).cloned()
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
        self.recent.clone().into_iter().for_each(|(_, removal)| drop(self.insert(removal, false)));
        !self.recent.is_empty()
    }

    fn forget_old(&mut self, now_ms: u64) {
        let window = RECENT_REMOVAL_MS + self.detection_ms;
        while self.recent.pop_front_if(|(at, _)| *at + window < now_ms).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::{RECENT_REMOVAL_MS, REMOVALS_MAX, Removal, Removals, Target};

    fn removal(key: usize) -> Removal {
        Removal { target: Target::Key(key.to_string().into()), wider: Target::Prefix("".into()) }
    }

    #[test]
    fn repeats_outlast_the_detection_and_clear_nothing() {
        let mut removals = Removals { detection_ms: 9000, ..Removals::default() };
        (0..REMOVALS_MAX).for_each(|key| removals.remember(removal(key), 0));
        assert!(removals.repeat_recent(1) && removals.repeat_recent(RECENT_REMOVAL_MS + 9000));
        assert!(removals.of_key(b"7").is_some() && removals.of_key(b"other").is_none());
        assert!(!removals.repeat_recent(RECENT_REMOVAL_MS + 9001));
    }

    #[test]
    fn only_a_later_request_confirms() {
        let mut removals = Removals::default();
        let (early, target) = (removals.last(), removals.add(removal(1)));
        assert!(removals.confirm(&target, early).is_none() && removals.len() == 1);
        assert!(removals.confirm(&target, removals.last()).is_some() && removals.len() == 0);
    }
}
