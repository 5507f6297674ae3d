//! Records whole large collections, where possible without reading them under the lock.

use super::together::RECORD_BYTES_MAX;
use super::together::Size;
use super::{Deferred, Journal, Mode, Scope};
use crate::engine::export::Export;
use crate::engine::store::Origin;
use cluster::record::Kind;
use crabcache_protocol::command::effect::Effect;

impl Journal {
    /// Records that the key at `position` has received a collection, perhaps that of `origin`.
    pub(in crate::engine) fn record_large(
        &mut self,
        local: usize,
        position: u32,
        export: Export,
        origin: Option<Origin<'_>>,
    ) {
        if self.mode == Mode::Off {
            return;
        }
        let group = self.group(local);
        for walk in self.walks.iter_mut().filter(|walk| walk.id.group == group) {
            walk.forward_large(position, &export);
        }
        if self.replays(local) {
            return;
        }
        let fits = export.encoded_bytes_max().is_some_and(|bytes| bytes <= RECORD_BYTES_MAX);
        match (origin.filter(|it| !self.may_supersede(it.key.bytes)), export.shared_run()) {
            (Some(Origin { key: from, is_move }), _) => {
                let copy = Effect::Copy { key: &export.key, from: from.bytes, is_move };
                self.record(local, &copy, Scope::Log);
            }
            _ if self.mode == Mode::Count => drop(self.next_header(local, Kind::Effects)),
            // Like a large string, a document or filter is recorded by reference.
            (None, Some(run)) => {
                // The walks have received it above.
                let is_walked = std::mem::take(&mut self.groups[local].walked);
                self.record(local, &export.put(&run), Scope::Shared(position, &run));
                self.groups[local].walked = is_walked;
            }
            // In a cluster, the data thread may be the one that collects the log, and must not
            // spend its time on encoding.
            _ if self.apart || !fits => self.record_parts(local, export, Scope::Log),
            _ => self.in_one_frame(|journal| {
                let mut record = Deferred::new(journal.next_header(local, Kind::Effects), 0);
                record.export = Some(Box::new(export));
                journal.deferred_size.replace(Size::default(), record.size());
                journal.deferred.get_or_insert_default().push(record);
            }),
        }
    }

    /// Records a collection of moderate size, as `short` if that is possible.
    pub(in crate::engine) fn record_parts_or(
        &mut self,
        local: usize,
        short: Option<Effect<'_>>,
        mut export: Export,
        scope: Scope<'_>,
    ) {
        let Some(short) = short.filter(|short| self.may_record(local, short)) else {
            return self.record_parts(local, export, scope);
        };
        let (group, is_walked) = (self.group(local), self.groups[local].walked);
        while is_walked && export.step(|effect| self.forward(group, effect, scope)) {}
        self.record(local, &short, Scope::Log);
    }

    /// Records all parts of a collection now. Replicas apply records one by one, so in a cluster
    /// the parts become one record: no read and no failover finds the collection half built.
    fn record_parts(&mut self, local: usize, mut export: Export, scope: Scope<'_>) {
        let mut record = |journal: &mut Journal| {
            while export.step(|effect| journal.record(local, effect, scope)) {}
        };
        if self.apart && self.deferred.is_none() && self.mode == Mode::Record {
            self.defer_together();
            record(self);
            self.write_deferred();
        } else {
            self.in_one_frame(record);
        }
    }

    /// Makes the records of `record` share a frame, so that they count together.
    fn in_one_frame(&mut self, record: impl FnOnce(&mut Journal)) {
        let is_alone = self.deferred.is_none() && self.mode == Mode::Record;
        if is_alone {
            self.defer();
        }
        record(self);
        if is_alone {
            let records = self.take_deferred();
            self.join(records);
        }
    }
}
