//! Counts replicas of writes for WAIT: on this node, and through the data plane for groups that
//! other nodes lead. Knows no client.
//!
//! ```text
//! call     groups (16 × u64) | copies wanted u32 | longest wait in ms u32 | pinned groups u64
//! answer   copies u32, of the group that has the fewest
//! ```

use super::call_thread::CallThread;
use super::group_memory::{ceiling, told};
use super::handovers;
use super::shares::{self, Shares};
use super::vote::{self, Vote};
use crate::limits::scale::LAG_SLOWDOWN;
use crate::limits::{
    ANNOUNCED_NODES_MAX, FAREWELL_MS_MAX, HANDOVER_DECIDED_MS_MAX, HANDOVER_LOOK_MS,
    HANDOVER_MS_MAX, LAG_HEARD_MS_MAX, LAG_REPEATS, LAG_TELL_MS, LEASE_LOOK_MS, LEAVE_CUT_OFF_MS,
    VOTE_MS_MAX, WAIT_ASK_MS_MAX, WAIT_REASK_MS, WAIT_STEP_MS,
};
use crate::replication::{Leave, Replicator};
use crate::worker::{Copies, Shared};
use bytes::{Buf, Bytes};
use cluster::call::CallKind;
use cluster::control::{ControlCommand, GroupConfig};
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use cluster::record::Seq;
use cluster::replication::{Lag, Shortage};
use cluster::slot::Group;
use cluster::time::Millis;
use crabcache_common::clock;
use crabcache_control::control::Control;
use crabcache_control::peer::{Answer, Endpoint};
use crabcache_engine::engine::{Engine, StatsReader};
use crabcache_replication::replication::Followers;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::sleep;

/// This node's view of replicas, and its means of querying other nodes.
#[derive(Clone)]
pub(super) struct Known {
    pub(super) shared: Arc<Shared>,
    pub(super) followers: Arc<Followers>,
    pub(super) heard: Arc<Heard>,
    pub(super) endpoint: Endpoint,
    pub(super) leave: Leave,
    control: Arc<Control>,
    /// Whether this node's vote may be lost when it ends.
    may_lose_vote: bool,
    /// Whether this node was asked to shut down.
    pub(super) leaving: Arc<AtomicBool>,
    /// Whether the handover before its shutdown has timed out.
    is_overdue: Arc<AtomicBool>,
    /// See [`super::returned`].
    pub(super) settled: Arc<AtomicBool>,
    reported: Arc<Mutex<LastReport>>,
    calls: Arc<CallThread>,
}

/// Other nodes' reports on the replicas of the groups that they lead, with their times.
#[derive(Debug, Default)]
pub(super) struct Heard(Mutex<BTreeMap<NodeId, Told>>);

/// Report of another node.
#[derive(Debug)]
struct Told {
    at_nanos: u64,
    /// Bytes that it can store per group.
    room: u64,
    lags: Vec<(NodeId, Lag)>,
    shares: Option<Shares>,
    /// How many eighths of its memory limit it can save by compression.
    saveable_eighths: u8,
}

impl Heard {
    /// Receives a report of another node.
    pub(super) fn take(&self, from: NodeId, mut body: Bytes) -> Answer {
        let Ok(room) = body.try_get_u64_le() else { return Box::pin(async { None }) };
        let mut lags = Vec::new();
        while let Some(one) = read(&mut body).filter(|_| lags.len() < ANNOUNCED_NODES_MAX) {
            lags.push(one);
        }
        let (at_nanos, shares) = (clock::monotonic_nanos(), Shares::read(&mut body));
        // The report of 0.1.2 ends here, and such a node does not compress.
        let saveable_eighths = body.try_get_u8().unwrap_or(0);
        self.0.lock().insert(from, Told { at_nanos, room, lags, shares, saveable_eighths });
        Box::pin(async { Some(Bytes::new()) })
    }

    /// A part of each recent report that has it.
    fn recent<T>(&self, part: impl Fn(&Told) -> Option<T>) -> BTreeMap<NodeId, T> {
        self.0.lock().iter().filter_map(|(node, told)| Some((*node, part(told)?))).collect()
    }

