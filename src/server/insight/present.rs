//! Turns the nodes' reports into the document for one user: adds them up, withholds the names that
//! the user may not read, and escapes the others. Pure.

use super::NodeReport;
use cluster::database::Database;
use crabcache_common::acl::User;
use crabcache_common::insight::document::{
    CurvePoint, DatabaseSection, Document, HitCurve, KeyUsage, MissingNode, MissingReason,
    PrefixUsage, Usage,
};
use crabcache_common::insight::{Counts, Curve, DatabaseReport, Example, LargeKey, Report, Tally};
use crabcache_engine::limits::insight::EXAMPLE_REVEALED_BYTES_MAX;
use crabcache_engine::limits::insight::SCALES;

const NO_CURVE: &str = "No estimate for other sizes: it needs a memory limit of at least 2 MiB \
                        and a policy that evicts cache entries: auto in database 0, \
                        allkeys-tinylfu, allkeys-lfu or allkeys-lru.";
const HOUR_SECONDS: u64 = 3600;

/// The document as JSON. Without a user, nothing is withheld.
pub(super) fn json(reports: Vec<NodeReport>, user: Option<&User>) -> String {
    serde_json::to_string(&document(reports, user)).unwrap_or_default()
}

fn document(mut reports: Vec<NodeReport>, user: Option<&User>) -> Document {
    // Merging can collapse prefixes, so every node must use the same order.
    reports.sort_by_key(|(node, _)| *node);
    let (mut document, mut sum, mut is_complete) = (Document::default(), Report::default(), true);
    for (node, report) in reports {
        match report {
            Ok(report) if report.is_enabled => {
                is_complete &= report.walk_age_ms.is_some();
                document.nodes.push(node);
                sum.merge(report);
            }
            Ok(_) => document.missing.push(MissingNode { node, reason: MissingReason::Disabled }),
            Err(reason) => document.missing.push(MissingNode { node, reason }),
        }
    }
    for mut report in sum.databases {
        let hidden = withhold(&mut report, user);
        report.fold_rare_prefixes();
        document.restricted |= hidden.is_some();
        document.replica_bytes += report.replica_bytes;
        document.overhead_bytes += report.overhead_bytes;
        document.compression_saved_bytes += report.saved_bytes;
        document.databases.push(section(&report, hidden.unwrap_or_default()));
    }
    document.other_memory = sum.other_memory;
    let age_ms = sum.walk_age_ms.filter(|_| is_complete);
    Document { enabled: sum.is_enabled, scanning: sum.is_walking, age_ms, ..document }
}

/// Removes the names that the user may not read. If there are any, returns the sum of their rows.
fn withhold(report: &mut DatabaseReport, user: Option<&User>) -> Option<Counts> {
    let (database, keys) = (Database::new(report.database), report.largest.len());
    report.largest.retain(|key| may_see_key(user, database, &key.name, key.is_truncated));
    let mut hidden = (report.largest.len() < keys).then(Counts::default);
    for row in report.prefixes.extract_if(.., |row| !may_see_pattern(user, database, &row.name)) {
        hidden.get_or_insert_default().add(&row.counts);
    }
    // A rule can cover a row's pattern and still exclude some of its keys.
    for row in &mut report.prefixes {
        row.example.take_if(|it| !may_see_key(user, database, &it.name, it.is_truncated));
    }
    hidden
}

/// Whether a user may read a key or, if only its beginning is known, every key that begins so.
pub(in crate::server) fn may_see_key(
    user: Option<&User>,
    database: Option<Database>,
    key: &[u8],
    is_truncated: bool,
) -> bool {
    if is_truncated {
        return may_see_pattern(user, database, &[key, b"*"].concat());
    }
    user.is_none_or(|user| user.may_read(database, key))
}

/// Whether a user may read the keys that a pattern such as `user:*:cart` stands for.
fn may_see_pattern(user: Option<&User>, database: Option<Database>, pattern: &[u8]) -> bool {
    user.is_none_or(|user| {
        // A rule that accepts both `*` and a longer text in its place has a `*` there itself.
        let longer = pattern.split(|byte| *byte == b'*').collect::<Vec<_>>().join(&b"0\0z"[..]);
        user.may_read(database, pattern) && user.may_read(database, &longer)
    })
}

fn section(report: &DatabaseReport, hidden: Counts) -> DatabaseSection {
    let mut total = report.total();
    total.add(&hidden);
    let named = report.prefixes.iter().map(|row| {
        let example = row.example.as_ref().map(|it| example_text(it, &row.name));
        (escaped(&row.name), example, row.counts)
    });
    let rest = [("(other)".into(), None, report.other), ("(hidden)".into(), None, hidden)];
    let rows = named.chain(rest.into_iter().filter(|(.., counts)| *counts != Counts::default()));
    let curve = report.curve.as_ref();
    let advice = curve.map(Curve::advice);
    DatabaseSection {
        db: report.database,
        total: usage(report, &total),
        prefixes: rows
            .map(|(prefix, example, counts)| PrefixUsage {
                prefix,
                example,
                usage: usage(report, &counts),
            })
            .collect(),
        largest: report.largest.iter().map(key_usage).collect(),
        curve: curve.map(|curve| hit_curve(curve, &curve.hour, HOUR_SECONDS)),
        day_curve: curve.map(|curve| hit_curve(curve, &curve.day, 24 * HOUR_SECONDS)),
        advice: advice.map_or_else(|| NO_CURVE.into(), |advice| advice.to_string()),
        advice_code: advice.map_or("no_curve", |advice| advice.code()).into(),
    }
}

