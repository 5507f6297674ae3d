//! Turns text into terms, tags, numbers and points, for documents and queries alike.

use std::borrow::Cow;

pub(crate) use frostem::Algorithm as Language;
use frostem::Stemmer;

use crate::limits::COPIED_TERM_BYTES_MAX;

/// The usual English stop words, sorted.
const STOP_WORDS: [&[u8]; 33] = [
    b"a", b"an", b"and", b"are", b"as", b"at", b"be", b"but", b"by", b"for", b"if", b"in", b"into",
    b"is", b"it", b"no", b"not", b"of", b"on", b"or", b"such", b"that", b"the", b"their", b"then",
    b"there", b"these", b"they", b"this", b"to", b"was", b"will", b"with",
];

/// Longer terms are not words of a language, and are their own stems.
const STEMMED_CHARS_MAX: usize = 64;

/// The latitude at which the Web Mercator projection ends, as for GEOADD.
const LATITUDE_MAX: f64 = 85.051_128_78;

/// The words that are left out of documents and queries.
#[derive(Clone, Debug)]
pub(crate) enum StopWords {
    Default,
    /// Sorted, and in lower case.
    Custom(Vec<Vec<u8>>),
}

impl StopWords {
    pub(crate) fn contains(&self, term: &[u8]) -> bool {
        match self {
            StopWords::Default => term.len() <= 5 && STOP_WORDS.binary_search(&term).is_ok(),
            StopWords::Custom(words) => words.binary_search_by(|word| word[..].cmp(term)).is_ok(),
        }
    }
}

/// Whether a byte belongs to a word without being escaped.
#[inline]
pub(crate) fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// Converts to lower case. Text that is not UTF-8 changes only in its ASCII letters.
pub(crate) fn fold(text: &mut Vec<u8>) {
    text.make_ascii_lowercase();
    if !text.is_ascii()
        && let Ok(string) = str::from_utf8(text)
        && string.chars().any(|it| !it.is_ascii() && it.to_lowercase().ne([it]))
    {
        // Each character is converted alone, so that a prefix stays a prefix.
        let mut lower = String::with_capacity(string.len());
        lower.extend(string.chars().flat_map(char::to_lowercase));
        *text = lower.into_bytes();
    }
}

/// Visits the terms of a text in order: in lower case, unescaped, and without stop words.
pub(crate) fn words(mut text: &[u8], stop_words: &StopWords, mut visit: impl FnMut(Cow<'_, [u8]>)) {
    let mut term = Vec::new();
    while !text.is_empty() {
        take_word(&mut text, &mut term);
        fold(&mut term);
        if term.is_empty() || stop_words.contains(&term) {
            continue;
        }
        let is_long = term.len() > COPIED_TERM_BYTES_MAX;
        visit(if is_long { Cow::Owned(std::mem::take(&mut term)) } else { Cow::Borrowed(&term) });
    }
}

/// Removes the first word and the byte after it from a text, and unescapes the word into `term`.
fn take_word(text: &mut &[u8], term: &mut Vec<u8>) {
    let (mut len, mut has_escapes) = (0, false);
    while let Some(&byte) = text.get(len) {
        match byte {
            b'\\' => (len, has_escapes) = (text.len().min(len + 2), true),
            _ if is_word_byte(byte) => len += 1,
            _ => break,
        }
    }
    let word = &text[..len];
    *text = text.get(len + 1..).unwrap_or_default();
    term.clear();
    if !has_escapes {
        return term.extend_from_slice(word);
    }
    term.reserve(len);
    let mut bytes = word.iter().copied();
    while let Some(byte) = bytes.next() {
        term.extend(if byte == b'\\' { bytes.next() } else { Some(byte) });
    }
}

/// The stem of a term, which may be the term itself.
pub(crate) fn stem(term: &[u8], language: Language) -> Cow<'_, [u8]> {
    match str::from_utf8(term) {
        Ok(word) if word.chars().nth(STEMMED_CHARS_MAX).is_none() => {
            let stem = Stemmer::new(language).stem(word);
            // Some stemmers remove a word that consists only of an ending.
            if stem.is_empty() { term.into() } else { stem.into_owned().into_bytes().into() }
        }
        _ => term.into(),
    }
}

/// Visits the tags of a value without the spaces around them, including empty and repeated ones.
pub(crate) fn tags(
    value: &[u8],
    separator: Option<u8>,
    case_sensitive: bool,
    mut visit: impl FnMut(Cow<'_, [u8]>),
) {
    for tag in value.split(|&byte| Some(byte) == separator) {
        let tag = if separator.is_some() { tag.trim_ascii() } else { tag };
        if case_sensitive || tag.iter().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase()) {
            visit(Cow::Borrowed(tag));
        } else {
            let mut tag = tag.to_vec();
            fold(&mut tag);
            visit(Cow::Owned(tag));
        }
    }
}

/// Reads a number, which may be infinite but is never NaN.
pub(crate) fn number(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.parse().ok().filter(|number: &f64| !number.is_nan())
}

/// Reads a longitude and a latitude, separated by a comma or a space.
pub(crate) fn point(text: &[u8]) -> Option<(f64, f64)> {
    let middle = text.iter().position(|byte| b", ".contains(byte))?;
    let (longitude, latitude) =
        (number(&text[..middle])?, number(text[middle + 1..].trim_ascii())?);
    is_point(longitude, latitude).then_some((longitude, latitude))
}

pub(crate) fn is_point(longitude: f64, latitude: f64) -> bool {
    longitude.abs() <= 180.0 && latitude.abs() <= LATITUDE_MAX
}

#[cfg(test)]
mod tests {
    use super::{Language, stem};

    #[test]
    fn any_word_has_a_stem_in_every_language() {
        let scripts = [
            'a'..='z',
            'à'..='ž',
            'ά'..='ώ',
            'а'..='џ',
            'ա'..='ֆ',
            '\u{5b0}'..='\u{5f2}',
            '\u{621}'..='\u{652}',
            '\u{901}'..='\u{94d}',
            '\u{b85}'..='\u{bcd}',
            '😀'..='😎',
        ];
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..5000 {
            let pair = [(); 2].map(|()| &scripts[rng.usize(..scripts.len())]);
            let word = String::from_iter((0..rng.u8(1..10)).map(|_| {
                let script = pair[usize::from(rng.u8(..6) == 0)];
                rng.char(script.clone())
            }));
            for &language in Language::all() {
                assert!(!stem(word.as_bytes(), language).is_empty(), "{word} in {language:?}");
            }
        }
    }
}