    /// Drops the reports that were not repeated in time.
    fn expire(&self, slowdown: u32) {
        let kept_nanos = LAG_HEARD_MS_MAX * u64::from(slowdown) * 1_000_000;
        let oldest = clock::monotonic_nanos().saturating_sub(kept_nanos);
        self.0.lock().retain(|_, told| told.at_nanos >= oldest);
    }
}

/// The last report of this node.
#[derive(Debug, Default)]
struct LastReport {
    body: Vec<u8>,
    held_back: u32,
}

impl LastReport {
    /// Whether to send this report: it says something new, or the last one is soon not valid.
    fn is_due(&mut self, body: &[u8], slowdown: u32) -> bool {
        self.held_back += 1;
        let is_due = self.body != body || self.held_back >= LAG_REPEATS * slowdown;
        if is_due {
            *self = LastReport { body: body.to_vec(), held_back: 0 };
        }
        is_due
    }
}

fn read(body: &mut Bytes) -> Option<(NodeId, Lag)> {
    let node = NodeId::new(body.try_get_u64_le().ok()?)?;
    let groups = body.try_get_u32_le().ok()?;
    let (records, ms) = (body.try_get_u64_le().ok()?, body.try_get_u64_le().ok()?);
    Some((node, Lag { groups, records, ms }))
}

impl Copies for Known {
    fn copies(&self, group: Group, seq: Seq) -> u32 {
        self.followers.copies(group, seq)
    }

    fn took(&self, groups: &GroupSet, since_nanos: u64) -> bool {
        self.followers.took(groups, since_nanos)
    }

    fn behind(&self) -> (u64, Vec<(NodeId, Lag)>) {
        let lags = self.followers.lags(Millis(clock::boot_millis()));
        (lags.records, lags.nodes)
    }

    fn unreplicated_ms(&self) -> u64 {
        self.followers.unreplicated_ms(Millis(clock::boot_millis()))
    }

    fn all_behind(&self) -> BTreeMap<NodeId, Lag> {
        let heard = self.heard.0.lock();
        let mut all: BTreeMap<NodeId, Lag> = BTreeMap::new();
        let own = self.followers.lags(Millis(clock::boot_millis())).nodes;
        for (node, lag) in heard.values().flat_map(|told| &told.lags).chain(&own) {
            let sum = all.entry(*node).or_default();
            sum.groups += lag.groups;
            sum.records = sum.records.saturating_add(lag.records);
            sum.ms = sum.ms.max(lag.ms);
        }
        all
    }

    fn elsewhere(
        &self,
        groups: GroupSet,
        wanted: u32,
        time: Duration,
    ) -> Pin<Box<dyn Future<Output = u32> + Send>> {
        let known = self.clone();
        Box::pin(async move { known.ask(&groups, wanted, time).await })
    }

    fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Acquire)
    }

    fn stay(&self) {
        self.leaving.store(false, Ordering::Release);
        self.is_overdue.store(false, Ordering::Release);
        self.leave.stay();
        self.tell_end(false);
    }

    fn shortage(&self) -> Option<Shortage> {
        self.followers.shortage()
    }

    fn is_settled(&self) -> bool {
        self.settled.load(Ordering::Acquire)
    }

    fn leave(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let known = self.clone();
        Box::pin(async move {
            known.leaving.store(true, Ordering::Release);
            known.tell_end(true);
            tokio::select! {
                is_done = known.leave.hand_over(known.shared.status.settings().leave) => {
                    known.is_overdue.store(!is_done, Ordering::Release);
                }
                () = known.cut_off() => {
                    tracing::warn!("no quorum: stopping without handing over groups");
                }
            }
            let begun = clock::boot_millis();
            while known.is_telling(clock::boot_millis() - begun) {
                sleep(Duration::from_millis(HANDOVER_LOOK_MS)).await;
            }
            handovers::finish_calls(&known.shared, &known.endpoint, &known.calls).await;
            if known.may_lose_vote {
                known.leave_vote(&known.control).await;
            }
        })
    }
}

impl Known {
    pub(super) fn new(
        (control, may_lose_vote): (Arc<Control>, bool),
        shared: Arc<Shared>,
        followers: Arc<Followers>,
        heard: Arc<Heard>,
        replicator: &Replicator,
        calls: &Arc<CallThread>,
    ) -> Known {
        let (endpoint, leave) = (replicator.endpoint().clone(), replicator.leaver());
        let (leaving, is_overdue, settled, reported) = Default::default();
        let calls = calls.clone();
        Known {
            shared,
            followers,
            heard,
            endpoint,
            leave,
            control,
            may_lose_vote,
            leaving,
            is_overdue,
            settled,
            reported,
            calls,
        }
    }

