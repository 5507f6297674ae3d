//! Takes an incoming resync from its first message into the engine. It is staged beside the old
//! data while memory permits; otherwise the primary decides when the old data may be dropped.

use super::{Driver, Host, Invalid};
use crate::limits::{CAPACITY_CHECK_MS, DISCARD_WAIT_MS_MAX, STAGED_GROWTH};
use crate::logging::log;
use bytes::Bytes;
use cluster::control::{ControlState, Position};
use cluster::discard::{Grounds, may_discard};
use cluster::message::{Message, ResyncBegin, ResyncChunk, ResyncEnd};
use cluster::node::NodeId;
use cluster::replication::Input;
use cluster::slot::Group;
use cluster::time::Millis;
use crabcache_engine::engine::StatsReader;
use crabcache_protocol::command::effect::Effect;
use std::collections::VecDeque;

/// A complete resync that is replacing the old data of its group, part by part.
pub(super) struct Placing {
    end: ResyncEnd,
    parts: VecDeque<Bytes>,
}

/// What an incoming resync needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Its next message.
    Message,
    /// Another step.
    Step,
    /// Another step, once the primary may have decided about the old data.
    Decision,
    /// Another step, once its shard may be free.
    Shard,
}

/// The progress of one stream with a resync.
#[derive(Debug)]
pub struct IncomingResync {
    from: NodeId,
    /// The group and ID in its first message.
    begun: Option<(Group, u64)>,
    /// The same in its latest message, and how long the primary's decision is awaited.
    latest: Option<(Group, u64, Millis)>,
    /// A message that has not been handled yet.
    pending: Option<Bytes>,
}

impl IncomingResync {
    /// Creates the state of a new stream from this node.
    pub fn new(from: NodeId) -> IncomingResync {
        IncomingResync { from, begun: None, latest: None, pending: None }
    }

    /// Adds the first message, or the one that [`Next::Message`] has asked for.
    pub fn push(&mut self, body: Bytes) {
        self.pending = Some(body);
    }

    /// Takes one step.
    ///
    /// # Errors
    /// When this node refuses the rest of the resync.
    pub fn advance<H: Host>(&mut self, driver: &mut Driver<H>) -> Result<Next, Invalid> {
        let from = self.from;
        if let Some(body) = self.pending.clone() {
            let message = Message::decode(&body).map_err(|_| Invalid)?;
            let (group, id) = match message {
                Message::ResyncBegin(ResyncBegin { group, id, .. }) => {
                    *self.begun.insert((group, id))
                }
                Message::ResyncChunk(ResyncChunk { group, id, .. })
                | Message::ResyncEnd(ResyncEnd { group, id, .. }) => (group, id),
                _ => return Err(Invalid),
            };
            if driver.is_blocked(group) {
                return Ok(Next::Shard);
            }
            self.pending = None;
            driver.change_replica(group, |driver| driver.resync_message(from, message, &body))?;
            self.latest = Some((group, id, driver.host.now().after(DISCARD_WAIT_MS_MAX)));
        }
        let Some((group, id, deadline)) = self.latest else { return Ok(Next::Message) };
        if driver.is_blocked(group) {
            return Ok(Next::Shard);
        }
        match driver.apply_buffered(from, group, id)? {
            Next::Decision if driver.host.now() >= deadline => Err(Invalid),
            next => Ok(next),
        }
    }

    /// Ends the stream and drops its parts. If this node has `refused` it, the sender is informed,
    /// because it may have sent everything and be waiting.
    pub fn end<H: Host>(self, driver: &mut Driver<H>, refused: bool) {
        let Some((group, id)) = self.begun else { return };
        driver.staging.end(group, self.from, id);
        if refused {
            driver.handle(Input::ResyncRefused(self.from, group, id));
            driver.pump();
        }
    }
}

impl<H: Host> Driver<H> {
    /// Handles a message of an incoming resync. Its group must be excluded from appliers.
    fn resync_message(
        &mut self,
        from: NodeId,
        message: Message<'_>,
        body: &Bytes,
    ) -> Result<(), Invalid> {
        match message {
            Message::ResyncBegin(begin) => self.begin_resync(from, begin),
            Message::ResyncChunk(chunk) => {
                self.stage(from, chunk.group, chunk.id, body.slice_ref(chunk.payload))?;
            }
            Message::ResyncEnd(end) if self.staging.has(end.group, from, end.id) => {
                self.handle(Input::Message(from, message));
            }
            _ => return Err(Invalid),
        }
        Ok(())
    }

    fn begin_resync(&mut self, from: NodeId, begin: ResyncBegin) {
        let ResyncBegin { group, id, .. } = begin;
        while self.place_part(group) {}
        self.handle(Input::Message(from, Message::ResyncBegin(begin)));
        if !self.core_is(|core| core.takes_chunk(from, group, id)) {
            return;
        }
        self.staging.begin(group, from, id);
        let is_complete = self.core_is(|core| core.position(group).is_some());
        if may_discard(Grounds::Damaged { is_complete }) {
            self.discard(group);
        }
    }

    fn receives(&self, from: NodeId, group: Group, id: u64) -> bool {
        self.staging.has(group, from, id) && self.core_is(|core| core.takes_chunk(from, group, id))
    }

