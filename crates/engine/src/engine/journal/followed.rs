//! Log entries that do not result from commands of this node: records of other primaries, and the
//! begin or end of epochs and copies. Also the walks that receive changes.

use super::{Journal, Mode};
use crate::engine::journal::Scope;
use crate::engine::walks::{Walk, WalkId};
use crate::limits::LOG_SPLICE_BYTES_MIN;
use bytes::Bytes;
use cluster::record::{Epoch, GroupTime, Header, Kind, Seq};
use cluster::slot::Group;
use crabcache_protocol::command::effect::Effect;

impl Journal {
    /// Sets whether another node's primary writes the records of a group.
    pub(in crate::engine) fn set_followed(&mut self, group: Group, followed: bool) {
        let local = self.local(group);
        self.groups[local].followed = followed;
        self.groups[local].expired &= !followed;
    }

    /// Changes of followed groups come from records of another node, or no longer do.
    pub(in crate::engine) fn set_replaying(&mut self, replaying: bool) {
        self.replaying = replaying;
    }

    /// Appends an applied record of another node's primary without changing it.
    pub(in crate::engine) fn append(&mut self, header: &Header, payload: &Bytes) {
        let local = self.local(header.group);
        let log = &mut self.groups[local];
        (log.epoch, log.seq) = (header.epoch, header.seq);
        log.time = log.time.max(header.time);
        if self.mode != Mode::Record {
            return;
        }
        self.note_touched(local);
        self.write(header, payload);
    }

    /// Records that this node begins an epoch as primary.
    pub(in crate::engine) fn begin_epoch(&mut self, group: Group, epoch: Epoch) {
        let local = self.local(group);
        let was_incomplete = std::mem::take(&mut self.groups[local].is_incomplete);
        self.groups[local].epoch = epoch;
        let header = self.next_header(local, Kind::EpochStart);
        if self.mode == Mode::Record {
            self.write(&header, &Bytes::new());
        }
        if was_incomplete {
            self.mark_partial(local);
        }
    }

    /// Records that a group's log continues from a copy, which contains everything up to this
    /// record, or, with [`Kind::Drop`], that its earlier content no longer counts.
    pub(in crate::engine) fn restart(
        &mut self,
        kind: Kind,
        group: Group,
        (epoch, seq, time): (Epoch, Seq, GroupTime),
    ) {
        let local = self.local(group);
        self.groups[local].is_incomplete = false;
        if self.mode == Mode::Record {
            self.shared.restart(group);
            self.note_touched(local);
            self.write(&Header { kind, group, epoch, seq, time }, &Bytes::new());
            self.piece.restarts.push(group);
        }
    }

    fn write(&mut self, header: &Header, payload: &Bytes) {
        self.push(header, payload.len());
        self.put_payload(payload);
    }

    /// Appends bytes to the record that was just begun.
    pub(super) fn put_payload(&mut self, payload: &Bytes) {
        if payload.len() < LOG_SPLICE_BYTES_MIN {
            self.piece.bytes.extend_from_slice(payload);
        } else {
            let at = self.piece.bytes.len();
            self.splice(at, payload.clone());
        }
    }
}

/// Walks of groups; see [`crate::engine::walks`].
impl Journal {
    /// Starts a walk of a group.
    pub(in crate::engine) fn begin_walk(&mut self, group: Group) -> WalkId {
        let local = self.local(group);
        self.groups[local].walked = true;
        self.walked += 1;
        let id = WalkId { group, number: self.walked };
        self.walks.push(Walk::new(id));
        id
    }

    /// Ends a walk.
    pub(in crate::engine) fn end_walk(&mut self, id: WalkId) {
        self.walks.retain(|walk| walk.id != id);
        let local = self.local(id.group);
        self.groups[local].walked = self.walks.iter().any(|walk| walk.id.group == id.group);
    }

    /// Number of walks.
    pub(in crate::engine) fn walks(&self) -> usize {
        self.walks.len()
    }

    /// Returns a walk if it still exists.
    pub(in crate::engine) fn walk(&mut self, id: WalkId) -> Option<&mut Walk> {
        self.walks.iter_mut().find(|walk| walk.id == id)
    }

    /// Ends all walks of a group whose items are about to be dropped.
    pub(in crate::engine) fn end_walks(&mut self, group: Group) {
        let local = self.local(group);
        self.groups[local].walked = false;
        self.walks.retain(|walk| walk.id.group != group);
    }

    #[cold]
    pub(super) fn forward(&mut self, group: Group, effect: &Effect<'_>, scope: Scope<'_>) {
        let walks = self.walks.iter_mut().filter(|walk| walk.id.group == group);
        walks.for_each(|walk| walk.forward(effect, scope));
    }
}
