//! Trains, renews and drops the dictionaries of each database, from samples of its values. It locks
//! a shard only to copy a few of them.

use super::codec::{self, Encoder};
use super::verdict::{self, Choice, Ratios};
use super::{Dictionaries, Entry, prefix};
use crate::engine::store::{HEADER_BYTES, Pick};
use crate::engine::{Engine, MemoryClass, key};
use crate::limits::compression::{
    DICTIONARIES_PART, DICTIONARY_BYTES, DICTIONARY_MS_MAX, DICTIONARY_PART, PREFIX_PART,
    PREFIXES_MAX, RENEWAL_MS_MAX, RENEWAL_PICKS, SAMPLES_MIN, SURVEY_PICK_BYTES, SURVEY_PICKS,
    TRAINING_FACTOR, TRAINING_FREE_PART, TRAINING_PICK_BYTES, TRAINING_PICKS_MAX,
};
use cluster::database::Database;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Some values, one behind the other.
#[derive(Default)]
struct Samples {
    text: Vec<u8>,
    lens: Vec<usize>,
}

impl Samples {
    fn add(&mut self, value: &[u8]) {
        self.text.extend_from_slice(value);
        self.lens.push(value.len());
    }

    fn values(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.text.as_slice();
        self.lens.iter().filter_map(move |len| rest.split_off(..*len))
    }

    /// By what factor the values shrink with an encoder.
    fn ratio(&self, encoder: Option<&Encoder>) -> f64 {
        let mut frame = Vec::new();
        let stored = self.values().map(|value| {
            frame.clear();
            let is_done = encoder.is_some_and(|encoder| encoder.compress(value, &mut frame));
            if is_done { value.len().min(HEADER_BYTES + frame.len()) } else { value.len() }
        });
        self.text.len() as f64 / stored.sum::<usize>().max(1) as f64
    }
}

/// One survey of a database, with the training that follows from it.
struct Round<'a> {
    engine: &'a Engine,
    database: Database,
    /// Whether it starts over, from all values. Otherwise it examines only the newest ones.
    is_renewal: bool,
    /// Counts the samplings, so that each takes other values.
    picks: &'a mut u64,
    dictionaries: Dictionaries,
    /// Whether no shard was held by a long command, and there was memory for every dictionary.
    is_complete: bool,
    has_trained: bool,
}

impl Engine {
    /// Trains the dictionaries that shards have asked for, and renews or drops old ones. That can
    /// take a second, so call it from a thread that serves no client. Returns whether there are
    /// dictionaries, in which case it should be called again within a few seconds. `now_ms` is the
    /// time of any steady clock, or 0 if the caller has none.
    pub fn train_dictionaries(&self, now_ms: u64) -> bool {
        let mut picks = self.compression.training.lock();
        let mut has_any = false;
        for database in Database::all() {
            self.maintain_dictionaries(database, &mut picks, now_ms);
            has_any |= !self.compression.dictionaries(database).entries.is_empty();
        }
        has_any
    }

    /// Whether a shard has asked for [`Engine::train_dictionaries`] since its last call.
    pub fn wants_training(&self) -> bool {
        self.compression.databases.iter().any(|database| database.wants_survey.load(Relaxed))
    }

    fn maintain_dictionaries(&self, database: Database, picks: &mut u64, now_ms: u64) {
        let (compression, state) = (&self.compression, self.compression.of(database));
        let is_wanted = state.wants_survey.swap(false, Relaxed);
        let is_flushed = state.wants_renewal.swap(false, Relaxed);
        let old = Arc::clone(&compression.dictionaries(database));
        let is_empty = old.entries.is_empty();
        if is_empty && !is_wanted {
            return;
        }
        if !compression.is_enabled() || !is_empty && self.has_no_use_for_dictionaries(database) {
            return compression.replace(database, Dictionaries::default());
        }
        let since_ms = if is_empty || old.since_ms == 0 { now_ms } else { old.since_ms };
        let age_ms = now_ms.saturating_sub(since_ms);
        let is_renewal = age_ms >= DICTIONARY_MS_MAX || is_flushed && !is_empty;
        let dictionaries = match is_renewal {
            true => Dictionaries { entries: Vec::new(), since_ms: now_ms },
            false => Dictionaries { entries: old.entries.clone(), since_ms },
        };
        let mut round = Round {
            engine: self,
            database,
            is_renewal,
            picks,
            dictionaries,
            is_complete: true,
            has_trained: false,
        };
        if is_wanted || is_renewal {
            round.run();
        }
        // Without successors, all values would be unpacked and many evicted.
        let is_needed =
            state.saved_bytes.load(Relaxed) > 0 && age_ms < DICTIONARY_MS_MAX + RENEWAL_MS_MAX;
        if !is_renewal {
            compression.publish(database, round.dictionaries);
        } else if is_needed && (!round.is_complete || round.dictionaries.any_encoder().is_none()) {
            state.wants_renewal.fetch_or(is_flushed, Relaxed);
            return;
        } else {
            compression.replace(database, round.dictionaries);
        }
        state.version.fetch_add(round.has_trained.into(), Relaxed);
    }

    /// Whether the database has no compressed values, and no reason to get any.
    fn has_no_use_for_dictionaries(&self, database: Database) -> bool {
        self.compression.of(database).saved_bytes.load(Relaxed) == 0
            && !self.pool.share(database).has_less_than(TRAINING_FREE_PART)
    }
}

