//! Copies the keys of a node: small ones with DUMP and RESTORE in pipelines, large ones through
//! `large`.

use super::budget::Budget;
use super::inventory::Route;
use super::large::{Kind, LargeCopy};
use super::outcome::{Outcome, remaining_ttl};
use super::report::Report;
use super::server::{Server, Side};
use super::source::{Node, Source};
use super::target::Target;
use super::verify::Sample;
use super::{MigrateError, MigrateOptions};
use crate::cli::backup::pace;
use crate::cli::client::Reply;
use crate::cli::cluster::wait::{Line, pause};
use crate::clock;
use crate::limits::operators::{MIGRATE_FULL_MAX, MIGRATE_PAUSE_MS, MIGRATE_TRIES_MAX};

const FULL: &str =
    "the target is full: raise its memory.max_memory, and run the same command again";

/// A key with its estimated size.
type SizedKey = (Vec<u8>, u64);

/// A key's type and what became of it.
pub(super) type KeyResult = (String, Outcome);

pub(super) struct Copier<'a> {
    options: &'a MigrateOptions,
    target: &'a mut Target,
    meter: Meter,
    sample: Sample,
    /// Values in a row for which the target had no memory.
    full: u32,
}

/// What is needed to check the copy of a database.
pub(super) struct Copied {
    pub(super) sample: Sample,
    /// The target's reply, if the copy ended because it was full.
    pub(super) full: Option<String>,
}

/// Counts the bytes read, keeps to the rate, and shows the progress.
pub(super) struct Meter {
    line: Line,
    started_nanos: u64,
    rate: u64,
    bytes: u64,
    keys: u64,
    total_keys: u64,
}

impl Meter {
    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        let Meter { keys, total_keys, bytes, .. } = *self;
        self.line.show(&format!("{keys} of about {total_keys} keys, {} MiB", bytes >> 20));
        pace(self.started_nanos, bytes, self.rate);
    }
}

impl<'a> Copier<'a> {
    pub(super) fn new(
        options: &'a MigrateOptions,
        target: &'a mut Target,
        total_keys: u64,
    ) -> Self {
        let (line, rate) = (Line::new(options.quiet), options.rate_bytes());
        let started_nanos = clock::monotonic_nanos();
        let meter = Meter { line, started_nanos, rate, bytes: 0, keys: 0, total_keys };
        Copier { options, target, meter, sample: Sample::default(), full: 0 }
    }

    /// Ends the progress line.
    pub(super) fn finish(mut self) {
        self.meter.line.end();
    }

