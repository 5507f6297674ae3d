//! Reads values from MessagePack.

use mlua::{Lua, Table, Value};

use crate::libraries::Answer;
use crate::limits::DEPTH_MAX;
use crate::state::State;

/// Takes a value from the front of `text`. It is inside `depth` others.
pub(super) fn value(lua: &Lua, state: &State, text: &mut &[u8], depth: usize) -> Answer<Value> {
    state.allocating_step(lua)?;
    if depth > DEPTH_MAX {
        return Err("Bad data format in input.".into());
    }
    let [code] = take(text)?;
    Ok(match code {
        0x00..=0x7F => Value::Integer(i64::from(code)),
        0xE0..=0xFF => Value::Integer(i64::from(code as i8)),
        0x80..=0x8F => map(lua, state, text, usize::from(code & 15), depth)?,
        0x90..=0x9F => array(lua, state, text, usize::from(code & 15), depth)?,
        0xA0..=0xBF => string(lua, text, usize::from(code & 31))?,
        0xC0 => Value::Nil,
        0xC2 | 0xC3 => Value::Boolean(code == 0xC3),
        0xCA => Value::Number(f64::from(f32::from_be_bytes(take(text)?))),
        0xCB => Value::Number(f64::from_be_bytes(take(text)?)),
        0xCC => Value::Integer(i64::from(u8::from_be_bytes(take(text)?))),
        0xCD => Value::Integer(i64::from(u16::from_be_bytes(take(text)?))),
        0xCE => Value::Integer(i64::from(u32::from_be_bytes(take(text)?))),
        0xCF => Value::Number(u64::from_be_bytes(take(text)?) as f64),
        0xD0 => Value::Integer(i64::from(i8::from_be_bytes(take(text)?))),
        0xD1 => Value::Integer(i64::from(i16::from_be_bytes(take(text)?))),
        0xD2 => Value::Integer(i64::from(i32::from_be_bytes(take(text)?))),
        0xD3 => Value::Integer(i64::from_be_bytes(take(text)?)),
        0xD9 => {
            let length = u8::from_be_bytes(take(text)?);
            string(lua, text, usize::from(length))?
        }
        0xDA | 0xDB => {
            let length = length(text, code == 0xDB)?;
            string(lua, text, length)?
        }
        0xDC | 0xDD => {
            let count = length(text, code == 0xDD)?;
            array(lua, state, text, count, depth)?
        }
        0xDE | 0xDF => {
            let count = length(text, code == 0xDF)?;
            map(lua, state, text, count, depth)?
        }
        0xC1 | 0xC4..=0xC9 | 0xD4..=0xD8 => return Err("Bad data format in input.".into()),
    })
}

fn take<const N: usize>(text: &mut &[u8]) -> Answer<[u8; N]> {
    let (bytes, rest) = text.split_first_chunk().ok_or("Missing bytes in input.")?;
    *text = rest;
    Ok(*bytes)
}

/// A length of two bytes, or of four.
fn length(text: &mut &[u8], long: bool) -> Answer<usize> {
    Ok(if long {
        u32::from_be_bytes(take(text)?) as usize
    } else {
        usize::from(u16::from_be_bytes(take(text)?))
    })
}

fn string(lua: &Lua, text: &mut &[u8], length: usize) -> Answer<Value> {
    let (string, rest) = text.split_at_checked(length).ok_or("Missing bytes in input.")?;
    *text = rest;
    Ok(Value::String(lua.create_string(string)?))
}

/// An array. Its table grows as values arrive, whatever `count` announces.
fn array(lua: &Lua, state: &State, text: &mut &[u8], count: usize, depth: usize) -> Answer<Value> {
    let table: Table = lua.create_table()?;
    for index in 1..=count {
        table.raw_set(index, value(lua, state, text, depth + 1)?)?;
    }
    Ok(Value::Table(table))
}

fn map(lua: &Lua, state: &State, text: &mut &[u8], count: usize, depth: usize) -> Answer<Value> {
    let table: Table = lua.create_table()?;
    for _ in 0..count {
        let key = value(lua, state, text, depth + 1)?;
        let value = value(lua, state, text, depth + 1)?;
        if key.is_nil() || matches!(key, Value::Number(number) if number.is_nan()) {
            return Err("Bad data format in input.".into());
        }
        table.raw_set(key, value)?;
    }
    Ok(Value::Table(table))
}
