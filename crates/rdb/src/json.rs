//! The documents of RedisJSON. Each version of its stored form is read as text.

use crate::Error;
use crate::input::Input;
use crate::module::{DOUBLE, END, SIGNED, STRING, UNSIGNED};
use crate::write::{put_number, put_string};
use ciborium_ll::{Decoder, Header, simple};
use half::{bf16, f16};
use serde_json::Number;
use std::io::{self, Read, Write};

/// The id of `ReJSON-RL`, without the ten bits of its version.
const NAME: u64 = 0x45e2_5238_df91_2c00;
/// A tree of nodes, which RedisJSON 1 wrote.
const TREE: u64 = NAME;
/// One string with the text. RedisJSON 2.0 wrote fields for its index after it.
const TEXT_WITH_INDEX: u64 = NAME | 2;
/// One string with the text, up to Redis 8.6. All later versions still read it.
const TEXT: u64 = NAME | 3;
/// One string of CBOR, with the typed arrays of RFC 8746.
const CBOR: u64 = NAME | 4;
/// RedisJSON's own tag for an array of bfloat16.
const TYPED_BF16_LE: u64 = 0x10000;
/// RedisJSON nests no deeper.
const DEPTH_MAX: usize = 128;

const CORRUPT: Error = Error::Data("a JSON document is corrupt");

/// Whether [`read`] understands the value that follows a module's id.
pub(crate) fn is_readable(id: u64) -> bool {
    matches!(id, TREE | TEXT_WITH_INDEX | TEXT | CBOR)
}

/// Writes a JSON document with its id.
pub(crate) fn put(out: &mut Vec<u8>, text: &[u8]) {
    put_number(out, TEXT);
    put_number(out, STRING);
    put_string(out, text);
    put_number(out, END);
}

/// Reads the text of a document, which follows its id. The inner error leaves the input usable.
pub(crate) fn read<R: Read>(
    id: u64,
    input: &mut Input<R>,
) -> Result<Result<Vec<u8>, Error>, Error> {
    let mut text = Vec::new();
    match id {
        TREE => read_node(input, &mut text, 0)?,
        _ => text = string(input)?,
    }
    match id {
        TEXT_WITH_INDEX => crate::module::skip(input)?,
        _ => expect(END, input)?,
    }
    if id != CBOR {
        return Ok(Ok(text));
    }
    let (cbor, mut length) = (text, Length(0));
    if convert(&cbor, &mut length).is_none() {
        return Ok(Err(CORRUPT));
    }
    input.take(length.0 as u64)?;
    let mut text = Vec::with_capacity(length.0);
    let converted = convert(&cbor, &mut text);
    input.give_back(&cbor);
    Ok(converted.map(|()| text).ok_or(CORRUPT))
}

fn expect<R: Read>(mark: u64, input: &mut Input<R>) -> Result<(), Error> {
    if input.number()? == mark { Ok(()) } else { Err(CORRUPT) }
}

fn string<R: Read>(input: &mut Input<R>) -> Result<Vec<u8>, Error> {
    expect(STRING, input)?;
    input.string()
}

/// The module's API marks signed integers as unsigned ones too.
fn integer<R: Read>(input: &mut Input<R>) -> Result<u64, Error> {
    if matches!(input.number()?, SIGNED | UNSIGNED) { input.number() } else { Err(CORRUPT) }
}

