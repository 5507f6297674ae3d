//! Reads a value of any type that Redis and Valkey write, and passes it on part by part.

use crate::input::Input;
use crate::packed::{self, Element, Form};
use crate::part::{Part, Sink};
use crate::{Error, VERSION_VALKEY, bloom, module, stream};
use std::io::Read;

/// Latest deadline of a field; Redis has 48 bits for it.
const DEADLINE_MS_MAX: u64 = (1 << 48) - 1;

/// Type of the arrays of Redis 8.8.
pub(crate) const ARRAY: u8 = 28;

/// No key can hold an empty collection. Redis has written some by mistake, and skips them too.
pub(crate) const EMPTY: Error = Error::Data("the collection is empty");

/// Reads the value of type `number` that begins here.
///
/// The inner error means that the value was read to its end and cannot be used, so that a file can
/// continue with the next key. After the outer error the position in the input is unknown.
pub(crate) fn value<R: Read>(
    input: &mut Input<R>,
    number: u8,
    version: u16,
    sink: &mut Sink<'_>,
) -> Result<Result<(), Error>, Error> {
    let mut is_empty = true;
    parts(input, number, version, &mut |part| {
        is_empty = false;
        sink(part)
    })?;
    Ok(input.take_defect().or(is_empty.then_some(EMPTY)).map_or(Ok(()), Err))
}

fn parts<R: Read>(
    input: &mut Input<R>,
    number: u8,
    version: u16,
    sink: &mut Sink<'_>,
) -> Result<(), Error> {
    let is_valkey = version >= VERSION_VALKEY;
    match number {
        0 => sink(Part::String(input.string()?)),
        1 => repeat(input, |input| sink(Part::Element(&input.string()?))),
        10 => packed_list(input, Form::Ziplist, sink),
        14 => repeat(input, |input| packed_list(input, Form::Ziplist, sink)),
        18 => repeat(input, |input| match input.number()? {
            1 => sink(Part::Element(&input.string()?)),
            2 => packed_list(input, Form::Listpack, sink),
            _ => Err(Error::Data("a list node is corrupt")),
        }),
        2 => repeat(input, |input| sink(Part::Member(&input.string()?))),
        11 => unpack(input, Form::Intset, |[member]| sink(Part::Member(member))),
        20 => unpack(input, Form::Listpack, |[member]| sink(Part::Member(member))),
        3 => sorted(input, score_as_text, sink),
        5 => sorted(input, |input| Ok(f64::from_le_bytes(input.array()?)), sink),
        12 => packed_sorted(input, Form::Ziplist, sink),
        17 => packed_sorted(input, Form::Listpack, sink),
        4 => repeat(input, |input| sink(field(&input.string()?, &input.string()?, None))),
        9 => packed_hash(input, Form::Zipmap, sink),
        13 => packed_hash(input, Form::Ziplist, sink),
        16 => packed_hash(input, Form::Listpack, sink),
        22 if is_valkey => valkey_hash(input, sink),
        22 => hash_with_deadlines(input, None, sink),
        24 => {
            let earliest = input.time_ms()?;
            hash_with_deadlines(input, Some(earliest), sink)
        }
        23 | 25 if !is_valkey => {
            if number == 25 {
                input.time_ms()?;
            }
            packed_hash_with_deadlines(input, sink)
        }
        15 | 19 | 21 => stream::read(input, number, sink),
        26 | 27 if !is_valkey => stream::read(input, number, sink),
        7 => match input.number()? {
            id if crate::json::is_readable(id) => {
                let text = crate::json::read(id, input)?;
                input.tolerate(text.and_then(|text| sink(Part::Json(text))))
            }
            bloom::ID => match bloom::read(input)? {
                Some(filter) => input.tolerate(sink(Part::Bloom(filter))),
                None => Ok(()),
            },
            id => {
                input.note_defect(Error::Module(module::name(id)));
                module::skip(input)
            }
        },
        ARRAY if !is_valkey => {
            input.note_defect(Error::Type(ARRAY));
            skip_array(input)
        }
        _ => Err(Error::Type(number)),
    }
}

/// Reads a count, and calls `read` that often. What a call reads does not stay in memory.
pub(crate) fn repeat<R: Read>(
    input: &mut Input<R>,
    mut read: impl FnMut(&mut Input<R>) -> Result<(), Error>,
) -> Result<(), Error> {
    let memory_left = input.memory_left();
    for _ in 0..input.number()? {
        read(input)?;
        input.allow(memory_left);
    }
    Ok(())
}

/// Reads a packed form, and passes on its elements `N` at a time.
fn unpack<R: Read, const N: usize>(
    input: &mut Input<R>,
    form: Form,
    mut each: impl FnMut([&[u8]; N]) -> Result<(), Error>,
) -> Result<(), Error> {
    let pack = input.string()?;
    let mut read = || {
        let mut elements = packed::read(form, &pack)?;
        while let Some(first) = elements.next() {
            let mut group = [first?; N];
            for element in &mut group[1..] {
                *element = elements.next().ok_or(Error::Data("an element is incomplete"))??;
            }
            each(group.map(Element::into_bytes).each_ref().map(|bytes| &**bytes))?;
        }
        Ok(())
    };
    input.tolerate(read())
}