    /// The number of groups with keys that only this node has, after its handover has timed out.
    pub(super) fn stranded_groups(&self) -> usize {
        let published = self.control.published();
        let is_overdue = self.is_overdue.load(Ordering::Acquire);
        let Some(me) = published.me.filter(|_| is_overdue) else { return 0 };
        let groups = published.state.groups_with_pinned();
        let only_here = groups.filter(|(_, config)| config.in_sync == [me]);
        only_here.filter(|(group, _)| !self.shared.engine.is_group_empty(*group)).count()
    }

    /// Announces to the other nodes whether this one is shutting down. A node that misses this
    /// waits in vain, for a bounded time, for this one to take replicas.
    fn tell_end(&self, ends: bool) {
        let Some(view) = self.shared.views.get() else { return };
        // The planner may run on this node.
        self.control.set_ending(view.me(), ends);
        let members = view.state().nodes.iter().filter(|(_, node)| node.is_member());
        for node in members.map(|(id, _)| *id).filter(|id| *id != view.me() && view.is_up(*id)) {
            let (endpoint, body) = (self.endpoint.clone(), Bytes::from(vec![u8::from(ends)]));
            tokio::spawn(async move {
                let longest = Duration::from_millis(FAREWELL_MS_MAX);
                let _ = endpoint.call(node, CallKind::Farewell.number(), body, longest).await;
            });
        }
    }

    /// Returns when this node has had no lease for a while, since no handover can be decided then.
    /// A node whose state is only in memory waits for an election, if one is possible.
    async fn cut_off(&self) {
        let may_hand_over = || {
            let is_leased = self.shared.views.get().is_some_and(|view| view.is_leased());
            is_leased || self.may_lose_vote && self.control.hears_majority()
        };
        let mut since = clock::boot_millis();
        while clock::boot_millis() - since < LEAVE_CUT_OFF_MS {
            sleep(Duration::from_millis(LEASE_LOOK_MS)).await;
            if may_hand_over() {
                since = clock::boot_millis();
            }
        }
    }

    /// Waits, for a bounded time, until the Raft group can decide without this node, and has others
    /// vote instead where need be: all data in memory is lost with the last majority.
    async fn leave_vote(&self, control: &Control) {
        let begun = clock::boot_millis();
        let longest_ms = self.shared.status.settings().leave.as_millis();
        let may_wait = || {
            let ms = clock::boot_millis() - begun;
            ms < VOTE_MS_MAX || u128::from(ms) < longest_ms && control.hears_majority()
        };
        let mut accompanied = begun;
        while may_wait() {
            let next = vote::next(&control.published(), &control.ending());
            if next != Vote::Alone {
                accompanied = clock::boot_millis();
            }
            match next {
                Vote::Spared => return,
                Vote::Alone if clock::boot_millis() - accompanied >= VOTE_MS_MAX => return,
                Vote::Alone | Vote::Waits => {}
                Vote::Passes(voters) => {
                    if let Err(error) = control.propose(ControlCommand::Voters(voters)).await {
                        tracing::warn!(%error, "cannot transfer this node's Raft vote to another \
                            node yet");
                    }
                }
            }
            sleep(Duration::from_millis(LEASE_LOOK_MS)).await;
        }
        tracing::warn!("the cluster may lose its quorum when this node stops");
    }

    /// Whether clients have yet to learn the new primaries of groups that this node handed over in
    /// the last `ms` milliseconds. A handover that stays undecided for a while is assumed to have
    /// failed.
    fn is_telling(&self, ms: u64) -> bool {
        let Some(view) = self.shared.views.get() else { return false };
        let serves = |group| self.shared.engine.try_serves(group) == Some(true);
        match view.handovers().is_empty() {
            true => ms < HANDOVER_DECIDED_MS_MAX && !view.primary_of().iter().all(serves),
            false => ms < HANDOVER_MS_MAX,
        }
    }

