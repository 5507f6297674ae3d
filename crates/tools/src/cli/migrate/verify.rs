//! Checks the result: that the target has every key of the source, and that a sample of the values
//! is equal.

use super::copy::{Copied, shift_field_expiry};
use super::file::FileSource;
use super::inventory::Route;
use super::loader::Writer;
use super::outcome::{Outcome, remaining_ttl};
use super::report::Report;
use super::server::Server;
use super::source::{Node, Scan, Source};
use super::{MigrateError, MigrateOptions};
use crate::cli::client::Reply;
use crate::limits::operators::{MIGRATE_EXPIRY_MARGIN_MS, MIGRATE_SAMPLE_KEYS, MIGRATE_SCAN_KEYS};
use crabcache_common::clock;
use std::collections::BTreeMap;

pub(super) const LOST: &str = "the target has evicted or lost it";

/// A uniform sample of the keys that were copied by DUMP.
#[derive(Debug, Default)]
pub(super) struct Sample {
    /// Each key with the address of its node.
    keys: Vec<(String, Vec<u8>)>,
    offered: u64,
}

impl Sample {
    /// Takes the key or not, as the random number `chance` decides.
    pub(super) fn offer(&mut self, node: &Node, key: &[u8], chance: u64) {
        self.offer_with(chance, || (node.server.endpoint.address.clone(), key.to_vec()));
    }

    fn offer_with(&mut self, chance: u64, entry: impl FnOnce() -> (String, Vec<u8>)) {
        self.offered += 1;
        if self.keys.len() < MIGRATE_SAMPLE_KEYS {
            self.keys.push(entry());
        } else if let Some(place) = self.keys.get_mut((chance % self.offered) as usize) {
            *place = entry();
        }
    }
}

/// Checks one database on all nodes of the source.
pub(super) fn check_database(
    options: &MigrateOptions,
    route: Route,
    copied: &Copied,
    source: &mut Source,
    writer: &mut Writer,
    report: &mut Report,
) -> Result<(), MigrateError> {
    const MISSING: &str = "it was created during the copy, or the target has evicted or lost it";
    report.database = route.from;
    writer.target.server.select(route.to)?;
    source.for_each_node(report, |node, report| {
        node.server.select(route.from)?;
        compare_sample(&copied.sample, node, writer, report)?;
        let (pattern, reason) = (options.pattern.as_deref(), copied.full.as_deref());
        let listed = find_missing_keys(
            pattern,
            reason.unwrap_or(MISSING),
            &mut node.server,
            writer,
            report,
        )?;
        let keys = node.server.key_count()?;
        if let Some(keys) = keys {
            *report.source_keys.get_or_insert(0) += keys;
        }
        if node.server.is_crabcache && keys.is_none_or(|keys| keys > listed) {
            find_hidden_keys(pattern, &mut node.server, report)?;
        }
        Ok(())
    })?;
    if let Some(keys) = writer.target.server.key_count()? {
        *report.target_keys.get_or_insert(0) += keys;
    }
    Ok(())
}

/// Compares the values of the node's sampled keys on both sides.
fn compare_sample(
    sample: &Sample,
    node: &mut Node,
    writer: &mut Writer,
    report: &mut Report,
) -> Result<(), MigrateError> {
    let address = node.server.endpoint.address.clone();
    let shift_ms = writer.target.clock_shift_ms(node.clock_offset_ms);
    for (_, key) in sample.keys.iter().filter(|(owner, _)| *owner == address) {
        // Keys that either side lacks are the business of `find_missing_keys`.
        let Reply::Bulk(original) = node.server.call(&[b"DUMP", key])? else { continue };
        let name = writer.name(key);
        let Reply::Bulk(copy) = writer.target.server.call(&[b"DUMP", &name])? else { continue };
        report.compared += 1;
        let original = shift_field_expiry(original, shift_ms);
        if !is_same(&original, &copy, writer.target.now_ms() + MIGRATE_EXPIRY_MARGIN_MS) {
            report.differ(key, &rdb::kind_of(&original));
        }
    }
    Ok(())
}

