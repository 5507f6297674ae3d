//! Runs the real replication driver and its tasks, as a node's data thread does.

use super::disk::Disk;
use super::host::{SimHost, SimLink};
use super::network::{Receiver, Stream, StreamKind};
use bytes::Bytes;
use cluster::control::GroupChange;
use cluster::message::{HEAD_BYTES, Message, ResyncBegin, ResyncChunk};
use cluster::node::NodeId;
use cluster::record::Epoch;
use cluster::slot::Group;
use cluster::time::Millis;
use crabcache_replication::replication::{
    Applier, Driver, DriverOptions, Host, IncomingResync, Next, Origin, ResyncId, Step, Task,
    Traffic, Verification, Walk, apply, receive,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Small, so that backlogs are overrun and resyncs do not fit beside the old data now and then.
const BACKLOG_BYTES: u64 = 16 * 1024;
const ACKED_BYTES: u64 = 2 * 1024;
/// The longest time until a copy is on disk.
const SAVE_MS_MAX: u64 = 100;
/// The longest wait for a connection.
pub(crate) const OPEN_MS_MAX: u64 = 2_000;

/// What a new stream is for.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Records(u64),
    Resync(ResyncId, Epoch),
}

enum Reader {
    /// The number of its connection, after the first message.
    Records(Option<u64>),
    /// Whether it needs the next message.
    Resync(IncomingResync, bool),
}

pub(crate) struct DataPlane {
    pub(crate) host: Arc<SimHost>,
    pub(crate) driver: Driver<SimHost>,
    /// The streams that wait for a connection, and since when.
    pub(crate) opening: Vec<(Millis, NodeId, Purpose)>,
    /// The nodes whose connection has ended, and those whose connection must end.
    pub(crate) lost: Vec<NodeId>,
    pub(crate) closing: Vec<NodeId>,
    pub(crate) proposals: Vec<Vec<GroupChange>>,
    /// The resyncs that have begun since the world last looked.
    pub(crate) begun: Vec<ResyncId>,
    readers: Vec<(NodeId, Receiver, Reader)>,
    sending: BTreeMap<ResyncId, (Stream, Option<Walk>)>,
    verifying: Vec<(Group, Verification)>,
    saving: Vec<(Millis, Group, u64)>,
}

impl DataPlane {
    pub(crate) fn new(disk: &Disk, seed: u64, now: Millis) -> DataPlane {
        #[expect(clippy::arc_with_non_send_sync, reason = "the driver takes an Arc")]
        let host = Arc::new(SimHost::new(disk.load(), seed, now));
        let options = DriverOptions {
            restored: disk.0.iter().map(|(group, replica)| (*group, replica.position)).collect(),
            damaged: Default::default(),
            backlog_bytes: BACKLOG_BYTES,
            resync_bytes: BACKLOG_BYTES,
            acked_bytes: ACKED_BYTES,
            cores: 2,
            on_roles: Box::new(|| {}),
            on_modes: Box::new(drop),
            traffic: Box::new(|| Traffic { commands: 0, bytes: 0 }),
        };
        let driver = Driver::new(host.clone(), options);
        host.shared().engine.start_log();
        DataPlane {
            host,
            driver,
            opening: Vec::new(),
            lost: Vec::new(),
            closing: Vec::new(),
            proposals: Vec::new(),
            begun: Vec::new(),
            readers: Vec::new(),
            sending: BTreeMap::new(),
            verifying: Vec::new(),
            saving: Vec::new(),
        }
    }

    pub(crate) fn step(&mut self, ticks: bool) {
        let (host, now) = (self.host.clone(), self.host.now());
        std::mem::take(&mut self.lost).into_iter().for_each(|node| self.driver.disconnected(node));
        let mut readers = std::mem::take(&mut self.readers);
        readers.retain_mut(|(from, receiver, reader)| self.read(*from, receiver, reader));
        self.readers = readers;
        host.replies.take().into_iter().for_each(|reply| self.driver.discard_decided(reply));
        self.start_tasks();
        self.sending.keys().copied().collect::<Vec<_>>().into_iter().for_each(|it| self.walk(it));
        let driver = &mut self.driver;
        self.verifying.retain_mut(|(group, it)| driver.is_blocked(*group) || it.advance(driver));
        for (_, group, id) in self.saving.extract_if(.., |(at, ..)| *at <= now) {
            driver.saved(group, id, !host.fails(10) && !host.is_log_stuck());
        }
        if driver.awaited_shard().is_some() {
            driver.retry_shards();
        }
        if ticks {
            driver.tick();
        } else if host.below(10) < 7 {
            host.flush(false);
        }
        if host.has_work.take() {
            driver.pump();
        }
        self.start_tasks();
    }

    pub(crate) fn start_tasks(&mut self) {
        let now = self.host.now();
        while let Some(task) = self.driver.poll_task() {
            match task {
                Task::Open(node, number) => {
                    self.opening.push((now, node, Purpose::Records(number)))
                }
                Task::Disconnect(node) => self.closing.push(node),
                Task::SendResync(resync, epoch) => {
                    self.begun.push(resync);
                    self.opening.push((now, resync.0, Purpose::Resync(resync, epoch)));
                }
                Task::CancelResync(resync) => self.forget(resync),
                Task::Verify(end) => self.verifying.push((end.group, Verification::new(end))),
                Task::Save(group, id) => {
                    self.saving.push((now.after(self.host.below(SAVE_MS_MAX)), group, id));
                }
                Task::Snapshot => {}
                Task::Propose(changes) => self.proposals.push(changes),
            }
        }
    }

