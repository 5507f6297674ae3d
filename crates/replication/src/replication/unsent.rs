//! Measures the age of records that cannot be sent, because an in-sync replica has no stream. The
//! ordinary lag covers only replicas that receive records.

use cluster::record::Seq;
use cluster::slot::Group;
use cluster::time::Millis;
use std::collections::BTreeMap;

/// For each group with such a replica, its last record at the time the stream was lost, and when
/// a later record was first seen.
#[derive(Debug, Default)]
pub(super) struct UnsentRecords(BTreeMap<Group, (Seq, Option<Millis>)>);

impl UnsentRecords {
    /// Sets the groups that lack a stream now, each with its last record.
    pub(super) fn observe(&mut self, groups: impl Iterator<Item = (Group, Seq)>, now: Millis) {
        let observed = groups.map(|(group, last)| {
            let (sent, since) = self.0.get(&group).copied().unwrap_or((last, None));
            (group, (sent, since.or((last > sent).then_some(now))))
        });
        self.0 = observed.collect();
    }

    /// The age of the oldest record, or 0 if there is none.
    pub(super) fn age_ms(&self, now: Millis) -> u64 {
        self.0.values().filter_map(|(_, since)| *since).min().map_or(0, |since| now.since(since))
    }
}

#[cfg(test)]
mod tests {
    use super::{Group, Millis, Seq, UnsentRecords};

    #[test]
    fn age_counts_from_the_first_write_until_the_stream_returns() {
        let (mut unsent, group) = (UnsentRecords::default(), Group::all().next().unwrap());
        let steps = [(Some(5), 100), (Some(5), 200), (Some(6), 300), (Some(9), 700), (None, 800)];
        let ages = steps.map(|(last, ms)| {
            unsent.observe(last.map(|last| (group, Seq(last))).into_iter(), Millis(ms));
            unsent.age_ms(Millis(ms))
        });
        assert_eq!(ages, [0, 0, 0, 400, 0]);
    }
}
