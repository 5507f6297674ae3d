//! Sends a batch to the target, and notes in the ledger where the result may differ from the
//! source's.

use super::batch::{Batch, Pipeline, Step, repeatable};
use super::command::{Expiry, Write};
use super::ledger::Key;
use super::mirror::Mirror;
use super::repair::{deadline_in, stored_key};
use crate::cli::client::{Reply, throttled_ms};
use crate::cli::migrate::MigrateError;
use crate::limits::operators::{FOLLOW_EXPIRY_PROBE_MS, MIGRATE_CLOCK_TOLERANCE_MS};
use bytes::Bytes;
use crabcache_wal::wal::backup::StoredKey;
use std::collections::{BTreeSet, HashMap};

/// What the first steps of commands have read, by the offsets of the commands.
#[derive(Default)]
struct Inputs {
    elements: HashMap<u64, Bytes>,
    /// The keys that exist, and whether any of them has fields with TTLs.
    values: HashMap<u64, (Vec<StoredKey>, bool)>,
}

pub(super) fn send(mirror: &mut Mirror<'_>, batch: Batch) -> Result<(), MigrateError> {
    let mut inputs = Inputs::default();
    for pipeline in batch.pipelines {
        let mut steps = complete_second_steps(mirror, pipeline, &mut inputs)?;
        // A probe could overtake a throttled write that is repeated.
        if !batch.is_repeatable {
            steps = with_probes(mirror, steps);
        }
        let replies = execute(mirror, &steps, batch.is_repeatable)?;
        judge(mirror, steps, replies, &mut inputs)?;
    }
    Ok(())
}

/// Adds a probe after each write to a key that is about to expire.
fn with_probes(mirror: &Mirror<'_>, pipeline: Pipeline) -> Pipeline {
    let soon_ms = mirror.loader.writer.target.now_ms() + FOLLOW_EXPIRY_PROBE_MS;
    let (mut steps, mut expiring) = (Vec::new(), BTreeSet::new());
    for (step, offset) in pipeline {
        let mut probe = None;
        if let Step::Replay(write) | Step::Pop(write) = &step
            && let Ok([key]) = <[Key; 1]>::try_from(mirror.keys(write, &write.keys))
        {
            let is_expiring = |key| {
                expiring.contains(key) || mirror.ledger.deadlines.key_expires_by(key, soon_ms)
            };
            match write.expiry() {
                Expiry::Kept if is_expiring(&key) => probe = Some((Step::Probe(key), offset)),
                Expiry::Set(Some(at)) if at <= soon_ms => drop(expiring.insert(key)),
                _ => {}
            }
        }
        steps.push((step, offset));
        steps.extend(probe);
    }
    steps
}

/// Sends a pipeline, and repeats what a rate limit has refused as far as the order allows.
fn execute(
    mirror: &mut Mirror<'_>,
    steps: &Pipeline,
    is_repeatable: bool,
) -> Result<Vec<Reply>, MigrateError> {
    let read = |command: &'static str, key: &Key| {
        (vec![command.into(), mirror.loader.writer.name(&key.1).into()], vec![key.clone()])
    };
    let mut commands: Vec<(Vec<Bytes>, Vec<Key>)> = Vec::new();
    for (step, _) in steps {
        match step {
            Step::Replay(write) | Step::Pop(write) => {
                commands.push((mirror.renamed(write), mirror.keys(write, &write.keys)));
            }
            Step::Probe(key) => commands.push(read("PEXPIRETIME", key)),
            Step::Read(keys) => {
                commands
                    .extend(keys.iter().flat_map(|it| [read("DUMP", it), read("PEXPIRETIME", it)]));
            }
            Step::Push(_) | Step::Store(..) => {}
        }
    }
    mirror.select(mirror.selected)?;
    let server = &mut mirror.loader.writer.target.server;
    let words: Vec<Vec<&[u8]>> =
        commands.iter().map(|(words, _)| words.iter().map(|it| &it[..]).collect()).collect();
    if is_repeatable {
        return server.pipeline(words);
    }
    let mut replies = server.send_once(&words)?;
    if server.has_throttled {
        let refusals = replies.iter().map(|reply| throttled_ms(reply).is_some());
        let results: Vec<_> = commands.iter().map(|(_, keys)| &keys[..]).zip(refusals).collect();
        for at in repeatable(&results) {
            replies[at] = server.call(&words[at])?;
        }
    }
    Ok(replies)
}