impl Round<'_> {
    fn run(&mut self) {
        let survey = self.survey();
        // Prefixes that have their own dictionary must not shape the one for all others.
        let own: Vec<&[u8]> = survey.iter().map(|(prefix, _)| prefix.as_slice()).collect();
        for (prefix, samples) in survey.iter().filter(|(_, it)| it.lens.len() >= SAMPLES_MIN) {
            let old = self.dictionaries.entry(prefix).cloned();
            let encoder = old.as_ref().and_then(|old| old.encoder.clone());
            let together = samples.text.len() as f64 / codec::compressed_len(&samples.text) as f64;
            let found = Ratios { each: samples.ratio(encoder.as_deref()), together };
            if !verdict::needs_training(found, old.map(|old| old.expected)) {
                continue;
            }
            let new = match verdict::is_promising(found) {
                true if !self.has_memory() => {
                    self.is_complete = false;
                    continue;
                }
                true => self.train(prefix, &own),
                false => None,
            };
            let each = samples.ratio(new.as_ref());
            let (encoder, each) = match verdict::choose(found.each, each) {
                Choice::Nothing => (None, 1.0),
                Choice::Old => (encoder, found.each),
                Choice::New => {
                    self.has_trained = true;
                    (new.map(Arc::new), each)
                }
            };
            let (prefix, expected) = (prefix.as_slice().into(), Ratios { each, together });
            self.put(Entry { prefix, encoder, expected });
        }
    }

    /// Samples the values by prefix, the largest share first. Rare prefixes join the empty one.
    fn survey(&mut self) -> Vec<(Vec<u8>, Samples)> {
        let mut all: BTreeMap<Vec<u8>, Samples> = BTreeMap::new();
        for _ in 0..if self.is_renewal { RENEWAL_PICKS } else { SURVEY_PICKS } {
            let mut add = |key: &[u8], value: &[u8]| {
                all.entry(prefix::of(key).to_vec()).or_default().add(value);
            };
            self.pick(SURVEY_PICK_BYTES, &|_| true, &mut add);
        }
        let total: usize = all.values().map(|samples| samples.text.len()).sum();
        let has_space = self.dictionaries.entries.len() < PREFIXES_MAX;
        let is_rare = |prefix: &Vec<u8>, samples: &mut Samples| {
            let is_common = samples.text.len() >= total / PREFIX_PART
                && samples.lens.len() >= SAMPLES_MIN
                && has_space;
            prefix.is_empty() || !is_common && self.dictionaries.entry(prefix).is_none()
        };
        let mut rest = Samples::default();
        for (_, samples) in all.extract_if(.., is_rare) {
            samples.values().for_each(|value| rest.add(value));
        }
        if rest.text.len() >= total / PREFIX_PART || self.is_renewal {
            all.insert(Vec::new(), rest);
        }
        let mut survey = Vec::from_iter(all);
        survey.sort_by_key(|(_, samples)| Reverse(samples.text.len()));
        survey
    }

    /// Whether the node can afford another dictionary. A renewal frees the old ones later.
    fn has_memory(&self) -> bool {
        let used = self.engine.charges().bytes(MemoryClass::Dictionaries);
        let most = self.engine.pool.limit() / DICTIONARIES_PART;
        used < if self.is_renewal { 2 * most } else { most }
    }

    /// Trains a dictionary for a prefix. The empty one stands for all but those in `own`.
    fn train(&mut self, prefix: &[u8], own: &[&[u8]]) -> Option<Encoder> {
        let (engine, bounds) = (self.engine, DICTIONARY_BYTES);
        let bytes = (engine.pool.limit() / DICTIONARY_PART).clamp(*bounds.start(), *bounds.end());
        let wanted = bytes as usize * TRAINING_FACTOR;
        // The samples, and the tables of the training.
        let _charge = engine.charges().counted(MemoryClass::Working, 3 * wanted);
        let belongs = |key: &[u8]| match prefix::of(key) {
            found if prefix.is_empty() => found.is_empty() || !own.contains(&found),
            found => found == prefix,
        };
        let mut samples = Samples::default();
        for _ in 0..TRAINING_PICKS_MAX {
            if samples.text.len() < wanted {
                self.pick(TRAINING_PICK_BYTES, &belongs, &mut |_, value| samples.add(value));
            }
        }
        let dictionary = codec::train(&samples.text, &samples.lens, bytes as usize)?;
        let generation = engine.compression.of(self.database).generation.load(Relaxed);
        Encoder::new(&dictionary, generation + u64::from(self.is_renewal), engine.charges())
    }

    /// Visits about `bytes` of the values of wanted keys, in a random segment.
    fn pick(
        &mut self,
        bytes: usize,
        is_wanted: &dyn Fn(&[u8]) -> bool,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) {
        *self.picks += 1;
        let (engine, shards) = (self.engine, self.engine.shards_of(self.database));
        let chance = key::hash(&self.picks.to_le_bytes(), &engine.seed);
        let first = (chance >> 32) as usize;
        let pick = Pick { chance, bytes, is_any_segment: self.is_renewal, is_wanted };
        // A hash tag can put all values into one shard.
        for shard in shards.clone().cycle().skip(first % shards.len()).take(shards.len()) {
            match engine.try_lock(shard) {
                Some(locked) if locked.store.sample_values(&pick, visit) => return,
                Some(_) => {}
                None => self.is_complete = false,
            }
        }
    }

    fn put(&mut self, entry: Entry) {
        self.dictionaries.entries.retain(|old| old.prefix != entry.prefix);
        self.dictionaries.entries.push(entry);
    }
}
