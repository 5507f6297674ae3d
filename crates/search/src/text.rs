//! Turns text into terms, tags, numbers and points, for documents and queries alike.

use std::borrow::Cow;
use std::ops::Range;

pub(crate) use frostem::Algorithm as Language;
use frostem::Stemmer;
use unicase::UniCase;
use unicode_properties::{GeneralCategory, GeneralCategoryGroup, UnicodeGeneralCategory};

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

/// Whether a byte may belong to a word without being escaped.
#[inline]
pub(crate) fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// Whether a character outside of ASCII is a space, punctuation, or a symbol other than an emoji.
fn is_separator(letter: char) -> bool {
    const FIRST_EMOJI: char = '\u{2600}';
    match letter.general_category_group() {
        GeneralCategoryGroup::Separator | GeneralCategoryGroup::Punctuation => true,
        GeneralCategoryGroup::Symbol => {
            letter < FIRST_EMOJI || letter.general_category() != GeneralCategory::OtherSymbol
        }
        // Besides control characters, the zero-width space and the byte-order mark.
        _ => letter.is_control() || matches!(letter, '\u{200b}' | '\u{feff}'),
    }
}

/// The length of the separator outside of ASCII with which a text begins, or 0.
fn separator_len(text: &[u8]) -> usize {
    let first =
        text[..text.len().min(4)].utf8_chunks().next().and_then(|it| it.valid().chars().next());
    first.filter(|it| !it.is_ascii() && is_separator(*it)).map_or(0, char::len_utf8)
}

/// Splits a word of a query at the separators that are no operators, unless they follow a
/// backslash, and leaves out empty parts.
pub(crate) fn parts(mut word: &[u8]) -> Vec<Vec<u8>> {
    let (mut parts, mut part) = (Vec::new(), Vec::new());
    while let [first, rest @ ..] = word {
        word = match (first, separator_len(word)) {
            (b'\\', _) if separator_len(rest) > 0 => {
                part.push(rest[0]);
                &rest[1..]
            }
            (_, 0) => {
                part.push(*first);
                rest
            }
            (_, len) => {
                parts.extend((!part.is_empty()).then(|| std::mem::take(&mut part)));
                &word[len..]
            }
        };
    }
    parts.extend((!part.is_empty()).then_some(part));
    parts
}

/// Folds the case by Unicode's rules, which treat each character alone, so that a prefix stays a
/// prefix. Text that is not UTF-8 changes only in its ASCII letters.
pub(crate) fn fold(text: &mut Vec<u8>) {
    text.make_ascii_lowercase();
    if text.is_ascii() {
        return;
    }
    let fold_piece = |piece: &str| {
        // The Turkish İ would otherwise become an i with a second dot.
        UniCase::unicode(piece).to_folded_case().replace("i\u{307}", "i")
    };
    let Ok(string) = str::from_utf8(text) else { return };
    // A long text is copied only if it changes, and then only once.
    if pieces(string).any(|piece| fold_piece(piece) != piece) {
        let mut folded = String::with_capacity(string.len());
        folded.extend(pieces(string).map(fold_piece));
        *text = folded.into_bytes();
    }
}

fn pieces(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let piece;
        (piece, text) = text.split_at(text.floor_char_boundary(COPIED_TERM_BYTES_MAX));
        Some(piece).filter(|it| !it.is_empty())
    })
}

/// Where the words of a text are. A backslash makes the next character a part of its word.
pub(crate) fn spans(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let mut start = at;
        while let Some(&byte) = text.get(at) {
            let (end, separator) = match byte {
                b'\\' => (text.len().min(at + 2), 0),
                0xc0.. => (at + 1, separator_len(&text[at..])),
                _ => (at + 1, usize::from(!is_word_byte(byte))),
            };
            match separator {
                0 => at = end,
                _ if start < at => break,
                _ => (start, at) = (at + separator, at + separator),
            }
        }
        (start < at).then_some(start..at)
    })
}

/// Unescapes a word into `term`, and folds its case.
pub(crate) fn to_term(word: &[u8], term: &mut Vec<u8>) {
    term.clear();
    term.reserve(word.len());
    if word.contains(&b'\\') {
        let mut bytes = word.iter().copied();
        while let Some(byte) = bytes.next() {
            term.extend(if byte == b'\\' { bytes.next() } else { Some(byte) });
        }
    } else {
        term.extend_from_slice(word);
    }
    fold(term);
}

/// Visits the terms of a text in order, without stop words.
pub(crate) fn words(text: &[u8], stop_words: &StopWords, mut visit: impl FnMut(Cow<'_, [u8]>)) {
    let mut term = Vec::new();
    for span in spans(text) {
        to_term(&text[span], &mut term);
        if term.is_empty() || stop_words.contains(&term) {
            continue;
        }
        let is_long = term.len() > COPIED_TERM_BYTES_MAX;
        visit(if is_long { Cow::Owned(std::mem::take(&mut term)) } else { Cow::Borrowed(&term) });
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
