//! The primary's side of replication: which records each replica is sent, and when it gets a resync
//! instead. Configuration changes are in `planned`.

use super::led::{Led, Link, LinkState};
use super::{
    Commit, Output, Piece, RESYNC_DONE_MS_MAX, RESYNCS_MAX, Replication, SILENCE_MS_MAX, TICK_MS,
};
use crate::control::{GroupConfig, Position};
use crate::message::{Acked, Have};
use crate::mutant::Mutant;
use crate::node::NodeId;
use crate::record::{Epoch, Seq};
use crate::slot::{GROUPS_WITH_PINNED, Group};
use crate::time::Millis;

/// Backpressure is updated whenever `1 / LOOK_PART` of the backlog's capacity has been logged.
const LOOK_PART: u64 = 16;

impl<P: Piece> Replication<P> {
    /// Adds a new piece of the log. None of its records may have been passed in before.
    pub fn logged(&mut self, piece: P, now: Millis) {
        self.logged_since(piece, now, now);
    }

    /// Like [`Replication::logged`], for records whose lag counts from when they were `executed`.
    pub fn logged_since(&mut self, piece: P, executed: Millis, now: Millis) {
        for mark in piece.marks() {
            let Some(led) = self.led.get_mut(mark.group) else { continue };
            for node in led.holders() {
                let Some(peer) = self.peers.get_mut(&node) else { continue };
                let Some(link) = peer.link(mark.group) else { continue };
                let Some(acked) = link.state.acked() else { continue };
                if acked == led.last {
                    link.well = now;
                }
                peer.cursors.include(mark.group, self.backlog.end());
            }
            led.last = led.last.max(mark.last);
            self.restless.insert(mark.group);
            if led.in_sync.len() == 1 {
                self.advancing.insert(mark.group);
            }
        }
        self.looked_bytes += piece.bytes() as u64;
        if self.times.back().is_none_or(|(_, at)| executed < *at || executed.since(*at) >= TICK_MS)
        {
            self.times.push_back((self.backlog.end(), executed));
        }
        let is_needed = |group: Group| {
            self.led.get(group).is_some()
                || self.sync_groups.contains(group)
                || self.groups[index(group)].has_siblings
        };
        self.backlog.push_needed(piece, is_needed);
        self.drop_acked();
        self.backlog.trim();
        let oldest = self.backlog.next_from(0).map_or(self.backlog.end(), |(number, _)| number);
        while self.times.get(1).is_some_and(|(number, _)| *number <= oldest) {
            self.times.pop_front();
        }
        if self.looked_bytes >= self.backlog.bytes_max() / LOOK_PART {
            self.press(now);
        }
    }

    /// Limits the backlog to `bytes` while all replicas keep up. Acknowledged records serve only a
    /// replica that loses them in a crash.
    pub fn keep_acked(&mut self, bytes: u64) {
        self.acked_bytes_max = bytes;
    }

    /// Frees the oldest pieces that no replica needs, beyond [`Replication::keep_acked`].
    pub(super) fn drop_acked(&mut self) {
        while self.backlog.bytes() > self.acked_bytes_max
            && self.backlog.get(self.backlog.start()).is_some_and(|piece| self.is_acked(piece))
        {
            self.backlog.drop_oldest();
        }
    }

    /// Whether all replicas have acknowledged all records of a piece.
    fn is_acked(&self, piece: &P) -> bool {
        piece.marks().iter().all(|mark| {
            let Some(led) = self.led.get(mark.group) else {
                return mark.last <= self.reserved_after(mark.group);
            };
            led.holders().filter(|node| *node != self.me.node).all(|node| {
                let link = self.peers.get(&node).and_then(|peer| peer.links.get(index(mark.group)));
                link.and_then(|link| link.state.acked()).is_some_and(|acked| acked >= mark.last)
            })
        })
    }

    /// Reports that the group's records up to `last` were logged but not retained. Replicas that
    /// lack them get a resync. Call this before passing later records to [`Replication::logged`].
    pub fn missed(&mut self, group: Group, last: Seq, now: Millis) {
        self.backlog.forget(group);
        let Some(led) = self.led.get_mut(group) else { return };
        led.last = led.last.max(last);
        self.restless.insert(group);
        for peer in self.peers.values_mut() {
            let Some(link) = peer.links.get_mut(index(group)) else { continue };
            if matches!(link.state, LinkState::Streaming { sent, .. } if sent < led.last) {
                link.queue_again(now);
                peer.queued.insert(group);
            }
        }
    }