/// Executes the stores of a pipeline, and gives its pushes their elements.
fn complete_second_steps(
    mirror: &mut Mirror<'_>,
    pipeline: Pipeline,
    inputs: &mut Inputs,
) -> Result<Pipeline, MigrateError> {
    let (mut steps, mut stores, mut with_field_ttls) = (Vec::new(), Vec::new(), Vec::new());
    for (step, offset) in pipeline {
        match step {
            Step::Push(mut write) => match inputs.elements.remove(&offset) {
                Some(element) => {
                    write.words.push(element);
                    steps.push((Step::Replay(write), offset));
                }
                None => mirror.miss_all(&write, offset),
            },
            Step::Store(key, write) => {
                let result = inputs.values.remove(&offset).and_then(|(mut values, has_fields)| {
                    with_field_ttls.extend(has_fields.then(|| key.clone()));
                    match write {
                        Some(write) => mirror.evaluator.run(&write.words, &values, &key.1).ok(),
                        None => values.pop().map(Some),
                    }
                });
                match result {
                    Some(value) => stores.push((key, value)),
                    None => mirror.miss(&key, offset),
                }
            }
            step => steps.push((step, offset)),
        }
    }
    mirror.replace(stores)?;
    let deadlines = &mut mirror.ledger.deadlines;
    for key in with_field_ttls {
        // The copy lacks the fields that have expired on the target only.
        deadlines.replace(&key, deadlines.of_key(&key), true);
    }
    Ok(steps)
}

fn judge(
    mirror: &mut Mirror<'_>,
    steps: Pipeline,
    replies: Vec<Reply>,
    inputs: &mut Inputs,
) -> Result<(), MigrateError> {
    let now_ms = mirror.loader.writer.target.now_ms() + MIGRATE_CLOCK_TOLERANCE_MS;
    let (mut replies, mut hashes) = (replies.into_iter(), BTreeSet::new());
    let mut next = || replies.next().unwrap_or(Reply::Null);
    let mut steps = steps.into_iter().peekable();
    while let Some((step, offset)) = steps.next() {
        // The reply to a write, and a time that the target had not passed when it ran.
        let mut result = || {
            let reply = next();
            let Some((Step::Probe(key), _)) = steps.next_if(|it| matches!(it.0, Step::Probe(_)))
            else {
                return (reply, now_ms);
            };
            let found = deadline_in(next()).ok().flatten();
            let unchanged = found.filter(|_| found == mirror.ledger.deadlines.of_key(&key));
            (reply, unchanged.map_or(now_ms, |at| now_ms.min(at.saturating_sub(1))))
        };
        match step {
            Step::Replay(write) => {
                let (reply, ran_ms) = result();
                mirror.judge(&write, offset, &reply, ran_ms);
                hashes.extend(expiring_hashes(mirror, &write));
            }
            Step::Pop(write) => {
                let (reply, ran_ms) = result();
                match (mirror.judge(&write, offset, &reply, ran_ms), reply) {
                    (true, Reply::Bulk(element)) => {
                        drop(inputs.elements.insert(offset, element.into()))
                    }
                    _ => mirror.miss_all(&write, offset),
                }
            }
            Step::Read(keys) => {
                let (ledger, mut values, mut is_valid) = (&mirror.ledger, Vec::new(), true);
                for key in &keys {
                    let value = stored_key(key, next(), next());
                    is_valid &= value.is_ok()
                        && ledger.is_current(key, offset)
                        && !ledger.has_stale_fields(key)
                        && !hashes.contains(key)
                        && !ledger.deadlines.key_expires_by(key, now_ms);
                    values.extend(value.ok().flatten());
                }
                let has_fields = keys.iter().any(|key| ledger.deadlines.has_fields(key));
                inputs.values.extend(is_valid.then_some((offset, (values, has_fields))));
            }
            Step::Probe(_) | Step::Push(_) | Step::Store(..) => {}
        }
    }
    check_hash_ttls(mirror, hashes)
}

/// The keys of a command that have both a TTL and fields with TTLs.
fn expiring_hashes(mirror: &Mirror<'_>, write: &Write) -> Vec<Key> {
    let (mut keys, deadlines) = (mirror.keys(write, write.written()), &mirror.ledger.deadlines);
    keys.retain(|key| deadlines.has_fields(key) && deadlines.of_key(key).is_some());
    keys
}

/// A hash whose fields have all expired on the target has lost its own TTL there. The patch of any
/// field restores that.
fn check_hash_ttls(mirror: &mut Mirror<'_>, keys: BTreeSet<Key>) -> Result<(), MigrateError> {
    let writer = &mut mirror.loader.writer;
    let names: Vec<_> = keys.iter().map(|(_, name)| writer.name(name)).collect();
    let commands = names.iter().map(|name| [b"PEXPIRETIME".as_slice(), name]);
    for (key, reply) in keys.into_iter().zip(writer.target.server.pipeline(commands)?) {
        if deadline_in(reply).ok() != Some(mirror.ledger.deadlines.of_key(&key)) {
            mirror.ledger.stale_fields.insert((key, Vec::new()));
        }
    }
    Ok(())
}
