//! The regular expressions of `=~`. Their engine takes time in proportion to the lengths of the
//! pattern and the text, so the budget is charged before each search.

use crate::limits::{
    PATTERN_BYTES_MAX, PATTERN_CLASS_WORK, PATTERN_STATE_WORK, PATTERN_STATES_PER_WORK,
    PATTERN_TEXT_BYTES_MAX, PATTERNS_KEPT_MAX,
};
use crate::{Budget, Error};
use regex_automata::nfa::thompson::pikevm::{Cache, PikeVM};
use regex_automata::nfa::thompson::{Config, WhichCaptures};

/// The patterns that a path has used last, by their text. An invalid one has no engine.
#[derive(Default)]
pub(crate) struct Patterns(Vec<(Vec<u8>, Option<Engine>)>);

type Engine = (PikeVM, Cache);

impl Patterns {
    /// Whether a pattern occurs in a text. As in Redis, an invalid one occurs nowhere.
    pub(crate) fn is_match(
        &mut self,
        pattern: &[u8],
        text: &[u8],
        budget: &Budget,
    ) -> Result<bool, Error> {
        let at = match self.0.iter().position(|(known, _)| known == pattern) {
            Some(at) => at,
            None => self.add(pattern, budget)?,
        };
        let Some((engine, cache)) = &mut self.0[at].1 else { return Ok(false) };
        let states = engine.get_nfa().states().len();
        budget.spend(text.len().saturating_mul(states.div_ceil(PATTERN_STATES_PER_WORK)));
        budget.check().map(|()| engine.is_match(cache, text))
    }

    fn add(&mut self, pattern: &[u8], budget: &Budget) -> Result<usize, Error> {
        if pattern.len() > PATTERN_TEXT_BYTES_MAX {
            return Err(Error::TooComplex);
        }
        let text = String::from_utf8_lossy(pattern);
        budget.spend(large_folded_classes(&text) * PATTERN_CLASS_WORK);
        budget.check()?;
        if self.0.len() == PATTERNS_KEPT_MAX {
            self.0.pop();
        } else {
            // The cache is about as large as the automaton.
            budget.reserve(2 * PATTERN_BYTES_MAX)?;
        }
        let config = Config::new().nfa_size_limit(Some(PATTERN_BYTES_MAX));
        let config = config.which_captures(WhichCaptures::Implicit);
        let engine = match PikeVM::builder().thompson(config).build(&text) {
            Err(error) if error.size_limit().is_some() => return Err(Error::TooComplex),
            built => built.ok(),
        };
        let states = engine.as_ref().map_or(0, |it| it.get_nfa().states().len());
        budget.spend((states + pattern.len()) * PATTERN_STATE_WORK);
        let cache = engine.as_ref().map(PikeVM::create_cache);
        self.0.push((pattern.to_vec(), engine.zip(cache)));
        Ok(self.0.len() - 1)
    }
}

/// At least the number of classes that may be large and ignore case. Compiling one visits each of
/// its characters.
fn large_folded_classes(pattern: &str) -> usize {
    let may_be_large = !pattern.is_ascii()
        || pattern.contains('\\')
        || pattern.contains("[^")
        || pattern.contains("[:^");
    let classes = ["[", "\\p", "\\P", "&&", "--", "~~"].map(|it| pattern.matches(it).count());
    if pattern.contains("(?") && may_be_large { classes.iter().sum() } else { 0 }
}
