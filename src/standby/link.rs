//! The standby's side: one link to each primary of the active cluster whose groups this node leads.
//! A link sends STANDBY READ at intervals without waiting for replies, and applies what arrives.

use super::{Connection, LinkError, Reader, Standby, Subscribed, now};
use crate::dispatch::Wakeup;
use crate::limits::standby::{
    BACKPRESSURE_POLL_MS, BULK_INTERVAL_MS, BUSY_INTERVAL_MS, FULL_RETRY_MS, IDLE_AFTER_MS,
    IDLE_INTERVAL_MS, MESSAGE_BYTES_MAX, MOVED_RETRY_MS, RECONNECT_MS, REPLY_BYTES, REQUESTS_MAX,
    SILENCE_MS_MAX, STUCK_RETRY_MS,
};
use bytes::Bytes;
use cluster::group_set::GroupSet;
use cluster::record::Epoch;
use cluster::slot::Group;
use cluster::standby::wire::{Message, Request};
use cluster::standby::{LINK_VERSION, Pairing, Side, Step};
use cluster::time::Millis;
use crabcache_common::clock;
use crabcache_engine::engine::StepError;
use crabcache_protocol::command::Time;
use serde_json::json;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// What the links of a node share.
#[derive(Default)]
struct Groups {
    /// The groups that each link should have, by its address.
    assigned: BTreeMap<String, GroupSet>,
    /// The groups that some link has subscribed. No two may apply records of the same group.
    subscribed: GroupSet,
    /// When a group may be subscribed again.
    retry: BTreeMap<Group, Millis>,
    /// The groups whose last record did not fit.
    full: GroupSet,
}

struct Link {
    standby: Arc<Standby>,
    side: Side,
    address: String,
    groups: Rc<RefCell<Groups>>,
    /// The serial of the request that began each subscription, and the group's epoch here.
    subscriptions: BTreeMap<Group, (u64, Epoch)>,
    /// The last request that was sent, and the ends of subscriptions for the next one.
    request: Request,
    /// When each request without a reply was sent, …
    unanswered: VecDeque<Millis>,
    /// … and when the one was sent whose reply is being read.
    answered: VecDeque<(u64, Millis)>,
    /// The start of a message whose rest has not arrived.
    stream: Vec<u8>,
    last_step: Millis,
}

impl Standby {
    /// Keeps the links open for as long as the cluster has this pairing.
    pub(super) async fn follow(self: &Arc<Standby>, pairing: Pairing) {
        let groups = Rc::new(RefCell::new(Groups::default()));
        let (mut links, mut tasks) = (BTreeMap::new(), JoinSet::new());
        loop {
            if let Some(view) = self.shared.views.get()
                && let Some(side) = view.state().side().filter(|side| side.pairing == pairing)
            {
                self.note_states(view.primary_of());
                self.assign(&side, view.primary_of(), &mut groups.borrow_mut().assigned);
                let assigned = &groups.borrow().assigned;
                let unused = links.extract_if(.., |address, _| !assigned.contains_key(address));
                unused.for_each(|(_, task): (String, tokio::task::AbortHandle)| task.abort());
                self.progress.lock().errors.retain(|address, _| assigned.contains_key(address));
                for address in assigned.keys() {
                    let run = || self.clone().keep_linked(side, address.clone(), groups.clone());
                    links.entry(address.clone()).or_insert_with(|| tasks.spawn_local(run()));
                }
            }
            while tasks.try_join_next().is_some() {}
            sleep(Duration::from_millis(MOVED_RETRY_MS)).await;
        }
    }

    /// Publishes the state of the groups that this node leads.
    fn note_states(&self, led: &GroupSet) {
        let states = self.shared.engine.group_states(led);
        // After a start, the last record is the best sign of when the link last worked.
        let complete = states.iter().filter(|state| !state.upstream.is_copying);
        let newest = complete.map(|state| state.time.0).max().filter(|time| *time > 0);
        let first_lag_ms = newest.map_or(0, |time| clock::now().0.saturating_sub(time));
        let mut progress = self.progress.lock();
        if !states.is_empty() || led.is_empty() {
            progress.track(led, first_lag_ms, now());
        }
        for state in states.iter().filter(|state| !state.pairing.role.is_source()) {
            progress.set_upstream(state.group, state.upstream);
        }
    }

    /// Divides the groups among the primaries of the active cluster. While its state or its release
    /// is unknown, the links stay as they are.
    fn assign(&self, side: &Side, led: &GroupSet, assigned: &mut BTreeMap<String, GroupSet>) {
        let Some(peer) = self.peer.state().filter(|_| self.peer.is_supported()) else { return };
        assigned.clear();
        let Some(details) = peer.details.as_ref().filter(|_| side.follows(&peer.side)) else {
            return;
        };
        let mut by_address: BTreeMap<&str, GroupSet> = BTreeMap::new();
        for group in led.iter() {
            details.address_of(group).inspect(|at| by_address.entry(at).or_default().insert(group));
        }
        assigned.extend(by_address.into_iter().map(|(address, set)| (address.to_owned(), set)));
    }

