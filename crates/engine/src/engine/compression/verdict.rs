//! Decides from compression ratios whether a prefix needs a dictionary, and which one. Pure.

use crate::limits::compression::{DECAY, IMPROVEMENT_MIN, RATIO_MIN};

/// By what factor some values shrink.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Ratios {
    /// Each on its own, with the dictionary of their prefix; 1 without one.
    pub(super) each: f64,
    /// All as one text without a dictionary, which shows what a good one could gain.
    pub(super) together: f64,
}

/// Whether training may pay for values with the ratios `found`. They were `expected` after the last
/// training, if there was one.
pub(super) fn needs_training(found: Ratios, expected: Option<Ratios>) -> bool {
    let Some(expected) = expected else { return true };
    let attainable = found.together * (expected.each / expected.together).min(1.0);
    found.each < DECAY * attainable.max(expected.each)
}

/// Whether values with these ratios are worth training a dictionary for.
pub(super) fn is_promising(found: Ratios) -> bool {
    found.together >= RATIO_MIN
}

/// What a prefix uses after training.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Nothing,
    Old,
    New,
}

/// Chooses by the ratios of the old and the new dictionary.
pub(super) fn choose(old: f64, new: f64) -> Choice {
    match (old >= RATIO_MIN, new >= RATIO_MIN) {
        (false, false) => Choice::Nothing,
        (true, _) if new < old * IMPROVEMENT_MIN => Choice::Old,
        (true | false, _) => Choice::New,
    }
}

#[cfg(test)]
mod tests {
    use super::{Choice, Ratios, choose, needs_training};

    #[test]
    fn training_follows_changes_of_the_values_and_ignores_noise() {
        let ratios = |(each, together)| Ratios { each, together };
        for (expected, found, is_needed) in [
            ((3.0, 2.8), (2.7, 2.9), false),
            ((3.0, 2.8), (1.3, 2.8), true),
            ((3.0, 2.8), (1.0, 1.0), true),
            ((1.5, 1.5), (1.5, 4.0), true),
            ((1.0, 1.0), (1.0, 1.01), false),
            ((1.0, 1.0), (1.0, 2.5), true),
            // Neighbours resemble each other, which no dictionary can use.
            ((1.0, 3.0), (1.0, 3.2), false),
        ] {
            assert_eq!(
                needs_training(ratios(found), Some(ratios(expected))),
                is_needed,
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_dictionary_must_gain_enough() {
        let choices = [(1.0, 1.1), (1.0, 2.0), (2.0, 2.02), (2.0, 1.0), (2.0, 3.0)];
        let expected = [Choice::Nothing, Choice::New, Choice::Old, Choice::Old, Choice::New];
        assert_eq!(choices.map(|(old, new)| choose(old, new)), expected);
    }
}
