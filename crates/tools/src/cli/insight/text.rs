//! Lays out the report of `crabcache insight` for a terminal. The node has escaped all names.

use crate::cli::cluster::show::Side::{Left, Right};
use crate::cli::cluster::show::table;
use crabcache_common::insight::OtherMemory;
use crabcache_common::insight::document::{
    CurvePoint, DatabaseSection, Document, HitCurve, KeyUsage, MissingNode, MissingReason,
    PrefixUsage,
};

/// Rows of each table without `--all`.
const PREFIXES_SHOWN: usize = 20;
const KEYS_SHOWN: usize = 5;
const OTHER_BYTES_SHOWN_MIN: u64 = 1 << 20;

pub(super) fn render(document: &Document, shows_all: bool) -> String {
    let mut text = String::new();
    for database in document.databases.iter().filter(|database| !database.prefixes.is_empty()) {
        section(database, shows_all, &mut text);
    }
    if text.is_empty() && document.age_ms.is_some() {
        let place = if document.missing.is_empty() { "" } else { " on the included nodes" };
        text += &format!("The last scan found no keys{place}.\n");
    }
    text + &notes(document).join("\n")
}

fn section(database: &DatabaseSection, shows_all: bool, text: &mut String) {
    let DatabaseSection { db, total, prefixes, largest, curve, advice, .. } = database;
    let (keys, noun) = (grouped(total.keys), if total.keys == 1 { "key" } else { "keys" });
    let (bytes, no_ttl) = (size(total.bytes), size(total.no_ttl_bytes));
    *text += &format!("Database {db}: {keys} {noun}, {bytes}, of which {no_ttl} has no TTL\n\n");
    if let Some(curve) = curve {
        curve_table(curve, text);
    }
    *text += &format!("  {advice}\n\n");

    let shown = |rows| if shows_all { usize::MAX } else { rows };
    let numbers = ["keys", "memory", "no TTL", "reads/s", "hits", "writes/s", "evictions/s"];
    let head = [&[("prefix", Left)][..], &numbers.map(|name| (name, Right))].concat();
    let (first, rest) = prefixes.split_at(prefixes.len().min(shown(PREFIXES_SHOWN)));
    table(&head, &first.iter().map(prefix_row).collect::<Vec<_>>(), text);
    if !rest.is_empty() {
        let bytes = size(rest.iter().map(|row| row.usage.bytes).sum());
        *text += &format!("  and {} more with {bytes}; --all shows them\n", rest.len());
    }
    text.push('\n');
    if !largest.is_empty() {
        let head = [("memory", Right), ("type", Left), ("TTL", Left), ("largest keys", Left)];
        let rows: Vec<_> = largest.iter().take(shown(KEYS_SHOWN)).map(key_row).collect();
        table(&head, &rows, text);
        text.push('\n');
    }
    // Scripts find a row by its prefix and read its last column, so examples have their own table.
    let examples =
        first.iter().filter_map(|row| row.example.clone().filter(|it| *it != row.prefix));
    let rows: Vec<_> = examples.map(|example| vec![example]).collect();
    if !rows.is_empty() {
        table(&[("examples", Left)], &rows, text);
        text.push('\n');
    }
}

fn curve_table(curve: &HitCurve, text: &mut String) {
    if curve.points.iter().all(|point| point.hit_ratio.is_none()) {
        return;
    }
    let label = |point: &CurvePoint| {
        size(point.memory_bytes) + if point.scale == 1.0 { " (now)" } else { "" }
    };
    let labels: Vec<String> = curve.points.iter().map(label).collect();
    let (mut head, mut row) = (vec![("memory", Left)], vec!["estimated hits".to_owned()]);
    for (label, point) in labels.iter().zip(&curve.points) {
        head.push((label.as_str(), Right));
        row.push(point.hit_ratio.map_or("warming up".into(), percent));
    }
    table(&head, &[row], text);
    if let Some(measured) = curve.hit_ratio {
        *text += &format!("  The measured hit ratio of the last hour is {}.\n", percent(measured));
        let Some((longest, shortest)) = curve.covered_s.zip(curve.covered_by_all_s) else { return };
        if longest < 3600 {
            *text += &format!("  The figures cover only the last {}.\n", period(longest));
        }
        // Nodes notice the same event a moment apart.
        if longest.saturating_sub(shortest) > 60 {
            *text +=
                &format!("  Some nodes have figures only for the last {}.\n", period(shortest));
        }
    }
}

fn period(seconds: u64) -> String {
    if seconds < 120 { format!("{seconds} s") } else { format!("{} min", seconds / 60) }
}

fn prefix_row(PrefixUsage { prefix, usage, .. }: &PrefixUsage) -> Vec<String> {
    let no_ttl = (usage.bytes > 0).then(|| usage.no_ttl_bytes as f64 / usage.bytes as f64);
    vec![
        prefix.clone(),
        grouped(usage.keys),
        size(usage.bytes),
        no_ttl.map_or("-".into(), percent),
        rate(usage.reads_per_s),
        usage.hit_ratio.map_or("-".into(), percent),
        rate(usage.writes_per_s),
        rate(usage.evictions_per_s),
    ]
}

