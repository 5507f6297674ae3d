//! `bit`: operations on 32 bits, whose results have a sign.

use super::Answer;
use crate::stack::{Call, Native, Outcome, Value};

pub(crate) static FUNCTIONS: [Native; 12] = [
    Native(c"tobit", |call| signed(call, bits(call, 0)?)),
    Native(c"bnot", |call| signed(call, !bits(call, 0)?)),
    Native(c"bswap", |call| signed(call, bits(call, 0)?.swap_bytes())),
    Native(c"band", |call| combine(call, |a, b| a & b)),
    Native(c"bor", |call| combine(call, |a, b| a | b)),
    Native(c"bxor", |call| combine(call, |a, b| a ^ b)),
    Native(c"lshift", |call| shift(call, u32::wrapping_shl)),
    Native(c"rshift", |call| shift(call, u32::wrapping_shr)),
    Native(c"arshift", |call| shift(call, |a, by| (a as i32).wrapping_shr(by) as u32)),
    Native(c"rol", |call| shift(call, u32::rotate_left)),
    Native(c"ror", |call| shift(call, u32::rotate_right)),
    Native(c"tohex", to_hex),
];

/// The 32 bits that Lua's `bit` takes from an argument: it adds 2^52 + 2^51 and keeps the low bits
/// of the sum's mantissa. That rounds fractions to even, and from 2^51 on it is not the number
/// modulo 2^32. Hash functions in scripts depend on both.
fn bits(call: &Call<'_>, index: usize) -> Answer<u32> {
    Ok((call.number(index)? + (3_u64 << 51) as f64).to_bits() as u32)
}

fn signed(call: &Call<'_>, bits: u32) -> Answer<Outcome> {
    Ok(call.push_number(f64::from(bits as i32)).into())
}

fn combine(call: &Call<'_>, operation: impl Fn(u32, u32) -> u32) -> Answer<Outcome> {
    let mut result = bits(call, 0)?;
    for index in 1..call.len() {
        result = operation(result, bits(call, index)?);
    }
    signed(call, result)
}

/// Only the low five bits of the distance count.
fn shift(call: &Call<'_>, operation: impl Fn(u32, u32) -> u32) -> Answer<Outcome> {
    signed(call, operation(bits(call, 0)?, bits(call, 1)?))
}

/// The last digits of a number. A negative count selects capitals.
fn to_hex(call: &Call<'_>) -> Answer<Outcome> {
    let value = bits(call, 0)?;
    let count = if matches!(call.value(1), Value::Nil) { 8 } else { bits(call, 1)? as i32 };
    let alphabet = if count < 0 { b"0123456789ABCDEF" } else { b"0123456789abcdef" };
    let digits: [u8; 8] = std::array::from_fn(|i| alphabet[(value >> (28 - 4 * i)) as usize & 15]);
    Ok(call.push_string(&digits[8 - count.unsigned_abs().min(8) as usize..]).into())
}
