//! Sends and receives the messages about records, on whichever thread has them.

use super::Event;
use super::shared::{Locked, Shared, State, now};
use cluster::group_set::GroupSet;
use cluster::message::Message;
use cluster::node::NodeId;
use cluster::replication::Input;
use cluster::slot::Group;
use std::time::Duration;

/// A node has sent something after which its stream or channel cannot continue.
pub(super) struct Invalid;

impl State {
    pub(super) fn send(&mut self, to: NodeId, message: &Message<'_>) {
        self.failures.note_reply(to, message);
        self.streams.of(to).send(message);
    }
}

impl Shared {
    /// Handles a message other than records.
    pub(super) fn receive(
        &self,
        state: &mut Locked<'_>,
        from: NodeId,
        body: &[u8],
    ) -> Result<(), Invalid> {
        let message = Message::decode(body).map_err(|error| {
            tracing::warn!(node = from.number(), ?error, "invalid replication message");
            Invalid
        })?;
        let groups: GroupSet = match &message {
            Message::Ack(list) | Message::Stored(list) => list.iter().map(|it| it.group).collect(),
            Message::Have(list) => {
                self.has_work.notify_one();
                list.iter().map(|have| have.group).collect()
            }
            Message::ResyncDone(done) => {
                self.has_work.notify_one();
                state.failures.note_result(from, done);
                [done.group].into_iter().collect()
            }
            Message::LeaseRequest { .. }
            | Message::LeaseGrant { .. }
            | Message::DiscardRequest { .. } => GroupSet::default(),
            &Message::DiscardReply { group, id, is_granted } => {
                let number = state.streams.of(from).number;
                // If the queue is full, the resync times out and starts again.
                let _ =
                    self.events.try_send(Event::Discard { from, number, group, id, is_granted });
                return Ok(());
            }
            Message::Attach { token } => {
                let session = &mut state.streams.of(from).session;
                let dialled = session.dialled.as_ref().filter(|it| it.token == *token);
                dialled.ok_or(Invalid)?.channel.wake_after(Duration::ZERO);
                session.is_confirmed = true;
                self.has_work.notify_one();
                return Ok(());
            }
            _ => return Err(Invalid),
        };
        // Otherwise the first of two replicas would wake every held reply in vain.
        if !matches!(message, Message::Stored(_)) {
            state.end_round();
        }
        let (Some(core), now) = (&mut state.core, now()) else { return Ok(()) };
        core.handle(Input::Message(from, message), now);
        groups.iter().for_each(|group| self.followers.set(from, group, core.acked_by(from, group)));
        self.note_activity(now);
        Ok(())
    }

    /// Publishes how far all replicas of these groups are.
    pub(super) fn note_acked(&self, groups: impl Iterator<Item = Group>) {
        self.with_core(|core| {
            let nodes = self.followers.nodes();
            for group in groups {
                nodes
                    .iter()
                    .for_each(|&it| self.followers.set(it, group, core.acked_by(it, group)));
            }
        });
    }
}
