//! What workers know, without a lock, about the freshness of this node's replicas: the last probe
//! that each has confirmed, and when this node last forwarded a write to its keys.
//!
//! Writes are stamped with the current round of probes when they are acknowledged. A replica has
//! them once it has confirmed a later round; see [`cluster::freshness`].

use super::{Caller, NodeContext};
use crate::messages::Tracking;
use cluster::database::Database;
use cluster::freshness::{Freshness, Sent};
use cluster::group_set::GroupSet;
use cluster::slot::{GROUPS_WITH_PINNED, Group, SLOTS, Slot};
use crabcache_protocol::command::parse::{Action, parse};
use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::{Args, Command, KeysOp, SpaceOp, Time};
use crabcache_protocol::limits::VALUE_BYTES_MAX_RELAXED;
use crabcache_protocol::resp::{DecodeLimits, Decoder, Forwarding, Step};
use std::sync::OnceLock;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio::sync::Notify;

/// The freshness of a node's replicas.
#[derive(Default)]
pub struct ReplicaLedger {
    /// Created by the first read of a replica. Earlier writes precede every probe, so they need no
    /// stamps.
    tables: OnceLock<Tables>,
    /// Whether a client has tried to read a replica since the prober last asked.
    is_used: AtomicBool,
    used: Notify,
}

struct Tables {
    round: AtomicU64,
    groups: Box<[GroupEntry]>,
    /// The round of the last write, by the slot that the key has in database 0. All databases
    /// share these, so that a write to a pinned one does not affect all its keys.
    slots: Box<[AtomicU64]>,
}

#[derive(Default)]
struct GroupEntry {
    confirmed_round: AtomicU64,
    confirmed_nanos: AtomicU64,
    /// Since when reads have needed a later confirmation; 0 if they do not.
    wanted_nanos: AtomicU64,
    /// The round of the last write that may have changed any of the group's keys.
    all_written: AtomicU64,
    /// In a pinned database, the round of the last write of any kind.
    any_written: AtomicU64,
}

impl ReplicaLedger {
    /// Judges the replica for a read of one key, or of any key in the slot.
    pub(super) fn judge(
        &self,
        (slot, key): (Slot, Option<&[u8]>),
        now_nanos: u64,
        bound_nanos: u64,
    ) -> Freshness {
        let tables = self.tables.get_or_init(Tables::new);
        if !self.is_used.load(Relaxed) {
            self.is_used.store(true, Release);
            self.used.notify_one();
        }
        let entry = tables.group(slot.group());
        let written = match key {
            _ if !slot.group().is_pinned() => tables.slot(slot),
            Some(key) => tables.slot(Slot::of(key)),
            None => &entry.any_written,
        };
        let written = written.load(Acquire).max(entry.all_written.load(Acquire));
        let confirmed = Sent {
            round: entry.confirmed_round.load(Acquire),
            nanos: entry.confirmed_nanos.load(Acquire),
        };
        let freshness = Freshness::of(confirmed, written, now_nanos, bound_nanos);
        if freshness != Freshness::Fresh && entry.wanted_nanos.load(Relaxed) == 0 {
            entry.wanted_nanos.store(now_nanos.max(1), Relaxed);
        }
        freshness
    }

    /// Since when reads of a group have gone to its primary for lack of a confirmation.
    pub(crate) fn wanted_since(&self, group: Group) -> Option<u64> {
        Some(self.tables.get()?.group(group).wanted_nanos.load(Relaxed)).filter(|nanos| *nanos > 0)
    }

    /// Whether a client has tried to read a replica since the last call.
    pub(crate) fn take_use(&self) -> bool {
        self.is_used.swap(false, AcqRel)
    }

    /// Forgets what reads have wanted, and waits until a client tries to read a replica.
    pub(crate) async fn until_used(&self) {
        let entries = self.tables.get().into_iter().flat_map(|tables| tables.groups.iter());
        entries.for_each(|entry| entry.wanted_nanos.store(0, Relaxed));
        while !self.take_use() {
            self.used.notified().await;
        }
    }

    /// Begins a round of probes, which must be sent after this call.
    pub(crate) fn begin_round(&self, nanos: u64) -> Sent {
        Sent { round: self.tables.get_or_init(Tables::new).round.fetch_add(1, SeqCst) + 1, nanos }
    }

