//! The scripts that a node knows by their SHA-1. It is bounded: when it is full, scripts that were
//! only executed make way before those that a client loaded, the longest unused first. A client
//! that is told `NOSCRIPT` sends the script again.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::limits::{CACHE_BYTES_MAX, CACHE_SCRIPTS_MAX};
use crate::script::{Script, Sha1};

/// How a script became known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// It was executed by EVAL.
    Executed,
    /// It was loaded by SCRIPT LOAD.
    Loaded,
}

/// Compiled scripts by their SHA-1.
#[derive(Debug, Default)]
pub struct Scripts {
    known: HashMap<Sha1, Known>,
    /// Who makes way first.
    order: BTreeMap<(Origin, u64), Sha1>,
    uses: u64,
    /// The value of `uses` when a script was inserted last.
    inserted: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Known {
    script: Arc<Script>,
    place: (Origin, u64),
}

impl Scripts {
    /// The script of that name. It counts as used.
    pub fn get(&mut self, sha1: &Sha1) -> Option<Arc<Script>> {
        let known = self.known.get_mut(sha1)?;
        // Only an insertion evicts, so one use between two insertions is enough to know.
        if known.place.1 <= self.inserted {
            self.uses += 1;
            self.order.remove(&known.place);
            known.place.1 = self.uses;
            self.order.insert(known.place, *sha1);
        }
        Some(Arc::clone(&known.script))
    }

    /// Whether the script is known.
    pub fn contains(&self, sha1: &Sha1) -> bool {
        self.known.contains_key(sha1)
    }

    /// Keeps a script. One that was loaded before remains so.
    pub fn insert(&mut self, script: Arc<Script>, origin: Origin) {
        let sha1 = script.sha1;
        let before = self.remove(&sha1).map_or(origin, |(before, _)| before);
        self.uses += 1;
        self.inserted = self.uses;
        let place = (origin.max(before), self.uses);
        self.bytes += script.bytes();
        self.order.insert(place, sha1);
        self.known.insert(sha1, Known { script, place });
        while self.known.len() > CACHE_SCRIPTS_MAX || self.bytes > CACHE_BYTES_MAX {
            let Some((_, first)) = self.order.first_key_value() else { break };
            let first = *first;
            self.remove(&first);
        }
    }

    fn remove(&mut self, sha1: &Sha1) -> Option<(Origin, Arc<Script>)> {
        let known = self.known.remove(sha1)?;
        self.order.remove(&known.place);
        self.bytes -= known.script.bytes();
        Some((known.place.0, known.script))
    }

    /// Forgets all scripts.
    pub fn clear(&mut self) {
        *self = Self { uses: self.uses, ..Self::default() };
    }

    /// How many scripts are known.
    pub fn len(&self) -> usize {
        self.known.len()
    }

    /// Whether none is known.
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// The length of their sources and code.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{CACHE_BYTES_MAX, CACHE_SCRIPTS_MAX, Origin, Scripts};
    use crate::script::Script;

    fn script(source: &str) -> Arc<Script> {
        Arc::new(Script::compile(source.as_bytes()).unwrap())
    }

    #[test]
    fn executed_scripts_make_way_before_loaded_ones() {
        let mut scripts = Scripts::default();
        let loaded = script("return 'loaded'");
        let used = script("return 'used'");
        scripts.insert(Arc::clone(&loaded), Origin::Loaded);
        scripts.insert(Arc::clone(&loaded), Origin::Executed);
        scripts.insert(Arc::clone(&used), Origin::Executed);
        for i in 0..CACHE_SCRIPTS_MAX + 10 {
            scripts.insert(script(&format!("return {i}")), Origin::Executed);
            assert!(scripts.get(&used.sha1).is_some());
        }
        assert_eq!(scripts.len(), CACHE_SCRIPTS_MAX);
        assert!(scripts.contains(&loaded.sha1));
        assert!(!scripts.contains(&script("return 1").sha1));
        scripts.clear();
        assert!(scripts.is_empty() && scripts.bytes() == 0);
    }

    #[test]
    fn sources_are_bounded() {
        let mut scripts = Scripts::default();
        for i in 0..40 {
            let comment = "x".repeat(CACHE_BYTES_MAX / 32);
            scripts.insert(script(&format!("return {i} --{comment}")), Origin::Loaded);
        }
        assert!(scripts.bytes() <= CACHE_BYTES_MAX && scripts.len() >= 30);
    }
}
