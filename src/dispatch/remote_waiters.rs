//! Clients of another node that wait for keys of this one. They have places in the same queues as
//! local clients, but take nothing by themselves: they are notified, and then send their command
//! again. So nothing is lost if a notification reaches nobody.

use super::waiters::Client;
use super::{NodeContext, Ticket, WaitKeys, Wants};
use crate::limits::FORWARD_TURN_NANOS_MAX;
use crate::limits::waiters::{
    BATCH_MAX, KEY_OVERHEAD_BYTES, REGISTERED_BYTES_MAX, REGISTRATIONS_MAX, TURN_MS_MAX,
};
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_engine::engine::Engine;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use values::Kind;

/// The keys of one group that a blocked client waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteWait {
    pub(crate) group: Group,
    pub(crate) keys: WaitKeys,
}

impl RemoteWait {
    pub(crate) fn new(group: Group, names: Vec<Box<[u8]>>, wants: Wants) -> RemoteWait {
        RemoteWait { group, keys: WaitKeys { database: group.database(), names, wants } }
    }

    /// The memory that its keys are counted with.
    pub(crate) fn bytes(&self) -> usize {
        self.keys.names.iter().map(|name| name.len() + KEY_OVERHEAD_BYTES).sum()
    }
}

/// A blocked client's place at the primary of its keys. Dropping it passes the turn on.
pub trait Registration: Send + Sync {
    /// What has happened since it was created or renewed.
    fn notice(&self) -> Option<Notice>;

    /// Waits until there is a notice.
    fn poll_notice(&self, cx: &Context<'_>) -> Poll<Notice>;

    /// Reports that the client has found nothing after [`Notice::Ready`]. It keeps its place.
    fn renew(&self);
}

/// What happens to a [`Registration`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A key may have something for the client.
    Ready,
    /// The registration has ended, because the group has moved or its primary is unreachable.
    Lost,
}

/// The registrations of one other node, by the IDs that it has given them.
#[derive(Debug)]
pub(crate) struct RemoteWaiters {
    registered: BTreeMap<u64, Registered>,
    bytes: usize,
    woken: Arc<Woken>,
}

#[derive(Debug)]
struct Registered {
    ticket: Arc<Ticket>,
    group: Group,
    bytes: usize,
    /// When it was notified, in monotonic nanoseconds; `None` once it has been renewed.
    notified: Option<u64>,
}

/// The clients that were woken and not yet notified.
#[derive(Debug)]
struct Woken {
    ids: Mutex<BTreeSet<u64>>,
    added: Waker,
}

/// What a ticket knows of a client of another node.
#[derive(Debug)]
pub(crate) struct RemoteClient {
    id: u64,
    woken: Arc<Woken>,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Asleep,
    /// Its ID is in [`Woken`].
    Woken,
    /// Its keys are being looked at, by this node or by the client's command.
    Looking,
    /// The same, but the look may have missed a change.
    LookingTooEarly,
}

impl RemoteClient {
    pub(super) fn is_woken(&self) -> bool {
        *self.state.lock() != State::Asleep
    }

    pub(super) fn wake(&self) {
        let mut state = self.state.lock();
        match *state {
            State::Asleep => self.enqueue(&mut state),
            State::Looking => *state = State::LookingTooEarly,
            State::Woken | State::LookingTooEarly => {}
        }
    }

    /// Ends a look that has found nothing.
    fn sleep(&self) {
        let mut state = self.state.lock();
        match *state {
            State::Looking => *state = State::Asleep,
            State::LookingTooEarly => self.enqueue(&mut state),
            State::Asleep | State::Woken => {}
        }
    }

    fn enqueue(&self, state: &mut State) {
        *state = State::Woken;
        self.woken.ids.lock().insert(self.id);
        self.woken.added.wake_by_ref();
    }
}

impl RemoteWaiters {
    /// `waker` is called, possibly under a shard's lock, when [`RemoteWaiters::take_ready`] has
    /// something to do.
    pub(crate) fn new(waker: Waker) -> RemoteWaiters {
        let woken = Arc::new(Woken { ids: Mutex::default(), added: waker });
        RemoteWaiters { registered: BTreeMap::new(), bytes: 0, woken }
    }

