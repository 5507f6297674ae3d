//! Patterns of keys and channels. Most are prefixes, which need no glob matching.

use crabcache_engine::engine::glob_match;

#[derive(Clone, Debug)]
pub(super) struct Pattern {
    text: String,
    /// The length of the text, if it is literal up to a final `*`, without that.
    prefix_len: Option<usize>,
    /// A prefix of up to eight bytes and its mask, which spare most keys a call of `memcmp`.
    short_prefix: Option<(u64, u64)>,
}

impl Pattern {
    pub(super) fn new(text: &str) -> Pattern {
        let prefix = text.strip_suffix('*').filter(|rest| !rest.contains(['*', '?', '[', '\\']));
        let append =
            |(word, mask): (u64, u64), byte: u8| (word << 8 | u64::from(byte), mask << 8 | 0xff);
        let short_prefix =
            prefix.filter(|it| it.len() <= 8).map(|it| it.bytes().rfold((0, 0), append));
        Pattern { text: text.into(), prefix_len: prefix.map(str::len), short_prefix }
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn matches_all(&self) -> bool {
        self.prefix_len == Some(0)
    }

    /// Whether it is certain to match every name that begins with `prefix`.
    pub(super) fn matches_all_under(&self, prefix: &[u8]) -> bool {
        // A final star matches whatever follows, unless it is escaped or inside an open class.
        let Some(start) = self.text.strip_suffix('*') else { return false };
        !start.contains(['[', '\\']) && self.matches(prefix)
    }

    #[inline]
    pub(super) fn matches(&self, name: &[u8]) -> bool {
        match (self.short_prefix, name.first_chunk()) {
            (Some((word, mask)), Some(start)) => u64::from_le_bytes(*start) & mask == word,
            _ => self.matches_text(name),
        }
    }

    #[inline(never)]
    fn matches_text(&self, name: &[u8]) -> bool {
        let text = self.text.as_bytes();
        match self.prefix_len.and_then(|len| text.get(..len)) {
            Some(prefix) => name.starts_with(prefix),
            None => glob_match(text, name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Pattern, glob_match};

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(testkit::scaled(256)))]

        #[test]
        fn prefixes_match_like_globs(text in "a{0,9}b?[*]", name in "a{1,9}b?[ab\0]{0,9}") {
            let expected = glob_match(text.as_bytes(), name.as_bytes());
            assert_eq!(Pattern::new(&text).matches(name.as_bytes()), expected);
        }
    }
}
