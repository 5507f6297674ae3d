//! Reads a value of any type that Redis and Valkey write.

use crate::input::Input;
use crate::packed::{self, Form};
use crate::value::{Field, Value};
use crate::{Error, VERSION_VALKEY, module, stream};
use std::collections::HashSet;
use std::io::Read;

/// Latest deadline of a field; Redis has 48 bits for it.
const DEADLINE_MS_MAX: u64 = (1 << 48) - 1;

/// Reads the value of type `number` that begins here. [`Error::Module`] means that it was read to
/// its end and cannot be used.
pub(crate) fn value<R: Read>(
    input: &mut Input<R>,
    number: u8,
    version: u16,
) -> Result<Value, Error> {
    let value = match number {
        0 => Value::String(input.string()?),
        1 => Value::List(strings(input, 1)?),
        10 => Value::List(unpack(input, Form::Ziplist)?),
        14 => Value::List(parts(input)?),
        18 => Value::List(parts_or_elements(input)?),
        2 => Value::Set(strings(input, 1)?),
        11 => Value::Set(unpack(input, Form::Intset)?),
        20 => Value::Set(unpack(input, Form::Listpack)?),
        3 => Value::Sorted(sorted(input, written_score)?),
        5 => Value::Sorted(sorted(input, |input| Ok(f64::from_le_bytes(input.array()?)))?),
        12 => Value::Sorted(unpack_sorted(input, Form::Ziplist)?),
        17 => Value::Sorted(unpack_sorted(input, Form::Listpack)?),
        4 => Value::Hash(fields(strings(input, 2)?)?),
        9 => Value::Hash(fields(unpack(input, Form::Zipmap)?)?),
        13 => Value::Hash(fields(unpack(input, Form::Ziplist)?)?),
        16 => Value::Hash(fields(unpack(input, Form::Listpack)?)?),
        15 | 19 | 21 => Value::Stream(stream::read(input, number)?),
        22 if version >= VERSION_VALKEY => Value::Hash(fields_of_valkey(input)?),
        22 => Value::Hash(fields_with_deadlines(input, None)?),
        24 => {
            let earliest = input.time_ms()?;
            Value::Hash(fields_with_deadlines(input, Some(earliest))?)
        }
        23 | 25 if version < VERSION_VALKEY => {
            if number == 25 {
                input.time_ms()?;
            }
            Value::Hash(unpack_fields_with_deadlines(input)?)
        }
        26 | 27 if version < VERSION_VALKEY => Value::Stream(stream::read(input, number)?),
        7 => {
            let name = module::name(input.number()?);
            module::skip(input)?;
            return Err(Error::Module(name));
        }
        _ => return Err(Error::Type(number)),
    };
    if has_duplicates(&value) {
        return Err(Error::Data("an element stands twice in a collection"));
    }
    Ok(value)
}

fn has_duplicates(value: &Value) -> bool {
    fn among<'a>(names: impl ExactSizeIterator<Item = &'a [u8]>) -> bool {
        let mut seen = HashSet::with_capacity(names.len());
        !names.into_iter().all(|name| seen.insert(name))
    }
    match value {
        Value::String(_) | Value::List(_) | Value::Stream(_) => false,
        Value::Set(members) => among(members.iter().map(Vec::as_slice)),
        Value::Sorted(members) => among(members.iter().map(|(member, _)| member.as_slice())),
        Value::Hash(fields) => among(fields.iter().map(|field| field.name.as_slice())),
    }
}

/// A number of elements of `each` strings. Nothing is reserved for the number.
fn strings<R: Read>(input: &mut Input<R>, each: u64) -> Result<Vec<Vec<u8>>, Error> {
    let count = input.number()?.saturating_mul(each);
    (0..count).map(|_| input.string()).collect::<Result<_, _>>()
}

/// The elements of a packed form.
fn unpack<R: Read>(input: &mut Input<R>, form: Form) -> Result<Vec<Vec<u8>>, Error> {
    let mut elements = Vec::new();
    unpack_into(input, form, &mut elements)?;
    Ok(elements)
}

fn unpack_into<R: Read>(
    input: &mut Input<R>,
    form: Form,
    elements: &mut Vec<Vec<u8>>,
) -> Result<(), Error> {
    let pack = input.string()?;
    for element in packed::read(form, &pack)? {
        elements.push(input.keep(element?)?);
    }
    input.give_back(&pack);
    Ok(())
}

/// A list as ziplists.
fn parts<R: Read>(input: &mut Input<R>) -> Result<Vec<Vec<u8>>, Error> {
    let mut elements = Vec::new();
    for _ in 0..input.number()? {
        unpack_into(input, Form::Ziplist, &mut elements)?;
    }
    Ok(elements)
}

