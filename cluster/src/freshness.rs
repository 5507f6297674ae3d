//! Establishes how up to date a node's replicas are, without synchronised clocks.
//!
//! A node that serves reads from replicas sends [`Probe`]s to their primaries. A primary with a
//! lease responds with the end of each group's log. Once a replica has reached that position, it
//! has every write that was executed before the probe was sent. The probe also reports which keys
//! were read, because only the primary evicts.
//!
//! ```text
//! probe   groups (17 × u64) | (group u16 | hash u64 | count u8)*
//! echo    (group u16 | tracks accesses u8 | epoch varint | seq varint)*
//! ```

use crate::control::Position;
use crate::group_set::GroupSet;
use crate::record::{Epoch, Seq, varint};
use crate::slot::Group;
use std::collections::{BTreeMap, VecDeque};

/// Most echoes per group that wait for the replica. A further one replaces the latest.
const PENDING_ECHOES_MAX: usize = 16;

/// When a probe was sent, by the sender's own counter and clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sent {
    /// Counts the rounds of probes, from 1.
    pub round: u64,
    /// Monotonic time.
    pub nanos: u64,
}

/// How often a key was read at a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyReads {
    /// The key's group.
    pub group: Group,
    /// The key's hash, which is the same on all nodes.
    pub hash: u64,
    /// The number of reads.
    pub count: u8,
}

/// A replica's request to a primary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Probe {
    /// The groups whose positions are requested.
    pub groups: GroupSet,
    /// The keys that were read since the last report.
    pub reads: Vec<KeyReads>,
}

/// A primary's response about one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Echo {
    /// The group.
    pub group: Group,
    /// The end of its log.
    pub position: Position,
    /// Whether the primary counts accesses for eviction, and so needs reports of reads.
    pub tracks_accesses: bool,
}

impl Probe {
    /// Encodes the body of a call.
    pub fn encode(&self) -> Vec<u8> {
        let mut body: Vec<u8> = self.groups.words().iter().flat_map(|w| w.to_le_bytes()).collect();
        for read in &self.reads {
            body.extend_from_slice(&read.group.number().to_le_bytes());
            body.extend_from_slice(&read.hash.to_le_bytes());
            body.push(read.count);
        }
        body
    }

    /// Decodes the body of a call; `None` if it is invalid.
    pub fn decode(mut body: &[u8]) -> Option<Probe> {
        let mut words = [0; GroupSet::WORDS];
        for word in &mut words {
            *word = u64::from_le_bytes(take(&mut body)?);
        }
        let existing: GroupSet = Group::with_pinned().collect();
        let groups = GroupSet::from_words(words).intersection(&existing);
        let mut reads = Vec::new();
        while !body.is_empty() {
            let (group, hash) = (take_group(&mut body)?, u64::from_le_bytes(take(&mut body)?));
            reads.push(KeyReads { group, hash, count: u8::from_le_bytes(take(&mut body)?) });
        }
        Some(Probe { groups, reads })
    }
}

impl Echo {
    /// Encodes the reply to a probe. A primary vouches for no group unless `was_leased` says that
    /// it kept its lease while it read the positions: another node may have newer writes.
    pub fn encode_all(echoes: &[Echo], was_leased: bool) -> Vec<u8> {
        let mut body = Vec::new();
        for echo in echoes.iter().filter(|_| was_leased) {
            body.extend_from_slice(&echo.group.number().to_le_bytes());
            body.push(u8::from(echo.tracks_accesses));
            let mut numbers = [0; 2 * varint::BYTES_MAX];
            let at = varint::put(&mut numbers, 0, echo.position.epoch.0);
            let end = varint::put(&mut numbers, at, echo.position.seq.0);
            body.extend_from_slice(&numbers[..end]);
        }
        body
    }

    /// Decodes the reply to a probe; `None` if it is invalid.
    pub fn decode_all(mut body: &[u8]) -> Option<Vec<Echo>> {
        let mut echoes = Vec::new();
        while !body.is_empty() {
            let (group, tracks_accesses) = (take_group(&mut body)?, take(&mut body)? != [0]);
            let epoch = Epoch(varint::take(&mut body)?);
            let position = Position { epoch, seq: Seq(varint::take(&mut body)?) };
            echoes.push(Echo { group, position, tracks_accesses });
        }
        Some(echoes)
    }
}

fn take<const N: usize>(body: &mut &[u8]) -> Option<[u8; N]> {
    let (bytes, rest) = body.split_first_chunk()?;
    *body = rest;
    Some(*bytes)
}

fn take_group(body: &mut &[u8]) -> Option<Group> {
    Group::from_number(u16::from_le_bytes(take(body)?))
}

/// The echoes that a node's replicas have yet to reach.
#[derive(Debug, Default)]
pub struct PendingEchoes(BTreeMap<Group, VecDeque<(Sent, Position)>>);

impl PendingEchoes {
    /// Adds the response to a probe that was sent at this time.
    pub fn add(&mut self, sent: Sent, echo: &Echo) {
        let queue = self.0.entry(echo.group).or_default();
        // The oldest ones stay, or a replica that is always behind would never reach any.
        queue.truncate(PENDING_ECHOES_MAX - 1);
        queue.push_back((sent, echo.position));
    }

    /// The groups that have any.
    pub fn groups(&self) -> GroupSet {
        self.0.keys().copied().collect()
    }

    /// Drops those of all other groups.
    pub fn retain(&mut self, groups: &GroupSet) {
        self.0.retain(|group, _| groups.contains(*group));
    }

    /// Takes the position of a complete replica, and returns the latest probe as of which it has
    /// now become current, if any.
    ///
    /// A position in a later epoch counts as reached: that epoch began after the echo, so the
    /// replica has whatever survived of the earlier one.
    pub fn confirm(&mut self, group: Group, applied: Position) -> Option<Sent> {
        let queue = self.0.get_mut(&group)?;
        let reached = queue.iter().filter(|(_, position)| *position <= applied);
        let latest = reached.map(|(sent, _)| *sent).max()?;
        queue.retain(|(sent, _)| *sent > latest);
        if queue.is_empty() {
            self.0.remove(&group);
        }
        Some(latest)
    }
}

/// Whether a replica may serve a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Yes.
    Fresh,
    /// No: it may lack a write that this node has forwarded.
    LacksOwnWrite,
    /// No: it is not known to be within the bound.
    Stale,
}

impl Freshness {
    /// Judges a replica that is current as of `confirmed`. This node's last write to the keys was
    /// acknowledged during `written_round`, or is 0. A bound of 0 means none.
    #[inline]
    pub fn of(confirmed: Sent, written_round: u64, now_nanos: u64, bound_nanos: u64) -> Freshness {
        let is_old = bound_nanos > 0 && now_nanos.saturating_sub(confirmed.nanos) > bound_nanos;
        if confirmed.round == 0 || is_old {
            Freshness::Stale
        } else if confirmed.round <= written_round {
            // A probe of the same round may have reached the primary before the write.
            Freshness::LacksOwnWrite
        } else {
            Freshness::Fresh
        }
    }
}
