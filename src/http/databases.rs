//! Metrics with a label for each database, by its real number.

use super::families::Families;
use crate::engine::StoreStats;
use crate::metrics::Reading;

type Number = fn(&StoreStats) -> u64;

/// Name, help text and source of each family.
const FAMILIES: [(&str, &str, Number); 5] = [
    ("crabcache_db_items", "Keys per database.", |s| s.items),
    ("crabcache_db_memory_used_bytes", "Memory used by data, per database.", |s| s.used_bytes),
    ("crabcache_db_hits_total", "Keyspace hits per database.", |s| s.hits),
    ("crabcache_db_misses_total", "Keyspace misses per database.", |s| s.misses),
    ("crabcache_db_evictions_total", "Keys evicted per database.", |s| s.evictions),
];

/// Adds the families for the databases in use, and the quotas.
pub(super) fn families(out: &mut Families, reading: &Reading) {
    for (database, shards) in reading.used_databases() {
        let number = database.to_string();
        for (name, help, source) in FAMILIES {
            let sum = shards.iter().map(source).sum::<u64>() as f64;
            out.add(name, help, name.ends_with("_total"), &[("db", &number)], sum);
        }
    }
    for (database, bytes) in &reading.facts.quotas {
        let (help, number) = ("Memory quota of a database.", database.to_string());
        out.add("crabcache_db_memory_max_bytes", help, false, &[("db", &number)], *bytes as f64);
    }
}
