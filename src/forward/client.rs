//! Sends units of commands to the nodes that lead their groups, this one included, and waits for
//! their outcomes or for another primary.

use super::channels::ChannelClient;
use super::queue::{NodeQueue, Ticket, undone, unsent};
use super::request::Attempt;
use super::server::ForwardServer;
use super::waiters::WaitClient;
use super::{LEASE_LOST, NotDone, Outcome, error};
use crate::dispatch::{
    Awaited, Caller, ClusterView, Registration, RemoteReplies, RemoteRequest, RemoteWait,
    ReplyCondition, RequestKind, WakeupBudget, primary_wait_ms,
};
use crate::limits::{FORWARD_GRACE_MS, FORWARD_LATE_MS_MAX, FORWARD_STEP_MS_MAX};
use bytes::Bytes;
use cluster::group_set::GroupSet;
use cluster::message::Undone;
use cluster::node::NodeId;
use crabcache_common::clock;
use crabcache_control::peer::Endpoint;
use crabcache_protocol::command::error_codes::QUEUE_FULL;
use crabcache_protocol::command::reply::errors::{HANDED_OVER, NO_LEASE, NOT_SERVED};
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::task::Waker;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::timeout;

/// Sends commands to the nodes that lead their groups, this one included.
pub struct Exchange {
    pub(super) server: Arc<ForwardServer>,
    endpoint: Endpoint,
    runtime: Handle,
    queues: Mutex<BTreeMap<(NodeId, CallClass), Arc<NodeQueue>>>,
    /// `None` if the endpoint has no lanes.
    pub(super) channels: Option<ChannelClient>,
    waiters: WaitClient,
    pub(super) courses: AtomicU64,
}

/// Which requests may share a call, whose replies all wait for the slowest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CallClass {
    is_script: bool,
    is_sync: bool,
    is_query: bool,
}

/// Commands that are sent together: several with one group each, or one on all keys of some groups.
pub(super) struct Unit<'a> {
    /// Their groups, which have the same primary as far as known.
    pub(super) groups: GroupSet,
    /// Whether it is one command on all keys of these groups.
    pub(super) on_all_keys: bool,
    pub(super) request: Cow<'a, [u8]>,
    pub(super) caller: Caller,
    /// The ID of the client on this node.
    pub(super) client: u64,
    /// Whether the request is one transaction.
    pub(super) is_transaction: bool,
    /// See [`RemoteRequest::reply_bytes_max`].
    pub(super) reply_bytes_max: usize,
}

impl Unit<'_> {
    fn remote_request(&self) -> RemoteRequest<'_> {
        let groups = self.on_all_keys.then_some(&self.groups);
        RemoteRequest {
            caller: self.caller,
            commands: &self.request,
            kind: RequestKind::of(&self.request, groups, self.is_transaction),
            reply_bytes_max: self.reply_bytes_max,
        }
    }
}

/// State of a unit in a round.
enum Sent {
    Away(NodeId, Ticket),
    /// To be executed by this node.
    Here,
    Over(Outcome),
}

impl Sent {
    fn is_here(&self) -> bool {
        matches!(self, Sent::Here)
    }
}

/// How long something is retried.
pub(super) struct RetryDeadline {
    client: u64,
    pub(super) since_nanos: u64,
}

const NO_CLUSTER: &str = "CLUSTERDOWN This node has not received the cluster topology yet";
const DOWN: &str = "the node is down, and no replica has been promoted";
pub(super) const NONSENSE: &str = "ERR invalid reply from another node";

impl Exchange {
    /// Creates an exchange that uses `endpoint`. Call it within the endpoint's runtime.
    pub fn new(server: Arc<ForwardServer>, endpoint: Endpoint) -> Exchange {
        let waiters = WaitClient::new(server.clone(), endpoint.clone());
        let channels =
            endpoint.lanes().map(|it| ChannelClient::new(it.clone(), server.feeds.get()));
        let (runtime, (queues, courses)) = (Handle::current(), Default::default());
        Exchange { server, endpoint, runtime, queues, channels, waiters, courses }
    }

    /// Registers a blocked client at the primary of its keys; `None` if that is not possible now.
    pub fn register_waiter(&self, wait: &RemoteWait) -> Option<Box<dyn Registration>> {
        self.waiters.register(wait)
    }

