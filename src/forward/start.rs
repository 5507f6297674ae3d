//! The first attempt of every forwarded request, which needs no future: it sends one frame to each
//! other node that the commands concern, and executes those for this node.

use super::channels::RequestTag;
use super::course::Long;
use super::request::Attempt;
use super::split::{Part, PartState, Split};
use super::{Exchange, loopback_caller};
use crate::dispatch::{Caller, ClusterView, RemoteRequest, ReplyState, RequestKind};
use crate::limits::{
    FORWARD_BATCH_REPLY_BYTES_MAX, FORWARD_FRAME_BYTES_MAX, FORWARD_REPLY_BYTES_MAX,
};
use bytes::Bytes;
use cluster::node::NodeId;
use crabcache_protocol::resp::{Forwarding, Routed, Scope};
use std::task::Waker;

/// How far a request has been sent. Unless its replies were taken, pass it to
/// [`Exchange::resume`] or [`Exchange::cancel`].
#[derive(Default)]
pub(crate) enum Started {
    /// Nothing was sent or executed.
    #[default]
    Unsent,
    /// All commands went to one other node.
    Whole(RequestTag),
    /// Each node has got its part.
    Parts(Box<Split>),
}

/// The replies to a first attempt.
#[derive(Debug)]
pub(crate) enum FirstReplies {
    /// The waker is woken when this changes.
    Pending,
    /// A reply to each command, none of which is an error.
    Ready(Bytes),
    /// This node has not replied for another [step](crate::limits::FORWARD_STEP_MS_MAX).
    Late(NodeId),
    /// The replies are long, incomplete or have errors. The request has to be resumed.
    Unusual,
}

impl Exchange {
    /// Sends commands on the channels of this worker's lane. They stay unsent if they are long,
    /// concern all keys, or if a channel or a primary is not ready.
    #[inline]
    pub(crate) fn start(&self, caller: Caller, commands: &Forwarding, waker: Waker) -> Started {
        let view = self.server.node().views.load();
        let Some(view) = view.as_ref().and_then(|view| view.as_deref()) else {
            return Started::Unsent;
        };
        if commands.requests.len() > FORWARD_FRAME_BYTES_MAX || Long::of(commands).is_some() {
            return Started::Unsent;
        }
        let mut owners = commands.commands.iter().map(|command| owner(view, command));
        let started = match owners.next().flatten() {
            Some(node) if owners.all(|other| other == Some(node)) => {
                self.send_whole((node, view), caller, commands, waker).map(Started::Whole)
            }
            _ => self.send_parts(view, caller, commands, &waker).map(Started::Parts),
        };
        started.unwrap_or_default()
    }

    /// Takes the replies to a request of `count` commands. Once they are ready, it is over.
    #[inline]
    pub(crate) fn take_replies(&self, started: &mut Started, count: usize) -> FirstReplies {
        let replies = match (&mut *started, &self.channels) {
            (Started::Whole(tag), Some(channels)) => channels.receive(*tag, count),
            (Started::Parts(split), _) => split.receive(),
            (Started::Unsent | Started::Whole(_), _) => FirstReplies::Unusual,
        };
        if let FirstReplies::Ready(_) = replies {
            *started = Started::Unsent;
        }
        replies
    }

    /// Whether a node that has got all these commands is still up and leads their groups, so that
    /// its late reply only has to be waited for.
    #[cold]
    pub(crate) fn is_only_slow(&self, node: NodeId, commands: &Forwarding) -> bool {
        self.look().is_some_and(|view| {
            view.is_up(node) && commands.commands.iter().all(|it| owner(&view, it) == Some(node))
        })
    }

    /// Discards the replies to a request.
    pub(crate) fn cancel(&self, started: Started) {
        if let (Started::Whole(tag), Some(channels)) = (started, &self.channels) {
            drop(channels.resume(tag, false));
        }
    }

