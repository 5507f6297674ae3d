//! Warns before data that cannot be evicted reaches the limit of its database or its node.

use super::Finding;
use super::finding::node_name;
use super::signs::is_nearly_full;
use crate::limits::board::NEARLY_FULL_PERCENT;
use crate::metrics::NodeFacts;
use cluster::database::{Database, name_databases};

/// The part of a database on one node that its policy cannot evict.
#[derive(Clone, Copy, Debug)]
pub struct Unevictable {
    /// The database.
    pub database: Database,
    /// The number of such keys.
    pub keys: u64,
    /// Their memory.
    pub bytes: u64,
    /// The size that the database can reach; `None` without a limit.
    pub limit_bytes: Option<u64>,
}

/// The finding of a node on which writes will soon fail with `OOM`.
pub fn memory_nearly_full(
    node: Option<u64>,
    facts: &NodeFacts,
    databases: &[Unevictable],
) -> Option<Finding> {
    let used = || databases.iter().filter(|it| it.keys > 0);
    let bytes: u64 = used().map(|it| it.bytes).sum();
    let keys: u64 = used().map(|it| it.keys).sum();
    let (databases, amounts): (Vec<Database>, Vec<String>) =
        if is_nearly_full(bytes, facts.max_memory_bytes) {
            (used().map(|it| it.database).collect(), vec![amount(bytes, facts.max_memory_bytes)])
        } else if is_nearly_full(keys, facts.max_items) {
            let amount = format!("{keys} of at most {} keys", facts.max_items);
            (used().map(|it| it.database).collect(), vec![amount])
        } else {
            let full = |it: &Unevictable| {
                let limit = it.limit_bytes.filter(|limit| is_nearly_full(it.bytes, *limit))?;
                Some((it.database, amount(it.bytes, limit)))
            };
            used().filter_map(full).unzip()
        };
    let verb = if databases.len() == 1 { "is" } else { "are" };
    let title = format!("{} {verb} nearly full on {}", name_databases(&databases), node_name(node));
    let detail = match &amounts[..] {
        [] => return None,
        [only] => format!("{only} cannot be evicted"),
        _ => format!("over {NEARLY_FULL_PERCENT} % of each one's limit cannot be evicted"),
    };
    Some(Finding::new("memory_nearly_full", node, title).detail(detail).databases(databases))
}

fn amount(bytes: u64, limit_bytes: u64) -> String {
    let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    format!("{:.1} of {:.1} MiB", mib(bytes), mib(limit_bytes))
}

#[cfg(test)]
mod tests {
    use super::{Database, NodeFacts, Unevictable, memory_nearly_full};

    /// The finding of a node for 100 MiB and 1000 keys, given each database's keys, MiB and limit.
    fn line(sizes: &[(u64, u64, u64)]) -> String {
        let facts =
            NodeFacts { max_memory_bytes: 100 << 20, max_items: 1000, ..NodeFacts::default() };
        let part = |(database, &(keys, mib, limit)): (Database, &(u64, u64, u64))| Unevictable {
            database,
            keys,
            bytes: mib << 20,
            limit_bytes: Some(limit << 20),
        };
        let databases: Vec<_> = Database::all().zip(sizes).map(part).collect();
        memory_nearly_full(Some(3), &facts, &databases).map(|it| it.line()).unwrap_or_default()
    }

    #[test]
    fn each_limit_has_a_warning() {
        assert_eq!(line(&[(5, 50, 87), (1, 13, 16), (0, 4, 4)]), "");
        assert_eq!(
            line(&[(5, 50, 86), (1, 14, 16)]),
            "database 1 is nearly full on node 3: 14.0 of 16.0 MiB cannot be evicted"
        );
        assert_eq!(
            line(&[(1, 30, 40); 3]),
            "databases 0 to 2 are nearly full on node 3: 90.0 of 100.0 MiB cannot be evicted"
        );
        assert!(line(&[(900, 1, 100)]).contains("900 of at most 1000 keys"));
    }
}
