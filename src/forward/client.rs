//! Sends commands to the nodes that lead their groups, this one included, and retries until they
//! are executed or time out. Commands for one node are batched. Writes are not retried if they may
//! have been executed.

use super::channels::{ChannelClient, SentRequest};
use super::keys::{BrokenOff, Values};
use super::queue::{NodeQueue, Ticket, undone, unsent};
use super::request::Attempt;
use super::server::ForwardServer;
use super::space::Listing;
use super::split::Split;
use super::waiters::WaitClient;
use super::{LEASE_LOST, NO_ANSWER, NotDone, Outcome, Request, error};
use crate::dispatch::{
    Awaited, Caller, ClusterView, Registration, RemoteReplies, RemoteRequest, RemoteWait,
    ReplyCondition, WakeupBudget, is_query_part, needs_worker, primary_wait_ms,
};
use crate::limits::{
    FORWARD_CALL_BYTES_MAX, FORWARD_GRACE_MS, FORWARD_LATE_MS_MAX, FORWARD_REPLY_BYTES_MAX,
    FORWARD_STEP_MS_MAX,
};
use bytes::Bytes;
use cluster::group_set::GroupSet;
use cluster::message::Undone;
use cluster::node::NodeId;
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_control::peer::Endpoint;
use crabcache_protocol::command::error_codes::QUEUE_FULL;
use crabcache_protocol::command::reply::errors::{HANDED_OVER, NO_LEASE, NOT_SERVED};
use crabcache_protocol::resp::{Forwarding, Routed, Scope, value_end};
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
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
        RemoteRequest {
            caller: self.caller,
            commands: &self.request,
            groups: self.on_all_keys.then_some(&self.groups),
            is_transaction: self.is_transaction,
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
    since_nanos: u64,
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
        let (runtime, queues) = (Handle::current(), Mutex::default());
        Exchange { server, endpoint, runtime, queues, channels, waiters }
    }

    /// Registers a blocked client at the primary of its keys; `None` if that is not possible now.
    pub fn register_waiter(&self, wait: &RemoteWait) -> Option<Box<dyn Registration>> {
        self.waiters.register(wait)
    }

    /// Fetches the next replies for [`Exchange::go_on`]. Thousands of clients may wait in this
    /// future, so the large ones for rarer commands are boxed.
    pub(super) async fn step(&self, course: &mut Course) -> Option<Result<Bytes, BrokenOff>> {
        match course.long() {
            Some((Long::Values(values), commands)) => {
                return Box::pin(self.more_values(values, commands)).await;
            }
            Some((Long::Listing(listing), commands)) => {
                return Box::pin(self.next_part(listing, commands)).await.map(Ok);
            }
            None => {}
        }
        let (split, commands) = (course.split.take(), course.whole()?);
        Some(Ok(match commands.commands[..] {
            [Routed { scope: Scope::Everywhere, spec, .. }] => {
                let answer = Box::pin(self.on_all_keys(spec, commands)).await;
                course.end();
                answer
            }
            [Routed { scope: Scope::Keys, spec, .. }] => {
                let answer = Box::pin(self.on_keys(spec, commands, split)).await;
                course.end();
                answer
            }
            _ => self.on_groups(course, self.reply_space()).await,
        }))
    }

    /// Sends commands that may be executed twice, until they are done or the time is over.
    pub(super) async fn forward_until_done(&self, unit: Unit<'_>) -> Bytes {
        let patience = RetryDeadline::new(unit.client);
        loop {
            let outcome = self.round(std::slice::from_ref(&unit)).await.pop();
            match outcome.unwrap_or_else(|| Err(NotDone::failed(NONSENSE))).or_else(harmless) {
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

    async fn pause_for(&self, patience: &RetryDeadline, awaited: &[Awaited]) -> bool {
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
            return Sent::Away(owner, Ticket::Channel(channels.resume(tag)));
        }
        let mut message = Vec::new();
        attempt.encode(&mut message);
        let is_script = needs_worker(&unit.request, unit.is_transaction);
        let is_sync =
            view.synchronous().contains(unit.caller.database) || view.has_sync(&unit.groups);
        let is_query = is_query_part(&unit.request);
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
        let step = Duration::from_millis(FORWARD_STEP_MS_MAX);
        let began_ms = match &ticket {
            Ticket::Channel(request) => request.sent_ms,
            Ticket::Call { .. } => clock::boot_millis(),
        };
        let keeps = || {
            let view = self.look();
            let mut groups = unit.groups.iter();
            view.is_some_and(|s| groups.any(|group| s.topology().owner(group) == Some(node)))
        };
        loop {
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

type CommandState = Result<Bytes, Cow<'static, str>>;

/// A connection's forwarded commands, with their results so far.
pub struct Course {
    pub(super) commands: Request,
    /// The reply to each command, or the error to return if it is not executed in time. Empty
    /// before the first round.
    states: Vec<CommandState>,
    /// Commands that were not executed yet.
    open: Vec<usize>,
    /// Number of commands whose replies were returned.
    told: usize,
    /// The only command, if its reply comes in parts.
    long: Option<Long>,
    /// The first round, if it was sent with all commands before the course began.
    pub(super) first: Option<SentRequest>,
    /// The same for a command that was sent in parts.
    pub(super) split: Option<Split>,
}

/// A command whose reply comes in parts.
pub(super) enum Long {
    Values(Values),
    Listing(Listing),
}

impl Long {
    pub(super) fn of(commands: &Forwarding) -> Option<Long> {
        match &commands.commands[..] {
            [only] if let Some(listing) = Listing::of(only.spec) => Some(Long::Listing(listing)),
            _ => Values::of(commands).map(Long::Values),
        }
    }
}

impl Course {
    /// Creates the state of commands that were not sent yet.
    pub fn new(caller: Caller, forwarding: Forwarding) -> Course {
        Course::of(Request { caller, forwarding })
    }

    pub(super) fn of(commands: Request) -> Course {
        let open = (0..commands.commands.len()).collect();
        let long = Long::of(&commands);
        Course { commands, states: Vec::new(), open, told: 0, long, first: None, split: None }
    }

    /// The only command, if its reply comes in parts.
    pub(super) fn long(&mut self) -> Option<(&mut Long, &Request)> {
        self.long.as_mut().map(|long| (long, &self.commands))
    }

    /// The commands, if there are any without a reply.
    pub(super) fn whole(&self) -> Option<&Request> {
        (self.told < self.commands.commands.len()).then_some(&self.commands)
    }

    /// Records that all replies were returned.
    pub(super) fn end(&mut self) {
        self.told = self.commands.commands.len();
    }

    /// Size of the next replies, up to the first missing one.
    fn ready_bytes(&self) -> usize {
        let ready =
            self.states[self.told..].iter().map_while(|state| Some(state.as_ref().ok()?.len()));
        ready.sum()
    }

    /// Takes the next replies, up to the first missing one.
    fn take_ready(&mut self) -> Bytes {
        let mut ready = Vec::with_capacity(self.states.len() - self.told);
        while let Some(Ok(answer)) = self.states.get_mut(self.told) {
            ready.push(std::mem::take(answer));
            self.told += 1;
        }
        together(ready)
    }

    /// Fails these commands, and returns the next replies.
    fn give_up(&mut self, places: &[usize]) -> Bytes {
        for place in places {
            if let Err(why) = &self.states[*place] {
                self.states[*place] = Ok(error(why));
            }
        }
        self.open.retain(|place| self.states[*place].is_err());
        self.take_ready()
    }
}

/// Commands of a batch that are sent to the same node.
struct Load<'a> {
    owner: Option<NodeId>,
    /// Their positions in the batch.
    places: Vec<usize>,
    request: Cow<'a, [u8]>,
}

impl Exchange {
    /// Executes commands with one group each, until all are answered or the next replies reach
    /// `most` bytes. Returns these replies.
    pub(super) async fn on_groups(&self, course: &mut Course, most: usize) -> Bytes {
        let mut patience = RetryDeadline::new(course.commands.caller.id);
        loop {
            let Course { commands, states, open, first, .. } = &mut *course;
            // Without a view, all commands form one load, as they did in a round that was sent.
            let view = self.look().filter(|_| first.is_none());
            let mut loads = commands.loads(view.as_deref(), open);
            if states.iter().flatten().map(Bytes::len).sum::<usize>() >= most {
                // Further replies of other nodes would pile up behind the missing one.
                loads.truncate(1);
            }
            let units: Vec<Unit<'_>> = loads.iter().map(|load| commands.unit(load, most)).collect();
            let mut outcomes = match first.take() {
                Some(sent) => {
                    vec![self.receive(&units[0], sent.node, Ticket::Channel(sent)).await]
                }
                None => self.round(&units).await,
            };
            if states.is_empty() {
                if let [Ok(reply)] = &mut outcomes[..]
                    && values(reply).take(open.len() + 1).count() == open.len()
                {
                    let reply = std::mem::take(reply);
                    course.end();
                    return reply;
                }
                states.resize_with(open.len(), || Err(Cow::Borrowed(NO_ANSWER)));
            }
            for (load, outcome) in loads.iter().zip(outcomes) {
                commands.note(load, outcome, states);
            }
            let tried: Vec<usize> = loads.into_iter().flat_map(|load| load.places).collect();
            let before = open.len();
            open.retain(|place| states[*place].is_err());
            let (left, more) = (open.len(), open.len() < before);
            if left == 0 || course.ready_bytes() >= most {
                return course.take_ready();
            }
            if more {
                patience = RetryDeadline::new(course.commands.caller.id);
                continue;
            }
            let awaited = course.commands.awaited(self.look().as_deref(), &tried);
            if !self.pause_for(&patience, &awaited).await || course.commands.is_abandoned() {
                return course.give_up(&tried);
            }
        }
    }
}

/// Commands with one group each.
impl Request {
    /// The encoded bytes of one command.
    fn request(&self, place: usize) -> &[u8] {
        let from = place.checked_sub(1).map_or(0, |before| self.commands[before].end);
        &self.requests[from..self.commands[place].end]
    }

    fn group(&self, place: usize) -> Option<Group> {
        match self.commands[place].scope {
            Scope::Group(group) => Some(group),
            Scope::Keys | Scope::Everywhere => None,
        }
    }

    fn owner(&self, view: Option<&ClusterView>, place: usize) -> Option<NodeId> {
        view?.topology().owner(self.group(place)?)
    }

    /// The primaries of the commands in `open`.
    fn awaited(&self, view: Option<&ClusterView>, open: &[usize]) -> Vec<Awaited> {
        open.iter().map(|place| Awaited::Primary(self.owner(view, *place))).collect()
    }

    /// Distributes the commands in `open` to nodes. Those on the same group stay together, in
    /// order.
    fn loads(&self, view: Option<&ClusterView>, open: &[usize]) -> Vec<Load<'_>> {
        let owner = |place| self.owner(view, place);
        let first = open.first().and_then(|place| owner(*place));
        if self.requests.len() < FORWARD_CALL_BYTES_MAX
            && open.len() == self.commands.len()
            && open.iter().all(|place| owner(*place) == first)
        {
            let request = Cow::Borrowed(&self.requests[..]);
            return vec![Load { owner: first, places: open.to_vec(), request }];
        }
        let mut loads: Vec<Load<'_>> = Vec::new();
        for place in open.iter().copied() {
            let (owner, request) = (owner(place), self.request(place));
            let takes = |load: &&mut Load<'_>| {
                let mut groups = load.places.iter().map(|place| self.group(*place));
                load.owner == owner
                    && (load.request.len() < FORWARD_CALL_BYTES_MAX
                        || groups.any(|group| group == self.group(place)))
            };
            match loads.iter_mut().find(takes) {
                Some(load) => {
                    load.places.push(place);
                    load.request.to_mut().extend_from_slice(request);
                }
                None => loads.push(Load { owner, places: vec![place], request: request.into() }),
            }
        }
        loads
    }

    fn unit<'a>(&self, load: &'a Load<'_>, reply_bytes_max: usize) -> Unit<'a> {
        Unit {
            groups: load.places.iter().filter_map(|place| self.group(*place)).collect(),
            on_all_keys: false,
            request: Cow::Borrowed(&load.request),
            caller: self.loopback_caller(),
            client: self.caller.id,
            is_transaction: self.is_transaction,
            reply_bytes_max: reply_bytes_max.min(FORWARD_REPLY_BYTES_MAX),
        }
    }

    /// Records the result of commands that were sent together.
    fn note(&self, load: &Load<'_>, outcome: Outcome, states: &mut [CommandState]) {
        match outcome {
            Ok(reply) => {
                let answered = load.places.iter().zip(values(&reply));
                answered.for_each(|(place, value)| states[*place] = Ok(value));
            }
            Err(not_done) => {
                for place in &load.places {
                    let state = not_done.clone().or_error(self.may_repeat(*place, load));
                    states[*place] = state.map_err(Cow::Owned);
                }
            }
        }
    }

    /// Whether repeating a command has no visible effect: it does not write, and no later command
    /// sent with it writes to its group.
    fn may_repeat(&self, place: usize, load: &Load<'_>) -> bool {
        let from_here = load.places.iter().filter(|other| **other >= place);
        let mut of_group = from_here.filter(|other| self.group(**other) == self.group(place));
        !of_group.any(|other| self.commands[*other].spec.is_write())
    }
}

/// The complete values in a reply.
pub(super) fn values(reply: &Bytes) -> impl Iterator<Item = Bytes> + '_ {
    let mut at = 0;
    std::iter::from_fn(move || {
        let from = at;
        at = value_end(reply, from).filter(|_| from < reply.len())?;
        Some(reply.slice(from..at))
    })
}

/// Combines several replies; a single one is not copied.
pub(super) fn together(mut answers: Vec<Bytes>) -> Bytes {
    match &mut answers[..] {
        [one] => std::mem::take(one),
        _ => answers.concat().into(),
    }
}
