//! Replication messages between a primary and its replicas, other than the records themselves.
//! `replication` decides when they are sent.

use super::bytes::{Reader, Writer};
use super::{MessageError, put_epoch, put_position, take_position};
use crate::control::Position;
use crate::record::{Epoch, GroupTime, Seq};
use crate::slot::Group;

/// A replica's acknowledgement of streamed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acked {
    /// The group.
    pub group: Group,
    /// The epoch of the primary that receives the acknowledgement.
    pub epoch: Epoch,
    /// The replica's last record. It has all earlier ones too.
    pub seq: Seq,
}

/// A replica's report of its position in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Have {
    /// The group.
    pub group: Group,
    /// The epoch of the primary that is asked, as the replica has applied it.
    pub epoch: Epoch,
    /// The replica's position; `None` if it is incomplete.
    pub position: Option<Position>,
}

/// The start of a resync, which transfers a whole group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResyncBegin {
    /// The group.
    pub group: Group,
    /// The epoch of its primary.
    pub epoch: Epoch,
    /// The resync's ID, unique within the primary's incarnation.
    pub id: u64,
}

/// Part of the data of a resync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResyncChunk<'a> {
    /// The group.
    pub group: Group,
    /// The resync's ID.
    pub id: u64,
    /// Effects, to be applied in order.
    pub payload: &'a [u8],
}

/// The end of a resync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResyncEnd {
    /// The group.
    pub group: Group,
    /// The resync's ID.
    pub id: u64,
    /// The log position that the transferred data corresponds to.
    pub position: Position,
    /// The time that the group had reached.
    pub time: GroupTime,
    /// Only items that expire after this time are counted. Others may already be gone on one side
    /// only.
    pub counted: GroupTime,
    /// Number of items that expire after `counted`, or never.
    pub items: u64,
    /// Digest of the counted items; see [`crate::replication::Digest`].
    pub digest: u128,
}

/// The result of a resync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResyncDone {
    /// The group.
    pub group: Group,
    /// The resync's ID.
    pub id: u64,
    /// Whether the replica is now complete. If not, the resync must be retried.
    pub complete: bool,
}

impl Acked {
    pub(super) fn put(&self, to: &mut Writer<'_>) {
        put_epoch(to, self.group, self.epoch);
        to.u64(self.seq.0);
    }

    pub(super) fn take(from: &mut Reader<'_>) -> Result<Acked, MessageError> {
        Ok(Acked { group: from.group()?, epoch: Epoch(from.u64()?), seq: Seq(from.u64()?) })
    }
}

impl Have {
    pub(super) fn put(&self, to: &mut Writer<'_>) {
        put_epoch(to, self.group, self.epoch);
        to.flag(self.position.is_some());
        if let Some(position) = self.position {
            put_position(to, position);
        }
    }

    pub(super) fn take(from: &mut Reader<'_>) -> Result<Have, MessageError> {
        let (group, epoch) = (from.group()?, Epoch(from.u64()?));
        let position = from.flag()?.then(|| take_position(from)).transpose()?;
        Ok(Have { group, epoch, position })
    }
}

impl ResyncBegin {
    pub(super) fn put(&self, to: &mut Writer<'_>) {
        put_epoch(to, self.group, self.epoch);
        to.u64(self.id);
    }

    pub(super) fn take(from: &mut Reader<'_>) -> Result<ResyncBegin, MessageError> {
        Ok(ResyncBegin { group: from.group()?, epoch: Epoch(from.u64()?), id: from.u64()? })
    }
}

impl<'a> ResyncChunk<'a> {
    pub(super) fn put(&self, to: &mut Writer<'_>) {
        to.group(self.group);
        to.u64(self.id);
        to.rest(self.payload);
    }

    pub(super) fn take(from: &mut Reader<'a>) -> Result<ResyncChunk<'a>, MessageError> {
        Ok(ResyncChunk { group: from.group()?, id: from.u64()?, payload: from.rest() })
    }
}

impl ResyncEnd {
    pub(super) fn put(&self, to: &mut Writer<'_>) {
        to.group(self.group);
        to.u64(self.id);
        put_position(to, self.position);
        to.u64(self.time.0);
        to.u64(self.counted.0);
        to.u64(self.items);
        to.u128(self.digest);
    }

    pub(super) fn take(from: &mut Reader<'_>) -> Result<ResyncEnd, MessageError> {
        Ok(ResyncEnd {
            group: from.group()?,
            id: from.u64()?,
            position: take_position(from)?,
            time: GroupTime(from.u64()?),
            counted: GroupTime(from.u64()?),
            items: from.u64()?,
            digest: from.u128()?,
        })
    }
}

impl ResyncDone {
    pub(super) fn put(&self, to: &mut Writer<'_>) {
        to.group(self.group);
        to.u64(self.id);
        to.flag(self.complete);
    }

    pub(super) fn take(from: &mut Reader<'_>) -> Result<ResyncDone, MessageError> {
        Ok(ResyncDone { group: from.group()?, id: from.u64()?, complete: from.flag()? })
    }
}
