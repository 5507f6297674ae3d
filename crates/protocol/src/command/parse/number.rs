//! Parses numbers as strictly as Redis: no blanks, plus signs or leading zeros.

use crate::command::LongDouble;
use crate::command::reply::errors;
use cluster::database::Database;

/// Parses an integer: digits without leading zeros, optionally after a minus sign; `-0` is refused.
#[inline]
pub fn integer(text: &[u8]) -> Option<i64> {
    let (digits, negative) = match text {
        [b'-', digits @ ..] => (digits, true),
        digits => (digits, false),
    };
    let (&first, rest) = digits.split_first()?;
    if rest.is_empty() && first == b'0' && !negative {
        return Some(0);
    }
    if !matches!(first, b'1'..=b'9') {
        return None;
    }
    let mut value = i64::from(first - b'0');
    if negative {
        value = -value;
    }
    for &digit in rest {
        let digit = i64::from(digit.wrapping_sub(b'0'));
        if digit > 9 {
            return None;
        }
        value = value.checked_mul(10)?;
        value = if negative { value.checked_sub(digit)? } else { value.checked_add(digit)? };
    }
    Some(value)
}

/// Checks the number of a database, which must be 0.
///
/// # Errors
/// What Redis answers to anything else.
pub fn database(text: &[u8]) -> Result<(), &'static str> {
    let is_default = any_database(text)? == Database::SPREAD;
    is_default.then_some(()).ok_or(errors::NO_DATABASE)
}

/// Parses the number of a database.
///
/// # Errors
/// What Redis answers to anything else.
pub fn any_database(text: &[u8]) -> Result<Database, &'static str> {
    match integer(text).map(i32::try_from) {
        Some(Ok(number)) => {
            u8::try_from(number).ok().and_then(Database::new).ok_or(errors::NO_DATABASE)
        }
        Some(Err(_)) => {
            Err("ERR value is out of range, value must between -2147483648 and 2147483647")
        }
        None => Err(errors::NOT_AN_INTEGER),
    }
}

/// Parses an unsigned 64-bit integer.
pub fn unsigned(text: &[u8]) -> Option<u64> {
    if text.is_empty() || !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Longest text that is parsed as a floating-point number, as in Redis (`MAX_LONG_DOUBLE_CHARS`).
const FLOAT_BYTES_MAX: usize = 5 * 1024;

/// Parses a decimal or hexadecimal number with optional fraction and exponent, or an infinity. NaN
/// is refused, and so is a number that is too large or too close to zero for a double.
pub fn float(text: &[u8]) -> Option<f64> {
    let value = saturating_float(text)?;
    let is_out_of_range = (value.is_infinite() || value == 0.0) && has_nonzero_digit(text);
    (!is_out_of_range).then_some(value)
}

/// Whether a valid number has a digit other than zero before its exponent.
fn has_nonzero_digit(text: &[u8]) -> bool {
    let (radix, exponent) = if is_hexadecimal(text) { (16, 'p') } else { (10, 'e') };
    let letters = text.iter().map(|byte| char::from(byte.to_ascii_lowercase()));
    letters.take_while(|c| *c != exponent).any(|c| c != '0' && c.is_digit(radix))
}

fn is_hexadecimal(text: &[u8]) -> bool {
    matches!(text, [b'0', b'x' | b'X', ..] | [b'+' | b'-', b'0', b'x' | b'X', ..])
}

/// Like [`float`], but a number outside of the range of a double becomes an infinity or zero.
pub fn saturating_float(text: &[u8]) -> Option<f64> {
    if text.len() >= FLOAT_BYTES_MAX {
        return None;
    }
    if is_hexadecimal(text) {
        return LongDouble::parse(text).map(LongDouble::to_double);
    }
    let value: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    (!value.is_nan()).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::{float, integer, unsigned};

    #[test]
    fn integers_in_one_way_only() {
        for n in [0, 1, -1, 10, 907, i64::MAX, i64::MIN, i64::MAX - 1] {
            assert_eq!(integer(n.to_string().as_bytes()), Some(n));
        }
        let not = ["", "-", "+1", "01", "-0", "-01", "1 ", " 1", "1a", "1.0", "0x1", "1-"];
        for text in not {
            assert_eq!(integer(text.as_bytes()), None, "{text}");
        }
        for text in ["9223372036854775808", "-9223372036854775809", "99999999999999999999"] {
            assert_eq!(integer(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn cursors() {
        assert_eq!(unsigned(b"18446744073709551615"), Some(u64::MAX));
        assert_eq!(unsigned(b"007"), Some(7));
        for text in ["", "-1", "+1", "1x", "18446744073709551616"] {
            assert_eq!(unsigned(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn floats() {
        for (text, value) in [("1", 1.0), ("-1.5", -1.5), ("3e2", 300.0), (".5", 0.5), ("5.", 5.0)]
        {
            assert_eq!(float(text.as_bytes()), Some(value), "{text}");
        }
        assert_eq!(float(b"inf"), Some(f64::INFINITY));
        for text in ["", " 1", "1 ", "nan", "abc", "1.2.3", "1e400", "-1E400", "1e-400"] {
            assert_eq!(float(text.as_bytes()), None, "{text}");
        }
        assert_eq!(float(&[b'1'; 6000]), None);
    }
}