    /// Memory per slot group on this node, beside its pinned databases and its state; everything if
    /// there is no limit.
    fn room(&self) -> u64 {
        let share = self.shared.engine.share_bytes(Database::SPREAD);
        let (Some(view), Some(share)) = (self.shared.views.get(), share) else { return u64::MAX };
        let keeps = |config: &GroupConfig| config.nodes().any(|node| node == view.me());
        let count = view.state().groups().filter(|(_, config)| keeps(config)).count() as u64;
        share.saturating_sub(self.shared.engine.state_bytes()) / count.max(1)
    }

    /// The value of `room` that is reported to other nodes.
    fn told_room(&self) -> u64 {
        let engine = &self.shared.engine;
        let used = || StatsReader::new(engine.clone()).used_bytes();
        engine.max_memory().map_or(u64::MAX, |max| told(self.room(), max, used()))
    }

    /// Limits the groups that this node leads to the memory of the nodes with their replicas.
    fn keep_to_room(&self) {
        let Some(view) = self.shared.views.get() else { return };
        let engine = &self.shared.engine;
        let shares = self.heard.recent(|told| Some((told.shares?, told.saveable_eighths)));
        shares::apply(engine, &view, &shares);
        let fitting = |told: &Told| {
            engine.fitting_elsewhere(Database::SPREAD, told.room, told.saveable_eighths)
        };
        let (own, rooms) = (self.room(), self.heard.recent(|told| Some(fitting(told))));
        let led = view.primary_of().iter().filter(|group| !group.is_pinned());
        let reports = led.map(|group| {
            let others = view.topology().holders(group).nodes().filter_map(|n| rooms.get(&n));
            others.copied().min().unwrap_or(own)
        });
        self.shared.engine.set_ceiling(ceiling(own, reports));
    }

    /// Reports the lag of this node's replicas and its memory to its partners and the leader.
    pub(super) fn tell(&self, leader: Option<NodeId>) {
        let is_large = self.shared.views.get().is_some_and(|view| view.state().is_large());
        let slowdown = if is_large { LAG_SLOWDOWN } else { 1 };
        self.heard.expire(slowdown);
        self.keep_to_room();
        super::huge_replicas::request_evictions(&self.shared, &self.endpoint);
        let lags = self.followers.lags(Millis(clock::boot_millis())).nodes;
        let mut body = self.told_room().to_le_bytes().to_vec();
        for (node, lag) in &lags {
            body.extend_from_slice(&node.number().to_le_bytes());
            body.extend_from_slice(&lag.groups.to_le_bytes());
            body.extend_from_slice(&lag.records.to_le_bytes());
            body.extend_from_slice(&lag.ms.to_le_bytes());
        }
        if let Some(shares) = Shares::of(&self.shared.engine) {
            body.extend_from_slice(&0_u64.to_le_bytes());
            shares.write(&mut body);
            body.push(self.shared.engine.saveable_eighths());
        }
        if !self.reported.lock().is_due(&body, slowdown) {
            return;
        }
        let (body, longest) = (Bytes::from(body), Duration::from_millis(LAG_TELL_MS));
        let partners = lags.iter().map(|(node, _)| *node);
        for node in partners.chain(leader.filter(|_| is_large)).collect::<BTreeSet<_>>() {
            let (endpoint, body) = (self.endpoint.clone(), body.clone());
            tokio::spawn(async move {
                // A lost report is followed by the next one.
                let _ = endpoint.call(node, CallKind::Lags.number(), body, longest).await;
            });
        }
    }

    /// Asks the current primaries until there are enough replicas.
    async fn ask(&self, groups: &GroupSet, wanted: u32, time: Duration) -> u32 {
        let until = clock::monotonic_nanos().saturating_add(nanos(time));
        loop {
            let mut fewest = u32::MAX;
            for (node, groups) in self.by_owner(groups) {
                let left = until.saturating_sub(clock::monotonic_nanos()) / 1_000_000;
                let ms = left.min(WAIT_ASK_MS_MAX);
                fewest = fewest.min(self.ask_one(node, &groups, wanted, ms).await);
            }
            if fewest >= wanted || clock::monotonic_nanos() >= until {
                return fewest;
            }
            sleep(Duration::from_millis(WAIT_REASK_MS)).await;
        }
    }

