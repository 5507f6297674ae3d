//! Sends and receives the messages about records, on whichever thread has them.

use super::{Host, Link, Shared, State};
use crate::logging::log;
use cluster::group_set::GroupSet;
use cluster::message::Message;
use cluster::node::NodeId;
use cluster::replication::Input;
use cluster::slot::Group;
use cluster::time::Millis;

/// A node has sent something after which its stream or channel cannot continue.
#[derive(Debug)]
pub struct Invalid;

/// A [`Message::DiscardReply`]. Only the driver handles it, because it may empty a group.
#[derive(Debug)]
pub struct DiscardReply {
    pub(super) from: NodeId,
    /// The number of the connection on which it arrived.
    pub(super) number: u64,
    pub(super) group: Group,
    pub(super) id: u64,
    pub(super) is_granted: bool,
}

impl<L: Link> State<L> {
    pub(super) fn send(&mut self, to: NodeId, message: &Message<'_>, now: Millis) {
        self.failures.note_reply(to, message, now);
        self.peers.of(to).send(message, now);
    }
}

/// Handles a message other than records. Call [`super::settle`] or wake the driver afterwards.
///
/// # Errors
/// When the message is invalid, or does not belong on this stream.
pub fn receive<H: Host>(
    host: &H,
    state: &mut State<H::Link>,
    from: NodeId,
    body: &[u8],
) -> Result<(), Invalid> {
    let message = Message::decode(body).map_err(|error| {
        log!(WARN, node = from.number(), ?error, "invalid replication message");
        Invalid
    })?;
    let now = host.now();
    let groups: GroupSet = match &message {
        Message::Ack(list) | Message::Stored(list) => list.iter().map(|it| it.group).collect(),
        Message::Have(list) => {
            host.wake();
            list.iter().map(|have| have.group).collect()
        }
        Message::ResyncDone(done) => {
            host.wake();
            state.failures.note_result(from, done, now);
            [done.group].into_iter().collect()
        }
        Message::LeaseRequest { .. }
        | Message::LeaseGrant { .. }
        | Message::Replicated(_)
        | Message::CaughtUp(_)
        | Message::DiscardRequest { .. } => GroupSet::default(),
        &Message::DiscardReply { group, id, is_granted } => {
            let number = state.peers.of(from).number;
            // If it is lost, the resync times out and starts again.
            host.defer_reply(DiscardReply { from, number, group, id, is_granted });
            return Ok(());
        }
        Message::Attach { token } if state.peers.of(from).link.attach(*token) => {
            host.wake();
            return Ok(());
        }
        _ => return Err(Invalid),
    };
    // Otherwise the first of two replicas would wake every held reply in vain.
    state.wakes_clients |= !matches!(message, Message::Stored(_));
    // These follow every record, and start nothing that depends on the time.
    if !matches!(message, Message::Ack(_) | Message::Replicated(_)) {
        host.note_activity(now);
    }
    let Some(core) = &mut state.core else { return Ok(()) };
    core.handle(Input::Message(from, message), now);
    let followers = &host.shared().followers;
    groups.iter().for_each(|group| followers.set(from, group, core.acked_by(from, group)));
    Ok(())
}

/// Publishes how far all replicas of these groups are.
pub(super) fn note_acked(shared: &Shared<impl Link>, groups: impl Iterator<Item = Group>) {
    shared.with_core(|core| {
        let nodes = shared.followers.nodes();
        for group in groups {
            nodes.iter().for_each(|&it| shared.followers.set(it, group, core.acked_by(it, group)));
        }
    });
}
