//! `struct`: values as the bytes that C programs use.

use super::Answer;
use crate::limits::VALUES_MAX;
use crate::stack::{Call, Native, Outcome};

/// Longest integer, in bytes.
const INTEGER_BYTES_MAX: usize = 32;
/// Alignment that `!` sets.
const NATIVE_ALIGN: usize = 8;

pub(crate) static FUNCTIONS: [Native; 3] = [
    Native(c"pack", |call| Ok(call.push_written(|out| pack(call, out))?.into())),
    Native(c"unpack", unpack),
    Native(c"size", size),
];

/// What a letter of a format stands for.
#[derive(Clone, Copy, PartialEq)]
enum Item {
    Integer {
        bytes: usize,
        signed: bool,
    },
    Float,
    Double,
    /// Text that ends with a zero byte.
    Text,
    /// So many bytes. 0: all of a string, or as many as the number before says.
    Chars(usize),
    Padding,
}

impl Item {
    /// Bytes of the item; `None` if they depend on the value.
    fn bytes(self) -> Option<usize> {
        match self {
            Self::Integer { bytes, .. } => Some(bytes),
            Self::Float => Some(4),
            Self::Double => Some(8),
            Self::Text | Self::Chars(0) => None,
            Self::Chars(bytes) => Some(bytes),
            Self::Padding => Some(1),
        }
    }

    /// Whether the item is aligned.
    fn aligned(self) -> bool {
        matches!(self, Self::Integer { .. } | Self::Float | Self::Double)
    }
}

/// Reads a format letter by letter.
struct Format<'a> {
    call: &'a Call<'a>,
    rest: &'a [u8],
    big_endian: bool,
    align: usize,
}

impl<'a> Format<'a> {
    /// The format in the first argument.
    fn new(call: &'a Call<'a>) -> Answer<Self> {
        Ok(Self { call, rest: call.string(0)?, big_endian: false, align: 1 })
    }

    /// A number in the format, or `default`.
    fn number(&mut self, default: usize) -> Answer<usize> {
        let count = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at(count);
        self.rest = rest;
        if digits.is_empty() {
            return Ok(default);
        }
        let append = |sum: i32, digit: &u8| sum.checked_mul(10)?.checked_add((digit - b'0').into());
        let number = digits.iter().try_fold(0, append);
        Ok(number.ok_or("integral size overflow")? as usize)
    }

    fn integer(&mut self, default: usize, signed: bool) -> Answer<Item> {
        let bytes = self.number(default)?;
        if bytes > INTEGER_BYTES_MAX {
            let text = format!("integral size {bytes} is larger than limit of {INTEGER_BYTES_MAX}");
            return Err(text.into());
        }
        Ok(Item::Integer { bytes, signed })
    }

    /// The next item, with the padding that aligns it at `at`.
    fn next(&mut self, at: usize) -> Answer<Option<(Item, usize)>> {
        while let Some((letter, rest)) = self.rest.split_first() {
            self.call.allocating_step()?;
            self.rest = rest;
            let item = match letter {
                b'b' | b'B' => Item::Integer { bytes: 1, signed: *letter == b'b' },
                b'h' | b'H' => Item::Integer { bytes: 2, signed: *letter == b'h' },
                b'l' | b'L' => Item::Integer { bytes: 8, signed: *letter == b'l' },
                b'T' => Item::Integer { bytes: 8, signed: false },
                b'i' | b'I' => self.integer(4, *letter == b'i')?,
                b'f' => Item::Float,
                b'd' => Item::Double,
                b's' => Item::Text,
                b'c' => Item::Chars(self.number(1)?),
                b'x' => Item::Padding,
                _ => {
                    self.control(*letter)?;
                    continue;
                }
            };
            let align = if item.aligned() { item.bytes().unwrap_or(1).min(self.align) } else { 1 };
            let padding = if align > 1 { at.next_multiple_of(align) - at } else { 0 };
            return Ok(Some((item, padding)));
        }
        Ok(None)
    }

    /// A letter that changes how later items are written.
    fn control(&mut self, letter: u8) -> Answer<()> {
        match letter {
            b' ' => {}
            b'<' => self.big_endian = false,
            b'>' => self.big_endian = true,
            b'!' => {
                self.align = self.number(NATIVE_ALIGN)?;
                if !self.align.is_power_of_two() {
                    return Err("alignment is not a power of 2".into());
                }
            }
            other => {
                let what = format!("invalid format option '{}'", char::from(other));
                return Err(self.call.bad(0, &what));
            }
        }
        Ok(())
    }

    /// Turns bytes between the lowest first and the order of the format.
    fn order(&self, bytes: &mut [u8]) {
        if self.big_endian {
            bytes.reverse();
        }
    }
}

