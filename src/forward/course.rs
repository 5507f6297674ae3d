//! Continues a request whose first attempt has not ended with short, complete replies. It keeps
//! each command's result, and sends the rest again until they are executed or time out. Writes are
//! not retried if they may have been executed.

use super::channels::SentRequest;
use super::client::{Exchange, RetryDeadline, Unit};
use super::keys::Values;
use super::queue::Ticket;
use super::space::Listing;
use super::split::{Part, PartState, Split};
use super::{NO_ANSWER, Outcome, Request, error};
use crate::dispatch::{Awaited, ClusterView};
use crate::limits::{FORWARD_CALL_BYTES_MAX, FORWARD_REPLY_BYTES_MAX};
use bytes::Bytes;
use cluster::node::NodeId;
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_protocol::resp::{Forwarding, Scope, value_end};
use futures_util::future::join_all;
use std::borrow::Cow;

type CommandState = Result<Bytes, Cow<'static, str>>;

/// A connection's forwarded commands, with their results so far.
pub(super) struct Course {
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
    /// The same for a request that was sent in parts.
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
    /// `None` if there is no primary, or if they were sent already.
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
        if let Some(sent) = &course.first {
            patience.since_nanos = clock::nanos_at_boot_millis(sent.sent_ms);
        }
        loop {
            let Course { commands, states, open, first, split, .. } = &mut *course;
            // Without a view, all commands form one load, as they did in a round that was sent.
            let view = self.look().filter(|_| first.is_none());
            let (mut loads, parts) = match split.take() {
                Some(split) => loads_of(split),
                None => (commands.loads(view.as_deref(), open), Vec::new()),
            };
            if states.iter().flatten().map(Bytes::len).sum::<usize>() >= most {
                // Further replies of other nodes would pile up behind the missing one.
                loads.truncate(1);
            }
            let units: Vec<Unit<'_>> = loads.iter().map(|load| commands.unit(load, most)).collect();
            let mut outcomes = match first.take() {
                Some(sent) => {
                    vec![self.receive(&units[0], sent.node, Ticket::Channel(sent)).await]
                }
                None if parts.is_empty() => self.round(&units).await,
                None => {
                    let finish = |(unit, part)| self.finish_part(unit, part);
                    Box::pin(join_all(units.iter().zip(parts).map(finish))).await
                }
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

/// The parts of a pipeline that was sent to several nodes, and their states.
fn loads_of<'a>(mut split: Split) -> (Vec<Load<'a>>, Vec<PartState>) {
    let parts = std::mem::take(&mut split.parts).into_iter().enumerate();
    let load = |(index, part): (usize, Part)| {
        let places = split.places_in(index).collect();
        (Load { owner: None, places, request: part.request.into() }, part.state)
    };
    parts.map(load).unzip()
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