    /// Ends the wait for a stream.
    pub(crate) fn opened(&mut self, node: NodeId, purpose: Purpose, stream: Option<Stream>) {
        match (purpose, stream) {
            (Purpose::Records(number), stream) => self.driver.opened(node, number, |hello| {
                stream.filter(|stream| stream.send(hello)).map(SimLink::on)
            }),
            (Purpose::Resync(resync @ (_, group, id), epoch), Some(stream)) => {
                stream.send(encoded(Message::ResyncBegin(ResyncBegin { group, epoch, id })));
                self.sending.insert(resync, (stream, None));
            }
            (Purpose::Resync(resync, _), None) => self.driver.resync_ended(resync, false),
        }
        self.start_tasks();
    }

    pub(crate) fn accept(&mut self, from: NodeId, kind: StreamKind, receiver: Receiver) {
        let reader = match kind {
            StreamKind::Records => Reader::Records(None),
            StreamKind::Resync => Reader::Resync(IncomingResync::new(from), true),
        };
        self.readers.push((from, receiver, reader));
    }

    /// Reads what has arrived on a stream, and returns whether it continues.
    fn read(&mut self, from: NodeId, receiver: &Receiver, reader: &mut Reader) -> bool {
        match reader {
            Reader::Records(number) => self.read_records(from, receiver, number),
            Reader::Resync(incoming, needs_message) => {
                let end = self.read_resync(receiver, incoming, needs_message);
                if let Some(is_refused) = end {
                    let ended = std::mem::replace(incoming, IncomingResync::new(from));
                    ended.end(&mut self.driver, is_refused);
                }
                end.is_none()
            }
        }
    }

    fn read_records(&mut self, from: NodeId, receiver: &Receiver, known: &mut Option<u64>) -> bool {
        let (host, driver) = (&*self.host, &mut self.driver);
        if known.is_none() {
            let Some(first) = receiver.next() else { return !receiver.has_ended() };
            *known = driver.accept(from, &first);
        }
        let Some(number) = known.filter(|it| driver.is_current(from, *it)) else { return false };
        let mut taken = Ok(());
        while taken.is_ok()
            && let Some(body) = receiver.next()
        {
            host.wake();
            taken = match Message::decode(&body).unwrap() {
                Message::Append(_) => {
                    let origin = Origin { node: from, token: None };
                    apply(host, origin, &body.slice(HEAD_BYTES..), Applier::Background).map(drop)
                }
                _ => receive(host, &mut host.lock(), from, &body),
            };
        }
        let continues = taken.is_ok() && !receiver.has_ended();
        if !continues && driver.is_current(from, number) {
            driver.reset(from);
        }
        continues
    }

    /// Once the stream has ended, returns whether this node has refused it.
    fn read_resync(
        &mut self,
        receiver: &Receiver,
        incoming: &mut IncomingResync,
        needs_message: &mut bool,
    ) -> Option<bool> {
        loop {
            if *needs_message {
                let Some(body) = receiver.next() else {
                    return receiver.has_ended().then_some(false);
                };
                incoming.push(body);
            }
            let Ok(next) = incoming.advance(&mut self.driver) else { return Some(true) };
            *needs_message = next == Next::Message;
            if matches!(next, Next::Decision | Next::Shard) {
                return None;
            }
        }
    }

    /// Continues an outgoing resync by one chunk.
    fn walk(&mut self, resync @ (_, group, id): ResyncId) {
        let (host, driver) = (&self.host, &mut self.driver);
        let Some((stream, walk)) = self.sending.get_mut(&resync) else { return };
        if driver.is_blocked(group) {
            return;
        }
        let walk = walk.get_or_insert_with(|| Walk::begin(driver, resync));
        let is_sent = loop {
            match walk.advance(driver) {
                Step::Continue => {}
                Step::Send if walk.chunk.is_empty() => {}
                Step::Send => {
                    let payload = &walk.chunk.parts().concat();
                    let chunk = encoded(Message::ResyncChunk(ResyncChunk { group, id, payload }));
                    walk.chunk.clear();
                    if !stream.send(chunk) || host.fails(30) {
                        break false;
                    }
                    return;
                }
                Step::End(mut end) => {
                    end.digest ^= u128::from(end.items > 0 && host.fails(20));
                    break stream.send(encoded(Message::ResyncEnd(end)));
                }
                Step::Overrun => break false,
            }
        };
        self.forget(resync);
        self.driver.resync_ended(resync, is_sent);
    }

    fn forget(&mut self, resync: ResyncId) {
        self.opening.retain(|(_, _, it)| !matches!(it, Purpose::Resync(id, _) if *id == resync));
        if let Some((_, Some(walk))) = self.sending.remove(&resync) {
            self.host.shared().engine.end_walk(walk.id);
        }
    }
}

fn encoded(message: Message<'_>) -> Bytes {
    message.to_bytes().into()
}
