//! A scanned server as a source: reads small keys with DUMP in pipelines, and large ones through
//! `large`.

use super::budget::Budget;
use super::inventory::Route;
use super::large::{Kind, LargeCopy};
use super::loader::Writer;
use super::outcome::{Outcome, remaining_ttl};
use super::progress::Meter;
use super::recheck::{CopiedKeys, compare_existing_large, is_other_value};
use super::report::Report;
use super::server::Side;
use super::source::{Node, Source};
use super::verify::Sample;
use super::{MigrateError, MigrateOptions, metadata, producers};
use crate::cli::client::Reply;
use crate::cli::cluster::wait::pause;
use crate::limits::operators::{MIGRATE_LARGE_TRIES_MAX, MIGRATE_PAUSE_MS, MIGRATE_TRIES_MAX};
use crabcache_common::clock;
use crabcache_protocol::command::Metadata;
use crabcache_wal::wal::backup::StoredKey;

/// A key with its estimated size.
type SizedKey = (Vec<u8>, u64);

/// A key's type and what became of it.
pub(super) type KeyResult = (String, Outcome);

pub(super) struct Copier<'a> {
    options: &'a MigrateOptions,
    writer: &'a mut Writer,
    meter: Meter,
    sample: Sample,
    names: &'a mut CopiedKeys,
}

/// What is needed to check the copy of a database.
pub(super) struct Copied {
    pub(super) sample: Sample,
    /// The target's reply, if the copy ended because it was full.
    pub(super) full: Option<String>,
}

impl<'a> Copier<'a> {
    pub(super) fn new(
        options: &'a MigrateOptions,
        writer: &'a mut Writer,
        names: &'a mut CopiedKeys,
        total_keys: u64,
    ) -> Self {
        let meter = Meter::new(options.quiet, options.rate, total_keys);
        Copier { options, writer, meter, sample: Sample::default(), names }
    }

    /// Copies a database until it is full on the target. Others may still have memory then.
    pub(super) fn copy_database(
        &mut self,
        route: Route,
        source: &mut Source,
        report: &mut Report,
    ) -> Result<Copied, MigrateError> {
        (report.database, report.full) = (route.from, 0);
        self.writer.target.server.select(route.to)?;
        let pattern = self.options.pattern.as_deref();
        let copied = source.for_each_node(report, |node, report| {
            node.server.select(route.from)?;
            node.scan(pattern, |node, keys| self.copy_page(node, keys, report))
        });
        producers::report_loss(self.writer, report);
        let full = match copied {
            Err(MigrateError::Full(text)) => Some(text),
            other => other.map(|()| None)?,
        };
        Ok(Copied { sample: std::mem::take(&mut self.sample), full })
    }

    /// Copies these keys, and tries again those for which a server was unavailable.
    fn copy_page(
        &mut self,
        node: &mut Node,
        mut keys: Vec<Vec<u8>>,
        report: &mut Report,
    ) -> Result<(), MigrateError> {
        for tries in 1..=MIGRATE_TRIES_MAX {
            let budget = Budget::new(&node.server.info(&[b"memory"])?, self.meter.rate);
            let sizes = budget.sizes(&mut node.server, &keys)?;
            let sized: Vec<SizedKey> = keys.drain(..).zip(sizes).collect();
            let mut rest = sized.as_slice();
            while !rest.is_empty() {
                let batch;
                (batch, rest) = rest.split_at(budget.keys_that_fit(rest.iter().map(|key| key.1)));
                let mut stopped = Ok(());
                for ((key, _), result) in batch.iter().zip(self.copy_batch(node, batch, budget)?) {
                    match result {
                        (_, Outcome::Retry(_)) if tries < MIGRATE_TRIES_MAX => {
                            keys.push(key.clone())
                        }
                        (kind, outcome) => {
                            stopped = stopped.and(report.record(key, &kind, outcome))
                        }
                    }
                }
                (report.bytes, self.meter.keys) = (self.meter.bytes, report.keys());
                stopped?;
            }
            if keys.is_empty() {
                break;
            }
            pause(MIGRATE_PAUSE_MS);
        }
        Ok(())
    }

