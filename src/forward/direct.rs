//! The first attempt of forwarded commands, which needs no future: of commands that all belong to
//! one other node, or of one command on keys of several nodes.

use super::client::Long;
use super::request::Attempt;
use super::split::{Part, PartState, Split};
use super::{Course, Exchange, loopback_caller};
use crate::dispatch::{
    Caller, DirectReplies, RemoteRequest, ReplyState, RequestTag, is_query_part,
};
use crate::limits::{
    FORWARD_BATCH_REPLY_BYTES_MAX, FORWARD_FRAME_BYTES_MAX, FORWARD_REPLY_BYTES_MAX,
};
use cluster::node::NodeId;
use crabcache_protocol::resp::{Forwarding, Routed, Scope};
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
        course.first = self.channels.as_ref().map(|channels| channels.resume_awaited(tag));
    }

    /// Discards the replies to a request.
    pub fn cancel_direct(&self, tag: RequestTag) {
        drop(self.channels.as_ref().map(|channels| channels.resume(tag)));
    }

    /// Sends each other node its part of a command on many keys, and executes this node's part.
    /// Returns `None` and does nothing if the command needs a [`Course`].
    pub fn send_split(
        &self,
        client: Caller,
        commands: &Forwarding,
        waker: &Waker,
    ) -> Option<Split> {
        if commands.requests.len() > FORWARD_FRAME_BYTES_MAX || Long::of(commands).is_some() {
            return None;
        }
        let (channels, view) = (self.channels.as_ref()?, self.server.node().views.load()?);
        let (view, caller) = (view.as_deref()?, loopback_caller(client, commands.version));
        let mut split = Split::by_node(commands, caller.database, Some(view))?;
        let (mut own, mut has_sent) = (None, false);
        for part in &mut split.parts {
            let PartState::Unsent(node) = part.state else { continue };
            if node == view.me() {
                own = Some(part);
            } else if let Ok(attempt) = Attempt::new(&self.server, part.remote_request(caller))
                && let Some(tag) = self.send_on_channel(node, &attempt, waker.clone())
            {
                (part.state, has_sent) = (PartState::Sent(channels.resume(tag)), true);
            }
        }
        if !has_sent {
            return None;
        }
        if let Some(part) = own {
            self.execute_own_part(part, caller, client.id);
        }
        if split.needs_course() {
            waker.wake_by_ref();
        }
        Some(split)
    }

    /// A part that cannot be executed now stays unsent.
    fn execute_own_part(&self, part: &mut Part, caller: Caller, client: u64) {
        let (server, node) = (&self.server, self.server.node());
        node.check_log();
        let Ok(mut done) = server.execute_on_this_thread(part.remote_request(caller)) else {
            return;
        };
        if done.is_slow {
            server.access.note_slow(client, None, &part.request, done.nanos);
        }
        let is_ready = done.wakeup.is_none()
            && !done.condition.is_throttled(node)
            && done.condition.poll(node) == ReplyState::Ready;
        part.state =
            if is_ready { PartState::Replied(done.replies.into()) } else { PartState::Held(done) };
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

impl Part {
    fn remote_request(&self, caller: Caller) -> RemoteRequest<'_> {
        let (commands, reply_bytes_max) = (&self.request[..], FORWARD_REPLY_BYTES_MAX);
        RemoteRequest { caller, commands, groups: None, is_transaction: false, reply_bytes_max }
    }
}

impl Split {
    /// Takes the reply to a command of [`Exchange::send_split`].
    pub fn receive(&mut self) -> DirectReplies {
        let mut is_pending = false;
        for part in &mut self.parts {
            let PartState::Sent(sent) = &part.state else { continue };
            match sent.take_reply() {
                DirectReplies::Pending => is_pending = true,
                DirectReplies::Ready(reply) => part.state = PartState::Replied(reply),
                DirectReplies::Unusual => return DirectReplies::Unusual,
            }
        }
        match (self.needs_course(), is_pending) {
            (true, _) => DirectReplies::Unusual,
            (false, true) => DirectReplies::Pending,
            (false, false) => DirectReplies::Ready(self.combine()),
        }
    }

    /// Makes the parts the first attempt of a course.
    pub fn resume(self, course: &mut Course) {
        course.split = Some(self);
    }

    /// Whether a part has failed or waits for more than its reply, or the replies are long.
    fn needs_course(&self) -> bool {
        let bytes = self.parts.iter().map(|part| match &part.state {
            PartState::Sent(_) => Some(0),
            PartState::Replied(reply) => (!reply.starts_with(b"-")).then_some(reply.len()),
            PartState::Undone | PartState::Unsent(_) | PartState::Held(_) => None,
        });
        bytes.sum::<Option<usize>>().is_none_or(|bytes| bytes > FORWARD_FRAME_BYTES_MAX)
    }
}
