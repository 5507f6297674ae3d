//! Builds the large collections of a replicated record before its shard is locked, so that the
//! record is applied at once and still holds the lock only briefly.

use crabcache_protocol::command::effect::Effect;
use values::{Collection, Hint, Packed};

/// If `effects` begin with an empty collection and the changes that fill it, returns the result and
/// the number of those changes. `seed` is called for the seed of sets and hashes.
pub(super) fn prebuild<'a, 'p: 'a>(
    mut effects: impl Iterator<Item = &'a Effect<'p>>,
    seed: impl FnOnce() -> Option<u64>,
) -> Option<(Collection, usize)> {
    let Effect::Put { kind, key, run, .. } = *effects.next()? else { return None };
    let edits_of = |effect: &Effect<'p>| match *effect {
        Effect::Change { kind: changed, key: name, edits } if (changed, name) == (kind, key) => {
            Some(edits)
        }
        _ => None,
    };
    let mut parts = effects.map_while(edits_of).peekable();
    if parts.peek().is_none() || !Packed::from_run(kind, run).is_empty() {
        return None;
    }
    let seed = seed()?;
    let (mut collection, mut changes) = (Collection::new(kind, seed), 0);
    for edits in parts {
        // The edits were checked when the effect was decoded.
        collection.apply_all(edits, Hint::default(), seed);
        if collection.is_empty() {
            // Applied one by one, this change deletes the key.
            return None;
        }
        changes += 1;
    }
    Some((collection, changes))
}
