//! Two clusters, the links between them, their clients and their faults.

use super::Bug;
use super::checks::{Checks, Violation};
use super::group::{Effect, KEYS, NEVER, SimulatedGroup, encode, live};
use super::operators::{Attempt, Proposal};
use super::restore::Backup;
use crate::control::HistoryId;
use crate::record::select::Selection;
use crate::record::{Epoch, GroupTime, Seq};
use crate::slot::Group;
use crate::standby::{
    Head, Held, Next, Pairing, Role, Side, Step, Subscription, Succession, Upstream,
};
use crate::sync_simulation::Random;
use std::collections::VecDeque;

pub(super) const GROUPS: usize = 2;
const STEPS: u64 = 3000;

pub(super) struct Cluster {
    /// The states that its Raft group has committed.
    pub(super) states: Vec<Side>,
    pub(super) groups: [SimulatedGroup; GROUPS],
    /// The subscription of each group to the other cluster.
    links: [Option<Link>; GROUPS],
    /// The groups whose last record did not fit.
    is_full: [bool; GROUPS],
}

struct Link {
    /// The standby's epoch and state when it subscribed.
    epoch: Epoch,
    side: Side,
    /// `None` once the source has ended it.
    subscription: Option<Subscription>,
    /// Steps with their payloads, the origin of the source's data, and when they were sent.
    in_flight: VecDeque<(Step, Vec<u8>, u64, u64)>,
}

pub(super) struct World {
    pub(super) random: Random,
    pub(super) bug: Option<Bug>,
    pub(super) now: u64,
    pub(super) clusters: [Cluster; 2],
    pub(super) proposals: Vec<Proposal>,
    pub(super) switchover: Option<Attempt>,
    pub(super) checks: Checks,
    /// The cluster, if any, whose polls of the other one fail, for example at the login.
    pub(super) locked_out: Option<usize>,
    /// One in this many steps is a fault.
    fault_interval: u64,
    /// Whether records are sent before the replica has them, as when a learner is promoted.
    pub(super) sends_unreplicated: bool,
    /// Whether logs get IDs. Without them, only the time of the last record reveals a restore.
    has_log_ids: bool,
    /// Whether the standby reports the time of its last record. Without it, as with a wrong clock,
    /// only the IDs of logs reveal a restore.
    reports_time: bool,
    /// Whether the faults include restores.
    has_backups: bool,
    pub(super) backup: Option<Backup>,
    /// No request of a standby is served before this time.
    pub(super) link_down_until: u64,
    backlog_bytes: u64,
    pub(super) switchovers: u64,
    pub(super) promotions: u64,
    pub(super) failures: u64,
    pub(super) copies: u64,
    pub(super) restores: u64,
}

impl Link {
    /// Whether the standby still applies what arrives. It does not after a failover or a promotion.
    fn is_current(&self, epoch: Epoch, side: &Side) -> bool {
        self.epoch == epoch && self.side.pairing == side.pairing
    }
}

impl Cluster {
    fn new(history: u64, origin: u64, backlog_bytes: u64) -> Cluster {
        let history = HistoryId::from_random(history);
        let group = |index| Group::new(index as u16).unwrap();
        let mut groups =
            std::array::from_fn(|index| SimulatedGroup::new(group(index), origin, backlog_bytes));
        groups.iter_mut().for_each(|group: &mut SimulatedGroup| group.begin_epoch(Epoch(1)));
        let states = vec![Side { history, pairing: Pairing::default(), losses: 0 }];
        Cluster { states, groups, links: Default::default(), is_full: [false; GROUPS] }
    }

    pub(super) fn latest(&self) -> Side {
        self.states[self.states.len() - 1]
    }

    pub(super) fn close_links(&mut self) {
        self.links = Default::default();
    }

    pub(super) fn has_diverged(&self) -> bool {
        self.groups.iter().any(|group| group.primary.data.upstream.is_diverged())
    }

    /// The state that a group's primary obeys.
    pub(super) fn seen_by(&self, group: usize) -> Side {
        self.states[self.groups[group].applied]
    }
}