/// Appends a node of the tree. Each begins with its type.
fn read_node<R: Read>(input: &mut Input<R>, text: &mut Vec<u8>, depth: usize) -> Result<(), Error> {
    const PAIR: u64 = 0x80;
    // The text grows by doubling, and no node but a string is longer than this.
    input.take(2 * 24)?;
    let quoted = |input: &mut Input<R>, text: &mut Vec<u8>| {
        let (bytes, mut length) = (string(input)?, Length(0));
        write_string(&bytes, &mut length).ok_or(CORRUPT)?;
        input.take(2 * length.0 as u64)?;
        input.give_back(&bytes);
        write_string(&bytes, text).ok_or(CORRUPT)
    };
    match integer(input)? {
        0x01 => text.extend(b"null"),
        0x02 => quoted(input, text)?,
        0x04 => {
            expect(DOUBLE, input)?;
            write_float(f64::from_le_bytes(input.array()?), text).ok_or(CORRUPT)?;
        }
        0x08 => write!(text, "{}", integer(input)?.cast_signed())?,
        0x10 => write!(text, "{}", string(input)?.starts_with(b"1"))?,
        kind @ (0x20 | 0x40) if depth < DEPTH_MAX => {
            let [open, close] = if kind == 0x20 { *b"{}" } else { *b"[]" };
            text.push(open);
            for position in 0..integer(input)? {
                text.extend((position > 0).then_some(b','));
                if open == b'{' {
                    (integer(input)? == PAIR).then_some(()).ok_or(CORRUPT)?;
                    quoted(input, text)?;
                    text.push(b':');
                }
                read_node(input, text, depth + 1)?;
            }
            text.push(close);
        }
        _ => return Err(CORRUPT),
    }
    Ok(())
}

/// Counts the bytes that are written to it.
struct Length(usize);

