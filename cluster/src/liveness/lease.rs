//! The grants that make a lease. Knows no heartbeat.

use crate::node::{Member, NodeId};
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The lease grants that this node has received.
#[derive(Clone, Debug, Default)]
pub(crate) struct Grants {
    of: BTreeMap<NodeId, Grant>,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    by: Member,
    until: Millis,
    /// A longer grant from a node that had applied more of the control log. It counts only once
    /// this node has caught up, since the missing entries may depose it.
    ahead: Option<(Millis, u64)>,
}

impl Grants {
    /// Records a grant until `until` from `by`, which has applied the control log up to `index`.
    pub(crate) fn grant(&mut self, by: Member, until: Millis, index: u64, applied: u64) {
        let fresh = Grant { by, until: Millis(0), ahead: None };
        let grant = self.of.entry(by.node).or_insert(fresh);
        if grant.by.incarnation > by.incarnation {
            return;
        }
        if grant.by != by {
            *grant = fresh;
        }
        if index <= applied {
            grant.until = grant.until.max(until);
        } else if grant.ahead.is_none_or(|(longest, _)| longest < until) {
            grant.ahead = Some((until, index));
        }
    }

    /// Activates the grants that waited for this node to apply the control log up to `index`.
    pub(crate) fn applied(&mut self, index: u64) {
        for grant in self.of.values_mut() {
            if let Some((until, _)) = grant.ahead.take_if(|(_, ahead)| *ahead <= index) {
                grant.until = grant.until.max(until);
            }
        }
    }

    /// The end of this member's grant; `Millis(0)` without one.
    pub(crate) fn of(&self, member: Member) -> Millis {
        let grant = self.of.get(&member.node).filter(|grant| grant.by == member);
        grant.map_or(Millis(0), |grant| grant.until)
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(Member) -> bool) {
        self.of.retain(|_, grant| keep(grant.by));
    }

    /// The time until which a majority of the voters, which may include `me`, grants the lease.
    pub(crate) fn until(&self, me: NodeId, voters: &BTreeSet<NodeId>) -> Millis {
        let of = |voter: &NodeId| match self.of.get(voter) {
            _ if *voter == me => Millis(u64::MAX),
            Some(grant) => grant.until,
            None => Millis(0),
        };
        let mut longest_first: Vec<Millis> = voters.iter().map(of).collect();
        longest_first.sort_unstable_by(|a, b| b.cmp(a));
        longest_first.get(voters.len() / 2).copied().unwrap_or(Millis(0))
    }
}
