//! Keeps each group's position in the log of another cluster, and records its changes.

use super::{Journal, Mode, Scope};
use bytes::Bytes;
use cluster::record::{GroupTime, Kind};
use cluster::slot::Group;
use cluster::standby::Upstream;
use crabcache_protocol::command::effect::Effect;
use std::sync::atomic::Ordering;

impl Journal {
    /// Stops or resumes stamping records with this machine's time. Replicas and snapshots drop the
    /// keys that have expired by a record's time, but a standby may yet receive their PERSIST.
    pub(in crate::engine) fn set_read_only(&mut self, is_read_only: bool) {
        if is_read_only {
            self.time = GroupTime(0);
        }
        self.is_read_only = is_read_only;
    }

    /// The group's position in the other cluster's log.
    pub(in crate::engine) fn upstream(&self, group: Group) -> Upstream {
        self.upstreams.get(self.local(group)).copied().unwrap_or_default()
    }

    /// Changes that position without a record.
    pub(in crate::engine) fn set_upstream(&mut self, group: Group, upstream: Upstream) {
        let (local, before) = (self.local(group), self.upstream(group));
        if upstream == before {
            return;
        }
        if self.upstreams.is_empty() {
            self.upstreams = vec![Upstream::default(); self.groups.len()];
        }
        self.upstreams[local] = upstream;
        if upstream.is_copying != before.is_copying {
            let shared = &self.shared.is_copying[usize::from(group.number())];
            shared.store(upstream.is_copying, Ordering::Release);
        }
    }

    /// Appends the effect that restores the group's position, if it has one.
    pub(in crate::engine) fn describe_upstream(&self, group: Group, out: &mut Vec<u8>) {
        let upstream = self.upstream(group);
        if upstream != Upstream::default() {
            Effect::Upstream { state: &encoded(upstream) }.encode(out);
        }
    }

    /// Logs effects that were just replayed, and the position after them, as one record. No crash
    /// or failover can therefore keep one without the other.
    pub(in crate::engine) fn append_upstream(
        &mut self,
        group: Group,
        payload: &Bytes,
        upstream: Upstream,
        time: GroupTime,
    ) {
        self.set_upstream(group, upstream);
        let local = self.local(group);
        self.groups[local].time = self.groups[local].time.max(time);
        let header = self.next_header(local, Kind::Effects);
        if self.mode == Mode::Record {
            let effect = Effect::Upstream { state: &encoded(upstream) };
            self.push(&header, payload.len() + effect.encoded_bytes());
            self.put_payload(payload);
            effect.encode(&mut self.piece.bytes);
        }
    }

    /// Records that the group lacks keys of the other cluster, before the first one is evicted.
    #[cold]
    pub(super) fn mark_partial(&mut self, local: usize) {
        let group = self.group(local);
        let before = self.upstream(group);
        if before != Upstream::default() && !before.is_partial {
            let upstream = Upstream { is_partial: true, ..before };
            self.set_upstream(group, upstream);
            self.record(local, &Effect::Upstream { state: &encoded(upstream) }, Scope::Log);
        }
    }
}

fn encoded(upstream: Upstream) -> Vec<u8> {
    let mut state = Vec::with_capacity(32);
    upstream.encode(&mut state);
    state
}
