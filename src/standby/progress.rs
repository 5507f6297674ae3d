//! How far each group that a node leads has come: on a standby by what it has applied, and on the
//! active cluster by what it has sent. Pure.

use cluster::group_set::GroupSet;
use cluster::slot::Group;
use cluster::standby::{Cursor, Pairing, Role, Upstream};
use cluster::time::Millis;
use crabcache_common::metrics::{StandbyFacts, StandbyGroups};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug)]
struct GroupProgress {
    /// The lag that the group had at `measured`.
    lag_ms: u64,
    measured: Millis,
    upstream: Option<Upstream>,
    is_full: bool,
}

/// The progress of all groups of a node.
#[derive(Debug, Default)]
pub(super) struct Progress {
    groups: BTreeMap<Group, GroupProgress>,
    /// The last error of each link that is down, by its address.
    pub(super) errors: BTreeMap<String, String>,
    pub(super) copies: u64,
}

impl GroupProgress {
    fn lag_ms(&self, now: Millis) -> u64 {
        self.lag_ms.saturating_add(now.since(self.measured))
    }
}

impl Progress {
    /// Forgets the groups, because the cluster has another link or role.
    pub(super) fn restart(&mut self) {
        *self = Progress { copies: self.copies, ..Progress::default() };
    }

    /// Follows the groups that the node leads. A new one has used the same network as the others,
    /// so it starts with their least lag, or without others with `first_lag_ms`.
    pub(super) fn track(&mut self, led: &GroupSet, first_lag_ms: u64, now: Millis) {
        let lag_ms = self.groups.values().map(|it| it.lag_ms(now)).min().unwrap_or(first_lag_ms);
        self.groups.retain(|group, _| led.contains(*group));
        let new = GroupProgress { lag_ms, measured: now, upstream: None, is_full: false };
        led.iter().for_each(|group| _ = self.groups.entry(group).or_insert(new));
    }

    /// Notes that at this time the group lacked only writes younger than `lag_ms`.
    pub(super) fn advance(&mut self, group: Group, measured: Millis, lag_ms: u64) {
        if let Some(own) = self.groups.get_mut(&group).filter(|it| lag_ms <= it.lag_ms(measured)) {
            (own.lag_ms, own.measured) = (lag_ms, measured);
        }
    }

    pub(super) fn set_upstream(&mut self, group: Group, upstream: Upstream) {
        self.groups.entry(group).and_modify(|own| own.upstream = Some(upstream));
    }

    pub(super) fn set_full(&mut self, group: Group, is_full: bool) {
        self.groups.entry(group).and_modify(|own| own.is_full = is_full);
    }

    /// Whether any group has not yet learned how it continues after the switchover with this ID.
    pub(super) fn is_resuming(&self, link: u64) -> bool {
        let mut upstreams = self.groups.values().filter_map(|own| own.upstream);
        upstreams.any(|upstream| matches!(upstream.cursor(link), Cursor::AfterSeal(_)))
    }

    /// The node's report, without what concerns the backlog or the peer.
    pub(super) fn facts(&mut self, led: &GroupSet, pairing: &Pairing, now: Millis) -> StandbyFacts {
        if pairing.role.is_source() {
            self.track(led, 0, now);
        }
        let mut groups = StandbyGroups::default();
        for group in led.iter().filter(|_| pairing.role == Role::Standby) {
            let own = self.groups.get(&group);
            let upstream = own.and_then(|own| own.upstream);
            groups.partial += u32::from(upstream.is_some_and(|upstream| upstream.is_partial));
            *match own {
                _ if upstream.is_some_and(|upstream| upstream.is_diverged()) => {
                    &mut groups.diverged
                }
                Some(own) if own.is_full => &mut groups.full,
                _ => match upstream.map(|upstream| upstream.cursor(pairing.link)) {
                    Some(Cursor::After(_)) => &mut groups.following,
                    // After a switchover, a group may still be waiting for its turn to be copied.
                    Some(Cursor::Start | Cursor::AfterSeal(_)) | None => &mut groups.copying,
                },
            } += 1;
        }
        StandbyFacts {
            role: pairing.role.name().into(),
            term: pairing.term,
            is_paired: pairing.peer.is_some(),
            groups,
            lag_ms: self.groups.values().map(|own| own.lag_ms(now)).max().unwrap_or(0),
            copies: self.copies,
            error: self.errors.values().next().cloned(),
            ..StandbyFacts::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Group, GroupSet, Millis, Pairing, Progress, Role};

    #[test]
    fn lag_is_that_of_the_slowest_group_and_survives_a_failover() {
        let groups: Vec<Group> = Group::all().take(3).collect();
        let led = |count: usize| groups[..count].iter().copied().collect::<GroupSet>();
        let (mut progress, pairing) =
            (Progress::default(), Pairing { role: Role::Standby, ..Pairing::default() });
        progress.track(&led(2), 5000, Millis(100));
        progress.advance(groups[0], Millis(200), 0);
        assert_eq!(progress.facts(&led(2), &pairing, Millis(300)).lag_ms, 5200);
        progress.advance(groups[1], Millis(200), 50);
        progress.advance(groups[1], Millis(250), u64::MAX);
        assert_eq!(progress.facts(&led(2), &pairing, Millis(300)).lag_ms, 150);
        // The link is down when the node takes over a group.
        progress.track(&led(3), 0, Millis(9000));
        progress.advance(groups[0], Millis(9000), 0);
        progress.advance(groups[1], Millis(9000), 0);
        assert_eq!(progress.facts(&led(3), &pairing, Millis(9000)).lag_ms, 8800);
    }
}