    /// Adds a registration or renews it, and returns false if there are too many. The other node
    /// keeps to half of the bound, because its removals arrive late.
    pub(crate) fn register(&mut self, node: &NodeContext, id: u64, wait: RemoteWait) -> bool {
        if let Some(registered) = self.registered.get_mut(&id) {
            registered.notified = None;
            registered.ticket.remote().into_iter().for_each(RemoteClient::sleep);
            return true;
        }
        let (group, bytes) = (wait.group, wait.bytes());
        if self.registered.len() >= 2 * REGISTRATIONS_MAX
            || self.bytes + bytes > 2 * REGISTERED_BYTES_MAX
        {
            return false;
        }
        let client = RemoteClient { id, woken: self.woken.clone(), state: State::Asleep.into() };
        let ticket = node.waiters.join(&node.engine, Client::Remote(client), wait.keys);
        self.registered.insert(id, Registered { ticket, group, bytes, notified: None });
        self.bytes += bytes;
        true
    }

    /// Removes a registration, if it exists.
    pub(crate) fn remove(&mut self, node: &NodeContext, id: u64) {
        let Some(registered) = self.registered.remove(&id) else { return };
        node.waiters.leave(&node.engine, &registered.ticket);
        self.bytes -= registered.bytes;
        self.woken.ids.lock().remove(&id);
    }

    /// The ID of the latest registration.
    pub(crate) fn last(&self) -> Option<u64> {
        self.registered.keys().next_back().copied()
    }

    /// The clients that were notified long ago and have not reacted.
    pub(crate) fn overdue(&self, now: u64) -> Vec<u64> {
        let is_late = |at: u64| now.saturating_sub(at) > TURN_MS_MAX * 1_000_000;
        let late = self.registered.iter().filter(|(_, one)| one.notified.is_some_and(is_late));
        late.map(|(id, _)| *id).collect()
    }

    /// Wakes the clients of these groups.
    pub(crate) fn wake_groups(&self, is_chosen: impl Fn(Group) -> bool) {
        let chosen = self.registered.values().filter(|one| is_chosen(one.group));
        chosen.for_each(|one| one.ticket.wake());
    }

    /// Looks at the keys of woken clients for a short time, and returns those to be notified.
    pub(crate) fn take_ready(&mut self, engine: &Engine) -> Vec<u64> {
        let (mut ready, mut from, began) = (Vec::new(), Some(0), clock::monotonic_nanos());
        let (mut locked, mut is_short_of_time) = (BTreeSet::new(), false);
        while let Some(id) =
            from.and_then(|from| self.woken.ids.lock().range(from..).next().copied())
        {
            if ready.len() == BATCH_MAX || is_short_of_time {
                self.woken.added.wake_by_ref();
                break;
            }
            from = id.checked_add(1);
            let Some(one) = self.registered.get_mut(&id) else { continue };
            let Some(client) = one.ticket.remote() else { continue };
            let shard = engine.shard_of_group(one.group);
            let guard = if locked.contains(&shard) { None } else { engine.try_lock(shard) };
            let Some(mut guard) = guard else {
                locked.insert(shard);
                continue;
            };
            self.woken.ids.lock().remove(&id);
            *client.state.lock() = State::Looking;
            let (WaitKeys { database, names, wants, .. }, now) = (one.ticket.keys(), clock::now());
            let may_have_something = |name: &[u8]| {
                let item = guard.store().peek(&engine.database(*database).key(name), now);
                is_wanted(*wants, item.and_then(|item| item.value.elements()).map(|it| it.kind()))
            };
            if names.iter().map(|name| &name[..]).any(may_have_something) {
                one.notified = Some(began);
                ready.push(id);
            } else {
                client.sleep();
            }
            is_short_of_time = clock::monotonic_nanos() - began > FORWARD_TURN_NANOS_MAX;
        }
        ready
    }

    /// Whether any woken clients are left, for example because their shard was locked.
    pub(crate) fn has_woken(&self) -> bool {
        !self.woken.ids.lock().is_empty()
    }
}

/// Whether a client's command may have a reply if its key holds a collection of this type, or none.
fn is_wanted(wants: Wants, kind: Option<Kind>) -> bool {
    match wants {
        Wants::Values => kind == Some(Kind::List),
        Wants::Members => kind == Some(Kind::Sorted),
        Wants::Entries => kind == Some(Kind::Stream),
        // A consumer gets an error when its stream is gone.
        Wants::Deliveries(_) => true,
    }
}
