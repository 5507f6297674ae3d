//! Builds a value from a RESTORE payload while reading it, so that it takes little more memory than
//! it will when stored.

use super::{is_live, streams};
use crate::engine::types::{bloom, documents};
use crate::engine::{Full, Working};
use crate::limits::commands::{RESTORE_PART_BYTES_MIN, RESTORE_SAMPLE_BYTES, RESTORED_FACTOR};
use crate::limits::{RESTORE_MEMORY_MAX, RESTORE_STEP_BYTES};
use crabcache_protocol::command::Time;
use rdb::{Error, Part};
use values::{Collection, Edits, Field, Hint, Kind, Large};

/// An estimated size may be too high by this part.
const ESTIMATE_ERROR_PART: usize = 16;

/// The value of a payload.
pub(super) enum Built {
    String(Vec<u8>),
    /// Empty if it is a hash whose fields have all expired.
    Collection(Collection),
}

/// Reads a payload whose value may take `memory_max` bytes. Expired hash fields are left out.
///
/// The length of its longest string is not known, so it begins again if it has reserved too little.
/// It also begins again after it has measured a large collection.
pub(super) fn build(
    payload: &[u8],
    memory_max: u64,
    seed: u64,
    now: Time,
    working: &mut Working,
) -> Result<Built, Error> {
    let (mut part_bytes, mut fit) = (RESTORE_PART_BYTES_MIN.min(memory_max), Fit::Unknown);
    let most = payload.len().saturating_mul(RESTORED_FACTOR);
    if most as u64 <= memory_max && working.could_add(most * (1 + working.results.record_copies)) {
        fit = Fit::Certain;
    }
    loop {
        // A string is copied as it grows, and then into the edits or the store. An element is
        // also copied from the edits into its collection, and into the log.
        working.remove(usize::MAX);
        if part_bytes > RESTORE_PART_BYTES_MIN && has_elements(payload) {
            check(working, (3 + working.results.record_copies) * part_bytes as usize)?;
        }
        reserve(working, 2 * part_bytes as usize)?;
        let mut builder = Builder {
            built: None,
            edits: Edits::new(),
            elements: 0,
            applied_bytes: 0,
            fit,
            memory_max,
            seed,
            working: &mut *working,
        };
        let (mut needed, mut has_failed) = (part_bytes, false);
        let done = rdb::load_parts_or_measure(payload, &mut needed, &mut |part| {
            builder.add(part, now).inspect_err(|_| has_failed = true)
        });
        if matches!(done, Err(Error::TooLarge))
            && !has_failed
            && needed <= memory_max
            && part_bytes < memory_max
        {
            part_bytes = needed.max(part_bytes + part_bytes / 2).min(memory_max);
            continue;
        }
        done?;
        builder.apply()?;
        let Fit::Measuring { skipped_bytes } = builder.fit else {
            return builder.built.ok_or(Error::Data("the payload has no value"));
        };
        builder.check_rest(skipped_bytes)?;
        fit = Fit::Certain;
    }
}

/// Whether the node could make space for the whole collection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fit {
    Unknown,
    /// Its first part is built, and the edits of the rest are only counted.
    Measuring {
        skipped_bytes: u64,
    },
    Certain,
}

fn has_elements(payload: &[u8]) -> bool {
    !["string", rdb::JSON_TYPE, rdb::BLOOM_TYPE].contains(&rdb::kind_of(payload).as_str())
}

fn check(working: &Working, bytes: usize) -> Result<(), Error> {
    working.check(bytes).map_err(|Full| Error::TooLarge)
}

/// The memory of a collection; nothing for a small one.
fn size(collection: &Collection) -> usize {
    collection.view().as_large().map_or(0, Large::bytes)
}

fn reserve(working: &mut Working, bytes: usize) -> Result<(), Error> {
    working.add(bytes).map_err(|Full| Error::TooLarge)
}

struct Builder<'w> {
    /// Counts the value.
    working: &'w mut Working,
    built: Option<Built>,
    /// Changes that are not applied yet.
    edits: Edits,
    /// Elements that the collection has once they are, unless there are duplicates.
    elements: usize,
    /// Size of all changes so far. It bounds the time, since a stream stores repeated names once.
    applied_bytes: u64,
    fit: Fit,
    memory_max: u64,
    seed: u64,
}