fn key_row(key: &KeyUsage) -> Vec<String> {
    let ttl = if key.has_ttl { "yes" } else { "no" };
    vec![size(key.bytes), key.kind.clone(), ttl.into(), key.key.clone()]
}

/// The larger kinds of memory that belong to no database.
fn other_memory(memory: &OtherMemory) -> Option<String> {
    let kinds = [
        ("tracked keys", memory.tracking_bytes),
        ("watched keys", memory.watches_bytes),
        ("blocked clients", memory.waiters_bytes),
        ("subscriptions", memory.subscriptions_bytes),
        ("unread messages", memory.messages_bytes),
        ("client buffers", memory.buffers_bytes),
        ("search indexes", memory.search_bytes),
        ("compression dictionaries", memory.dictionary_bytes),
        ("fragmentation", memory.fragmented_bytes),
        ("process overhead charged to the limit", memory.counted_overhead_bytes),
    ];
    let large = kinds.iter().filter(|(_, bytes)| *bytes >= OTHER_BYTES_SHOWN_MIN);
    let parts: Vec<_> = large.map(|(name, bytes)| format!("{name} {}", size(*bytes))).collect();
    (!parts.is_empty())
        .then(|| format!("The memory that holds no keys includes: {}.", parts.join(", ")))
}

/// What the tables leave out, and how old they are.
fn notes(document: &Document) -> Vec<String> {
    let overhead = size(document.overhead_bytes);
    let mut notes = vec![match document.replica_bytes {
        0 => format!("Overhead takes another {overhead}."),
        bytes => format!("Replicas take another {}, and overhead {overhead}.", size(bytes)),
    }];
    if document.compression_saved_bytes > 0 {
        let saved = size(document.compression_saved_bytes);
        notes.push(format!("These sizes are before compression, which saves {saved}."));
    }
    notes.extend(other_memory(&document.other_memory));
    let next = if document.scanning { "a new scan is running" } else { "--refresh scans again" };
    notes.push(match document.age_ms.map(|age| age / 1000) {
        None => "Keys are missing until the first scan ends; --refresh waits for it.".into(),
        Some(seconds @ ..120) => format!("Keys were scanned {seconds} s ago; {next}."),
        Some(seconds) => format!("Keys were scanned {} min ago; {next}.", seconds / 60),
    });
    if document.restricted {
        notes.push("Prefixes and keys that this user may not read are hidden.".into());
    }
    for MissingNode { node, reason } in &document.missing {
        let reason = match reason {
            MissingReason::Down => "is down",
            MissingReason::Disabled => "has insight.enabled = false",
            MissingReason::NoReply => "did not reply in time",
        };
        notes.push(format!("Node {node} is not included: it {reason}."));
    }
    notes
}

fn percent(ratio: f64) -> String {
    format!("{:.0} %", ratio * 100.0)
}

fn rate(per_second: f64) -> String {
    let is_small = per_second > 0.0 && per_second < 10.0;
    if is_small { format!("{per_second:.1}") } else { grouped(per_second.round() as u64) }
}

fn grouped(number: u64) -> String {
    match number / 1000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", grouped(thousands), number % 1000),
    }
}

fn size(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let power = bytes.max(1).ilog(1024);
    let value = bytes as f64 / 1024_u64.pow(power) as f64;
    let decimals = usize::from(power > 0 && value < 100.0);
    format!("{value:.decimals$} {}", UNITS[power as usize])
}

#[cfg(test)]
mod tests {
    use super::render;
    use serde_json::json;

    #[test]
    fn report_shows_the_curve_the_first_prefixes_and_missing_nodes() {
        let row =
            json!({ "prefix": "page:*", "keys": 2_100_050, "bytes": 2048, "no_ttl_bytes": 512 });
        let points = json!([
            { "scale": 1.0, "memory_bytes": 1 << 30, "hit_ratio": 0.91 },
            { "scale": 2.0, "memory_bytes": 1_u64 << 31 },
        ]);
        let curve = json!({
            "points": points, "hit_ratio": 0.9, "covered_s": 600, "covered_by_all_s": 45,
        });
        let document = json!({
            "age_ms": 300_000,
            "missing": [{ "node": 3, "reason": "of_a_later_version" }],
            "databases": [{ "prefixes": vec![row; 22], "curve": curve }],
        });
        let document = serde_json::from_value(document).unwrap();
        let text = render(&document, false).split_whitespace().collect::<Vec<_>>().join(" ");
        for part in [
            "memory 1.0 GiB (now) 2.0 GiB estimated hits 91 % warming up",
            "page:* 2,100,050 2.0 KiB 25 % 0 - 0 0 and 2 more with 4.0 KiB",
            "of the last hour is 90 %. The figures cover only the last 10 min.",
            "Some nodes have figures only for the last 45 s.",
            "scanned 5 min ago",
            "Node 3 is not included: it did not reply",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert_eq!(render(&document, true).matches("page:*").count(), 22);
    }
}