    /// Publishes that a replica has all writes from before a probe.
    pub(crate) fn confirm(&self, group: Group, sent: Sent) {
        let Some(entry) = self.tables.get().map(|tables| tables.group(group)) else { return };
        entry.confirmed_nanos.fetch_max(sent.nanos, AcqRel);
        entry.confirmed_round.fetch_max(sent.round, AcqRel);
        if entry.wanted_nanos.load(Relaxed) <= sent.nanos {
            entry.wanted_nanos.store(0, Relaxed);
        }
    }
}

impl Tables {
    fn new() -> Tables {
        Tables {
            round: AtomicU64::new(0),
            groups: (0..GROUPS_WITH_PINNED).map(|_| GroupEntry::default()).collect(),
            slots: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    fn group(&self, group: Group) -> &GroupEntry {
        &self.groups[usize::from(group.number())]
    }

    fn slot(&self, slot: Slot) -> &AtomicU64 {
        &self.slots[usize::from(slot.number())]
    }

    fn stamp_key(&self, database: Database, key: &[u8]) {
        self.stamp(self.slot(Slot::of(key)));
        if let Some(group) = database.group() {
            self.stamp(&self.group(group).any_written);
        }
    }

    fn stamp_groups(&self, groups: impl Iterator<Item = Group>) {
        groups.for_each(|group| self.stamp(&self.group(group).all_written));
    }

    fn stamp(&self, written: &AtomicU64) {
        let round = self.round.load(SeqCst);
        if written.load(Acquire) < round {
            written.fetch_max(round, AcqRel);
        }
    }
}

impl NodeContext {
    /// Stamps the keys that forwarded commands may have changed, and invalidates the values that
    /// clients have cached from replicas. Call it after the replies have arrived, and before the
    /// client gets them.
    #[inline]
    pub(crate) fn note_forwarded_writes(&self, caller: &Caller, forwarding: &Forwarding) {
        if let Some(tables) = self.replicas.tables.get() {
            OwnWrites { tables, tracking: &self.tracking, caller }.note_all(forwarding);
        }
    }
}

/// Records one client's forwarded writes. Each is stamped before it is reported to tracking
/// clients, so that they do not read the old value again.
struct OwnWrites<'a> {
    tables: &'a Tables,
    tracking: &'a Tracking,
    caller: &'a Caller,
}

impl OwnWrites<'_> {
    #[inline(never)]
    fn note_all(&self, forwarding: &Forwarding) {
        if !forwarding.commands.iter().any(|command| command.spec.is_write()) {
            return;
        }
        // The request is decoded again, because a transaction is a single entry of `commands`.
        let mut decoder = Decoder::new(DecodeLimits::authenticated(VALUE_BYTES_MAX_RELAXED));
        let (requests, mut args, mut at) = (&forwarding.requests[..], Vec::new(), 0);
        while at < requests.len() {
            args.clear();
            let Ok(Step::Command { used }) = decoder.decode(requests, at, &mut args) else {
                return self.tables.stamp_groups(Group::with_pinned());
            };
            at += used;
            self.note_command(Args::new(requests, &args));
        }
    }

    fn note_command(&self, args: Args<'_>) {
        let Some(request) = parse(args, Time(0), 0).ok().filter(|it| it.spec.is_write()) else {
            return;
        };
        let Caller { database, numbering, .. } = *self.caller;
        match request.action {
            Action::Data(Command::Key(key, _)) => self.note_key(database, key),
            Action::Data(Command::Keys(KeysOp::Transfer(op))) => {
                self.note_key(database, op.from);
                self.note_key(numbering.real(op.database.number()).unwrap_or(database), op.to);
            }
            Action::Data(Command::Keys(op)) => op.keys().for_each(|it| self.note_key(database, it)),
            Action::Data(Command::Space(SpaceOp::FlushAll { .. })) if database.is_pinned() => {
                self.note_flush(&GroupSet::of_all(numbering.databases()));
            }
            Action::Data(Command::Space(_)) => self.note_flush(&GroupSet::of(database)),
            Action::Session(SessionOp::Run(_)) => {
                // A script in a pinned database need not declare its keys.
                self.tables.stamp_groups(database.group().into_iter());
                let keys = request.spec.key_positions(args).map(|at| args.get(at));
                keys.for_each(|key| self.note_key(database, key));
            }
            Action::Session(_) => {}
        }
    }

    fn note_key(&self, database: Database, key: &[u8]) {
        self.tables.stamp_key(database, key);
        self.tracking.forget_replica_key(database, key);
    }

    fn note_flush(&self, groups: &GroupSet) {
        self.tables.stamp_groups(groups.iter());
        self.tracking.forget_replicas(groups);
    }
}