/// Whether two payloads encode the same value, apart from hash fields that expire by `horizon_ms`.
pub(super) fn is_same(a: &[u8], b: &[u8], horizon_ms: u64) -> bool {
    let value = |payload: &[u8]| {
        let mut value = rdb::load(payload).ok()?;
        if let rdb::Value::Hash(fields) = &mut value {
            fields.retain(|field| field.deadline_ms.is_none_or(|deadline| deadline > horizon_ms));
        }
        if let rdb::Value::Stream(stream) = &mut value {
            // A copy in pieces keeps idle times only approximately.
            for group in &mut stream.groups {
                group.pending.iter_mut().for_each(|entry| entry.delivered_ms = 0);
                group.consumers.iter_mut().for_each(|it| (it.seen_ms, it.active_ms) = (0, None));
            }
            // Idempotent IDs expire, and most servers do not store them.
            stream.idempotence = rdb::Idempotence::default();
        }
        value.sort();
        Some(value)
    };
    a == b || value(a).is_some_and(|a| value(b) == Some(a))
}

/// Scans the source and reports each key that the target lacks. This finds keys that were created
/// or moved during the copy, and those that any node of the target has evicted. Returns the number
/// of keys that the source has listed.
pub(super) fn find_missing_keys(
    pattern: Option<&str>,
    reason: &str,
    source: &mut Server,
    writer: &mut Writer,
    report: &mut Report,
) -> Result<u64, MigrateError> {
    let (mut scan, mut listed) = (Scan::new(pattern), 0);
    while let Some(keys) = scan.next_page(source)? {
        listed += keys.len() as u64;
        let missing = missing_keys(keys.iter().map(Vec::as_slice), writer, report)?;
        let ttls = source.pipeline(missing.iter().map(|key| [b"PTTL".as_slice(), key]))?;
        for (key, ttl) in missing.into_iter().zip(ttls) {
            match remaining_ttl(ttl) {
                Err(Outcome::Gone) | Ok(Some(..=MIGRATE_EXPIRY_MARGIN_MS)) => {}
                _ => report.fail(key, "key", reason),
            }
        }
    }
    Ok(listed)
}

/// Reads a file again and reports each key that the target lacks.
pub(super) fn check_file(
    source: &FileSource<'_>,
    writer: &mut Writer,
    report: &mut Report,
) -> Result<(), MigrateError> {
    let mut check = |route: Route, page: BTreeMap<Vec<u8>, Option<u64>>| {
        report.database = route.from;
        writer.target.server.select(route.to)?;
        for name in missing_keys(page.keys().map(Vec::as_slice), writer, report)? {
            if page[name].is_none_or(|at| at > writer.target.now_ms() + MIGRATE_EXPIRY_MARGIN_MS) {
                report.fail(name, "key", LOST);
            }
        }
        Ok::<_, MigrateError>(())
    };
    let (mut route, mut page) = (Route { from: 0, to: 0 }, BTreeMap::new());
    source.file.read::<MigrateError>(&mut |key| {
        let Some(to) = source.route(&key) else { return Ok(()) };
        if !page.is_empty() && (key.database != route.from || page.len() >= MIGRATE_SCAN_KEYS) {
            check(route, std::mem::take(&mut page))?;
        }
        route = Route { from: key.database, to };
        let fields_end = key.payload.ok().and_then(|payload| last_field_deadline(&payload));
        page.insert(key.name, key.deadline_ms.into_iter().chain(fields_end).min());
        Ok(())
    })?;
    if page.is_empty() { Ok(()) } else { check(route, page) }
}

/// When a hash disappears because all of its fields have expired.
pub(super) fn last_field_deadline(payload: &[u8]) -> Option<u64> {
    let value = rdb::has_field_deadlines(payload).then(|| rdb::load(payload))?;
    let Ok(rdb::Value::Hash(fields)) = value else { return None };
    fields.iter().try_fold(0, |last, field| Some(field.deadline_ms?.max(last)))
}