/// A list as listpacks, and long elements by themselves.
fn parts_or_elements<R: Read>(input: &mut Input<R>) -> Result<Vec<Vec<u8>>, Error> {
    let mut elements = Vec::new();
    for _ in 0..input.number()? {
        match input.number()? {
            1 => elements.push(input.string()?),
            2 => unpack_into(input, Form::Listpack, &mut elements)?,
            _ => return Err(Error::Data("a part of a list is damaged")),
        }
    }
    Ok(elements)
}

fn sorted<R: Read>(
    input: &mut Input<R>,
    read_score: impl Fn(&mut Input<R>) -> Result<f64, Error>,
) -> Result<Vec<(Vec<u8>, f64)>, Error> {
    let members = (0..input.number()?).map(|_| {
        let member = input.string()?;
        Ok((member, a_number(read_score(input)?)?))
    });
    members.collect()
}

/// A score as text behind its length, or one of three marks.
fn written_score<R: Read>(input: &mut Input<R>) -> Result<f64, Error> {
    match input.byte()? {
        253 => Ok(f64::NAN),
        254 => Ok(f64::INFINITY),
        255 => Ok(f64::NEG_INFINITY),
        length => {
            let text = (0..length).map(|_| input.byte()).collect::<Result<Vec<u8>, _>>()?;
            score_of(&text)
        }
    }
}

fn unpack_sorted<R: Read>(input: &mut Input<R>, form: Form) -> Result<Vec<(Vec<u8>, f64)>, Error> {
    let pairs = groups_of::<2>(unpack(input, form)?)?;
    pairs.map(|[member, score]| Ok((member, a_number(score_of(&score)?)?))).collect()
}

fn score_of(text: &[u8]) -> Result<f64, Error> {
    let score = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    score.ok_or(Error::Data("a score is damaged"))
}

fn a_number(score: f64) -> Result<f64, Error> {
    if score.is_nan() { Err(Error::Data("a score is not a number")) } else { Ok(score) }
}

fn fields(names_and_values: Vec<Vec<u8>>) -> Result<Vec<Field>, Error> {
    let pairs = groups_of::<2>(names_and_values)?;
    Ok(pairs.map(|[name, value]| Field { name, value, deadline_ms: None }).collect())
}

/// Valkey's hash: each field with its deadline behind it, or -1.
fn fields_of_valkey<R: Read>(input: &mut Input<R>) -> Result<Vec<Field>, Error> {
    let fields = (0..input.number()?).map(|_| {
        let (name, value) = (input.string()?, input.string()?);
        let deadline_ms = match i64::from_le_bytes(input.array()?) {
            -1 => None,
            deadline => Some(u64::try_from(deadline).unwrap_or(0).min(DEADLINE_MS_MAX)),
        };
        Ok(Field { name, value, deadline_ms })
    });
    fields.collect()
}

/// Redis's hash: each field with its deadline before it, 0 for none; counted from the earliest
/// deadline, which is then 1, or from 1970.
fn fields_with_deadlines<R: Read>(
    input: &mut Input<R>,
    earliest: Option<u64>,
) -> Result<Vec<Field>, Error> {
    let fields = (0..input.number()?).map(|_| {
        let deadline_ms = match (input.number()?, earliest) {
            (0, _) => None,
            (deadline, None) => Some(deadline.min(DEADLINE_MS_MAX)),
            (behind, Some(earliest)) => {
                Some(earliest.saturating_add(behind - 1).min(DEADLINE_MS_MAX))
            }
        };
        Ok(Field { name: input.string()?, value: input.string()?, deadline_ms })
    });
    fields.collect()
}

/// The small form of it: name, value and deadline by turns, 0 for none.
fn unpack_fields_with_deadlines<R: Read>(input: &mut Input<R>) -> Result<Vec<Field>, Error> {
    let triples = groups_of::<3>(unpack(input, Form::Listpack)?)?;
    let fields = triples.map(|[name, value, deadline]| {
        let deadline = std::str::from_utf8(&deadline).ok().and_then(|text| text.parse().ok());
        let deadline_ms = match deadline.ok_or(Error::Data("a field's deadline is damaged"))? {
            0 => None,
            deadline => Some(u64::min(deadline, DEADLINE_MS_MAX)),
        };
        Ok(Field { name, value, deadline_ms })
    });
    fields.collect()
}

/// Strings by `N`; there must be none left over.
fn groups_of<const N: usize>(
    strings: Vec<Vec<u8>>,
) -> Result<impl Iterator<Item = [Vec<u8>; N]>, Error> {
    if !strings.len().is_multiple_of(N) {
        return Err(Error::Data("a part of an element is missing"));
    }
    let mut strings = strings.into_iter();
    Ok(std::iter::from_fn(move || {
        let first = strings.next()?;
        let mut group = [const { Vec::new() }; N];
        group[0] = first;
        group[1..].iter_mut().zip(&mut strings).for_each(|(place, string)| *place = string);
        Some(group)
    }))
}
