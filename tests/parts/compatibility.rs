//! Holds docs/compatibility.md to the command table: each command of Redis and Valkey is there, or
//! has its reason. `CRABCACHE_RECORD=1` writes the page.

use crabcache::command::spec::{self, lookup_full};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

const LIST: &str = include_str!("compatibility.txt");

const HEAD: &str = "\
# Compatibility with Redis and Valkey

CrabCache speaks RESP2 and RESP3 and follows the replies of Redis 7.2 and later. This page lists the
commands of Redis 8 and Valkey 9. `CRABCACHE_RECORD=1 cargo test --test parts compatibility` makes
it from the command table, and a test compares the two.

Differences that concern all commands:
- There is one database, as in a cluster of Redis, and one user.
- Replies that Redis returns in the order of its hash tables have another order here. So have hashes
  with a long value.
- Scores have as few digits as identify them, as in Redis 7.2 and later.
- A waiting command, such as BLMOVE, is executed soon after the command that wakes it, not with it.
- OBJECT IDLETIME returns an upper bound, which TOUCH does not lower. RESTORE ignores IDLETIME and
  FREQ.
- CLIENT PAUSE does not keep expired keys.
- If the keys are on several nodes, MULTI takes commands on all keys, such as FLUSHALL, only on
  connections that forward.
- CONFIG SET refuses settings that have no meaning here, such as `save`, `repl-backlog-size` and
  `min-replicas-to-write`, and those that need a restart, such as `port`, unless the value is the
  same.
- The least `maxmemory` depends on the number of shards. With a limit below 1 MiB a node refuses
  commands that need memory, to test how clients handle the error OOM, and evicts nothing.
- CLIENT LIST shows no free space of buffers, because idle connections have none.
- INFO shows the memory of CrabCache's own allocator, in which collections are smaller, and counts
  no objects that were freed in the background.
- A script is known to EVALSHA as soon as its EVAL is queued in a transaction.
- A few [events of keys](messages.md#events-of-keys) differ.
- A library of functions may use all of Lua while it is loaded. Redis allows only the registration.

## Redis's own tests
Of the tests that Redis 7.0.15 passes as an external server, a node with two workers and a log
passes 1,763 of 1,819, and 1,721 of 1,759 by the rules of a cluster; the suite runs with
`--singledb`. These are the others:

| tests | units | reason |
|---|---|---|
| 18 | keyspace, list, multi, scripting | need a second database; not run for a cluster |
| 4 | zset | expect scores with 17 digits |
| 4 | stream-cgroups | a waiting XREADGROUP whose key is gone gets NOGROUP or WRONGTYPE |
| 4 | introspection, scripting | set `port`, or use settings that have no meaning here |
| 4 | pubsub, tracking, introspection | set `maxmemory` below its least value |
| 3 | scripting, other | create users |
| 3 | functions | expect other restrictions and errors for libraries |
| 3 | hash, geo | expect an order that Redis does not promise |
| 3 | dump, introspection-2 | need an exact idle time or frequency for each key |
| 3 | lazyfree | expect larger sets, and a count of freed objects |
| 3 | querybuf, string | examine Redis's buffers and allocator |
| 1 | hyperloglog | expects PFCOUNT to store its result |
| 1 | introspection-2 | needs MIGRATE |
| 1 | latency-monitor | expects the expiry of a large set to stall the server |
| 1 | pause | expects CLIENT PAUSE to keep expired keys |
";

/// A line of the list.
struct Known {
    group: &'static str,
    name: &'static str,
    note: &'static str,
}

fn known() -> impl Iterator<Item = Known> {
    LIST.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let mut parts = line.split('\t');
        let mut next = || parts.next().unwrap_or_default();
        Known { group: next(), name: next(), note: next() }
    })
}

fn page() -> String {
    let mut groups: BTreeMap<&str, Vec<(String, String)>> = BTreeMap::new();
    for Known { group, name, note } in known() {
        let is_there = lookup_full(name.as_bytes()).is_some();
        let (state, text) = note.split_once(": ").unwrap_or(("yes", ""));
        assert_eq!(is_there, state != "no", "{name}: the list says {state:?}");
        let shown = name.replace('|', " ").to_ascii_uppercase();
        let text = if text.is_empty() { String::new() } else { format!(": {text}") };
        groups.entry(group).or_default().push((shown, format!("{state}{text}")));
    }
    let mut page = HEAD.to_owned();
    for (group, commands) in groups {
        let _ = write!(page, "\n## {group}\n| command | |\n|---|---|\n");
        for (name, state) in commands {
            let _ = writeln!(page, "| {name} | {state} |");
        }
    }
    let is_own = |spec: &&spec::Spec| known().all(|known| known.name != spec.name);
    let own: Vec<_> = spec::commands().filter(is_own).collect();
    page.push_str("\n## Only in CrabCache\n| command | |\n|---|---|\n");
    for spec in own {
        let _ = writeln!(page, "| {} | {} |", spec.name.to_ascii_uppercase(), spec.docs.summary);
    }
    page
}

#[test]
fn the_page_is_what_the_table_says() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/compatibility.md");
    let page = page();
    if std::env::var_os("CRABCACHE_RECORD").is_some() {
        std::fs::write(&path, &page).expect("a page that can be written");
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(written == page, "docs/compatibility.md is old: run again with CRABCACHE_RECORD=1");
}