    async fn keep_linked(
        self: Arc<Self>,
        side: Side,
        address: String,
        groups: Rc<RefCell<Groups>>,
    ) {
        loop {
            let (subscriptions, request, unanswered, answered, stream) = Default::default();
            let mut link = Link {
                standby: self.clone(),
                side,
                address: address.clone(),
                groups: groups.clone(),
                subscriptions,
                request,
                unanswered,
                answered,
                stream,
                last_step: now(),
            };
            let Err(error) = link.run().await;
            drop(link);
            if self.progress.lock().errors.insert(address.clone(), error.to_string()).is_none() {
                tracing::info!(%error, "a link to the active cluster is down");
            }
            self.peer.refresh.notify_one();
            sleep(Duration::from_millis(RECONNECT_MS)).await;
        }
    }

    /// Waits while this node's log or replicas are behind, as a client's writes would.
    async fn wait_for_capacity(&self) {
        let shared = &self.shared;
        let is_stopped = || {
            let flags = shared.status.flags();
            flags.is_backlogged()
                || flags.is_refusing()
                || shared.status.is_held()
                || shared.log.as_ref().is_some_and(|log| log.is_half_full())
        };
        while is_stopped() {
            sleep(Duration::from_millis(BACKPRESSURE_POLL_MS)).await;
        }
        if shared.pressure.is_on() {
            shared.pressure.pass().await;
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        let mut groups = self.groups.borrow_mut();
        self.subscriptions.keys().for_each(|group| groups.subscribed.remove(*group));
    }
}

impl Link {
    async fn run(&mut self) -> Result<std::convert::Infallible, LinkError> {
        let mut connection = Connection::open(&self.standby.settings, &self.address).await?;
        let version = LINK_VERSION.to_string();
        let (mut sent, mut interval_ms) = (Millis(0), 0);
        let (mut heard, mut buffered) = (now(), 0);
        loop {
            let may_send = self.unanswered.len() < REQUESTS_MAX;
            if may_send && now().since(sent) >= interval_ms {
                let (request, groups) = self.next_request();
                let reader = json!(Reader::new(self.side, groups)).to_string();
                let words =
                    [b"STANDBY", &b"READ"[..], version.as_bytes(), reader.as_bytes(), &request];
                sent = now();
                self.unanswered.push_back(sent);
                connection.send(&words).await?;
            }
            let due_ms = if may_send { sent.after(interval_ms).since(now()) } else { interval_ms };
            let wait = Duration::from_millis(due_ms.max(1));
            if let Ok(reply) = timeout(wait, connection.receive()).await {
                let reply = reply?;
                self.standby.wait_for_capacity().await;
                self.take_reply(&reply).ok_or_else(|| connection.invalid())?;
                interval_ms = match now().since(self.last_step) {
                    _ if reply.len() >= REPLY_BYTES => BULK_INTERVAL_MS,
                    ..IDLE_AFTER_MS => BUSY_INTERVAL_MS,
                    _ => IDLE_INTERVAL_MS,
                };
                heard = now();
                tokio::task::yield_now().await;
            } else if std::mem::replace(&mut buffered, connection.buffered()) != buffered {
                heard = now();
            } else if now().since(heard) > SILENCE_MS_MAX {
                return Err(connection.unreachable("no reply in time"));
            }
            interval_ms = interval_ms.max(BULK_INTERVAL_MS);
        }
    }

    /// Encodes the next request, which makes the subscriptions match the link's assignment. Also
    /// returns its [`Reader::groups`].
    fn next_request(&mut self) -> (Vec<u8>, Vec<Subscribed>) {
        self.request.serial += 1;
        let assigned =
            self.groups.borrow().assigned.get(&self.address).cloned().unwrap_or_default();
        let subscribed = self.subscriptions.keys().copied();
        let unassigned: Vec<Group> = subscribed.filter(|it| !assigned.contains(*it)).collect();
        unassigned.into_iter().for_each(|group| self.unsubscribe(group, 0));
        let mut groups = self.groups.borrow_mut();
        groups.retry.retain(|_, at| now() < *at);
        let mut wanted = assigned.difference(&groups.subscribed);
        groups.retry.keys().for_each(|group| wanted.remove(*group));
        let (engine, mut begun) = (&self.standby.shared.engine, Vec::new());
        let states = engine.group_states(&wanted);
        for state in states.iter().filter(|state| state.pairing == self.side.pairing) {
            let Some(cursor) = state.upstream.request(&state.pairing) else {
                continue;
            };
            let (group, is_full) = (state.group, groups.full.contains(state.group));
            let full_bytes = is_full.then(|| engine.try_group_bytes(group, Time(0))).flatten();
            begun.push(Subscribed {
                group,
                time: state.time.0,
                is_empty: state.keys == 0,
                full_bytes,
            });
            groups.full.remove(group);
            groups.subscribed.insert(state.group);
            self.subscriptions.insert(state.group, (self.request.serial, state.position.epoch));
            self.request.changes.push((state.group, Some(cursor)));
        }
        let encoded = self.request.encode();
        self.request.changes.clear();
        (encoded, begun)
    }

