//! Records and their encoding. Write-ahead log, replication, resync and migration share this
//! format. Knows no file and no socket, and never looks into a payload.
//!
//! ```text
//! frame   length u32 | salt u32 | crc u32 | body: `length` bytes        numbers little-endian
//! body    version u8 | record, one or more
//! record  kind u8 | flags u8 | group? | epoch? | seq? | time? | payload length | payload
//! ```
//! A frame is atomic, so the records of a command that touches several groups share one frame. A
//! record's header is encoded against the previous record in the frame. The expected values are the
//! same group, epoch and time, and the next seq. A field that differs has its flag set, and only
//! then is its difference stored (zigzag LEB128). A given frame has exactly one encoding.
//!
//! `crc` is the CRC-32 (IEEE) of length and body, XORed with the salt. The salt identifies the
//! frame's file or stream, so stale data in reused space is invalid, even after a torn write that
//! replaced only its length and salt: frames of equal length at equal offsets are common. Since the
//! salt is only a mask, it can be replaced ([`frame::stamp`]) without checksumming the body again.

pub mod frame;
pub mod log;
pub mod select;
pub(crate) mod varint;

use crate::slot::Group;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;

/// A primary's term in a group, incremented whenever the primary changes. 0: none yet.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Epoch(pub u64);

/// A record's sequence number in its group's log, from 1 without gaps. 0: before the first.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Seq(pub u64);

/// Milliseconds since the Unix epoch as the group counts them; never runs backwards in a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupTime(pub u64);

/// The type of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// The payload is the effects of a command.
    Effects,
    /// A primary begins this epoch, and serves only after this barrier.
    EpochStart,
    /// The log of the group goes on from a snapshot that holds everything up to this seq.
    Base,
    /// What the group's log held after this seq does not count.
    Truncate,
    /// This node no longer keeps the group.
    Drop,
    /// Belongs to no group. Marks that this file was synced up to the offset in the payload (eight
    /// bytes, little-endian), and all earlier files completely. A broken frame before that offset
    /// is damage; after the last such record it may be an interrupted write.
    Synced,
}

/// What a record does to its group. Readers match on this, so that a new [`Kind`] changes only this
/// module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    /// It is the next record of the group's log.
    Data,
    /// The group's log continues after this record, from a copy of the group.
    Base,
    /// Earlier content of the group no longer counts; [`Header::revokes`] says which.
    Forget,
    /// The record describes the file and affects no group.
    Note,
}

/// All of a record but its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Header {
    /// The type of a record.
    pub kind: Kind,
    /// The group.
    pub group: Group,
    /// The epoch of the primary that wrote the record.
    pub epoch: Epoch,
    /// The record's sequence number in the group's log.
    pub seq: Seq,
    /// When it was written.
    pub time: GroupTime,
}

/// A record borrowed from a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Record<'a> {
    /// All but its payload.
    pub header: Header,
    /// Bytes that only the engine interprets; empty in records without effects.
    pub payload: &'a [u8],
}

/// Identifies the file or stream of a frame, and is chosen at random when that is created. Never 0,
/// so that zeroed space has no valid salt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Salt(NonZeroU32);

impl Salt {
    /// The salt with this number, or `None` for 0.
    pub const fn new(number: u32) -> Option<Salt> {
        match NonZeroU32::new(number) {
            Some(number) => Some(Salt(number)),
            None => None,
        }
    }

    /// Its number.
    pub fn number(self) -> u32 {
        self.0.get()
    }
}

impl Seq {
    /// The next sequence number.
    #[must_use]
    pub fn next(self) -> Seq {
        Seq(self.0.wrapping_add(1))
    }
}

impl Header {
    /// Whether this record revokes `earlier`, which precedes it in the log of the same group.
    pub fn revokes(&self, earlier: &Header) -> bool {
        match self.kind {
            Kind::Truncate => earlier.seq > self.seq,
            Kind::Drop => true,
            Kind::Effects | Kind::EpochStart | Kind::Base | Kind::Synced => false,
        }
    }

    /// Whether this record revokes a snapshot of the same group that ends with `base`.
    pub fn revokes_snapshot(&self, base: &Header) -> bool {
        match self.kind {
            Kind::Truncate => base.epoch < self.epoch && base.seq > self.seq,
            Kind::Drop => (base.epoch, base.seq) <= (self.epoch, self.seq),
            Kind::Effects | Kind::EpochStart | Kind::Base | Kind::Synced => false,
        }
    }
}

impl Kind {
    /// What such a record does to its group.
    pub fn meaning(self) -> Meaning {
        match self {
            Kind::Effects | Kind::EpochStart => Meaning::Data,
            Kind::Base => Meaning::Base,
            Kind::Truncate | Kind::Drop => Meaning::Forget,
            Kind::Synced => Meaning::Note,
        }
    }

    /// Whether snapshots and backups contain such records.
    pub fn is_in_snapshots(self) -> bool {
        match self {
            Kind::Effects | Kind::Base | Kind::Truncate | Kind::Synced => true,
            Kind::EpochStart | Kind::Drop => false,
        }
    }

    fn byte(self) -> u8 {
        match self {
            Kind::Effects => 1,
            Kind::EpochStart => 2,
            Kind::Base => 3,
            Kind::Truncate => 4,
            Kind::Drop => 5,
            Kind::Synced => 6,
        }
    }

    fn of_byte(byte: u8) -> Option<Kind> {
        Some(match byte {
            1 => Kind::Effects,
            2 => Kind::EpochStart,
            3 => Kind::Base,
            4 => Kind::Truncate,
            5 => Kind::Drop,
            6 => Kind::Synced,
            _ => return None,
        })
    }
}