impl World {
    pub(super) fn new(seed: u64, bug: Option<Bug>) -> World {
        let mut random = Random(seed);
        let backlog_bytes = [600, 3000, 100_000][random.below(3) as usize];
        World {
            fault_interval: [10, 40, 200][random.below(3) as usize],
            sends_unreplicated: random.one_in(3),
            locked_out: Some(random.below(4) as usize).filter(|cluster| *cluster < 2),
            has_log_ids: !seed.is_multiple_of(5),
            reports_time: seed % 5 != 4,
            has_backups: seed % 5 > 2,
            backup: None,
            link_down_until: 0,
            random,
            bug,
            now: 1,
            clusters: [10, 20].map(|history| Cluster::new(history, 0, backlog_bytes)),
            proposals: Vec::new(),
            switchover: None,
            checks: Checks::new(),
            backlog_bytes,
            switchovers: 0,
            promotions: 0,
            failures: 0,
            copies: 0,
            restores: 0,
        }
    }

    pub(super) fn run(&mut self) -> Result<(), Violation> {
        (0..2).for_each(|cluster| (0..GROUPS).for_each(|group| self.remember(cluster, group)));
        self.follow(1);
        self.commit_all();
        for _ in 0..STEPS {
            self.now += 1;
            let (cluster, group) = (self.pick(2), self.pick(GROUPS));
            match self.random.one_in(self.fault_interval) {
                true => self.fail(cluster, group),
                false => self.step(cluster, group)?,
            }
            self.checks.check(&self.clusters, self.now)?;
        }
        self.converge()
    }

    pub(super) fn pick(&mut self, count: usize) -> usize {
        self.random.below(count as u64) as usize
    }

    fn step(&mut self, cluster: usize, group: usize) -> Result<(), Violation> {
        match self.random.below(32) {
            0..2 => self.write(cluster, group)?,
            2..6 => {
                (0..=self.pick(3)).for_each(|_| _ = self.clusters[cluster].groups[group].collect())
            }
            6..10 => (0..=self.pick(3))
                .for_each(|_| _ = self.clusters[cluster].groups[group].replicate()),
            10..12 => self.catch_up(cluster, group),
            12..17 if self.now < self.link_down_until => {}
            12..17 => self.serve(cluster, group)?,
            17..23 => self.receive(cluster, group)?,
            23 => self.expire(cluster, group),
            24 if self.random.one_in(12) => self.evict(cluster, group),
            25 if self.random.one_in(8) => {
                let own = &mut self.clusters[cluster].groups[group];
                own.saved = own.replica.data;
            }
            _ => self.operate(cluster)?,
        }
        Ok(())
    }

    fn fail(&mut self, cluster: usize, group: usize) {
        self.failures += 1;
        if self.has_backups && self.random.one_in(3) {
            return self.back_up_or_restore(cluster);
        }
        let own = &mut self.clusters[cluster];
        let epoch = Epoch(own.groups[group].primary.data.position.epoch.0 + 1);
        match self.random.below(100) {
            0..30 => return (own.links[group], own.is_full[group]) = (None, self.random.one_in(2)),
            30..93 => own.groups[group].lose_primary(self.random.one_in(4)),
            93..97 => {
                own.groups[group].roll_back();
                own.groups[group].continuous_since = epoch;
                self.checks.note_rollback(own.latest().history, group, &own.groups[group].saved);
            }
            97..99 => {
                let (origin, latest) = (self.checks.note_loss(Some(group)), own.latest());
                own.states.push(Side { losses: latest.losses + 1, ..latest });
                own.groups[group] =
                    SimulatedGroup::new(own.groups[group].group, origin, self.backlog_bytes);
                (own.groups[group].emptied, own.groups[group].continuous_since) = (epoch, epoch);
            }
            _ => {
                let origin = self.checks.note_loss(None);
                *own = Cluster::new(self.random.next(), origin, self.backlog_bytes);
                self.proposals.retain(|proposal| proposal.cluster != cluster);
                self.switchover = None;
                return (0..GROUPS).for_each(|group| self.remember(cluster, group));
            }
        }
        self.lead(cluster, group, epoch);
    }

    /// The group's new primary begins an epoch.
    pub(super) fn lead(&mut self, cluster: usize, group: usize, epoch: Epoch) {
        let own = &mut self.clusters[cluster].groups[group];
        let (last, continuous_since) = (own.primary.data.position.epoch, own.continuous_since);
        own.begin_epoch(epoch);
        self.remember(cluster, group);
        self.catch_up(cluster, group);
        // The simulated time never repeats, so it serves as the random number.
        let succession = Succession { continuous_since, random: self.now as u32 };
        let own = &self.clusters[cluster];
        let (upstream, pairing) = (own.groups[group].primary.data.upstream, own.latest().pairing);
        let renewed = upstream.with_new_log_id(&pairing, last, succession);
        if let Some(upstream) = renewed.filter(|_| self.has_log_ids) {
            self.log((cluster, group), Vec::new(), upstream, 0);
            if self.bug != Some(Bug::LogIdInLaterFrame) {
                self.clusters[cluster].groups[group].join_records();
            }
        }
    }

