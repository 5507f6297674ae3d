//! Section `insight`: statistics by key prefix, and the miss-ratio curve.

use super::value::{Expected, Kind, Raw, Setting};
use crabcache_engine::limits::insight::{CONFIGURED_PREFIXES_MAX, PREFIX_BYTES_MAX};

/// What `crabcache insight` collects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Insight {
    /// Whether anything is collected.
    pub enabled: bool,
    /// Literal prefixes that get their own row and metrics.
    pub prefixes: Vec<String>,
}

impl Default for Insight {
    fn default() -> Insight {
        Insight { enabled: true, prefixes: Vec::new() }
    }
}

/// A list of literal key prefixes.
pub(super) struct Prefixes;

impl Kind<Vec<String>> for Prefixes {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Vec<String>, Expected> {
        let is_valid = |list: &Vec<String>| {
            list.len() <= CONFIGURED_PREFIXES_MAX
                && list.iter().enumerate().all(|(i, it)| is_prefix(it) && !list[..i].contains(it))
        };
        raw.list().filter(is_valid).ok_or_else(|| {
            format!(
                "a list of at most {CONFIGURED_PREFIXES_MAX} different literal prefixes such as \
                 \"user:\", each 1 to {PREFIX_BYTES_MAX} printable bytes without * or commas"
            )
        })
    }

    fn show(value: &Vec<String>) -> Setting {
        Setting::List(value.clone())
    }
}

/// A `*` would be meant as a wildcard. Commas and unprintable characters would not survive CONFIG
/// GET and CONFIG REWRITE.
fn is_prefix(text: &str) -> bool {
    let is_printable = |c: char| c.is_ascii_graphic() || c.escape_debug().len() == 1;
    (1..=PREFIX_BYTES_MAX).contains(&text.len())
        && text.chars().all(|c| is_printable(c) && !matches!(c, '*' | ','))
}

#[cfg(test)]
mod tests {
    use super::{Kind, Prefixes, Raw};

    #[test]
    fn prefixes_are_literal_distinct_and_bounded() {
        let read = |text: &str| Prefixes::read(&Raw::Text(text.into()), ());
        assert_eq!(read("user:, größe/\"").unwrap(), ["user:", "größe/\""]);
        let many = (0..65).map(|i| i.to_string()).collect::<Vec<_>>().join(",");
        for wrong in ["user:*", "a,a", "a,,b", "a\u{1}", &"x".repeat(65), &many] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
