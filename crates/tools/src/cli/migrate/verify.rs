//! Checks the result: that the target has every key of the source, and that a sample of the values
//! is equal.

use super::copy::{Copied, shift_field_expiry};
use super::inventory::Route;
use super::outcome::{Outcome, remaining_ttl};
use super::report::Report;
use super::source::{Node, Source};
use super::target::Target;
use super::{MigrateError, MigrateOptions};
use crate::cli::client::Reply;
use crate::limits::operators::{MIGRATE_EXPIRY_MARGIN_MS, MIGRATE_SAMPLE_KEYS};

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
    target: &mut Target,
    report: &mut Report,
) -> Result<(), MigrateError> {
    const MISSING: &str = "it was created during the copy, or the target has evicted or lost it";
    report.database = route.from;
    target.server.select(route.to)?;
    source.for_each_node(report, |node, report| {
        node.server.select(route.from)?;
        compare_sample(options, &copied.sample, node, target, report)?;
        find_missing_keys(options, copied.full.as_deref().unwrap_or(MISSING), node, target, report)
    })?;
    if let Some(keys) = target.server.key_count()? {
        *report.target_keys.get_or_insert(0) += keys;
    }
    Ok(())
}

/// Compares the values of the node's sampled keys on both sides.
fn compare_sample(
    options: &MigrateOptions,
    sample: &Sample,
    node: &mut Node,
    target: &mut Target,
    report: &mut Report,
) -> Result<(), MigrateError> {
    let address = node.server.endpoint.address.clone();
    let shift_ms = target.clock_shift_ms(node.clock_offset_ms);
    for (_, key) in sample.keys.iter().filter(|(owner, _)| *owner == address) {
        // Keys that either side lacks are the business of `find_missing_keys`.
        let Reply::Bulk(original) = node.server.call(&[b"DUMP", key])? else { continue };
        let name = options.target_name(key);
        let Reply::Bulk(copy) = target.server.call(&[b"DUMP", &name])? else { continue };
        report.compared += 1;
        let original = shift_field_expiry(original, shift_ms);
        if !is_same(&original, &copy, target.now_ms() + MIGRATE_EXPIRY_MARGIN_MS) {
            report.differ(key, &rdb::kind_of(&original));
        }
    }
    Ok(())
}

/// Whether two payloads encode the same value, apart from hash fields that expire by `horizon_ms`.
fn is_same(a: &[u8], b: &[u8], horizon_ms: u64) -> bool {
    let value = |payload: &[u8]| {
        let mut value = rdb::load(payload).ok()?;
        if let rdb::Value::Hash(fields) = &mut value {
            fields.retain(|field| field.deadline_ms.is_none_or(|deadline| deadline > horizon_ms));
        }
        value.sort();
        Some(value)
    };
    a == b || value(a).is_some_and(|a| value(b) == Some(a))
}

/// Scans the node again and reports each key that the target lacks. This finds keys that were
/// created or moved during the copy, and those that any node of the target has evicted.
fn find_missing_keys(
    options: &MigrateOptions,
    reason: &str,
    node: &mut Node,
    target: &mut Target,
    report: &mut Report,
) -> Result<(), MigrateError> {
    node.scan(options.pattern.as_deref(), |node, mut keys| {
        keys.retain(|key| !report.has_failed(key));
        let names: Vec<_> = keys.iter().map(|key| options.target_name(key)).collect();
        let checks: Vec<_> = names.iter().map(|name| [b"EXISTS".as_slice(), name]).collect();
        let mut missing = Vec::new();
        for (key, reply) in keys.iter().zip(target.server.read(&checks)?) {
            match reply {
                Reply::Integer(1) => {}
                Reply::Error(text) if text.starts_with("ERR unknown command") => {
                    report.note("not checked: missing keys, which needs EXISTS".to_owned());
                }
                Reply::Error(text) => report.fail(key, "key", &format!("cannot check it: {text}")),
                _ => missing.push(key),
            }
        }
        let ttls = node.server.pipeline(missing.iter().map(|key| [b"PTTL".as_slice(), key]))?;
        for (key, ttl) in missing.into_iter().zip(ttls) {
            match remaining_ttl(ttl) {
                Err(Outcome::Gone) | Ok(Some(..=MIGRATE_EXPIRY_MARGIN_MS)) => {}
                _ => report.fail(key, "key", reason),
            }
        }
        Ok(())
    })?;
    if let Some(keys) = node.server.key_count()? {
        *report.source_keys.get_or_insert(0) += keys;
    }
    Ok(())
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