impl Write for Length {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_string(bytes: &[u8], out: &mut impl Write) -> Option<()> {
    serde_json::to_writer(out, str::from_utf8(bytes).ok()?).ok()
}

fn write_float(number: f64, out: &mut impl Write) -> Option<()> {
    serde_json::to_writer(out, &Number::from_f64(number)?).ok()
}

fn convert(mut cbor: &[u8], out: &mut impl Write) -> Option<()> {
    convert_item(&mut cbor, out, 0).filter(|()| cbor.is_empty())
}

fn header(cbor: &mut &[u8]) -> Option<Header> {
    Decoder::from(cbor).pull().ok()
}

fn convert_item(cbor: &mut &[u8], out: &mut impl Write, depth: usize) -> Option<()> {
    match header(cbor)? {
        Header::Simple(simple::NULL) => out.write_all(b"null").ok(),
        Header::Simple(simple::FALSE) => out.write_all(b"false").ok(),
        Header::Simple(simple::TRUE) => out.write_all(b"true").ok(),
        Header::Positive(number) => write!(out, "{number}").ok(),
        Header::Negative(number) => write!(out, "{}", -1 - i128::from(number)).ok(),
        Header::Float(number) => write_float(number, out),
        Header::Text(len) => write_string(cbor.split_off(..len?)?, out),
        Header::Array(len) if depth < DEPTH_MAX => {
            write_list(*b"[]", 0..len?, out, |_, out| convert_item(cbor, out, depth + 1))
        }
        Header::Map(len) if depth < DEPTH_MAX => write_list(*b"{}", 0..len?, out, |_, out| {
            let Header::Text(len) = header(cbor)? else { return None };
            write_string(cbor.split_off(..len?)?, out)?;
            out.write_all(b":").ok()?;
            convert_item(cbor, out, depth + 1)
        }),
        Header::Tag(tag) => {
            let Header::Bytes(len) = header(cbor)? else { return None };
            convert_typed(tag, cbor.split_off(..len?)?, out)
        }
        _ => None,
    }
}

fn write_list<T, W: Write>(
    [open, close]: [u8; 2],
    items: impl Iterator<Item = T>,
    out: &mut W,
    mut write: impl FnMut(T, &mut W) -> Option<()>,
) -> Option<()> {
    out.write_all(&[open]).ok()?;
    for (position, item) in items.enumerate() {
        out.write_all(if position > 0 { b"," } else { b"" }).ok()?;
        write(item, out)?;
    }
    out.write_all(&[close]).ok()
}

/// The tags are those of RFC 8746 for little-endian elements.
fn convert_typed(tag: u64, bytes: &[u8], out: &mut impl Write) -> Option<()> {
    fn each<const N: usize>(
        bytes: &[u8],
        out: &mut impl Write,
        number: fn([u8; N]) -> Option<Number>,
    ) -> Option<()> {
        let (elements, []) = bytes.as_chunks() else { return None };
        write_list(*b"[]", elements.iter(), out, |it, out| {
            serde_json::to_writer(out, &number(*it)?).ok()
        })
    }
    match tag {
        64 => each(bytes, out, |it| Some(u8::from_le_bytes(it).into())),
        72 => each(bytes, out, |it| Some(i8::from_le_bytes(it).into())),
        69 => each(bytes, out, |it| Some(u16::from_le_bytes(it).into())),
        77 => each(bytes, out, |it| Some(i16::from_le_bytes(it).into())),
        70 => each(bytes, out, |it| Some(u32::from_le_bytes(it).into())),
        78 => each(bytes, out, |it| Some(i32::from_le_bytes(it).into())),
        71 => each(bytes, out, |it| Some(u64::from_le_bytes(it).into())),
        79 => each(bytes, out, |it| Some(i64::from_le_bytes(it).into())),
        84 => each(bytes, out, |it| Number::from_f64(f16::from_le_bytes(it).into())),
        85 => each(bytes, out, |it| Number::from_f64(f32::from_le_bytes(it).into())),
        86 => each(bytes, out, |it| Number::from_f64(f64::from_le_bytes(it))),
        TYPED_BF16_LE => each(bytes, out, |it| Number::from_f64(bf16::from_le_bytes(it).into())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{CBOR, TEXT, TEXT_WITH_INDEX, TREE, put_string, read};
    use crate::Error;
    use crate::input::Input;

    fn text(id: u64, value: &[u8], memory_max: u64) -> Result<String, Error> {
        let text = read(id, &mut Input::new(value, memory_max))??;
        Ok(String::from_utf8(text).unwrap())
    }

    fn in_one_string(bytes: &[u8]) -> Vec<u8> {
        let mut value = vec![5];
        put_string(&mut value, bytes);
        [value, vec![0]].concat()
    }

    #[test]
    fn the_id_has_the_name_of_the_module() {
        assert_eq!(crate::module::name(TEXT), "ReJSON-RL");
    }

    #[test]
    fn cbor_becomes_text() {
        let cases: [(&[u8], &str); 8] = [
            (b"\xa2\x61n\x07\x62a\"\x83\xf6\xf5\x38\x63", r#"{"n":7,"a\"":[null,true,-100]}"#),
            (b"\x84\xf9\x3c\x00\xfb\x3f\xb9\x99\x99\x99\x99\x99\x9a\x80\xa0", "[1.0,0.1,[],{}]"),
            (b"\x1b\xff\xff\xff\xff\xff\xff\xff\xff", "18446744073709551615"),
            (b"\xd8\x48\x42\x01\xff", "[1,-1]"),
            (b"\xd8\x45\x44\x00\x01\xff\xff", "[256,65535]"),
            (b"\xd8\x54\x44\x00\x3e\x00\x40", "[1.5,2.0]"),
            (b"\xd8\x55\x44\x00\x00\x80\x3e", "[0.25]"),
            (b"\xda\x00\x01\x00\x00\x42\x40\xc0", "[-3.0]"),
        ];
        for (cbor, expected) in cases {
            assert_eq!(text(CBOR, &in_one_string(cbor), 1000).unwrap(), expected);
            for damaged in [&cbor[..cbor.len() - 1], &[cbor, b"\0"].concat()] {
                assert!(matches!(text(CBOR, &in_one_string(damaged), 1000), Err(Error::Data(_))));
            }
        }
        let deep = in_one_string(&[0x81; 100_000]);
        assert!(matches!(text(CBOR, &deep, 1 << 20), Err(Error::Data(_))));
        let growing = in_one_string(&[&b"\xd8\x48\x58\xc8"[..], &[0x80; 200]].concat());
        assert!(matches!(text(CBOR, &growing, 1000), Err(Error::TooLarge)));
    }

    #[test]
    fn the_forms_of_older_versions_become_text() {
        let array =
            b"\x02\x40\x40\x02\x04\x02\x01\x02\x10\x05\x011\x02\x08\x02\x07\x02\x02\x05\x01\n";
        let tree = [b"\x02\x20\x02\x01\x02\x40\x80\x05\x01k", &array[..], b"\0"].concat();
        assert_eq!(text(TREE, &tree, 1000).unwrap(), r#"{"k":[null,true,7,"\n"]}"#);
        assert_eq!(text(TEXT_WITH_INDEX, b"\x05\x02[]\x02\x00\x00", 1000).unwrap(), "[]");
    }
}
