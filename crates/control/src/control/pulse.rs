//! Heartbeats and the lease: runs `cluster::liveness` over datagrams. Decides nothing.

use super::core::{Core, is_impostor};
use super::transport::Caller;
use crate::limits::{CLOCK_SENT_MS, CONTROL_PULSE_MS_MAX, CONTROL_PULSE_MS_MIN};
use bytes::Bytes;
use cluster::control::ControlState;
use cluster::control::majority::Generation;
use cluster::liveness::{Challenge, Input, LinkAges, Liveness, Output, Reachability};
use cluster::message::Message;
use cluster::node::NodeId;
use cluster::time::Millis;
use crabcache_common::clock;
use crabcache_common::logging;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Current time of the clock used for leases.
pub(super) fn now() -> Millis {
    Millis(clock::boot_millis())
}

/// Reports the passing of time, forever.
pub(super) async fn beat(core: Arc<Core>) {
    let mut clock_told = None;
    let (mut challenge, mut ages) = (Challenge::default(), LinkAges::default());
    loop {
        core.send_impairment();
        core.live(&Input::Tick);
        core.tell_down();
        let view = core.update_reachability(&mut ages);
        if challenge.is_due(&view, &core.shared.get(), core.vote_ms(), now()) {
            logging::info!("the Raft leader has broken links, and this node would lead better");
            core.elect().await;
        }
        if clock_told.is_none_or(|told| now().since(told) >= CLOCK_SENT_MS) {
            core.send_clock();
            clock_told = Some(now());
        }
        let next = core.liveness.lock().as_ref().map(Liveness::next_tick);
        let wait_ms = next.map_or(CONTROL_PULSE_MS_MAX, |next| next.since(now()));
        let wait_ms = wait_ms.clamp(CONTROL_PULSE_MS_MIN, CONTROL_PULSE_MS_MAX);
        sleep(Duration::from_millis(wait_ms)).await;
    }
}

impl Core {
    /// Receives a datagram. Its sender may speak only for itself, with its registered certificate.
    pub(super) fn hear(&self, caller: &Caller, body: &[u8]) {
        let from = caller.node;
        if is_impostor(&self.state(), caller) {
            logging::debug!(%from, "ignoring a datagram: its sender's certificate is not the \
                                    registered one");
            return;
        }
        let is_superseded = |index| Generation::of(index) < self.generation();
        match Message::decode(body) {
            Ok(Message::Heartbeat(beat)) if is_superseded(beat.applied_index) => {}
            Ok(Message::HeartbeatAck(ack)) if is_superseded(ack.applied_index) => {}
            Ok(Message::Heartbeat(beat)) if beat.from.node == from => {
                self.end_if_sender_is_older(beat.from);
                self.live(&Input::Heartbeat(beat));
                // It may report a silent node from which this node receives nothing either.
                let has_news = self.liveness.lock().as_mut().is_some_and(Liveness::take_news);
                if has_news {
                    self.tell_down();
                }
            }
            Ok(Message::HeartbeatAck(ack)) if ack.from.node == from => self.live(&Input::Ack(ack)),
            Ok(Message::WallClock(clock)) if clock.from.node == from => self.compare(clock),
            Ok(Message::Impairment(sender, report)) if sender.node == from => {
                self.shared.impairments.lock().receive(sender, report, now());
            }
            Ok(_) | Err(_) => {
                logging::debug!(%from, "ignoring a datagram that is not a valid heartbeat")
            }
        }
    }

    /// Sends this node's report about its faults to the voters and its partners, if one is due.
    fn send_impairment(&self) {
        let published = self.shared.get();
        let (Some(me), Some(transport)) = (published.me, self.transport()) else { return };
        let Some(report) = self.shared.impairments.lock().poll(&published.state, now()) else {
            return;
        };
        let bytes = Bytes::from(Message::Impairment(me, report).to_bytes());
        let partners = published.state.partners(me.node);
        for node in partners.union(&published.voters).filter(|node| **node != me.node) {
            transport.send_datagram(*node, bytes.clone());
        }
    }