    fn send_whole(
        &self,
        (node, view): (NodeId, &ClusterView),
        caller: Caller,
        commands: &Forwarding,
        waker: Waker,
    ) -> Option<RequestTag> {
        (node != view.me() && view.is_up(node)).then_some(())?;
        let kind = RequestKind::of(&commands.requests, None, commands.is_transaction);
        let (commands, reply_bytes_max) = (&commands.requests[..], self.reply_space());
        let request = RemoteRequest { caller, commands, kind, reply_bytes_max };
        self.send_on_channel(node, &Attempt::new(&self.server, request).ok()?, waker)
    }

    /// Sends each other node its part, and then executes this node's. Does nothing unless at least
    /// one part can be sent.
    #[inline(never)]
    fn send_parts(
        &self,
        view: &ClusterView,
        client: Caller,
        commands: &Forwarding,
        waker: &Waker,
    ) -> Option<Box<Split>> {
        let channels = self.channels.as_ref()?;
        let caller = loopback_caller(client, commands.version);
        let (mut split, is_pipeline) = match commands.commands.len() {
            1 => (Split::by_node(commands, caller.database, Some(view))?, false),
            _ => (Split::of_pipeline(commands, view)?, true),
        };
        let most = if is_pipeline { self.reply_space() } else { FORWARD_REPLY_BYTES_MAX };
        let (mut own, mut has_sent) = (None, false);
        for part in &mut split.parts {
            let PartState::Unsent(node) = part.state else { continue };
            if node == view.me() {
                own = Some(part);
            } else if let Ok(attempt) = Attempt::new(&self.server, part.request_of(caller, most))
                && let Some(tag) = self.send_on_channel(node, &attempt, waker.clone())
            {
                (part.state, has_sent) = (PartState::Sent(channels.resume(tag, is_pipeline)), true);
            }
        }
        if !has_sent {
            return None;
        }
        if let Some(part) = own {
            self.execute_own_part(part, (caller, client.id), most);
        }
        if split.needs_course() {
            waker.wake_by_ref();
        }
        Some(Box::new(split))
    }

    /// A part that cannot be executed now stays unsent.
    fn execute_own_part(&self, part: &mut Part, (caller, client): (Caller, u64), most: usize) {
        let (server, node) = (&self.server, self.server.node());
        node.check_log();
        let Ok(mut done) = server.execute_on_this_thread(part.request_of(caller, most)) else {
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
        let fits = !matches!(attempt.request.kind, RequestKind::AllKeys(_))
            && attempt.request.commands.len() <= FORWARD_FRAME_BYTES_MAX;
        let channels = self.channels.as_ref().filter(|_| fits)?;
        channels.send((node, attempt.reader()), waker, |frame| attempt.encode(frame))
    }

    /// The size of replies after which a client's further commands wait until it has read them.
    pub(super) fn reply_space(&self) -> usize {
        self.server.node().buffers_left().for_answers().min(FORWARD_BATCH_REPLY_BYTES_MAX)
    }
}

#[inline]
fn owner(view: &ClusterView, command: &Routed) -> Option<NodeId> {
    match command.scope {
        Scope::Group(group) => view.topology().owner(group),
        Scope::Keys | Scope::Everywhere => None,
    }
}

impl Part {
    fn request_of(&self, caller: Caller, reply_bytes_max: usize) -> RemoteRequest<'_> {
        let (commands, kind) = (&self.request[..], RequestKind::Commands);
        RemoteRequest { caller, commands, kind, reply_bytes_max }
    }
}

impl Split {
    fn receive(&mut self) -> FirstReplies {
        let mut is_pending = false;
        for part in &mut self.parts {
            let PartState::Sent(sent) = &part.state else { continue };
            match sent.take_reply() {
                FirstReplies::Pending => is_pending = true,
                FirstReplies::Ready(reply) => part.state = PartState::Replied(reply),
                FirstReplies::Late(_) | FirstReplies::Unusual => return FirstReplies::Unusual,
            }
        }
        match (self.needs_course(), is_pending) {
            (true, _) => FirstReplies::Unusual,
            (false, true) => FirstReplies::Pending,
            (false, false) => self.plain_reply().map_or(FirstReplies::Unusual, FirstReplies::Ready),
        }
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