    fn log(&mut self, at: (usize, usize), payload: Vec<u8>, upstream: Upstream, time: u64) {
        self.clusters[at.0].groups[at.1].log(payload, upstream, GroupTime(time));
        self.remember(at.0, at.1);
    }

    fn remember(&mut self, cluster: usize, group: usize) {
        let cluster = &self.clusters[cluster];
        let data = &cluster.groups[group].primary.data;
        self.checks.remember(cluster.latest().history, group, data, self.now);
    }

    /// The primary applies the rest of its cluster's Raft log.
    fn catch_up(&mut self, cluster: usize, group: usize) {
        let own = &mut self.clusters[cluster];
        own.groups[group].applied = own.states.len() - 1;
        let (data, pairing) = (own.groups[group].primary.data, own.latest().pairing);
        let settled = data.upstream.settle(&pairing, own.groups[group].group, data.next_position());
        if let Some(settlement) = settled {
            let payload = encode(settlement.flushes.then_some(Effect::Flush).as_slice());
            let time = settlement.upstream.seal.map_or(0, |_| self.now);
            self.log((cluster, group), payload, settlement.upstream, time);
        }
    }

    fn write(&mut self, cluster: usize, group: usize) -> Result<(), Violation> {
        if self.clusters[cluster].seen_by(group).pairing.role != Role::Active {
            return Ok(());
        }
        self.checks.check_single_writer(&self.clusters[1 - cluster])?;
        let data = self.clusters[cluster].groups[group].primary.data;
        let (key, value) = (1 + self.pick(KEYS - 1), self.random.next());
        let effect = match (live(data.items, self.now)[key], self.random.below(12)) {
            (_, 0) if self.random.one_in(4) => Some(Effect::Flush),
            (None, 1..5) => None,
            (Some(_), 1..3) => Some(Effect::Delete(key)),
            (Some(_), 3..6) => Some(Effect::Persist(key)),
            (Some(_), 6..10) => Some(Effect::Append(key, value)),
            (_, 10) => Some(Effect::Set(key, (value, NEVER))),
            _ => Some(Effect::Set(key, (value, self.now + self.random.below(300)))),
        };
        let count = Effect::Set(0, (data.writes() + 1, NEVER));
        let effects: Vec<Effect> = effect.into_iter().chain([count]).collect();
        self.log((cluster, group), encode(&effects), data.upstream, self.now);
        Ok(())
    }

    fn expire(&mut self, cluster: usize, group: usize) {
        let is_active = self.clusters[cluster].seen_by(group).pairing.role == Role::Active;
        let own = &mut self.clusters[cluster].groups[group];
        let obeys_clock = is_active || self.bug == Some(Bug::LocalExpiry);
        own.primary.data.expire(if obeys_clock { self.now } else { own.primary.data.time.0 });
        own.replica.data.expire(own.replica.data.time.0);
    }

    fn evict(&mut self, cluster: usize, group: usize) {
        let key = 1 + self.pick(KEYS - 1);
        let own = &self.clusters[cluster];
        let mut upstream = own.groups[group].primary.data.upstream;
        let is_active = own.seen_by(group).pairing.role == Role::Active;
        upstream.is_partial |= !is_active && self.bug != Some(Bug::UnmarkedEviction);
        let time = if is_active { self.now } else { 0 };
        self.log((cluster, group), encode(&[Effect::Delete(key)]), upstream, time);
    }