    /// Publishes which nodes run and reach each other, and returns that.
    fn update_reachability(&self, ages: &mut LinkAges) -> Reachability {
        let (state, reports) = (self.state(), self.shared.impairments());
        let view = self.liveness.lock().as_mut().map(|liveness| {
            liveness.set_responsive(self.shared.responsive.lock().clone());
            liveness.reachability(&state, &reports, now())
        });
        let mut view = view.unwrap_or_default();
        view.lasting_control = ages.lasting(&view.control);
        self.shared.reachability.lock().clone_from(&view);
        view
    }

    /// Hands the liveness what happened, sends what it wants sent and notes the lease.
    pub(super) fn live(&self, input: &Input<'_>) {
        let mut guard = self.liveness.lock();
        let Some(liveness) = guard.as_mut() else { return };
        let now = now();
        liveness.set_withdrawn(self.shared.is_withdrawn());
        liveness.handle(input.clone(), now);
        let mut out = Vec::new();
        while let Some(output) = liveness.poll() {
            out.push(match output {
                Output::Heartbeat(to, beat) => (to, Message::Heartbeat(beat).to_bytes()),
                Output::Ack(to, ack) => (to, Message::HeartbeatAck(ack).to_bytes()),
            });
        }
        let (until, index) = (liveness.acts_until(now), liveness.applied_index());
        self.shared.extend_lease(until.0, index, now.0);
        drop(guard);
        if let Some(transport) = self.transport() {
            for (to, bytes) in out {
                transport.send_datagram(to, Bytes::from(bytes));
            }
        }
    }

    /// Publishes which nodes are down, if that has changed. Only the passing of time can change it.
    fn tell_down(&self) {
        let published = self.shared.get();
        let down: BTreeSet<NodeId> = match self.liveness.lock().as_ref() {
            Some(liveness) => {
                self.shared.set_majority(liveness.hears_majority(now()));
                liveness.down(now())
            }
            None => BTreeSet::new(),
        };
        let before = &published.down;
        if *before != down {
            let state = &published.state;
            for node in down.difference(before) {
                let at = state.nodes.get(node).map_or("", |known| &known.addresses.control);
                logging::warn!(node = node.number(), at, "a node is unreachable");
            }
            for node in before.difference(&down) {
                logging::info!(node = node.number(), "a node is reachable again, or was removed");
            }
            self.shared.update(|published| published.down = down);
        }
    }

    /// Starts the liveness when this process is registered, and passes every new state to it.
    pub(super) fn follow_lives(&self, index: u64, state: &ControlState, voters: &BTreeSet<NodeId>) {
        let is_live = self.is_registered(state) && self.shared.get().must_end.is_none();
        let Some(member) = state.member(self.me()).filter(|_| is_live) else {
            *self.liveness.lock() = None;
            self.shared.end_lease();
            return;
        };
        // The other survivors have counted as down since the majority was lost. The planner would
        // give up their groups before they have received the recovered state.
        let generation = Generation::of(index);
        self.liveness.lock().take_if(|old| Generation::of(old.applied_index()) < generation);
        self.liveness.lock().get_or_insert_with(|| Liveness::new(member, now()));
        if voters.is_empty() || state.voters().eq(voters.iter().copied()) {
            self.live(&Input::Applied(index, state));
        } else {
            self.live(&Input::Applied(index, &with_voters(state, voters)));
        }
    }
}

/// The state, with the real voters instead of the planned ones. The nodes that grant leases must be
/// those that vote in Raft; otherwise a failover could be decided without the lease holder's
/// knowledge.
fn with_voters(state: &ControlState, voters: &BTreeSet<NodeId>) -> ControlState {
    let mut state = state.clone();
    for (id, node) in &mut state.nodes {
        node.voter = voters.contains(id);
    }
    state
}