    /// Copies one large key, or several small ones.
    fn copy_batch(
        &mut self,
        node: &mut Node,
        batch: &[SizedKey],
        budget: Budget,
    ) -> Result<Vec<KeyResult>, MigrateError> {
        if let [(key, size)] = batch
            && *size > budget.bytes
        {
            let result = self.copy_large(node, key, *size, budget)?;
            if result.1.is_on_target() {
                self.names.add(node, &[key], Some(*size));
            }
            return Ok(vec![result]);
        }
        let keys: Vec<_> = batch.iter().map(|(key, _)| key.as_slice()).collect();
        let mut results = self.copy_whole(node, &keys)?;
        let copied = keys.iter().zip(&results).filter(|(_, result)| result.1.is_on_target());
        self.names.add(node, &Vec::from_iter(copied.map(|(key, _)| *key)), None);
        for ((key, size), (kind, outcome)) in batch.iter().zip(&mut results) {
            match outcome {
                Outcome::Copied => self.sample.offer(node, key, clock::random_u64()),
                Outcome::Failed(reason) if is_other_value(reason) => {}
                // The target may take the elements of a value whose DUMP it refuses.
                Outcome::Failed(_) if kind != "key" && kind != "string" => {
                    let (name, in_pieces) = self.copy_in_pieces(node, key, *size, budget)?;
                    if in_pieces.is_on_target() {
                        self.names.add(node, &[key], Some(*size));
                    }
                    if Kind::named(&name).is_some() {
                        (*kind, *outcome) = (name, in_pieces);
                    }
                }
                _ => {}
            }
        }
        Ok(results)
    }

    /// Copies a key in pieces, and falls back to DUMP if that fails and the source has the memory.
    /// DUMP can still work if the key keeps changing, if a string fits only when compressed, or if
    /// the source's ACL denies the commands that read elements.
    fn copy_large(
        &mut self,
        node: &mut Node,
        key: &[u8],
        size: u64,
        budget: Budget,
    ) -> Result<KeyResult, MigrateError> {
        let (kind, outcome) = self.copy_in_pieces(node, key, size, budget)?;
        if rdb::MODULE_TYPES.contains(&&*kind) && size <= budget.dump_bytes {
            return Ok(self.copy_whole(node, &[key])?.pop().unwrap_or((kind, outcome)));
        }
        let dump_may_work = match outcome {
            Outcome::Failed(ref reason) if is_other_value(reason) => false,
            Outcome::Failed(_) => {
                Kind::named(&kind).is_some() || !self.writer.target.server.is_crabcache
            }
            Outcome::Stop(side, _) => side == Side::Source,
            _ => false,
        };
        if dump_may_work
            && size <= budget.dump_bytes
            && let Some(whole @ (_, Outcome::Copied)) = self.copy_whole(node, &[key])?.pop()
        {
            return Ok(whole);
        }
        Ok((kind, outcome))
    }

    fn copy_in_pieces(
        &mut self,
        node: &mut Node,
        key: &[u8],
        size: u64,
        budget: Budget,
    ) -> Result<KeyResult, MigrateError> {
        let (source, writer, meter) = (&mut node.server, &mut *self.writer, &mut self.meter);
        let mut copy =
            LargeCopy { source, writer, meter, key, size, budget, has_field_ttls: false };
        let (kind, mut outcome) = copy.run(MIGRATE_LARGE_TRIES_MAX)?;
        if outcome == Outcome::Existed {
            outcome = compare_existing_large((key, size), node, self.writer, &mut self.meter)?;
        }
        Ok((kind, outcome))
    }