    /// Copies a database until it is full on the target. Others may still have memory then.
    pub(super) fn copy_database(
        &mut self,
        route: Route,
        source: &mut Source,
        report: &mut Report,
    ) -> Result<Copied, MigrateError> {
        (report.database, self.full) = (route.from, 0);
        self.target.server.select(route.to)?;
        let pattern = self.options.pattern.as_deref();
        let copied = source.for_each_node(report, |node, report| {
            node.server.select(route.from)?;
            node.scan(pattern, |node, keys| self.copy_page(node, keys, report))
        });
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
                        result => stopped = stopped.and(self.record(key, result, report)),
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
            return Ok(vec![self.copy_large(node, key, *size, budget)?]);
        }
        let keys: Vec<_> = batch.iter().map(|(key, _)| key.as_slice()).collect();
        let mut results = self.copy_whole(node, &keys)?;
        for ((key, size), (kind, outcome)) in batch.iter().zip(&mut results) {
            match outcome {
                Outcome::Copied => self.sample.offer(node, key, clock::random_u64()),
                // The target may take the elements of a value whose DUMP it refuses.
                Outcome::Failed(_) if kind != "key" => {
                    let (name, in_pieces) = self.copy_in_pieces(node, key, *size, budget)?;
                    if Kind::named(&name).is_some() {
                        (*kind, *outcome) = (name, in_pieces);
                    } else if Kind::named(kind).is_none() {
                        *outcome = in_pieces;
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
        let dump_may_work = match outcome {
            Outcome::Failed(_) => Kind::named(&kind).is_some(),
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
        let (source, target, meter) = (&mut node.server, &mut *self.target, &mut self.meter);
        let (name, replace) = (self.options.target_name(key), self.options.replace);
        LargeCopy { source, target, meter, key, name: &name, replace, size, budget }.run()
    }

    /// Copies these keys with DUMP and RESTORE.
    ///
    /// Under a rate limit, a refused key starts over by itself. Repeating only the refused command
    /// after the whole batch would pair the value with a TTL that was read long before.
    fn copy_whole(
        &mut self,
        node: &mut Node,
        keys: &[&[u8]],
    ) -> Result<Vec<KeyResult>, MigrateError> {
        let mut results = self.copy_pipelined(node, keys)?;
        if keys.len() > 1 && (node.server.has_throttled || self.target.server.has_throttled) {
            for (key, result) in keys.iter().zip(&mut results) {
                if matches!(result.1, Outcome::Retry(_)) {
                    *result = self.copy_pipelined(node, &[key])?.remove(0);
                }
            }
        }
        Ok(results)
    }

    /// Copies these keys in one pipeline on each server. Only a single key waits for a rate limit.
    fn copy_pipelined(
        &mut self,
        node: &mut Node,
        keys: &[&[u8]],
    ) -> Result<Vec<KeyResult>, MigrateError> {
        let send = |server: &mut Server, commands: Vec<Vec<&[u8]>>| match keys.len() {
            1 => server.pipeline(commands),
            _ => server.send_once(commands),
        };
        let reads = keys.iter().flat_map(|key| [b"PTTL", b"DUMP"].map(|name| vec![&name[..], key]));
        let mut replies = send(&mut node.server, reads.collect())?.into_iter();
        let shift_ms = self.target.clock_shift_ms(node.clock_offset_ms);
        let (mut results, mut writes, mut bytes) = (Vec::new(), Vec::new(), 0);
        for key in keys {
            let [ttl, dump] = [(); 2].map(|()| replies.next().unwrap_or(Reply::Null));
            results.push(match dumped(ttl, dump) {
                Err(outcome) => ("key".to_owned(), outcome),
                Ok((ttl_ms, payload)) => {
                    bytes += payload.len();
                    let (name, kind) = (self.options.target_name(key), rdb::kind_of(&payload));
                    let payload = shift_field_expiry(payload, shift_ms);
                    let fits = self.target.check_length(name.len() + payload.len());
                    if fits.is_ok() {
                        writes.push((results.len(), name, ttl_ms.to_string(), payload));
                    }
                    (kind, fits.err().unwrap_or(Outcome::Copied))
                }
            });
        }
        let restores = writes.iter().map(|(_, name, ttl, payload)| {
            let mut words = vec![b"RESTORE".as_slice(), name, ttl.as_bytes(), payload];
            words.extend(self.options.replace.then_some(b"REPLACE".as_slice()));
            words
        });
        let replies = send(&mut self.target.server, restores.collect())?;
        for ((at, ..), reply) in writes.iter().zip(replies) {
            results[*at].1 = Outcome::check(Side::Target, reply).err().unwrap_or(Outcome::Copied);
        }
        self.meter.add(bytes);
        Ok(results)
    }

    /// Counts what became of a key. Fails if nothing more can be copied.
    fn record(
        &mut self,
        key: &[u8],
        result: KeyResult,
        report: &mut Report,
    ) -> Result<(), MigrateError> {
        let (kind, outcome) = result;
        self.full = if matches!(outcome, Outcome::Full(_)) { self.full + 1 } else { 0 };
        match outcome {
            Outcome::Copied => report.copied += 1,
            Outcome::Existed => report.existed += 1,
            Outcome::Gone => report.gone += 1,
            Outcome::Stop(side, text) => {
                return Err(MigrateError::Fatal(format!(
                    "{side} refuses: {}",
                    side.explain(&text)
                )));
            }
            Outcome::Full(text) => {
                report.fail(key, &kind, &text);
                report.problem(FULL.to_owned());
                if self.full >= MIGRATE_FULL_MAX {
                    return Err(MigrateError::Full(text));
                }
            }
            Outcome::Failed(reason) | Outcome::Retry(reason) => report.fail(key, &kind, &reason),
        }
        Ok(())
    }
}

/// Interprets the replies to PTTL and DUMP: the TTL as RESTORE takes it, and the payload.
fn dumped(ttl: Reply, dump: Reply) -> Result<(u64, Vec<u8>), Outcome> {
    let ttl_ms = remaining_ttl(ttl)?.unwrap_or(0);
    match Outcome::check(Side::Source, dump)? {
        Reply::Null => Err(Outcome::Gone),
        reply => Ok((ttl_ms, reply.into_bulk()?)),
    }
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