    fn unsubscribe(&mut self, group: Group, retry_ms: u64) {
        self.subscriptions.remove(&group);
        self.request.changes.push((group, None));
        let mut groups = self.groups.borrow_mut();
        groups.subscribed.remove(group);
        groups.retry.insert(group, now().after(retry_ms));
    }

    /// Applies the messages that a reply completes; `None` if one is invalid.
    fn take_reply(&mut self, reply: &[u8]) -> Option<()> {
        let serial = self.request.serial + 1 - self.unanswered.len() as u64;
        self.answered.push_back((serial, self.unanswered.pop_front()?));
        // A huge record spans many replies, and only a few of them have a progress message.
        if self.answered.len() > REQUESTS_MAX {
            self.answered.remove(REQUESTS_MAX / 2);
        }
        let (mut stream, mut at) = (std::mem::take(&mut self.stream), 0);
        stream.extend_from_slice(reply);
        while let Some(size) = Message::size(&stream[at..]).filter(|it| at + it <= stream.len()) {
            let (message, payload) = Message::decode(&stream[at..at + size])?;
            let range = at + size - payload.len()..at + size;
            at += size;
            // The log keeps a payload for a while, so a small one must not retain the whole stream.
            let payload = if size < REPLY_BYTES {
                Bytes::copy_from_slice(payload)
            } else {
                let rest = stream.split_off(std::mem::take(&mut at));
                Bytes::from(std::mem::replace(&mut stream, rest)).slice(range)
            };
            self.take_message(message, &payload)?;
        }
        stream.drain(..at);
        if let Some(size) = Message::size(&stream).filter(|size| *size >= REPLY_BYTES) {
            let missing = (size <= MESSAGE_BYTES_MAX).then(|| size + REPLY_BYTES - stream.len())?;
            stream.try_reserve_exact(missing).ok()?;
        }
        self.stream = stream;
        // Nothing waits here for the blocked readers that these records have woken.
        drop(Wakeup::take());
        Some(())
    }

    fn take_message(&mut self, message: Message, payload: &Bytes) -> Option<()> {
        match message {
            Message::Step { group, serial, step } => match self.subscriptions.get(&group) {
                Some(&(own, epoch)) if own == serial => {
                    self.take_step(group, epoch, step, payload)?
                }
                Some(_) | None => {}
            },
            Message::Progress { serial, behind } => self.take_progress(serial, behind),
        }
        Some(())
    }

    fn take_progress(&mut self, serial: u64, behind: Vec<(Group, u64)>) {
        let sent = self.answered.iter().find(|(own, _)| *own == serial).map(|(_, sent)| *sent);
        self.answered.retain(|(own, _)| *own > serial);
        let behind = BTreeMap::from_iter(behind);
        let mut progress = self.standby.progress.lock();
        if progress.errors.remove(&self.address).is_some() {
            tracing::info!(address = self.address, "a link to the active cluster is up again");
        }
        let Some(sent) = sent else { return };
        for (group, _) in self.subscriptions.iter().filter(|(_, (began, _))| *began <= serial) {
            let lag_ms = behind.get(group).copied();
            progress.advance(*group, sent, lag_ms.unwrap_or(0));
            if lag_ms.is_none() {
                progress.set_full(*group, false);
            }
        }
    }

    fn take_step(&mut self, group: Group, epoch: Epoch, step: Step, payload: &Bytes) -> Option<()> {
        let (standby, link) = (self.standby.clone(), self.side.pairing.link);
        let engine = &standby.shared.engine;
        self.last_step = now();
        if step == Step::Moved {
            standby.peer.refresh.notify_one();
            self.unsubscribe(group, MOVED_RETRY_MS);
            return Some(());
        }
        let retry_ms = match engine.apply_step((group, epoch, link), step, payload, clock::now()) {
            Ok(()) if step == Step::Diverged => 0,
            Ok(()) => {
                match step {
                    Step::CopyBegin => standby.progress.lock().copies += 1,
                    Step::CopyEnd(..) => standby.progress.lock().set_full(group, false),
                    _ => {}
                }
                return Some(());
            }
            Err(StepError::Invalid) => return None,
            Err(StepError::Outdated) => MOVED_RETRY_MS,
            Err(StepError::Full) => {
                standby.progress.lock().set_full(group, true);
                self.groups.borrow_mut().full.insert(group);
                if engine.is_copying(group) { STUCK_RETRY_MS } else { FULL_RETRY_MS }
            }
        };
        self.unsubscribe(group, retry_ms);
        Some(())
    }
}