fn packed_list<R: Read>(
    input: &mut Input<R>,
    form: Form,
    sink: &mut Sink<'_>,
) -> Result<(), Error> {
    unpack(input, form, |[element]| sink(Part::Element(element)))
}

fn sorted<R: Read>(
    input: &mut Input<R>,
    read_score: impl Fn(&mut Input<R>) -> Result<f64, Error>,
    sink: &mut Sink<'_>,
) -> Result<(), Error> {
    repeat(input, |input| {
        let (member, score) = (input.string()?, read_score(input)?);
        input.tolerate(scored(&member, score).and_then(&mut *sink))
    })
}

fn packed_sorted<R: Read>(
    input: &mut Input<R>,
    form: Form,
    sink: &mut Sink<'_>,
) -> Result<(), Error> {
    unpack(input, form, |[member, score]| sink(scored(member, parse_score(score))?))
}

/// A score as text behind its length, or one of three marks.
fn score_as_text<R: Read>(input: &mut Input<R>) -> Result<f64, Error> {
    match input.byte()? {
        253 => Ok(f64::NAN),
        254 => Ok(f64::INFINITY),
        255 => Ok(f64::NEG_INFINITY),
        length => {
            let text = (0..length).map(|_| input.byte()).collect::<Result<Vec<u8>, _>>()?;
            Ok(parse_score(&text))
        }
    }
}

fn parse_score(text: &[u8]) -> f64 {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
}

fn scored(member: &[u8], score: f64) -> Result<Part<'_>, Error> {
    match score.is_nan() {
        true => Err(Error::Data("a score is not a number")),
        false => Ok(Part::Scored(member, score)),
    }
}

fn field<'a>(name: &'a [u8], value: &'a [u8], deadline_ms: Option<u64>) -> Part<'a> {
    Part::Field { name, value, deadline_ms: deadline_ms.map(|ms| ms.min(DEADLINE_MS_MAX)) }
}

fn packed_hash<R: Read>(
    input: &mut Input<R>,
    form: Form,
    sink: &mut Sink<'_>,
) -> Result<(), Error> {
    unpack(input, form, |[name, value]| sink(field(name, value, None)))
}

/// Valkey's hash: each field is followed by its deadline, or -1.
fn valkey_hash<R: Read>(input: &mut Input<R>, sink: &mut Sink<'_>) -> Result<(), Error> {
    repeat(input, |input| {
        let (name, value) = (input.string()?, input.string()?);
        let deadline_ms = match i64::from_le_bytes(input.array()?) {
            -1 => None,
            deadline => Some(u64::try_from(deadline).unwrap_or(0)),
        };
        sink(field(&name, &value, deadline_ms))
    })
}

/// Redis's hash: each field follows its deadline, 0 for none; counted from the earliest deadline,
/// which is then 1, or from 1970.
fn hash_with_deadlines<R: Read>(
    input: &mut Input<R>,
    earliest: Option<u64>,
    sink: &mut Sink<'_>,
) -> Result<(), Error> {
    repeat(input, |input| {
        let deadline_ms = match (input.number()?, earliest) {
            (0, _) => None,
            (deadline, None) => Some(deadline),
            (offset, Some(earliest)) => Some(earliest.saturating_add(offset - 1)),
        };
        sink(field(&input.string()?, &input.string()?, deadline_ms))
    })
}

/// The small form of that hash: name, value and deadline in turn, 0 for none.
fn packed_hash_with_deadlines<R: Read>(
    input: &mut Input<R>,
    sink: &mut Sink<'_>,
) -> Result<(), Error> {
    unpack(input, Form::Listpack, |[name, value, deadline]| {
        let deadline = std::str::from_utf8(deadline).ok().and_then(|text| text.parse().ok());
        let deadline: u64 = deadline.ok_or(Error::Data("a field's expiry time is corrupt"))?;
        sink(field(name, value, Some(deadline).filter(|ms| *ms != 0)))
    })
}

/// Skips an array: its length, an optional insert position, then index, tag and value of each
/// element.
fn skip_array<R: Read>(input: &mut Input<R>) -> Result<(), Error> {
    let (length, memory_left) = (input.number()?, input.memory_left());
    if input.number()? != 0 {
        input.number()?;
    }
    for _ in 0..length {
        let (_index, tag) = (input.number()?, input.number()?);
        match tag {
            0 | 3 => drop(input.string()?),
            1 | 2 => drop(input.array::<8>()?),
            _ => return Err(Error::Data("an array element is corrupt")),
        }
        input.allow(memory_left);
    }
    Ok(())
}
