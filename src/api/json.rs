//! Parses the JSON of requests.

use super::decode;
use super::problem::Problem;
use crate::limits::api::OPERATIONS_MAX;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, DeserializeOwned, Deserializer, MapAccess, SeqAccess, Visitor};
use std::fmt;
use std::marker::PhantomData;

/// Parses a body, whatever its `Content-Type` is. A byte-order mark, which Windows tools write, is
/// ignored (RFC 8259, 8.1).
pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    serde_json::from_slice(body).map_err(|error| Problem::invalid(format!("invalid body: {error}")))
}

/// A key, value or argument: a string, a number, a boolean, or `{"base64": "…"}`.
#[derive(Debug)]
pub(super) struct Word(pub(super) Vec<u8>);

impl<'de> Deserialize<'de> for Word {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Word, D::Error> {
        input.deserialize_any(WordVisitor)
    }
}

struct WordVisitor;

impl<'de> Visitor<'de> for WordVisitor {
    type Value = Word;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, a number, a boolean or {\"base64\": \"...\"}")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Word, E> {
        Ok(Word(text.into()))
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Word, E> {
        Ok(Word(value.to_string().into()))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Word, E> {
        Ok(Word(number.to_string().into()))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Word, E> {
        Ok(Word(number.to_string().into()))
    }

    /// Large and small numbers keep their exponent, so that five bytes do not become 300.
    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Word, E> {
        let text = format!("{number:?}");
        self.visit_str(text.strip_suffix(".0").unwrap_or(&text))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Word, A::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Binary {
            base64: String,
        }
        let Binary { base64 } = Binary::deserialize(MapAccessDeserializer::new(map))?;
        let invalid = |error| de::Error::custom(format!("invalid base64 ({error})"));
        STANDARD.decode(base64).map(Word).map_err(invalid)
    }
}

/// A TTL in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ttl(pub(super) u64);

pub(super) const INVALID_TTL: &str = "`ttl` must be a positive whole number with the unit ms, s, \
    m, h or d, such as 90s, of at most nine digits (twelve for ms)";

impl<'de> Deserialize<'de> for Ttl {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Ttl, D::Error> {
        let ms = String::deserialize(input).ok().and_then(|text| decode::ttl_ms(text.as_bytes()));
        ms.map(Ttl).ok_or_else(|| de::Error::custom(INVALID_TTL))
    }
}

const NOT_AN_INTEGER: &str = "expected a 64-bit integer";

/// An integer, which JSON may also write as `2.0`, or as `"2"`: JavaScript rounds large numbers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Integer(pub(super) i64);

impl<'de> Deserialize<'de> for Integer {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Integer, D::Error> {
        input.deserialize_any(IntegerVisitor)
    }
}

struct IntegerVisitor;

impl Visitor<'_> for IntegerVisitor {
    type Value = Integer;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a 64-bit integer")
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Integer, E> {
        Ok(Integer(number))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Integer, E> {
        number.try_into().map(Integer).map_err(|_| E::custom(NOT_AN_INTEGER))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Integer, E> {
        // A larger float may have been rounded.
        let is_exact = number.fract() == 0.0 && number.abs() < (1_u64 << 53) as f64;
        is_exact.then_some(Integer(number as i64)).ok_or_else(|| E::custom(NOT_AN_INTEGER))
    }

    /// As in INCRBY, it has no plus sign and no leading zeros.
    fn visit_str<E: de::Error>(self, text: &str) -> Result<Integer, E> {
        let number = text.parse().ok().filter(|number: &i64| number.to_string() == text);
        number.map(Integer).ok_or_else(|| E::custom(NOT_AN_INTEGER))
    }
}

/// For an optional member: tells one that is absent from one that is `null`.
pub(super) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    input: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(input).map(Some)
}

/// A struct that must be a JSON object. Serde alone would also accept an array of its members.
#[derive(Debug)]
pub(super) struct Object<T>(pub(super) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Object<T>, D::Error> {
        input.deserialize_map(ObjectVisitor(PhantomData))
    }
}

struct ObjectVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
    type Value = Object<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Object<T>, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map)).map(Object)
    }
}

/// An array of at most [`OPERATIONS_MAX`] elements.
#[derive(Debug)]
pub(super) struct List<T>(pub(super) Vec<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<List<T>, D::Error> {
        input.deserialize_seq(List(Vec::new()))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for List<T> {
    type Value = List<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an array of at most {OPERATIONS_MAX} elements")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<List<T>, A::Error> {
        while let Some(element) = elements.next_element()? {
            if self.0.len() == OPERATIONS_MAX {
                return Err(de::Error::custom(format!("more than {OPERATIONS_MAX} elements")));
            }
            self.0.push(element);
        }
        Ok(self)
    }
}

/// The number of strings, numbers and other plain values in valid JSON, without member names, and
/// the most of them in one innermost array. It needs no memory, so that a body can be weighed
/// before it is parsed.
pub(super) fn count_values(body: &[u8]) -> (usize, usize) {
    let (mut count, mut is_in_string, mut bytes) = (1, false, body.iter());
    let (mut before_array, mut longest) = (0, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b',' => (count, longest) = (count + 1, longest.max(count - before_array)),
            b'[' => before_array = count - 1,
            _ => {}
        }
    }
    (count, longest.max(count - before_array))
}

#[cfg(test)]
mod tests {
    use super::{Integer, List, Word, count_values, parse};

    #[test]
    fn words_are_strings_numbers_or_base64() {
        let words: List<Word> = parse(br#"["a",-1,2.5,3.0,1e300,true,{"base64":"/w=="}]"#).unwrap();
        let words: Vec<&[u8]> = words.0.iter().map(|word| &word.0[..]).collect();
        assert_eq!(words, [&b"a"[..], b"-1", b"2.5", b"3", b"1e300", b"true", b"\xff"]);
        for wrong in ["null", "[]", "{}", r#"{"base64":"?"}"#, r#"{"base64":"","x":1}"#] {
            assert!(parse::<Word>(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn commas_in_strings_are_not_counted() {
        assert_eq!(count_values(br#"[["a,\",","\\",1],[{"base64":""}]]"#), (4, 3));
    }

    #[test]
    fn integers_may_be_strings_and_bodies_may_have_a_byte_order_mark() {
        let body = "\u{feff}[7, -2.0, \"0\", \"-9223372036854775808\"]";
        let List::<Integer>(numbers) = parse(body.as_bytes()).unwrap();
        assert_eq!(numbers.iter().map(|it| it.0).collect::<Vec<_>>(), [7, -2, 0, i64::MIN]);
        for wrong in [r#""""#, r#""+1""#, r#""01""#, r#""1.0""#, "1.5", "9223372036854775808", "[]"]
        {
            assert!(parse::<Integer>(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
