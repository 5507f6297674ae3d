//! Builds a value from a RESTORE payload while reading it, so that it takes little more memory than
//! it will when stored.

use super::{is_live, streams};
use crate::engine::types::bloom;
use crate::limits::{RESTORE_MEMORY_MAX, RESTORE_STEP_BYTES};
use crabcache_protocol::command::Time;
use rdb::{Error, Part};
use values::{Collection, Edits, Field, Hint, Kind};

/// The value of a payload.
pub(super) enum Built {
    String(Vec<u8>),
    /// Empty if it is a hash whose fields have all expired.
    Collection(Collection),
}

/// Reads a payload whose value may take `memory_max` bytes. Expired hash fields are left out.
pub(super) fn build(payload: &[u8], memory_max: u64, seed: u64, now: Time) -> Result<Built, Error> {
    let (built, edits) = (None, Edits::new());
    let mut builder = Builder { built, edits, elements: 0, applied_bytes: 0, memory_max, seed };
    rdb::load_parts(payload, memory_max, &mut |part| builder.add(part, now))?;
    builder.apply()?;
    builder.built.ok_or(Error::Data("the payload has no value"))
}

struct Builder {
    built: Option<Built>,
    /// Changes that are not applied yet.
    edits: Edits,
    /// Elements that the collection has once they are, unless there are duplicates.
    elements: usize,
    /// Size of all changes so far. It bounds the time, since a stream stores repeated names once.
    applied_bytes: u64,
    memory_max: u64,
    seed: u64,
}

impl Builder {
    fn add(&mut self, part: Part<'_>, now: Time) -> Result<(), Error> {
        let (edits, mut added) = (&mut self.edits, 1);
        let kind = match part {
            Part::String(string) => {
                self.built = Some(Built::String(string));
                return Ok(());
            }
            Part::Json(text) => {
                let bytes_max = self.memory_max.try_into().unwrap_or(usize::MAX);
                let value = json::Value::parse(&text, bytes_max).map_err(|error| match error {
                    json::Error::TooLarge => Error::TooLarge,
                    _ => Error::Data("the document is not valid JSON"),
                })?;
                self.built = Some(Built::Collection(Collection::document(value.text(), self.seed)));
                self.elements = 1;
                return Ok(());
            }
            Part::Bloom(filter) => {
                let bytes = bloom::from_rdb(filter).ok_or(Error::Data("invalid Bloom filter"))?;
                self.built = Some(Built::Collection(Collection::filter(&bytes)));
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

    fn apply(&mut self) -> Result<(), Error> {
        let Some(Built::Collection(collection)) = &mut self.built else { return Ok(()) };
        let kind = collection.view().kind();
        self.applied_bytes += self.edits.bytes().len() as u64;
        collection.apply_all(self.edits.bytes(), Hint::default(), self.seed);
        self.edits.clear();
        let view = collection.view();
        let bytes = view.as_large().map_or(0, |large| large.bytes() as u64);
        if bytes > self.memory_max || self.applied_bytes > RESTORE_MEMORY_MAX {
            return Err(Error::TooLarge);
        }
        if kind != Kind::Stream && view.len() != self.elements {
            return Err(Error::Data("the collection has a duplicate element"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Built, build};
    use crabcache_protocol::command::Time;
    use rdb::{Error, Value, dump};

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