    /// The other cluster answers a request of this one, which subscribes first if necessary.
    fn serve(&mut self, standby: usize, group: usize) -> Result<(), Violation> {
        let [first, second] = &mut self.clusters;
        let (own, source) = if standby == 0 { (first, second) } else { (second, first) };
        let (side, data) = (own.seen_by(group), own.groups[group].primary.data);
        if own.links[group].is_none()
            && side.pairing.role == Role::Standby
            && let Some(cursor) = data.upstream.request(&side.pairing)
        {
            let prefers_copy = std::mem::take(&mut own.is_full[group]);
            let time = if self.reports_time { data.time } else { GroupTime(u64::MAX) };
            let held = Held { time, is_empty: !data.has_keys(), prefers_copy };
            let subscription = Some(Subscription::new(cursor, Some(held)));
            let (epoch, in_flight) = (data.position.epoch, VecDeque::new());
            own.links[group] = Some(Link { epoch, side, subscription, in_flight });
        }
        let Some(link) = &mut own.links[group] else { return Ok(()) };
        let is_current = link.is_current(data.position.epoch, &side);
        let (seen, served) = (source.seen_by(group), &source.groups[group]);
        link.subscription.take_if(|_| seen.check_source_of(&link.side).is_err());
        let Some(subscription) = &mut link.subscription else { return Ok(()) };
        let (data, replica) = (served.primary.data, served.replica.data.position);
        let head = Head {
            group: served.group,
            position: data.position,
            upstream: data.upstream,
            replicated: if self.sends_unreplicated { Seq(u64::MAX) } else { replica.seq },
            continuous_since: served.continuous_since,
            is_empty: !data.has_keys(),
            recreated: served.emptied,
            is_recreation_accepted: seen.losses <= link.side.pairing.accepted_losses,
            link: seen.pairing.link,
            switchover: seen.pairing.role.switchover(),
        };
        let mut payload = Selection::default();
        let is_first = link.in_flight.is_empty();
        let mut send =
            |step, payload| link.in_flight.push_back((step, payload, data.origin, self.now));
        match subscription.poll(&head, &served.primary.backlog, &mut payload) {
            Next::Send(Step::Diverged) => {
                if is_current && !self.checks.has_seen_loss() && !self.sends_unreplicated {
                    return Err("the standby has diverged after an ordinary failover");
                }
                if is_first && is_current && !self.sends_unreplicated {
                    let kept = &own.groups[group].primary.data;
                    self.checks.check_diverged(kept, (&link.side, &seen), &head)?;
                }
                send(Step::Diverged, Vec::new());
                link.subscription = None;
            }
            Next::Send(step) => send(step, payload.bytes),
            Next::Copy => {
                let kept = &own.groups[group].primary.data;
                if is_first && is_current {
                    self.checks.check_replaced(kept, (&link.side, &seen), &head)?;
                }
                send(Step::CopyBegin, Vec::new());
                for (key, item) in data.items.into_iter().enumerate() {
                    item.inspect(|item| send(Step::CopyPart, encode(&[Effect::Set(key, *item)])));
                }
                *subscription = Subscription::after_copy(data.position, data.time);
                self.copies += 1;
            }
            Next::Current | Next::Behind(_) => {}
        }
        Ok(())
    }

    /// A standby's primary applies the next step that has arrived.
    fn receive(&mut self, cluster: usize, group: usize) -> Result<(), Violation> {
        let own = &mut self.clusters[cluster];
        let (side, data) = (own.seen_by(group), own.groups[group].primary.data);
        let Some(link) = &mut own.links[group] else { return Ok(()) };
        let is_current = link.is_current(data.position.epoch, &side);
        let Some((step, payload, origin, sent_at)) =
            link.in_flight.pop_front().filter(|_| is_current)
        else {
            own.links[group].take_if(|link| !is_current || link.subscription.is_none());
            return Ok(());
        };
        let origin = if step == Step::Diverged { data.origin } else { origin };
        self.checks.check_kept(&data, origin)?;
        let upstream = data.upstream.after(&side.pairing, step, data.next_position());
        let upstream = upstream.ok_or("a step does not follow the one before")?;
        own.groups[group].primary.data.origin = origin;
        own.groups[group].primary.data.sent_at = sent_at;
        let mut payload = if step == Step::CopyBegin { encode(&[Effect::Flush]) } else { payload };
        if self.bug == Some(Bug::PositionLoggedSeparately) && !payload.is_empty() {
            self.log((cluster, group), std::mem::take(&mut payload), data.upstream, 0);
        }
        self.log((cluster, group), payload, upstream, step.time().0);
        Ok(())
    }

    /// Delivers everything, without faults or writes.
    pub(super) fn drain(&mut self) -> Result<(), Violation> {
        self.clusters.iter_mut().for_each(Cluster::close_links);
        for round in 0..20 * 2 * GROUPS {
            let (cluster, group) = (round % 2, round / 2 % GROUPS);
            self.catch_up(cluster, group);
            let own = &mut self.clusters[cluster].groups[group];
            while own.collect() || own.replicate() {}
            self.serve(cluster, group)?;
            self.receive(cluster, group)?;
            self.checks.check(&self.clusters, self.now)?;
        }
        Ok(())
    }
}
