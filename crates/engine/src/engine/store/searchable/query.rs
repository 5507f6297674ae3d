//! Runs the steps of a query on a shard's search index.

use super::build::Allowance;
use super::content::with_content;
use crate::engine::{Full, Query, QueryStop, Store};
use crate::limits::INDEX_DROP_BYTES_MAX;
use cluster::group_set::GroupSet;
use cluster::slot::Group;
use crabcache_protocol::command::Time;
use search::{Content, LastFailure, Operation};

/// The items of a locked shard, as a query sees them.
struct Documents<'a> {
    store: &'a Store,
    groups: Option<&'a GroupSet>,
    now: Time,
}

impl search::Shard for Documents<'_> {
    fn now_ms(&self) -> u64 {
        self.now.0
    }

    fn covers(&self, group: u16) -> bool {
        self.groups.is_none_or(|all| Group::from_number(group).is_some_and(|it| all.contains(it)))
    }

    fn read(&self, key: &[u8], visit: &mut dyn FnMut(Content<'_>)) {
        let item = self.store.peek(&self.store.key(key), self.now);
        if let Some(view) = item.and_then(|item| item.value.elements()) {
            with_content(view, self.now, visit);
        }
    }
}

impl Store {
    /// Performs a step of a query, or of the work that has to precede it.
    pub(in crate::engine) fn query_step(
        &mut self,
        query: &mut Query,
        now: Time,
    ) -> Result<(), QueryStop> {
        let mut fingerprints =
            self.search.entries.iter().map(|it| it.index.definition().fingerprint());
        let at = fingerprints.position(|it| it == query.fingerprint).ok_or(QueryStop::NoIndex)?;
        let clears = query.groups.as_ref().map_or(Ok(0), |groups| self.clears_of_led(groups))?;
        let entry = &self.search.entries[at];
        let lacks_fields = entry.complete_fields.is_none_or(|fields| fields < query.fields_needed);
        if entry.build.is_some() && lacks_fields && query.needs_whole_index {
            query.is_building = true;
            let allowance =
                if query.operation == Operation::Keys { INDEX_DROP_BYTES_MAX } else { 0 };
            match (self.build_step(at, Allowance::Bytes(allowance), now), query.operation) {
                // These report how far the build has come, together with their results.
                (Err(Full), Operation::Info | Operation::Keys) => {}
                (outcome, _) => return outcome.map_err(|Full| QueryStop::BuildPaused),
            }
        }
        query.is_building = false;
        if self.fields.has_due(now) {
            self.segments.begin_step();
            self.fields_step(now);
            if self.fields.has_due(now) {
                return Ok(());
            }
        }
        let entry = &self.search.entries[at];
        let progress = entry.build.as_ref().map_or(1.0, |it| it.progress(self.groups.len()));
        query.note_visit((entry.serial, clears), progress)?;
        if let Some(last) = entry.failure.as_ref().filter(|_| query.operation == Operation::Info) {
            let reason = last.cause.explain(entry.index.definition()).into();
            let failure =
                LastFailure { at_ms: last.at.unwrap_or(now).0, key: last.key.clone(), reason };
            query.failure = query.failure.take().max(Some(failure));
        }
        query.counts_accesses |= self.tracking;
        let documents = Documents { store: self, groups: query.groups.as_ref(), now };
        query.execution.step(&entry.index, &documents).map_err(QueryStop::Failed)
    }

    /// How often the shard's part of these groups was emptied, if the node leads all of that part.
    fn clears_of_led(&self, groups: &GroupSet) -> Result<u64, QueryStop> {
        let clears = |group| match self.leads_whole(group) {
            true => Ok(u64::from(self.search.clears[self.local(group)])),
            false => Err(QueryStop::Unserved),
        };
        self.groups.iter().filter(|group| groups.contains(*group)).map(clears).sum()
    }
}
