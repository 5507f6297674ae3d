//! Patterns that stand for many terms or tags.

use wildmatch::WildMatch;

/// A condition on the text of one term or tag.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum TermPattern {
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Vec<u8>),
    /// `?` stands for one character, and `*` for any number.
    Wildcard(WildMatch),
    /// At most this many characters are inserted, deleted or replaced.
    Fuzzy(Vec<char>, usize),
}

impl TermPattern {
    pub(crate) fn matches(&self, term: &[u8]) -> bool {
        match self {
            TermPattern::Prefix(part) => term.starts_with(part),
            TermPattern::Suffix(part) => term.ends_with(part),
            TermPattern::Infix(part) => {
                part.len() <= term.len() && memchr::memmem::find(term, part).is_some()
            }
            TermPattern::Wildcard(pattern) => {
                str::from_utf8(term).is_ok_and(|it| pattern.matches(it))
            }
            TermPattern::Fuzzy(word, edits) => {
                let Ok(term) = str::from_utf8(term) else { return false };
                // The bounds rule out nearly all terms. An empty text has no word to resemble.
                term.chars().count().abs_diff(word.len()) <= *edits
                    && !term.is_empty()
                    && term.chars().filter(|it| !word.contains(it)).nth(*edits).is_none()
                    && strsim::generic_levenshtein(word, &Vec::from_iter(term.chars())) <= *edits
            }
        }
    }

    /// The same pattern for words, of which an empty text has none.
    pub(crate) fn for_words(self) -> TermPattern {
        let matches_all = self.matches(b"") && self.matches(b"a");
        if matches_all { TermPattern::Wildcard(WildMatch::new("?*")) } else { self }
    }

    /// About how often [`TermPattern::matches`] reads each byte of a term.
    pub(crate) fn passes(&self) -> usize {
        match self {
            TermPattern::Wildcard(pattern) => pattern.pattern_chars().len(),
            TermPattern::Fuzzy(word, _) => word.len(),
            _ => 1,
        }
    }
}
