//! The first attempt of commands that all belong to one other node, which needs no future.

use super::client::Long;
use super::request::Attempt;
use super::{Course, Exchange};
use crate::dispatch::{Caller, DirectReplies, RemoteRequest, RequestTag, is_query_part};
use crate::limits::{FORWARD_BATCH_REPLY_BYTES_MAX, FORWARD_FRAME_BYTES_MAX};
use crate::resp::{Forwarding, Routed, Scope};
use cluster::node::NodeId;
use std::task::Waker;

impl Exchange {
    /// Sends commands on a channel. Returns `None` and sends nothing if they need a [`Course`].
    pub fn send_direct(
        &self,
        caller: Caller,
        commands: &Forwarding,
        waker: Waker,
    ) -> Option<RequestTag> {
        let view = self.server.node().views.load()?;
        let view = view.as_deref()?;
        let owner = |command: &Routed| match command.scope {
            Scope::Group(group) => view.topology().owner(group),
            Scope::Keys | Scope::Everywhere => None,
        };
        let mut owners = commands.commands.iter().map(owner);
        let node = owners.next()?.filter(|node| *node != view.me() && view.is_up(*node))?;
        if owners.any(|other| other != Some(node)) || Long::of(commands).is_some() {
            return None;
        }
        let request = RemoteRequest {
            caller,
            commands: &commands.requests,
            groups: None,
            is_transaction: commands.is_transaction,
            reply_bytes_max: self.reply_space(),
        };
        self.send_on_channel(node, &Attempt::new(&self.server, request).ok()?, waker)
    }

    /// Takes the replies to `count` commands of [`Exchange::send_direct`].
    pub fn receive_direct(&self, tag: RequestTag, count: usize) -> DirectReplies {
        self.channels.as_ref().map_or(DirectReplies::Unusual, |it| it.receive(tag, count))
    }

    /// Makes the request with this tag the first round of a course.
    pub fn resume_direct(&self, tag: RequestTag, course: &mut Course) {
        course.first = self.channels.as_ref().map(|channels| channels.resume(tag));
    }

    /// Discards the replies to a request.
    pub fn cancel_direct(&self, tag: RequestTag) {
        drop(self.channels.as_ref().map(|channels| channels.resume(tag)));
    }

    /// Requests that are long, or take long, use calls, which delay no other request. A search
    /// query runs in short turns, so it does not count as taking long.
    pub(super) fn send_on_channel(
        &self,
        node: NodeId,
        attempt: &Attempt<'_>,
        waker: Waker,
    ) -> Option<RequestTag> {
        let fits = (attempt.request.groups.is_none() || is_query_part(attempt.request.commands))
            && attempt.request.commands.len() <= FORWARD_FRAME_BYTES_MAX;
        let channels = self.channels.as_ref().filter(|_| fits)?;
        channels.send((node, attempt.reader()), waker, |frame| attempt.encode(frame))
    }

    /// The size of replies after which a client's further commands wait until it has read them.
    pub(super) fn reply_space(&self) -> usize {
        self.server.node().buffers_left().for_answers().min(FORWARD_BATCH_REPLY_BYTES_MAX)
    }
}