/// Those of these keys that the target lacks and that are not reported yet.
fn missing_keys<'k>(
    keys: impl Iterator<Item = &'k [u8]>,
    writer: &mut Writer,
    report: &mut Report,
) -> Result<Vec<&'k [u8]>, MigrateError> {
    let keys: Vec<_> = keys.filter(|key| !report.has_failed(report.database, key)).collect();
    let names: Vec<_> = keys.iter().map(|key| writer.name(key)).collect();
    let checks: Vec<_> = names.iter().map(|name| [b"EXISTS".as_slice(), name]).collect();
    let mut missing = Vec::new();
    for (key, reply) in keys.into_iter().zip(writer.target.server.read(&checks)?) {
        match reply {
            Reply::Integer(1) => {}
            Reply::Error(text) => report.fail(key, "key", &format!("cannot check it: {text}")),
            _ => missing.push(key),
        }
    }
    Ok(missing)
}

/// Reports keys that CrabCache's SCAN hides because the user may not read them.
fn find_hidden_keys(
    pattern: Option<&str>,
    source: &mut Server,
    report: &mut Report,
) -> Result<(), MigrateError> {
    let name = arbitrary_match(pattern.unwrap_or("*"), clock::random_u64());
    let reply = source.call(&[b"STRLEN", name.as_bytes()])?;
    if !matches!(reply, Reply::Error(text) if text.starts_with("NOPERM")) {
        return Ok(());
    }
    let (mut scan, mut listed) = (Scan::new(None), 0);
    while let Some(keys) = scan.next_page(source)? {
        listed += keys.len() as u64;
    }
    let count = match source.key_count()?.map(|keys| keys.saturating_sub(listed)) {
        Some(0) => return Ok(()),
        hidden => hidden.map_or("any".into(), |count| count.to_string()),
    };
    report.omit(&format!(
        "{count} keys in database {} that the source's user may not read: allow ~*, or select the \
         user's keys with --match",
        report.database
    ));
    Ok(())
}

/// A name that an ACL rule allows only if it has wildcards where the pattern has them.
fn arbitrary_match(pattern: &str, chance: u64) -> String {
    let (mut name, mut rest) = (String::new(), pattern.chars());
    while let Some(next) = rest.next() {
        match next {
            '*' => name.push_str(&format!("~{chance:x}~")),
            '?' => name.push('~'),
            '[' => name.extend(rest.find(|it| *it == ']').map(|_| '~')),
            '\\' => name.extend(rest.next()),
            _ => name.push(next),
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::{Sample, is_same};
    use crate::limits::operators::MIGRATE_SAMPLE_KEYS;
    use rdb::{Field, Value, dump};

    #[test]
    fn sample_is_spread_over_all_keys() {
        let mut sample = Sample::default();
        let mut chance = 1u64;
        for n in 0..20_000u32 {
            chance = chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            sample.offer_with(chance >> 33, || (String::new(), n.to_be_bytes().to_vec()));
        }
        assert_eq!(sample.keys.len(), MIGRATE_SAMPLE_KEYS);
        let early = sample.keys.iter().filter(|(_, key)| *key < 10_000u32.to_be_bytes().to_vec());
        assert!((400..600).contains(&early.count()));
    }

    #[test]
    fn order_matters_only_in_lists() {
        let set = |members: [&str; 2]| dump(&Value::Set(members.map(Into::into).to_vec()));
        assert!(is_same(&set(["a", "b"]), &set(["b", "a"]), 0));
        assert!(!is_same(&set(["a", "b"]), &set(["a", "c"]), 0));
        let list = |members: [&str; 2]| dump(&Value::List(members.map(Into::into).to_vec()));
        assert!(!is_same(&list(["a", "b"]), &list(["b", "a"]), 0));
    }

    #[test]
    fn expiring_hash_fields_are_ignored() {
        let field =
            |name: &str, deadline_ms| Field { name: name.into(), value: vec![], deadline_ms };
        let one = dump(&Value::Hash(vec![field("a", None)]));
        let two = dump(&Value::Hash(vec![field("a", None), field("b", Some(100))]));
        assert!(is_same(&one, &two, 100) && !is_same(&one, &two, 99));
    }
}