fn pack(call: &Call<'_>, out: &mut Vec<u8>) -> Answer<()> {
    let mut format = Format::new(call)?;
    let mut index = 1;
    while let Some((item, padding)) = format.next(out.len())? {
        out.resize(out.len() + padding, 0);
        let start = out.len();
        match item {
            Item::Integer { bytes, .. } => {
                let number = call.number(index)?;
                let number = if number < 0.0 { number as i64 as u64 } else { number as u64 };
                out.extend_from_slice(&number.to_le_bytes());
                out.resize(start + bytes, 0);
            }
            Item::Float => out.extend_from_slice(&(call.number(index)? as f32).to_le_bytes()),
            Item::Double => out.extend_from_slice(&call.number(index)?.to_le_bytes()),
            Item::Text | Item::Chars(_) => chars(call, index, item, out)?,
            Item::Padding => {
                out.push(0);
                continue;
            }
        }
        if item.aligned() {
            format.order(&mut out[start..]);
        }
        index += 1;
    }
    check_length(call, out.len())
}

fn check_length(call: &Call<'_>, bytes: usize) -> Answer<()> {
    if bytes > call.state.text_bytes_max() { Err("the result is too long".into()) } else { Ok(()) }
}

/// Appends the string at `index` as `item` says.
fn chars(call: &Call<'_>, index: usize, item: Item, out: &mut Vec<u8>) -> Answer<()> {
    // The string can be long.
    call.state.check()?;
    let text = call.string(index)?;
    let length = match item {
        Item::Chars(length) if length > 0 => length,
        _ => text.len(),
    };
    let text = text.get(..length).ok_or_else(|| call.bad(index, "string too short"))?;
    check_length(call, out.len() + length)?;
    out.extend_from_slice(text);
    if item == Item::Text {
        out.push(0);
    }
    Ok(())
}

fn unpack(call: &Call<'_>) -> Answer<Outcome> {
    let (mut format, data) = (Format::new(call)?, call.string(1)?);
    let position = call.integer_or(2, 1)?;
    if position < 1 {
        return Err(call.bad(2, "offset must be 1 or greater"));
    }
    let (mut at, mut count) = (position as usize - 1, 0);
    // The last number is pushed only when it is clear that it is not the length of a `c0`.
    let mut last: Option<f64> = None;
    let push = |number: Option<f64>| number.map(|number| call.push_number(number));
    while let Some((item, padding)) = format.next(at)? {
        at = at.saturating_add(padding);
        let rest = data.get(at..).unwrap_or_default();
        let length = match item {
            Item::Text => memchr::memchr(0, rest).ok_or("unfinished string in data")?,
            Item::Chars(0) => {
                let length = last.take().filter(|length| *length >= 0.0);
                length.ok_or("format 'c0' needs a previous size")? as usize
            }
            other => other.bytes().unwrap_or(0),
        };
        let bytes = rest.get(..length).ok_or_else(|| call.bad(1, "data string too short"))?;
        at += length + usize::from(item == Item::Text);
        count += usize::from(!matches!(item, Item::Padding | Item::Chars(0)));
        if count > VALUES_MAX {
            return Err("stack overflow (too many results)".into());
        }
        if item.aligned() {
            push(last.replace(number(&format, item, bytes)));
        } else if item != Item::Padding {
            push(last.take());
            call.push_string(bytes);
            call.check_memory();
        }
    }
    push(last);
    Ok(call.push_number(at as f64 + 1.0).into())
}

/// The number that `bytes` hold. Only the lowest eight count.
fn number(format: &Format<'_>, item: Item, bytes: &[u8]) -> f64 {
    let append = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
    let bits = match format.big_endian {
        true => bytes.iter().fold(0, append),
        false => bytes.iter().rfold(0, append),
    };
    match item {
        Item::Integer { bytes, signed: true } => {
            let shift = 64 - 8 * bytes.clamp(1, 8);
            ((bits << shift) as i64 >> shift) as f64
        }
        Item::Float => f64::from(f32::from_bits(bits as u32)),
        Item::Double => f64::from_bits(bits),
        _ => bits as f64,
    }
}

fn size(call: &Call<'_>) -> Answer<Outcome> {
    let mut format = Format::new(call)?;
    let mut bytes = 0usize;
    while let Some((item, padding)) = format.next(bytes)? {
        let length = item.bytes().ok_or_else(|| {
            let option = if item == Item::Text { "s" } else { "c0" };
            call.bad(0, &format!("option '{option}' has no fixed size"))
        })?;
        bytes = bytes.saturating_add(padding + length);
    }
    Ok(call.push_number(bytes as f64).into())
}
