//! `struct`: values as the bytes that C programs use.

use std::rc::Rc;

use mlua::{Lua, MultiValue, Table, Value};

use super::{Answer, Args, function};
use crate::limits::VALUES_MAX;
use crate::state::State;

/// Longest integer, in bytes.
const INTEGER_BYTES_MAX: usize = 32;
/// Alignment that `!` sets.
const NATIVE_ALIGN: usize = 8;

/// The functions of the library.
pub(crate) fn library(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    type Work = fn(&Lua, &State, &Args) -> Answer;
    for (name, work) in [("pack", pack as Work), ("unpack", unpack), ("size", size)] {
        let shared = Rc::clone(state);
        let work = function(lua, state, name, move |lua, args| work(lua, &shared, &args))?;
        library.raw_set(name, work)?;
    }
    Ok(library)
}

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
    state: &'a State,
    args: &'a Args,
    rest: &'a [u8],
    big_endian: bool,
    align: usize,
}

impl<'a> Format<'a> {
    fn new(state: &'a State, args: &'a Args, text: &'a [u8]) -> Self {
        Self { state, args, rest: text, big_endian: false, align: 1 }
    }

    /// A number in the format, or `default`.
    fn number(&mut self, default: usize) -> Answer<usize> {
        let count = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at(count);
        self.rest = rest;
        if digits.is_empty() {
            return Ok(default);
        }
        let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse::<i32>().ok());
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
            self.state.step()?;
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
                return Err(self.args.bad(0, &what));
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

fn pack(lua: &Lua, state: &State, args: &Args) -> Answer {
    let format = args.string(lua, 0)?;
    let format = format.as_bytes();
    let mut format = Format::new(state, args, &format);
    let mut out = Vec::new();
    let mut index = 1;
    while let Some((item, padding)) = format.next(out.len())? {
        // One item can be a long string.
        state.check()?;
        out.resize(out.len() + padding, 0);
        let start = out.len();
        match item {
            Item::Integer { bytes, .. } => {
                let number = args.number(lua, index)?;
                let number = if number < 0.0 { number as i64 as u64 } else { number as u64 };
                out.extend((0..bytes).map(|at| *number.to_le_bytes().get(at).unwrap_or(&0)));
            }
            Item::Float => {
                out.extend_from_slice(&(args.number(lua, index)? as f32).to_le_bytes());
            }
            Item::Double => out.extend_from_slice(&args.number(lua, index)?.to_le_bytes()),
            Item::Text | Item::Chars(_) => chars(lua, &format, index, item, &mut out)?,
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
    check_length(state, out.len())?;
    Ok(MultiValue::from_iter([Value::String(lua.create_string(out)?)]))
}

fn check_length(state: &State, bytes: usize) -> Answer<()> {
    if bytes > state.text_bytes_max() { Err("the result is too long".into()) } else { Ok(()) }
}

/// Appends the string at `index` as `item` says.
fn chars(
    lua: &Lua,
    format: &Format<'_>,
    index: usize,
    item: Item,
    out: &mut Vec<u8>,
) -> Answer<()> {
    let Format { state, args, .. } = format;
    let text = args.string(lua, index)?;
    let text = text.as_bytes();
    let length = match item {
        Item::Chars(length) if length > 0 => length,
        _ => text.len(),
    };
    let text = text.get(..length).ok_or_else(|| args.bad(index, "string too short"))?;
    check_length(state, out.len() + length)?;
    out.extend_from_slice(text);
    if item == Item::Text {
        out.push(0);
    }
    Ok(())
}

fn unpack(lua: &Lua, state: &State, args: &Args) -> Answer {
    let format = args.string(lua, 0)?;
    let format = format.as_bytes();
    let data = args.string(lua, 1)?;
    let data = data.as_bytes();
    let position = args.integer_or(lua, 2, 1)?;
    if position < 1 {
        return Err(args.bad(2, "offset must be 1 or greater"));
    }
    let mut at = position as usize - 1;
    let mut format = Format::new(state, args, &format);
    let mut values = MultiValue::new();
    while let Some((item, padding)) = format.next(at)? {
        at = at.saturating_add(padding);
        let rest = data.get(at..).unwrap_or_default();
        let length = match item {
            Item::Text => {
                let end = rest.iter().position(|byte| *byte == 0);
                end.ok_or("unfinished string in data")?
            }
            Item::Chars(0) => match values.pop_back() {
                Some(Value::Integer(length)) if length >= 0 => length as usize,
                Some(Value::Number(length)) if length >= 0.0 => length as usize,
                _ => return Err("format 'c0' needs a previous size".into()),
            },
            other => other.bytes().unwrap_or(0),
        };
        let bytes = rest.get(..length).ok_or_else(|| args.bad(1, "data string too short"))?;
        at += length + usize::from(item == Item::Text);
        if let Some(value) = value(lua, &format, item, bytes)? {
            if values.len() >= VALUES_MAX {
                return Err("stack overflow (too many results)".into());
            }
            state.allocating_step(lua)?;
            values.push_back(value);
        }
    }
    values.push_back(Value::Number(at as f64 + 1.0));
    Ok(values)
}

/// What `bytes` hold.
fn value(lua: &Lua, format: &Format<'_>, item: Item, bytes: &[u8]) -> Answer<Option<Value>> {
    let mut low = [0; 8];
    if item.aligned() {
        let mut ordered = bytes.to_vec();
        format.order(&mut ordered);
        let length = ordered.len().min(8);
        low[..length].copy_from_slice(&ordered[..length]);
    }
    Ok(Some(match item {
        Item::Integer { bytes, signed } => {
            let shift = 64 - 8 * bytes.clamp(1, 8);
            let number = u64::from_le_bytes(low);
            let extended = (number << shift) as i64 >> shift;
            Value::Number(if signed { extended as f64 } else { number as f64 })
        }
        Item::Float => {
            let [a, b, c, d, ..] = low;
            Value::Number(f64::from(f32::from_le_bytes([a, b, c, d])))
        }
        Item::Double => Value::Number(f64::from_le_bytes(low)),
        Item::Text | Item::Chars(_) => Value::String(lua.create_string(bytes)?),
        Item::Padding => return Ok(None),
    }))
}

fn size(lua: &Lua, state: &State, args: &Args) -> Answer {
    let text = args.string(lua, 0)?;
    let text = text.as_bytes();
    let mut format = Format::new(state, args, &text);
    let mut bytes = 0usize;
    while let Some((item, padding)) = format.next(bytes)? {
        let length = item.bytes().ok_or_else(|| {
            let option = if item == Item::Text { "s" } else { "c0" };
            args.bad(0, &format!("option '{option}' has no fixed size"))
        })?;
        bytes = bytes.saturating_add(padding + length);
    }
    Ok(MultiValue::from_iter([Value::Number(bytes as f64)]))
}
