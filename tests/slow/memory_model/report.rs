//! What a node reports about its memory, with the causes of its evictions and refusals.

use crate::connection::Usage;
use std::collections::BTreeMap;

/// Counts by the name of their cause, without those that are zero.
pub(super) type Causes = BTreeMap<String, u64>;

#[derive(Clone, Debug, Default)]
pub(super) struct Report {
    pub(super) usage: Usage,
    pub(super) evicted_for: Causes,
    pub(super) refused_for: Causes,
}

impl Report {
    pub(super) fn parse(info: &str) -> Report {
        let causes = |prefix: &str| -> Causes {
            let fields = info.lines().filter_map(|line| line.strip_prefix(prefix)?.split_once(':'));
            let counts = fields.map(|(cause, n)| (cause.to_owned(), n.parse().expect("a number")));
            counts.filter(|(_, count)| *count > 0).collect()
        };
        let (evicted_for, refused_for) = (causes("evicted_for_"), causes("refused_for_"));
        let usage = Usage::parse(info);
        assert_eq!(evicted_for.values().sum::<u64>(), usage.evictions, "{evicted_for:?}");
        Report { usage, evicted_for, refused_for }
    }
}

/// The causes that were counted after `before`, and how often.
pub(super) fn added(before: &Causes, now: &Causes) -> Vec<(String, u64)> {
    let counts = now.iter().map(|(cause, n)| (cause.clone(), n - before.get(cause).unwrap_or(&0)));
    counts.filter(|(_, count)| *count > 0).collect()
}
