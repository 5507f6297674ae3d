//! Reads the keywords and values of a command in order.

use crate::Error;
use crate::error::excerpt;
use crate::text::{self, Language};

/// No keyword is longer.
const KEYWORD_BYTES_MAX: usize = 32;

/// The arguments that are still to be read. Errors name the `option` that a value belongs to.
pub(crate) struct Arguments<'a>(pub &'a [&'a [u8]]);

impl<'a> Arguments<'a> {
    pub(crate) fn next(&mut self) -> Option<&'a [u8]> {
        self.0.split_off_first().copied()
    }

    /// Skips the next argument if it is this keyword.
    pub(crate) fn accept(&mut self, keyword: &str) -> bool {
        self.0.first().is_some_and(|word| is(word, keyword)) && self.next().is_some()
    }

    pub(crate) fn value(&mut self, option: &str) -> Result<&'a [u8], Error> {
        self.next().ok_or_else(|| bad(option, "expected another argument"))
    }

    pub(crate) fn count(&mut self, option: &str) -> Result<usize, Error> {
        count(self.value(option)?, option)
    }

    /// Reads a count and that many arguments.
    pub(crate) fn list(&mut self, option: &str) -> Result<&'a [&'a [u8]], Error> {
        let len = self.count(option)?;
        self.0.split_off(..len).ok_or_else(|| bad(option, "fewer arguments than their count"))
    }

    /// Reads `AS name`, if that follows.
    pub(crate) fn alias(&mut self) -> Result<Option<&'a [u8]>, Error> {
        self.accept("AS").then(|| self.value("AS")).transpose()
    }

    /// Reads ASC or DESC, if one follows.
    pub(crate) fn is_descending(&mut self) -> bool {
        !self.accept("ASC") && self.accept("DESC")
    }

    /// Reads the value of LANGUAGE.
    pub(crate) fn language(&mut self) -> Result<Language, Error> {
        let name = self.value("LANGUAGE")?;
        let found = Language::all().iter().find(|language| is(name, language.name()));
        found.copied().ok_or_else(|| unsupported("LANGUAGE", name))
    }
}

pub(crate) fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

/// The word in upper case, for comparing it with keywords.
pub(crate) fn keyword(word: &[u8]) -> String {
    let word = if word.len() > KEYWORD_BYTES_MAX { &[] } else { word };
    str::from_utf8(word).unwrap_or_default().to_ascii_uppercase()
}

pub(crate) fn count(word: &[u8], option: &str) -> Result<usize, Error> {
    let count = str::from_utf8(word).ok().and_then(|word| word.parse().ok());
    count.ok_or_else(|| bad(option, "expected a non-negative integer"))
}

/// Reads a finite number that is not negative.
pub(crate) fn magnitude(word: &[u8], option: &str) -> Result<f64, Error> {
    let number = text::number(word).filter(|number| (0.0..f64::INFINITY).contains(number));
    number.ok_or_else(|| bad(option, "expected a non-negative number"))
}

pub(crate) fn bad(option: &str, reason: &str) -> Error {
    Error::invalid(format!("Bad arguments for {option}: {reason}"))
}

pub(crate) fn unknown(word: &[u8]) -> Error {
    Error::invalid(format!("Unknown argument `{}`", excerpt(word)))
}

pub(crate) fn unsupported(option: &str, value: &[u8]) -> Error {
    Error::unsupported(format!("{option} {}", excerpt(value)))
}