    fn by_owner(&self, groups: &GroupSet) -> BTreeMap<Option<NodeId>, GroupSet> {
        let view = self.shared.views.get();
        let mut owners: BTreeMap<Option<NodeId>, GroupSet> = BTreeMap::new();
        for group in groups.iter() {
            let owner = view.as_ref().and_then(|view| view.topology().owner(group));
            owners.entry(owner).or_default().insert(group);
        }
        owners
    }

    async fn ask_one(&self, node: Option<NodeId>, groups: &GroupSet, wanted: u32, ms: u64) -> u32 {
        let Some(node) = node else { return 0 };
        if self.shared.views.get().is_some_and(|view| view.me() == node) {
            return wait(&self.shared, &self.followers, groups, wanted, ms).await;
        }
        let (slots, pinned) = groups.words().split_at(GroupSet::SLOT_WORDS);
        let mut body: Vec<u8> = slots.iter().flat_map(|word| word.to_le_bytes()).collect();
        body.extend_from_slice(&wanted.to_le_bytes());
        body.extend_from_slice(&u32::try_from(ms).unwrap_or(u32::MAX).to_le_bytes());
        body.extend(pinned.iter().flat_map(|word| word.to_le_bytes()));
        let longest = Duration::from_millis(ms + WAIT_ASK_MS_MAX);
        match self.endpoint.call(node, CallKind::Replicas.number(), body.into(), longest).await {
            Ok(mut answer) => answer.try_get_u32_le().unwrap_or(0),
            Err(_) => 0,
        }
    }
}

/// Answers a call that counts replicas.
pub(super) fn answer(shared: Arc<Shared>, followers: Arc<Followers>, mut body: Bytes) -> Answer {
    Box::pin(async move {
        let mut words = [0; GroupSet::WORDS];
        for word in &mut words[..GroupSet::SLOT_WORDS] {
            *word = body.try_get_u64_le().ok()?;
        }
        let (wanted, ms) = (body.try_get_u32_le().ok()?, body.try_get_u32_le().ok()?);
        words[GroupSet::SLOT_WORDS] = body.try_get_u64_le().unwrap_or(0);
        let ms = u64::from(ms).min(WAIT_ASK_MS_MAX);
        let groups = GroupSet::from_words(words);
        let copies = wait(&shared, &followers, &groups, wanted, ms).await;
        Some(Bytes::copy_from_slice(&copies.to_le_bytes()))
    })
}

/// Waits for a limited time until this many nodes have all writes so far to groups that this node
/// leads. Groups that it does not lead count as having none.
async fn wait(
    shared: &Shared,
    followers: &Followers,
    groups: &GroupSet,
    wanted: u32,
    ms: u64,
) -> u32 {
    let until = clock::monotonic_nanos().saturating_add(nanos(Duration::from_millis(ms)));
    let Some(view) = shared.views.leased() else { return 0 };
    if groups.iter().any(|group| !view.primary_of().contains(group)) {
        return 0;
    }
    let Some(records) = last_records(&shared.engine, groups, until).await else { return 0 };
    shared.commits.hurry();
    loop {
        let round = shared.commits.rounds();
        let of_each = records.iter().map(|(group, seq)| followers.copies(*group, *seq));
        let copies = of_each.min().unwrap_or(0);
        if copies >= wanted || clock::monotonic_nanos() >= until {
            return copies;
        }
        shared.commits.round_until(round, until).await;
    }
}

/// The last log record of each group; `None` if a long command holds a shard until the deadline.
async fn last_records(
    engine: &Engine,
    groups: &GroupSet,
    until_nanos: u64,
) -> Option<Vec<(Group, Seq)>> {
    let mut records = Vec::new();
    for group in groups.iter() {
        loop {
            if let Some((_, seq)) = engine.try_log_position(group) {
                records.push((group, seq));
                break;
            }
            if clock::monotonic_nanos() >= until_nanos {
                return None;
            }
            sleep(Duration::from_millis(WAIT_STEP_MS)).await;
        }
    }
    Some(records)
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::LastReport;

    #[test]
    fn what_has_not_changed_is_repeated_now_and_then() {
        let mut last = LastReport::default();
        let due: Vec<bool> = [b"a", b"a", b"a", b"a", b"b", b"b"].map(|b| last.is_due(b, 1)).into();
        assert_eq!(due, [true, false, false, true, true, false]);
    }
}
