//! Replication's part in a pair of clusters: it keeps the backlog for the standby, and gives the
//! engine the cluster's role before any group is served.

use super::{Driver, Host};
use crate::limits::{POPS_GRACE_MS, SHARED_PAYLOAD_BYTES_MIN};
use bytes::Bytes;
use cluster::control::Position;
use cluster::record::Epoch;
use cluster::record::select::Selection;
use cluster::replication::Piece;
use cluster::slot::Group;
use cluster::standby::{Backlog, Pairing, Succession};
use cluster::time::Millis;
use crabcache_engine::engine::{Engine, LogPiece};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// The records that a standby may still need. It is empty unless the cluster has a peer.
#[derive(Debug)]
pub struct StandbyBacklog {
    is_on: AtomicBool,
    bytes_max: u64,
    records: Mutex<Backlog<Bytes>>,
}

/// The role that the engine obeys.
#[derive(Debug, Default)]
pub(super) struct AppliedPairing {
    pairing: Pairing,
    /// A switchover that has begun, and when its groups are to be sealed.
    draining: Option<(Pairing, Millis)>,
}

impl StandbyBacklog {
    /// Creates a backlog of up to `bytes_max`.
    pub fn new(bytes_max: u64) -> StandbyBacklog {
        let records = Mutex::new(Backlog::new(bytes_max));
        StandbyBacklog { is_on: AtomicBool::new(false), bytes_max, records }
    }

    /// Reads the records. Writers wait meanwhile, so `read` must be brief.
    pub fn with<T>(&self, read: impl FnOnce(&Backlog<Bytes>) -> T) -> T {
        read(&self.records.lock())
    }

    /// Adds the records of collected pieces.
    #[inline]
    pub(super) fn add(&self, pieces: &[LogPiece], now: impl Fn() -> Millis) {
        if self.is_on.load(Ordering::Acquire) {
            pieces.iter().for_each(|piece| self.add_piece(piece, now()));
        }
    }

    #[inline(never)]
    fn add_piece(&self, piece: &LogPiece, now: Millis) {
        let mut records = self.records.lock();
        for frame in Piece::frames(piece) {
            // A record that is left out is a gap, which makes the standby copy its group.
            let _ = frame.each_record(|header, mut payload| {
                if payload.bytes.len() >= SHARED_PAYLOAD_BYTES_MIN && payload.values.is_empty() {
                    let values = vec![(0, payload.bytes.into())];
                    payload = Selection { bytes: Vec::new(), values };
                }
                records.push(header, payload, now);
            });
        }
    }

    fn set_on(&self, is_on: bool, engine: &Engine) {
        if self.is_on.load(Ordering::Acquire) == is_on {
            return;
        }
        let earlier = std::mem::replace(&mut *self.records.lock(), Backlog::new(self.bytes_max));
        self.is_on.store(is_on, Ordering::Release);
        drop(earlier);
        for group in Group::with_pinned().filter(|group| is_on && engine.is_whole(*group)) {
            let (epoch, seq, _) = engine.log_position(group);
            self.records.lock().seed(group, Position { epoch, seq });
        }
    }
}

impl<H: Host> Driver<H> {
    /// Follows the cluster's role. The groups of a draining cluster are sealed a little later.
    pub(super) fn follow_pairing(&mut self, pairing: Pairing) {
        let is_known = self.pairing.draining.is_some_and(|(pending, _)| pending == pairing);
        if is_known || pairing == self.pairing.pairing {
            return;
        }
        match pairing.role.switchover() {
            Some(_) => {
                self.pairing.draining = Some((pairing, self.host.now().after(POPS_GRACE_MS)))
            }
            None => self.apply_pairing(pairing),
        }
    }

    /// Does what is due with time.
    pub(super) fn tick_pairing(&mut self) {
        if let Some((pairing, _)) = self.pairing.draining.filter(|(_, at)| *at <= self.host.now()) {
            self.apply_pairing(pairing);
        }
        if self.pairing.pairing.peer.is_some() {
            self.shared().standby.records.lock().expire(self.host.now());
        }
    }

    /// Prepares for leading a group in this epoch.
    pub(super) fn prepare_lead(&mut self, group: Group, epoch: Epoch) {
        // The previous primary may have sealed the group already, so no write may follow.
        if let Some((pairing, _)) = self.pairing.draining {
            self.apply_pairing(pairing);
        }
        if self.pairing.pairing.peer.is_some() && self.engine.is_incomplete(group) {
            let are_evictable = self.engine.database(group.database()).has_cache_policy();
            self.shared().standby.records.lock().break_before(group, epoch, are_evictable);
        }
    }

    /// What decides on a new ID for the log of a group that this node begins to lead; `None` if the
    /// cluster has no peer.
    pub(super) fn succession(&self, group: Group) -> Option<Succession> {
        let state = &self.world.as_ref()?.state;
        state.pairing.peer.is_some().then(|| Succession {
            continuous_since: state.group(group).continuous_since(),
            random: self.host.random() as u32,
        })
    }

    fn apply_pairing(&mut self, pairing: Pairing) {
        self.pairing = AppliedPairing { pairing, draining: None };
        for shard in self.engine.all_shards() {
            self.wait_for_shard(shard);
            self.engine.set_pairing(shard, pairing, self.host.wall_time());
        }
        self.shared().standby.set_on(pairing.peer.is_some(), &self.engine);
        (self.options.on_roles)();
    }
}