    fn stage(&mut self, from: NodeId, group: Group, id: u64, part: Bytes) -> Result<(), Invalid> {
        if self.host.is_log_stuck() || !self.receives(from, group, id) {
            return Err(Invalid);
        }
        let Some(own_bytes) = self.staging.put(group, part.clone()) else { return Ok(()) };
        // Invalid data must be found while the old data is still there.
        let mut rest = &part[..];
        while !rest.is_empty() {
            Effect::decode(&mut rest).map_err(|error| {
                log!(WARN, group = group.number(), ?error, "invalid data in a full sync");
                Invalid
            })?;
        }
        if self.can_stage(group, self.staging.bytes()) {
            return Ok(());
        }
        let fits_alone = self.can_stage(group, own_bytes);
        if fits_alone && self.core_is(|core| core.is_in_sync(group)) {
            // A later attempt is better than leaving the in-sync set.
            return Err(Invalid);
        }
        self.shared().with_core(|core| core.request_discard(from, group, id));
        Ok(())
    }

    /// Whether there is memory to stage this much, and to apply it afterwards.
    fn can_stage(&mut self, group: Group, bytes: u64) -> bool {
        self.intake.fits(group, bytes * STAGED_GROWTH)
            && (bytes <= self.options.resync_bytes
                || bytes <= self.options.resync_bytes + self.free_bytes() / STAGED_GROWTH)
    }

    /// Unused memory below the node's limit, as of a moment ago; 0 without a limit.
    fn free_bytes(&mut self) -> u64 {
        let now = self.host.now();
        self.free_memory.take_if(|(at, _)| now.since(*at) >= CAPACITY_CHECK_MS);
        let measure = || {
            let used = StatsReader::new(self.engine.clone()).used_bytes();
            (now, self.engine.max_memory().unwrap_or(0).saturating_sub(used))
        };
        self.free_memory.get_or_insert_with(measure).1
    }

    /// Applies one buffered part of a resync whose group has been emptied.
    fn apply_buffered(&mut self, from: NodeId, group: Group, id: u64) -> Result<Next, Invalid> {
        let _exclusion = self.exclude(group);
        if !self.receives(from, group, id) {
            return Ok(Next::Message);
        }
        if self.core_is(|core| core.awaits_discard(group)) {
            return Ok(Next::Decision);
        }
        let Some(part) = self.staging.next_direct(group) else { return Ok(Next::Message) };
        let is_applied = self.admit(group, part.len() as u64) && self.apply_part(group, &part);
        is_applied.then_some(Next::Step).ok_or(Invalid)
    }

    fn apply_part(&self, group: Group, part: &Bytes) -> bool {
        let applied = self.engine.copy_at(group, part, self.host.wall_time());
        if let Err(error) = &applied {
            log!(WARN, group = group.number(), ?error, "invalid data in a full sync");
        }
        applied.is_ok()
    }

    /// Drops a replica, because the primary has allowed that to make space for its resync.
    pub(super) fn discard_outdated(&mut self, group: Group) {
        if group.is_pinned() {
            let database = group.database().index();
            log!(
                INFO,
                database,
                "dropping an outdated replica: its full sync does not fit beside it"
            );
        }
        self.discard(group);
    }

    /// Empties a group, so that its resync is applied as it arrives.
    fn discard(&mut self, group: Group) {
        self.begin_copy(group);
        self.staging.set_direct(group);
    }

    /// Handles the records that could not be applied.
    pub(super) fn handle_rejected(&mut self) {
        let groups = self.host.lock().rejected.clone();
        for group in groups.iter() {
            self.reject_record(group);
            self.host.lock().rejected.remove(group);
        }
    }

    /// Requests a resync. The data stays unless the record has changed it.
    fn reject_record(&mut self, group: Group) {
        let (epoch, seq, _) = self.engine.log_position(group);
        let is_complete = self.engine.is_whole(group)
            && self.core_is(|core| core.position(group) == Some(Position { epoch, seq }));
        self.shared().with_core(|core| core.request_resync(group));
        if !self.placing.contains_key(&group) && may_discard(Grounds::Damaged { is_complete }) {
            self.shared().with_core(|core| core.void(group));
            self.staging.forget(group);
            self.begin_copy(group);
        }
    }

    /// Begins to replace a group by a complete resync. From now on, the node counts as having it.
    pub(super) fn begin_placing(&mut self, end: ResyncEnd) {
        self.shared().followers.set_placing(end.group, Some(end.position));
        let parts = self.staging.take(end.group).inspect(|_| self.begin_copy(end.group));
        self.shared().with_core(|core| core.placed(&end));
        self.placing.insert(end.group, Placing { end, parts: parts.unwrap_or_default() });
    }

    /// Continues to replace a group, and returns whether there is more to do.
    pub(super) fn place_part(&mut self, group: Group) -> bool {
        let _exclusion = self.exclude(group);
        let Some(Placing { end, parts }) = self.placing.get_mut(&group) else { return false };
        let ResyncEnd { position, time, .. } = *end;
        match parts.pop_front().map(|part| self.apply_part(group, &part)) {
            Some(true) => return true,
            Some(false) => self.shared().with_core(|core| core.void(group)).unwrap_or(()),
            None => {
                self.intake.complete(group);
                self.engine.end_copy(group, position.epoch, position.seq, time);
                self.copied = Some(self.host.now());
            }
        }
        self.options.damaged.remove(group);
        self.placing.remove(&group);
        self.shared().followers.set_placing(group, None);
        false
    }

    /// Completes the groups being replaced that this node is about to lead or to drop.
    pub(super) fn finish_placing(&mut self, state: &ControlState, me: NodeId) {
        for group in self.placing.keys().copied().collect::<Vec<_>>() {
            let config = state.group(group);
            if config.primary.is_some_and(|it| it.node == me) || !config.is_holder(me) {
                while self.place_part(group) {}
            }
        }
    }
}