    /// Applies a configuration in which this node is the group's primary.
    pub(super) fn lead(&mut self, group: Group, config: &GroupConfig, now: Millis) {
        let mut before = match self.led.remove(group) {
            Some(led) if led.epoch == config.epoch => led,
            earlier => self.begin_epoch(group, config, earlier, now),
        };
        if before.fence.take().is_some() {
            // After any change, a handover based on the previous version can no longer succeed.
            self.outputs.push_back(Output::Resume(group));
        }
        let holders: Vec<NodeId> = before.holders().collect();
        let led = Led {
            version: config.version,
            state_version: self.leases.version,
            in_sync: config.in_sync.clone(),
            learners: config.learners.clone(),
            wanted: config.target.first().copied(),
            proposed: None,
            expanding: Vec::new(),
            fence_not_before: Millis(0),
            pending: None,
            ..before
        };
        let kept = |node| holders.contains(&node);
        for (&node, peer) in &mut self.peers {
            if led.keeps(node) {
                peer.open_links(now);
            }
        }
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            if !kept(node) || !led.keeps(node) {
                self.unlink(node, group, now);
            }
        }
        self.led.insert(group, led);
        self.restless.insert(group);
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            let early = self.peers.get_mut(&node).and_then(|peer| peer.early.remove(&group));
            if let Some(have) = early {
                self.has(node, have, now);
            }
        }
    }

    /// Starts an epoch. `earlier` is one that this node was still leading.
    fn begin_epoch(
        &mut self,
        group: Group,
        config: &GroupConfig,
        earlier: Option<Led>,
        now: Millis,
    ) -> Led {
        let (base, position) = match earlier {
            // Deposed and reinstated without noticing: its own log continues, wherever it ends.
            Some(led) => (None, led.position()),
            // A slot group that was given up must not continue from a stale replica.
            None if config.emptied == config.epoch
                && config.epoch > Epoch(1)
                && !(group.is_pinned() || self.is_sync(group))
                && self.held(group).position.is_some_and(|at| at != Position::default())
                && !Mutant::RecreationKeepsStaleReplica.is_on() =>
            {
                self.unfollow(group);
                (None, Position::default())
            }
            None => {
                let is_exact = !self.held(group).is_incomplete;
                let position = self.unfollow(group).unwrap_or_default();
                (is_exact.then_some(position), position)
            }
        };
        if base.is_none() {
            self.backlog.forget(group);
        }
        let (epoch, last) = (config.epoch, position.seq);
        let position = Some(position).filter(|position| *position != Position::default());
        self.outputs.push_back(Output::Lead(group, epoch, position));
        let waits = config.taken_over == epoch && !Mutant::NoWaitAfterFailover.is_on();
        let held_until = if waits { self.held(group).promise.until } else { Millis(0) };
        let (commit, first) = (Commit { epoch, ..Commit::default() }, last.next());
        Led { epoch, base, last, since: now, first, held_until, commit, ..Led::default() }
    }

    /// Stops leading the group and returns where its log ended. `None`: this node did not lead it.
    /// `Some(None)`: the end is not known yet.
    pub(super) fn depose(&mut self, group: Group, now: Millis) -> Option<Option<Position>> {
        let led = self.led.remove(group)?;
        if self.led_sync.contains(group) {
            self.final_commits.push((group, Commit { has_ended: true, ..led.commit }));
        }
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            self.unlink(node, group, now);
        }
        Some(led.fence.and_then(|fence| fence.stopped))
    }

    /// Resets the link, so that the replica is sent nothing until it reports its position.
    fn unlink(&mut self, node: NodeId, group: Group, now: Millis) {
        let Some(link) = self.peers.get_mut(&node).and_then(|peer| peer.link(group)) else {
            return;
        };
        self.restless.insert(group);
        if let LinkState::Resyncing { id, .. } = link.state {
            self.resyncs.retain(|under_way| *under_way != (node, group));
            self.outputs.push_back(Output::CancelResync(node, group, id));
        }
        *link = Link { well: now, ..Link::default() };
    }

    pub(super) fn peer_down(&mut self, node: NodeId, now: Millis) {
        for group in Group::with_pinned() {
            self.unlink(node, group, now);
            self.forget_resync(node, group);
        }
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.up = None;
            peer.early.clear();
            (peer.acks, peer.asks, peer.unstored, peer.cursors) = Default::default();
            (peer.ignored_until, peer.state_version) = (Millis(0), 0);
        }
        self.press(now);
    }

    /// Handles a replica's report of its position.
    pub(super) fn has(&mut self, from: NodeId, have: Have, now: Millis) {
        let group = have.group;
        let Some(peer) = self.peers.get_mut(&from).filter(|peer| peer.up.is_some()) else { return };
        let led = self.led.get(group).filter(|led| led.epoch >= have.epoch && led.keeps(from));
        let Some(led) = led else {
            peer.early.insert(group, have);
            return;
        };
        if have.epoch < led.epoch {
            return;
        }
        // A resync can end with records that have not been passed in yet.
        let acked = self.acked_by(from, group).filter(|_| !Mutant::ResyncEndIsUnknown.is_on());
        let last = led.last.max(acked.unwrap_or_default());
        let (base, epoch) = (led.base, led.epoch);
        let continues = |at: &Position| at.epoch == epoch && at.seq <= last || Some(*at) == base;
        let at = have.position.filter(|at| continues(at) || self.tries_catch_up(from, group, *at));
        // A replica also reports after a failed resync, which must not end the back-off.
        let is_backing_off = |link: &&Link| matches!(link.state, LinkState::Queued(at) if at > now);
        let link = self.link(from, group).filter(|_| !Mutant::ReportEndsBackOff.is_on());
        let backing_off = link.filter(is_backing_off).cloned();
        self.unlink(from, group, now);
        if at.is_some_and(|at| self.stream(from, group, at.seq, now)) {
            return;
        }
        match backing_off.zip(self.peers.get_mut(&from).and_then(|peer| peer.link(group))) {
            Some((before, link)) => *link = before,
            None => self.queue_resync(from, group, now),
        }
    }

    /// Whether to send a replica the end of the previous epoch. The alternative is a resync, which
    /// blocks a synchronous group.
    fn tries_catch_up(&mut self, node: NodeId, group: Group, at: Position) -> bool {
        let may = (self.is_sync(group) || !Mutant::NoAsyncCatchUp.is_on())
            && !Mutant::NoCatchUpAcrossEpochs.is_on();
        let Some(led) = self.led.get_mut(group).filter(|_| may) else { return false };
        let is_prefix = led.base.is_some_and(|base| base.epoch == at.epoch && at.seq < base.seq);
        let tries = is_prefix && !led.catching_up.contains(&node);
        led.catching_up.extend(tries.then_some(node));
        tries
    }

    /// Starts streaming the records after `seq`. Returns false if the backlog does not have them.
    fn stream(&mut self, to: NodeId, group: Group, seq: Seq, now: Millis) -> bool {
        let (Some(led), Some(peer)) = (self.led.get(group), self.peers.get_mut(&to)) else {
            return false;
        };
        peer.open_links(now);
        if seq < led.last {
            let Some(piece) = self.backlog.find(group, seq.next()) else { return false };
            peer.cursors.include(group, piece);
        }
        let link = &mut peer.links[index(group)];
        link.state = LinkState::Streaming { sent: seq, acked: seq, goal: led.last };
        (link.well, link.awaits_rebuild) = (now, false);
        true
    }

    fn queue_resync(&mut self, to: NodeId, group: Group, now: Millis) {
        let Some(peer) = self.peers.get_mut(&to) else { return };
        peer.open_links(now);
        peer.links[index(group)].state = LinkState::Queued(now);
        peer.queued.insert(group);
        self.start_resyncs(now);
    }

    fn start_resyncs(&mut self, now: Millis) {
        let is_sending = |(node, group): &&(NodeId, Group)| {
            let link = self.peers.get(node).and_then(|peer| peer.links.get(index(*group)));
            matches!(link, Some(Link { state: LinkState::Resyncing { sent: None, .. }, .. }))
        };
        let mut sending = self.resyncs.iter().filter(is_sending).count();
        let due =
            self.peers.iter().filter(|(_, peer)| peer.up.is_some() && !peer.queued.is_empty());
        let due: Vec<_> = due.map(|(node, peer)| (*node, peer.queued.clone())).collect();
        for (node, queued) in due {
            // A node with a slow disk does not block resyncs to other nodes.
            let mut its_own = self.resyncs.iter().filter(|(to, _)| *to == node).count();
            // Pinned databases come first: all of a database is at risk until it has a replica.
            let pinned = queued.iter().filter(|group| group.is_pinned());
            for group in pinned.chain(queued.iter().filter(|group| !group.is_pinned())) {
                if sending.max(its_own) >= RESYNCS_MAX {
                    break;
                }
                let awaits_rebuild = self.link(node, group).is_some_and(|link| link.awaits_rebuild);
                if awaits_rebuild && !self.may_rebuild(node, group, now) {
                    continue;
                }
                let Some(peer) = self.peers.get_mut(&node) else { continue };
                let Some(link) = peer.links.get_mut(index(group)) else { continue };
                if matches!(link.state, LinkState::Queued(at) if at > now) {
                    continue;
                }
                peer.queued.remove(group);
                let is_queued = matches!(link.state, LinkState::Queued(_));
                let Some(led) = self.led.get(group).filter(|_| is_queued) else { continue };
                let (to, epoch, id) = (node, led.epoch, self.resync_next);
                self.resync_next += 1;
                self.resyncs.push((node, group));
                (sending, its_own) = (sending + 1, its_own + 1);
                link.state = LinkState::Resyncing { id, sent: None };
                (link.resync_began, link.walked) = (now, None);
                self.outputs.push_back(Output::StartResync { to, group, epoch, id });
            }
        }
    }

    /// The link on which this very resync is under way.
    pub(super) fn resyncing(&mut self, to: NodeId, group: Group, id: u64) -> Option<&mut Link> {
        let link = self.peers.get_mut(&to)?.link(group)?;
        matches!(link.state, LinkState::Resyncing { id: now, .. } if now == id).then_some(link)
    }

    pub(super) fn resync_sent(
        &mut self,
        to: NodeId,
        group: Group,
        id: u64,
        position: Position,
        now: Millis,
    ) {
        self.resync_walked(to, group, id, position.seq, now);
        if let Some(link) = self.resyncing(to, group, id) {
            link.state = LinkState::Resyncing { id, sent: Some((position, now)) };
            self.start_resyncs(now);
        }
    }

    pub(super) fn resync_failed(&mut self, to: NodeId, group: Group, id: u64, now: Millis) {
        let Some(link) = self.resyncing(to, group, id) else { return };
        link.queue_again(now);
        self.resyncs.retain(|under_way| *under_way != (to, group));
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.queued.insert(group);
        }
        self.start_resyncs(now);
    }

    pub(super) fn resync_done(
        &mut self,
        from: NodeId,
        group: Group,
        id: u64,
        complete: bool,
        now: Millis,
    ) {
        let Some(link) = self.resyncing(from, group, id) else { return };
        let LinkState::Resyncing { sent, .. } = link.state else { return };
        let at = sent.filter(|_| complete).map(|(position, _)| position);
        if at.is_some_and(|at| self.stream(from, group, at.seq, now)) {
            self.resyncs.retain(|under_way| *under_way != (from, group));
            if let Some(link) = self.peers.get_mut(&from).and_then(|peer| peer.link(group)) {
                link.failures = 0;
            }
            self.start_resyncs(now);
        } else {
            self.resync_failed(from, group, id, now);
        }
    }

    pub(super) fn acked(&mut self, from: NodeId, ack: &Acked, now: Millis) {
        let Some(led) = self.led.get(ack.group).filter(|led| led.epoch == ack.epoch) else {
            return;
        };
        let last = led.last;
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let Some(link) = peer.links.get_mut(index(ack.group)) else { return };
        if let LinkState::Streaming { acked, sent, .. } = &mut link.state
            && ack.seq > *acked
            && ack.seq <= last.min(link.rewound_from.max(*sent))
        {
            (*acked, *sent) = (ack.seq, ack.seq.max(*sent));
            (link.well, peer.progressed) = (now, now);
        }
        self.handover_acked(ack.group, now);
    }

    pub(super) fn tick_links(&mut self, now: Millis) {
        let mut late = Vec::new();
        for &(node, group) in &self.resyncs {
            let link = self.peers.get(&node).and_then(|peer| peer.links.get(index(group)));
            if let Some(&Link { state: LinkState::Resyncing { id, sent: Some((_, at)) }, .. }) =
                link
                && now.since(at) >= RESYNC_DONE_MS_MAX
            {
                late.push((node, group, id));
            }
        }
        for (node, group, id) in late {
            self.outputs.push_back(Output::CancelResync(node, group, id));
            self.resync_failed(node, group, id, now);
        }
        self.copy_for_silent(now);
        self.start_resyncs(now);
    }

    /// Queues a resync for replicas that have not reported their position in time.
    fn copy_for_silent(&mut self, now: Millis) {
        let mut silent = Vec::new();
        for (&node, peer) in self.peers.iter().filter(|(_, peer)| peer.up.is_some()) {
            let is_silent = |group: &Group| {
                let link = peer.links.get(index(*group));
                link.is_some_and(|link| link.is_mute(SILENCE_MS_MAX, now))
                    && self.led.get(*group).is_some_and(|led| led.keeps(node))
            };
            silent.extend(self.restless.iter().filter(is_silent).map(|group| (node, group)));
        }
        for (node, group) in silent {
            self.queue_resync(node, group, now);
        }
    }

    pub(super) fn link(&self, node: NodeId, group: Group) -> Option<&Link> {
        self.peers.get(&node)?.links.get(index(group))
    }
}

impl super::PeerState {
    /// Creates a link for each group, if there are none yet.
    fn open_links(&mut self, now: Millis) {
        if self.links.is_empty() {
            self.links =
                vec![Link { well: now, ..Link::default() }; usize::from(GROUPS_WITH_PINNED)];
        }
    }

    pub(super) fn link(&mut self, group: Group) -> Option<&mut Link> {
        self.links.get_mut(index(group))
    }
}

fn index(group: Group) -> usize {
    usize::from(group.number())
}
