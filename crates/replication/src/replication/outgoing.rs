//! Paces the resyncs that this node sends. Writers are slowed while the changes of a group pile up
//! behind one, so that it ends however fast they write.

use super::pace::{Conditions, Urgency};
use super::{Core, Driver, Host, ResyncId, Task};
use cluster::node::NodeId;
use cluster::replication::{Input, PRESSED_MS_MAX, Pressure, RECEIVER_BYTES_PER_MS_MIN};
use cluster::time::Millis;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A resync that this node is sending.
#[derive(Default)]
pub(super) struct Outgoing {
    /// The size of the changes that wait for the next step of its walk. The engine updates it.
    pub(super) waiting_bytes: Arc<AtomicUsize>,
    pressure: Pressure,
    /// Bytes sent since `pressure` was last reset.
    sent_bytes: u64,
    /// Whether the walk has ended. Later changes wait in the backlog.
    pub(super) is_walked: bool,
    /// Whether writers have had to wait for it. It is then no longer paced for their sake.
    has_delayed: bool,
}

impl Outgoing {
    /// Notes that more was sent. Writers keep waiting for a receiver that takes the least rate.
    fn sent(&mut self, bytes: usize) {
        self.sent_bytes += bytes as u64;
        if self.sent_bytes >= PRESSED_MS_MAX * RECEIVER_BYTES_PER_MS_MIN {
            (self.sent_bytes, self.pressure) = Default::default();
        }
    }

    /// The delay of writers for this resync, given the one for the backlog.
    fn delay_ms(&mut self, bytes_max: u64, backlog_delay_ms: u64, now: Millis) -> u64 {
        self.pressure.look(self.waiting_bytes.load(Ordering::Relaxed) as u64, bytes_max, 0, now);
        self.has_delayed |= self.pressure.delay_ms() > 0 || self.is_walked && backlog_delay_ms > 0;
        self.pressure.delay_ms()
    }

    /// Whether the receiver has held writers back for too long.
    pub(super) fn is_stalled(&self) -> bool {
        self.pressure.has_timed_out()
    }
}

impl<H: Host> Driver<H> {
    /// How long to wait before producing the next part of a resync.
    pub fn resync_wait_ns(&self, resync: ResyncId, now_ns: u64) -> u64 {
        if self.resyncs.get(&resync).is_some_and(|it| it.has_delayed) {
            return 0;
        }
        self.pace.wait_ns(now_ns, self.pace_conditions(resync))
    }

    /// Records the CPU time and size of a part that was sent.
    pub fn resync_spent(&mut self, resync: ResyncId, now_ns: u64, took_ns: u64, bytes: usize) {
        if let Some(outgoing) = self.resyncs.get_mut(&resync).filter(|it| it.has_delayed) {
            return outgoing.sent(bytes);
        }
        let conditions = self.pace_conditions(resync);
        self.pace.spent(now_ns, took_ns, bytes, conditions);
    }

    /// Ends a [`Task::SendResync`].
    pub fn resync_ended(&mut self, (to, group, id): ResyncId, is_sent: bool) {
        if self.resyncs.remove(&(to, group, id)).is_none() {
            return;
        }
        if is_sent {
            self.unsent.remove(group);
        } else {
            self.unsent.insert(group);
            self.handle(Input::ResyncFailed(to, group, id));
        }
        self.pump();
    }

    /// What determines the pace of a resync now. A node that is shutting down has no limit, since
    /// data that it has not sent in time may be lost.
    fn pace_conditions(&self, resync: ResyncId) -> Conditions {
        let world = self.world.as_ref().filter(|_| !self.leaving);
        Conditions {
            rate: world.map_or(0, |world| world.state.settings.resync_bytes_per_second),
            traffic: (self.options.traffic)(),
            urgency: self.urgency(resync),
        }
    }

    /// A resync is urgent for a pinned database without another replica, which is lost if this node
    /// fails first, and for one whose last resync failed, because its writes may outpace a slow
    /// copy for ever. It is also urgent for a synchronous group that cannot serve meanwhile.
    fn urgency(&self, (to, group, _): ResyncId) -> Urgency {
        let Some(world) = &self.world else { return Urgency::Move };
        let in_sync = world.state.group(group).in_sync.iter();
        let others = in_sync.filter(|member| **member != world.me && member.node != to).count();
        if world.state.is_sync(group) && self.host.commit(group).lease <= self.host.now()
            || group.is_pinned() && (others == 0 || self.unsent.contains(group))
        {
            Urgency::Urgent
        } else if others + 1 < world.state.settings.factor_of(group.database()) {
            Urgency::Repair
        } else {
            Urgency::Move
        }
    }

    /// Ends the selected outgoing resyncs, so that they are tried again later.
    pub(super) fn fail_resyncs(&mut self, fails: impl Fn(NodeId, &Outgoing) -> bool) {
        let failed: Vec<_> = self.resyncs.extract_if(.., |(to, ..), it| fails(*to, it)).collect();
        for ((to, group, id), _) in failed {
            self.tasks.push_back(Task::CancelResync((to, group, id)));
            self.handle(Input::ResyncFailed(to, group, id));
        }
    }

    /// Publishes the write delay caused by lagging replicas, if it has changed.
    pub(super) fn publish_delay(&mut self) {
        let (mut state, bytes_max) = (self.host.lock(), self.options.resync_bytes);
        let of_backlog = state.core.as_ref().map_or(0, Core::delay_ms);
        let of_resync = |it: &mut Outgoing| it.delay_ms(bytes_max, of_backlog, self.host.now());
        state.resync_delay_ms = self.resyncs.values_mut().map(of_resync).max().unwrap_or(0);
        state.publish_delay();
    }
}