fn usage(report: &DatabaseReport, counts: &Counts) -> Usage {
    let rate = |count| rounded(report.per_second(count));
    Usage {
        keys: counts.keys,
        bytes: counts.bytes,
        no_ttl_keys: counts.keys_without_ttl,
        no_ttl_bytes: counts.bytes_without_ttl,
        reads_per_s: rate(counts.reads()),
        writes_per_s: rate(counts.writes),
        evictions_per_s: rate(counts.evictions),
        expirations_per_s: rate(counts.expiries),
        hit_ratio: counts.hit_ratio().map(rounded),
    }
}

/// Shows only a few of the bytes that a pattern's wildcards stand for. They may be a session ID,
/// and neither its length nor its alphabet distinguishes that from a harmless name.
fn example_text(Example { name, is_truncated, .. }: &Example, pattern: &[u8]) -> String {
    let is_literal = |byte: &&u8| **byte != b'*';
    let variable = name.len().saturating_sub(pattern.iter().filter(is_literal).count());
    if variable <= EXAMPLE_REVEALED_BYTES_MAX {
        return key_text(name, *is_truncated);
    }
    let start = pattern.iter().take_while(is_literal).count();
    key_text(&name[..start + EXAMPLE_REVEALED_BYTES_MAX.min(variable / 2)], true)
}

fn key_text(name: &[u8], is_truncated: bool) -> String {
    escaped(name) + if is_truncated { "…" } else { "" }
}

fn key_usage(large: &LargeKey) -> KeyUsage {
    let key = key_text(&large.name, large.is_truncated);
    KeyUsage { key, kind: large.kind.clone(), bytes: large.bytes, has_ttl: large.has_ttl }
}

fn hit_curve(curve: &Curve, tally: &Tally, window_s: u64) -> HitCurve {
    let ratios = tally.estimated_hit_ratios();
    let point = |(size, scale): (usize, f64)| CurvePoint {
        scale,
        memory_bytes: (curve.memory_bytes as f64 * scale) as u64,
        hit_ratio: ratios.filter(|_| !curve.is_warming_up[size]).map(|all| rounded(all[size])),
    };
    let covered = curve.counted_ms.map(|times| times.map(|ms| (ms / 1000).min(window_s)));
    HitCurve {
        window_s,
        covered_s: covered.map(|[_, longest]| longest),
        covered_by_all_s: covered.map(|[shortest, _]| shortest),
        hit_ratio: tally.hit_ratio().map(rounded),
        reliable: curve.hit_ratio_at(1.0).is_some(),
        points: SCALES.into_iter().enumerate().map(point).collect(),
    }
}

fn rounded(number: f64) -> f64 {
    (number * 1e4).round() / 1e4
}

/// A name as printable text. Other bytes become `\xNN`, which redis-cli accepts in double quotes.
pub(in crate::server) fn escaped(name: &[u8]) -> String {
    let hex = |byte: &u8| format!("\\x{byte:02x}");
    let mut text = String::new();
    for chunk in name.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                ' '..='~' => text.push(character),
                // This excludes control, direction and zero-width characters.
                _ if character.escape_debug().len() == 1 => text.push(character),
                _ => text.extend(character.encode_utf8(&mut [0; 4]).as_bytes().iter().map(hex)),
            }
        }
        text.extend(chunk.invalid().iter().map(hex));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{MissingReason, Report, document, escaped};

    #[test]
    fn only_printable_characters_stay() {
        assert_eq!(escaped("größe:\"鍵\" <b>".as_bytes()), "größe:\"鍵\" <b>");
        assert_eq!(escaped(b"\x1b[2J\n\xff\\"), r"\x1b[2J\x0a\xff\\");
        assert_eq!(escaped("\u{202e}\u{9b}".as_bytes()), r"\xe2\x80\xae\xc2\x9b");
    }

    #[test]
    fn age_is_unknown_until_every_included_node_has_scanned() {
        let scanned =
            |walk_age_ms| Ok(Report { is_enabled: true, walk_age_ms, ..Report::default() });
        let age_with = |other| document(vec![(1, scanned(Some(5))), (2, other)], None).age_ms;
        assert_eq!(age_with(scanned(Some(9))), Some(9));
        assert_eq!(age_with(scanned(None)), None);
        assert_eq!(age_with(Ok(Report::default())), Some(5));
        assert_eq!(age_with(Err(MissingReason::NoReply)), Some(5));
    }
}