impl Builder<'_> {
    fn add(&mut self, part: Part<'_>, now: Time) -> Result<(), Error> {
        let (edits, mut added) = (&mut self.edits, 1);
        let kind = match part {
            Part::String(string) => {
                self.built = Some(Built::String(string));
                return Ok(());
            }
            Part::Json(text) => {
                let bytes_max = self.memory_max.try_into().unwrap_or(usize::MAX);
                let budget = documents::budget(self.working.sibling());
                let value = json::Value::parse_within(&text, bytes_max, &budget);
                let value = value.map_err(|error| match error {
                    json::Error::TooLarge | json::Error::OutOfMemory => Error::TooLarge,
                    _ => Error::Data("the document is not valid JSON"),
                })?;
                self.built = Some(Built::Collection(Collection::document(value.into_text())));
                self.elements = 1;
                return Ok(());
            }
            Part::Bloom(filter) => {
                let bytes = bloom::from_rdb(filter).ok_or(Error::Data("invalid Bloom filter"))?;
                self.built = Some(Built::Collection(Collection::filter(bytes)));
                self.elements = 1;
                return Ok(());
            }
            Part::Element(element) => {
                edits.add(element);
                Kind::List
            }
            Part::Member(member) => {
                edits.add(member);
                Kind::Set
            }
            Part::Scored(member, score) => {
                edits.score(member, score);
                Kind::Sorted
            }
            Part::Field { name, value, deadline_ms: deadline } => {
                match is_live(deadline, now) {
                    true => edits.field(&Field { name, value, deadline }),
                    false => added = 0,
                }
                Kind::Hash
            }
            Part::Entry(id, fields) => {
                streams::put_entry(id, fields, edits);
                Kind::Stream
            }
            Part::StreamEnd(stream) => {
                streams::put_counters_and_groups(&stream, edits);
                if stream.idempotence != rdb::Idempotence::default() {
                    for (producer, message, id) in
                        streams::put_idempotence(&stream.idempotence, now, edits)
                    {
                        self.edits.remember(producer, message, id);
                        self.apply_if_due(Kind::Stream)?;
                    }
                }
                Kind::Stream
            }
        };
        self.elements += added;
        self.apply_if_due(kind)
    }

    /// Creates the collection if it is missing, and applies the changes once they fill a step.
    fn apply_if_due(&mut self, kind: Kind) -> Result<(), Error> {
        self.built.get_or_insert_with(|| Built::Collection(Collection::new(kind, self.seed)));
        if self.edits.bytes().len() >= RESTORE_STEP_BYTES { self.apply() } else { Ok(()) }
    }

    /// Checks the memory for further edits, assuming that they are like those so far.
    fn check_rest(&self, edit_bytes: u64) -> Result<(), Error> {
        let Some(Built::Collection(collection)) = &self.built else { return Ok(()) };
        let built = size(collection);
        let rest = (built as f64 * edit_bytes as f64 / self.applied_bytes as f64) as usize;
        if (built + rest - rest / ESTIMATE_ERROR_PART) as u64 > self.memory_max {
            return Err(Error::TooLarge);
        }
        check(self.working, rest + self.working.results.record_copies * edit_bytes as usize)
    }

    fn apply(&mut self) -> Result<(), Error> {
        let Some(Built::Collection(collection)) = &mut self.built else { return Ok(()) };
        if self.fit == Fit::Unknown && self.applied_bytes >= RESTORE_SAMPLE_BYTES {
            self.fit = Fit::Measuring { skipped_bytes: 0 };
        }
        if let Fit::Measuring { skipped_bytes } = &mut self.fit {
            *skipped_bytes += self.edits.bytes().len() as u64;
            self.edits.clear();
            return if *skipped_bytes > RESTORE_MEMORY_MAX { Err(Error::TooLarge) } else { Ok(()) };
        }
        let kind = collection.view().kind();
        self.applied_bytes += self.edits.bytes().len() as u64;
        // A large sorted set has each member by score and by name.
        let added = self.edits.bytes().len() * if kind == Kind::Sorted { 2 } else { 1 };
        let expected = size(collection) + added;
        let record_bytes = self.working.results.record_copies * self.edits.bytes().len();
        reserve(self.working, added + record_bytes)?;
        collection.apply_all(self.edits.bytes(), Hint::default(), self.seed);
        self.edits.clear();
        let (view, bytes) = (collection.view(), size(collection));
        if bytes as u64 > self.memory_max || self.applied_bytes > RESTORE_MEMORY_MAX {
            return Err(Error::TooLarge);
        }
        self.working.remove(expected.saturating_sub(bytes));
        reserve(self.working, bytes.saturating_sub(expected))?;
        if kind != Kind::Stream && view.len() != self.elements {
            return Err(Error::Data("the collection has a duplicate element"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Built, Working};
    use crabcache_protocol::command::Time;
    use rdb::{Error, Value, dump};

    fn build(payload: &[u8], memory_max: u64, seed: u64, now: Time) -> Result<Built, Error> {
        super::build(payload, memory_max, seed, now, &mut Working::unlimited())
    }

    fn numbers(count: usize) -> Vec<Vec<u8>> {
        (0..count).map(|number| number.to_string().into_bytes()).collect()
    }

    #[test]
    fn limit_applies_to_the_stored_size() {
        let payload = dump(&Value::Set(numbers(50_000)));
        let Ok(Built::Collection(set)) = build(&payload, 1 << 20, 1, Time(1)) else {
            panic!("50,000 numbers take less than 1 MiB")
        };
        assert_eq!(set.view().len(), 50_000);
        assert!(matches!(build(&payload, 1 << 17, 1, Time(1)), Err(Error::TooLarge)));
    }

    #[test]
    fn duplicates_are_refused_except_in_lists() {
        for count in [2, 20_000] {
            let members = [numbers(count), numbers(1)].concat();
            let set = build(&dump(&Value::Set(members.clone())), 1 << 20, 1, Time(1));
            assert!(matches!(set, Err(Error::Data(_))));
            let list = build(&dump(&Value::List(members.clone())), 1 << 20, 1, Time(1));
            let Ok(Built::Collection(list)) = list else { panic!("a list may repeat elements") };
            assert!(list.view().iter().eq(members.iter().map(Vec::as_slice)));
        }
    }
}