    /// Sends commands that may be executed twice, until they are done or the time is over.
    pub(super) async fn forward_until_done(&self, unit: Unit<'_>) -> Bytes {
        let patience = RetryDeadline::new(unit.client);
        loop {
            match self.round_of_one(&unit).await.or_else(harmless) {
                Ok(reply) => return reply,
                Err(text) if !self.pause(&patience).await => return error(&text),
                Err(_) => {}
            }
        }
    }

    /// Waits for a change of the cluster for a while, and returns whether there is time for another
    /// round.
    pub(super) async fn pause(&self, patience: &RetryDeadline) -> bool {
        self.pause_for(patience, &[Awaited::AllPrimaries]).await
    }

    pub(super) async fn pause_for(&self, patience: &RetryDeadline, awaited: &[Awaited]) -> bool {
        let Some(step) = patience.step(&self.server, awaited) else { return false };
        let _ = timeout(step, self.server.node().views.changed()).await;
        true
    }

    pub(super) fn look(&self) -> Option<Arc<ClusterView>> {
        self.server.node().views.get()
    }

    /// Sends units to their present nodes, all at once, and waits for the results.
    pub(super) async fn round(&self, units: &[Unit<'_>]) -> Vec<Outcome> {
        let Some(view) = self.look() else {
            return vec![Err(NotDone::again(NO_CLUSTER)); units.len()];
        };
        let mut sent: Vec<Sent> = units.iter().map(|unit| self.send(unit, &view)).collect();
        if sent.iter().any(Sent::is_here) {
            Box::pin(self.execute_here(units, &mut sent)).await;
        }
        let mut outcomes = Vec::with_capacity(units.len());
        for (unit, sent) in units.iter().zip(sent) {
            outcomes.push(match sent {
                Sent::Away(node, ticket) => self.receive(unit, node, ticket).await,
                Sent::Here => unreachable!("it was executed"),
                Sent::Over(outcome) => outcome,
            });
        }
        outcomes
    }

    pub(super) async fn round_of_one(&self, unit: &Unit<'_>) -> Outcome {
        let outcome = self.round(std::slice::from_ref(unit)).await.pop();
        outcome.unwrap_or_else(|| Err(NotDone::failed(NONSENSE)))
    }

    fn send(&self, unit: &Unit<'_>, view: &ClusterView) -> Sent {
        let first = unit.groups.iter().next();
        let Some(owner) = first.and_then(|group| view.topology().owner(group)) else {
            return Sent::Over(Err(NotDone::again(NOT_SERVED)));
        };
        if owner == view.me() {
            return Sent::Here;
        }
        let awaited = [Awaited::Primary(Some(owner))];
        if !view.is_up(owner)
            && RetryDeadline::new(unit.client).step(&self.server, &awaited).is_none()
        {
            return Sent::Over(Err(unsent(DOWN)));
        }
        let attempt = match Attempt::new(&self.server, unit.remote_request()) {
            Ok(attempt) => attempt,
            Err(not_done) => return Sent::Over(Err(not_done)),
        };
        let tag = self.send_on_channel(owner, &attempt, Waker::noop().clone());
        if let Some((channels, tag)) = self.channels.as_ref().zip(tag) {
            return Sent::Away(owner, Ticket::Channel(channels.resume(tag, false)));
        }
        let mut message = Vec::new();
        attempt.encode(&mut message);
        let is_script = attempt.request.needs_worker();
        let is_sync =
            view.synchronous().contains(unit.caller.database) || view.has_sync(&unit.groups);
        let is_query = matches!(attempt.request.kind, RequestKind::Query(_));
        let queue = self.queue(owner, CallClass { is_script, is_sync, is_query });
        match queue.push(message, attempt.reader()) {
            Some(ticket) => Sent::Away(owner, ticket),
            None => Sent::Over(Err(NotDone::failed(QUEUE_FULL))),
        }
    }

    fn queue(&self, node: NodeId, class: CallClass) -> Arc<NodeQueue> {
        let mut queues = self.queues.lock();
        let new = || {
            let server = self.server.clone();
            Arc::new(NodeQueue::new(node, self.endpoint.clone(), self.runtime.clone(), server))
        };
        queues.entry((node, class)).or_insert_with(new).clone()
    }

    /// Executes the units that belong to this node.
    async fn execute_here(&self, units: &[Unit<'_>], sent: &mut [Sent]) {
        let mut condition = ReplyCondition::new(clock::monotonic_nanos());
        let (mut executed, mut budget) = (Vec::new(), WakeupBudget::default());
        for (unit, sent) in units.iter().zip(sent).filter(|(_, sent)| sent.is_here()) {
            match self.server.execute(unit.remote_request(), None, &mut budget).await {
                Ok(RemoteReplies { replies, condition: its_condition, nanos, is_slow, .. }) => {
                    if is_slow {
                        self.server.access.note_slow(unit.client, None, &unit.request, nanos);
                    }
                    condition.merge(its_condition);
                    *sent = Sent::Over(Ok(replies.into()));
                    executed.push(sent);
                }
                Err(Undone::Refused) => *sent = Sent::Over(Err(NotDone::again(NO_LEASE))),
                Err(reason) => *sent = Sent::Over(Err(undone(reason))),
            }
        }
        if !condition.wait(self.server.node()).await {
            for sent in executed {
                *sent = Sent::Over(Err(NotDone::unknown(LEASE_LOST)));
            }
        }
    }

    /// Waits for the result of a unit. A node that no longer leads any of its groups has a short
    /// time left, since it may be dead. A node that seems dead but has no successor gets as long as
    /// the wait for a primary.
    pub(super) async fn await_outcome(
        &self,
        unit: &Unit<'_>,
        node: NodeId,
        mut ticket: Ticket,
    ) -> Outcome {
        let began_ms = match &ticket {
            Ticket::Channel(request) => request.sent_ms,
            Ticket::Call { .. } => clock::boot_millis(),
        };
        let keeps = || {
            let view = self.look();
            let mut groups = unit.groups.iter();
            view.is_some_and(|s| groups.any(|group| s.topology().owner(group) == Some(node)))
        };
        // A request that is late already looks at the cluster at once.
        let mut step_ms = (began_ms + FORWARD_STEP_MS_MAX).saturating_sub(clock::boot_millis());
        loop {
            let step = Duration::from_millis(std::mem::replace(&mut step_ms, FORWARD_STEP_MS_MAX));
            if let Ok(outcome) = timeout(step, ticket.outcome()).await {
                return outcome;
            }
            let passed_ms = clock::boot_millis() - began_ms;
            let since_nanos = clock::nanos_at_boot_millis(began_ms);
            let deadline = RetryDeadline { client: unit.client, since_nanos };
            if !self.look().is_some_and(|view| view.is_up(node))
                && deadline.step(&self.server, &[Awaited::Primary(Some(node))]).is_none()
            {
                return Err(if ticket.withdraw() { unsent(DOWN) } else { NotDone::unknown(DOWN) });
            }
            if !keeps() {
                if ticket.withdraw() {
                    return Err(NotDone::again(HANDED_OVER));
                }
                let grace = Duration::from_millis(FORWARD_GRACE_MS);
                let silent = "the node that owned the slot stopped responding and was failed over";
                let outcome = timeout(grace, ticket.outcome()).await.ok();
                // After a handover the node is only late, and its reply may carry a popped job.
                let is_up = self.look().is_some_and(|view| view.is_up(node));
                let is_pinned = unit.caller.database.is_pinned();
                let late_ms = if is_pinned { primary_wait_ms() } else { FORWARD_LATE_MS_MAX };
                if outcome.is_none() && is_up && passed_ms < late_ms {
                    continue;
                }
                return outcome.unwrap_or_else(|| Err(NotDone::unknown(silent)));
            }
        }
    }
}

impl RetryDeadline {
    pub(super) fn new(client: u64) -> RetryDeadline {
        RetryDeadline { client, since_nanos: clock::monotonic_nanos() }
    }

    /// Time to wait before the next round; `None` if the time is over.
    fn step(&self, server: &ForwardServer, awaited: &[Awaited]) -> Option<Duration> {
        let waits = &server.node().views.primary_waits;
        waits.step(self.client, awaited, self.since_nanos, clock::monotonic_nanos())
    }
}

/// Handles the failure of commands that are safe to repeat. Returns an error reply, or the error to
/// report if there is no time to retry.
pub(super) fn harmless(not_done: NotDone) -> Result<Bytes, String> {
    not_done.or_error(true)
}