    /// Copies these keys with their whole values.
    fn copy_whole(
        &mut self,
        node: &mut Node,
        names: &[&[u8]],
    ) -> Result<Vec<KeyResult>, MigrateError> {
        let (mut results, mut keys) = (Vec::new(), Vec::new());
        for (name, mut read) in names.iter().zip(self.read(node, names)?) {
            // A throttled key starts over by itself. Repeating only the refused command would pair
            // the value with a TTL that was read long before.
            if node.server.has_throttled && matches!(read, Err(Outcome::Retry(_))) {
                read = self.read(node, &[name])?.remove(0);
            }
            let payload = read.as_ref().ok().and_then(|key| key.payload.as_deref().ok());
            self.meter.add(payload.map_or(0, <[u8]>::len));
            let kind = payload.map_or("key".into(), rdb::kind_of);
            results.push((kind, read.map(|key| keys.push(key)).err().unwrap_or(Outcome::Copied)));
        }
        if node.server.is_crabcache {
            add_metadata(node, &mut keys)?;
        }
        let read = results.iter_mut().filter(|(_, outcome)| *outcome == Outcome::Copied);
        read.zip(self.writer.write(&keys)?).for_each(|(result, outcome)| result.1 = outcome);
        Ok(results)
    }

    /// Reads keys in one pipeline, with times by the target's clock. Only a single key waits for a
    /// rate limit.
    fn read(
        &self,
        node: &mut Node,
        names: &[&[u8]],
    ) -> Result<Vec<Result<StoredKey, Outcome>>, MigrateError> {
        let reads = names.iter().flat_map(|key| [b"PTTL", b"DUMP"].map(|name| [&name[..], key]));
        let replies = match names.len() {
            1 => node.server.pipeline(reads)?,
            _ => node.server.send_once(reads)?,
        };
        let (mut replies, target) = (replies.into_iter(), &self.writer.target);
        let key = |name: &&[u8]| {
            let [ttl, dump] = [(); 2].map(|()| replies.next().unwrap_or(Reply::Null));
            let deadline_ms = remaining_ttl(ttl)?.map(|ttl_ms| target.now_ms() + ttl_ms);
            let payload = match Outcome::check(Side::Source, dump)? {
                Reply::Null => return Err(Outcome::Gone),
                reply => reply.into_bulk()?,
            };
            Ok(StoredKey {
                database: node.server.endpoint.database.unwrap_or(0),
                name: name.to_vec(),
                deadline_ms,
                payload: Ok(shift_field_expiry(
                    payload,
                    target.clock_shift_ms(node.clock_offset_ms),
                )),
                metadata: Metadata::NONE,
            })
        };
        Ok(names.iter().map(key).collect())
    }
}

/// Adds what memcached clients have stored with the strings among these keys.
fn add_metadata(node: &mut Node, keys: &mut [StoredKey]) -> Result<(), MigrateError> {
    let mut strings = Vec::new();
    for key in keys {
        if let Some(payload) = key.payload.as_ref().ok().filter(|it| rdb::kind_of(it) == "string")
            && let Ok(rdb::Value::String(value)) = rdb::load(payload)
        {
            strings.push((key, value));
        }
    }
    let borrowed: Vec<_> = strings.iter().map(|(key, value)| (&key.name[..], &value[..])).collect();
    let found = metadata::read(&mut node.server, &borrowed)?;
    for ((key, _), metadata) in strings.into_iter().zip(found) {
        match metadata {
            Ok(metadata) => key.metadata = metadata,
            Err(Outcome::Failed(reason)) => key.payload = Err(reason),
            // It is gone, which the writer counts like an expired key.
            Err(_) => key.deadline_ms = Some(0),
        }
    }
    Ok(())
}

/// Converts the expiry times of hash fields, which a payload holds as absolute times, to the
/// target's clock.
pub(super) fn shift_field_expiry(payload: Vec<u8>, shift_ms: i64) -> Vec<u8> {
    if shift_ms == 0 || !rdb::has_field_deadlines(&payload) {
        return payload;
    }
    let Ok(rdb::Value::Hash(mut fields)) = rdb::load(&payload) else { return payload };
    for deadline in fields.iter_mut().filter_map(|field| field.deadline_ms.as_mut()) {
        *deadline = deadline.saturating_add_signed(shift_ms);
    }
    rdb::dump(&rdb::Value::Hash(fields))
}
