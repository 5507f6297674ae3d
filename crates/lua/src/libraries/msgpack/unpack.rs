//! Reads values from MessagePack.

use crate::libraries::Answer;
use crate::limits::DEPTH_MAX;
use crate::stack::{Call, Pushed};

/// Takes a value from the front of `text` and pushes it. It is inside `depth` others.
pub(super) fn value(call: &Call<'_>, text: &mut &[u8], depth: usize) -> Answer<Pushed> {
    call.allocating_step()?;
    if depth > DEPTH_MAX {
        return Err("Bad data format in input.".into());
    }
    let [code] = take(text)?;
    Ok(match code {
        0x00..=0x7F => call.push_number(f64::from(code)),
        0xE0..=0xFF => call.push_number(f64::from(code as i8)),
        0x80..=0x8F => map(call, text, usize::from(code & 15), depth)?,
        0x90..=0x9F => array(call, text, usize::from(code & 15), depth)?,
        0xA0..=0xBF => string(call, text, usize::from(code & 31))?,
        0xC0 => call.push_nil(),
        0xC2 | 0xC3 => call.push_boolean(code == 0xC3),
        0xCA => call.push_number(f64::from(f32::from_be_bytes(take(text)?))),
        0xCB => call.push_number(f64::from_be_bytes(take(text)?)),
        0xCC => call.push_number(f64::from(u8::from_be_bytes(take(text)?))),
        0xCD => call.push_number(f64::from(u16::from_be_bytes(take(text)?))),
        0xCE => call.push_number(f64::from(u32::from_be_bytes(take(text)?))),
        0xCF => call.push_number(u64::from_be_bytes(take(text)?) as f64),
        0xD0 => call.push_number(f64::from(i8::from_be_bytes(take(text)?))),
        0xD1 => call.push_number(f64::from(i16::from_be_bytes(take(text)?))),
        0xD2 => call.push_number(f64::from(i32::from_be_bytes(take(text)?))),
        0xD3 => call.push_number(i64::from_be_bytes(take(text)?) as f64),
        0xD9 => {
            let length = u8::from_be_bytes(take(text)?);
            string(call, text, usize::from(length))?
        }
        0xDA | 0xDB => {
            let length = length(text, code == 0xDB)?;
            string(call, text, length)?
        }
        0xDC | 0xDD => {
            let count = length(text, code == 0xDD)?;
            array(call, text, count, depth)?
        }
        0xDE | 0xDF => {
            let count = length(text, code == 0xDF)?;
            map(call, text, count, depth)?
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

fn string(call: &Call<'_>, text: &mut &[u8], length: usize) -> Answer<Pushed> {
    let (string, rest) = text.split_at_checked(length).ok_or("Missing bytes in input.")?;
    *text = rest;
    Ok(call.push_string(string))
}

/// An array. Its table grows as values arrive, whatever `count` announces.
fn array(call: &Call<'_>, text: &mut &[u8], count: usize, depth: usize) -> Answer<Pushed> {
    call.push_table(|table| {
        // The input ends long before the index could overflow.
        for index in (1..).take(count) {
            table.set_element(index, value(call, text, depth + 1)?);
        }
        Ok(())
    })
}

fn map(call: &Call<'_>, text: &mut &[u8], count: usize, depth: usize) -> Answer<Pushed> {
    call.push_table(|table| {
        for _ in 0..count {
            let key = value(call, text, depth + 1)?;
            let is_key = call.is_key(&key);
            let value = value(call, text, depth + 1)?;
            if !is_key {
                return Err("Bad data format in input.".into());
            }
            table.set(key, value);
        }
        Ok(())
    })
}
