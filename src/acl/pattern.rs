//! Patterns of keys and channels. Most are prefixes, which need no glob matching.

use crate::engine::glob_match;

#[derive(Clone, Debug)]
pub(super) struct Pattern {
    text: String,
    /// The length of the text, if it is literal up to a final `*`, without that.
    prefix_len: Option<usize>,
}

impl Pattern {
    pub(super) fn new(text: &str) -> Pattern {
        let prefix = text.strip_suffix('*').filter(|rest| !rest.contains(['*', '?', '[', '\\']));
        Pattern { text: text.into(), prefix_len: prefix.map(str::len) }
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn matches_all(&self) -> bool {
        self.prefix_len == Some(0)
    }

    #[inline]
    pub(super) fn matches(&self, name: &[u8]) -> bool {
        let text = self.text.as_bytes();
        match self.prefix_len.and_then(|len| text.get(..len)) {
            Some(prefix) => name.starts_with(prefix),
            None => glob_match(text, name),
        }
    }
}
