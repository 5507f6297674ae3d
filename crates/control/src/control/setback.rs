//! Which stores have lost what they acknowledged to this leader: their folder was set back, as by
//! restoring an older snapshot of a machine. openraft relies on acknowledgements and would look for
//! the end of such a log for ever. Pure: knows entries by their ids, and no network.

use super::types::{LogId, Vote};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// A store of a node: see [`super::types::MemberStore`].
pub(super) type StoreId = (u64, u64);

/// What the stores have acknowledged in this node's last term as the leader.
#[derive(Default)]
pub(super) struct Acknowledged(Mutex<BTreeMap<StoreId, Seen>>);

#[derive(Clone, Copy)]
struct Seen {
    /// In which term: another leader may have cut the store's log since an earlier one.
    vote: Vote,
    last: Option<LogId>,
    set_back: bool,
}

impl Acknowledged {
    /// The last entry that a store has acknowledged in this term.
    pub(super) fn last(&self, place: StoreId, vote: &Vote) -> Option<LogId> {
        self.0.lock().get(&place).filter(|seen| seen.vote == *vote)?.last
    }

    /// A store has everything up to this entry.
    pub(super) fn note(&self, place: StoreId, vote: &Vote, last: Option<LogId>) {
        let mut all = self.0.lock();
        let new = Seen { vote: *vote, last: None, set_back: false };
        let seen = all.entry(place).or_insert(new);
        if seen.vote != *vote {
            *seen = new;
        }
        seen.last = seen.last.max(last);
    }

    /// A store lacks this entry. Whether it had acknowledged it before it was asked: `before` is
    /// what [`Acknowledged::last`] returned then.
    pub(super) fn lacks(
        &self,
        place: StoreId,
        entry: Option<LogId>,
        before: Option<LogId>,
    ) -> bool {
        let set_back = entry.is_some() && entry <= before;
        if set_back && let Some(seen) = self.0.lock().get_mut(&place) {
            seen.set_back = true;
        }
        set_back
    }

    /// One of the stores that were set back.
    pub(super) fn set_back(&self) -> Option<StoreId> {
        self.0.lock().iter().find(|(_, seen)| seen.set_back).map(|(place, _)| *place)
    }

    /// Forgets a store that has left the Raft group, to rejoin or for good.
    pub(super) fn forget(&self, place: StoreId) {
        self.0.lock().remove(&place);
    }
}

#[cfg(test)]
mod tests {
    use super::Acknowledged;
    use crate::control::types::{LogId, Vote};
    use openraft::CommittedLeaderId;

    #[test]
    fn a_store_is_set_back_when_it_lacks_what_it_acknowledged() {
        let at = |index| Some(LogId::new(CommittedLeaderId::new(3, 1), index));
        let (vote, later, place) = (Vote::new_committed(3, 1), Vote::new_committed(5, 1), (2, 77));
        let all = Acknowledged::default();
        assert!(!all.lacks(place, at(9), all.last(place, &vote)), "it never had it");
        all.note(place, &vote, at(6));
        assert!(!all.lacks(place, at(9), all.last(place, &vote)));
        // It was asked for entry 6 before it acknowledged that, and answers late.
        assert!(!all.lacks(place, at(6), None));
        assert!(!all.lacks(place, at(6), all.last(place, &later)), "others led in between");
        assert_eq!(all.set_back(), None);
        assert!(all.lacks(place, at(6), all.last(place, &vote)));
        assert_eq!(all.set_back(), Some(place));
        all.forget(place);
        assert_eq!((all.set_back(), all.last(place, &vote)), (None, None));
    }
}
