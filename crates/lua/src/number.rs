//! How numbers are written: as Lua and cjson do, and as arguments of commands.

use std::fmt::{self, Write};
use std::ops::Deref;

/// Significant digits of a number that Lua 5.1 turns into a string.
const LUA_PRECISION: usize = 14;

/// Enough for a sign, 17 digits, a point, and an exponent or leading zeros.
pub(crate) const TEXT_BYTES_MAX: usize = 30;

const POWERS_OF_TEN: [u64; 20] = {
    let (mut powers, mut i) = ([1; 20], 1);
    while i < powers.len() {
        powers[i] = 10 * powers[i - 1];
        i += 1;
    }
    powers
};

/// A number as text.
#[derive(Default)]
pub(crate) struct Text {
    bytes: [u8; TEXT_BYTES_MAX],
    len: usize,
}

impl Text {
    fn push(&mut self, part: &[u8]) {
        self.bytes[self.len..self.len + part.len()].copy_from_slice(part);
        self.len += part.len();
    }

    /// Appends the digits of `value`, with leading zeros up to `width`.
    #[inline]
    fn push_digits(&mut self, mut value: u64, width: usize) {
        let count = width.max(digit_count(value));
        for digit in self.bytes[self.len..self.len + count].iter_mut().rev() {
            *digit = b'0' + (value % 10) as u8;
            value /= 10;
        }
        self.len += count;
    }

    /// Appends `digits` with a point before the last `places` of them.
    fn push_fraction(&mut self, digits: u64, places: usize) {
        let (whole, fraction) = match POWERS_OF_TEN.get(places) {
            Some(scale) => (digits / scale, digits % scale),
            None => (0, digits),
        };
        self.push_digits(whole, 1);
        if places > 0 {
            self.push(b".");
            self.push_digits(fraction, places);
        }
    }

    #[inline]
    fn with_sign(is_negative: bool) -> Text {
        let mut text = Text::default();
        if is_negative {
            text.push(b"-");
        }
        text
    }
}

impl Deref for Text {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

impl Write for Text {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        self.push(part.as_bytes());
        Ok(())
    }
}

fn digit_count(value: u64) -> usize {
    value.checked_ilog10().map_or(1, |log| log as usize + 1)
}

#[inline]
pub(crate) fn integer(value: i64) -> Text {
    let mut text = Text::with_sign(value < 0);
    text.push_digits(value.unsigned_abs(), 1);
    text
}

/// `value` as `tostring` writes it.
#[inline]
pub(crate) fn text(value: f64) -> Text {
    general(value, LUA_PRECISION)
}

/// `value` as C's `%.{precision}g` writes it, for a precision of 1 to 14.
#[inline]
pub(crate) fn general(value: f64, precision: usize) -> Text {
    let whole = value as i64;
    // An integer that has no more digits than the precision is written as it is.
    if whole as f64 == value && whole != 0 && whole.unsigned_abs() < POWERS_OF_TEN[precision] {
        return integer(whole);
    }
    if !value.is_finite() {
        return special(value);
    }
    let decimal = Decimal::rounded(value, precision);
    if (-4..precision as i32).contains(&decimal.exponent()) {
        decimal.plain()
    } else {
        decimal.scientific(2)
    }
}

/// `value` as an argument of a command: integers in full, others with the fewest digits that read
/// as the same number.
pub(crate) fn argument(value: f64) -> Text {
    let whole = value as i64;
    if whole as f64 == value && whole.unsigned_abs() < 1 << 62 {
        return integer(whole);
    }
    if !value.is_finite() {
        return special(value);
    }
    let decimal = Decimal::parse(format_args!("{value:e}"));
    if decimal.scale < 0 && (decimal.scale > -7 || decimal.exponent().abs() < 4) {
        decimal.plain()
    } else {
        decimal.scientific(1)
    }
}

fn special(value: f64) -> Text {
    let mut text = Text::with_sign(value < 0.0);
    text.push(if value.is_nan() { b"nan" } else { b"inf" });
    text
}

/// The number `digits` × 10^`scale`, where `digits` does not end with a zero.
struct Decimal {
    is_negative: bool,
    digits: u64,
    scale: i32,
}

impl Decimal {
    fn new(is_negative: bool, mut digits: u64, mut scale: i32) -> Decimal {
        for (power, zeros) in [(100_000_000, 8), (10_000, 4), (100, 2), (10, 1)] {
            if digits.is_multiple_of(power) {
                (digits, scale) = (digits / power, scale + zeros);
            }
        }
        Decimal { is_negative, digits, scale: if digits == 0 { 0 } else { scale } }
    }

    /// A finite value rounded to so many digits, with ties to even.
    fn rounded(value: f64, precision: usize) -> Decimal {
        let size = value.abs();
        if !(0.001..POWERS_OF_TEN[precision] as f64).contains(&size) {
            return Decimal::parse(format_args!("{value:.*e}", precision - 1));
        }
        // The size is `mantissa / 2^shift`. In this range, the products fit in 128 bits.
        let mantissa = u128::from(size.to_bits() & ((1 << 52) - 1) | 1 << 52);
        let shift = 1075 - (size.to_bits() >> 52);
        let places = precision + 3 - digit_count(((mantissa * 1000) >> shift) as u64);
        let scaled = mantissa * u128::from(POWERS_OF_TEN[places]);
        let is_odd = (scaled >> shift) & 1;
        let digits = (scaled + (1 << (shift - 1)) - 1 + is_odd) >> shift;
        Decimal::new(value < 0.0, digits as u64, -(places as i32))
    }

    /// Reads what `{:e}` writes.
    fn parse(formatted: fmt::Arguments<'_>) -> Decimal {
        let mut text = Text::default();
        // Writing to a `Text` cannot fail.
        let _ = text.write_fmt(formatted);
        let end = text.iter().rposition(|byte| *byte == b'e').unwrap_or(0);
        let read = |part: &[u8]| {
            let digits = part.iter().filter(|byte| byte.is_ascii_digit());
            digits.fold(0, |sum, digit| 10 * sum + u64::from(digit - b'0'))
        };
        let (digits, exponent) = (read(&text[..end]), read(&text[end..]) as i32);
        let exponent = if text[end + 1] == b'-' { -exponent } else { exponent };
        Decimal::new(text[0] == b'-', digits, exponent + 1 - digit_count(digits) as i32)
    }

    /// The power of ten of the first digit.
    fn exponent(&self) -> i32 {
        self.scale + digit_count(self.digits) as i32 - 1
    }

    /// `12.5`, `0.001`, `1200`.
    fn plain(&self) -> Text {
        let mut text = Text::with_sign(self.is_negative);
        match usize::try_from(self.scale) {
            Ok(zeros) => text.push_digits(self.digits * POWERS_OF_TEN[zeros], 1),
            Err(_) => text.push_fraction(self.digits, self.scale.unsigned_abs() as usize),
        }
        text
    }

    /// `1.25e+20`, with at least `width` digits of exponent.
    fn scientific(&self, width: usize) -> Text {
        let mut text = Text::with_sign(self.is_negative);
        text.push_fraction(self.digits, digit_count(self.digits) - 1);
        text.push(if self.exponent() < 0 { b"e-" } else { b"e+" });
        text.push_digits(self.exponent().unsigned_abs().into(), width);
        text
    }
}

#[cfg(test)]
mod tests {
    use super::{Decimal, Text, argument, general};

    fn written(text: Text) -> String {
        String::from_utf8(text.to_vec()).unwrap()
    }

    #[test]
    fn rounding_equals_that_of_the_standard_library() {
        let mut bits = 1_u64;
        for round in 0..200_000 {
            bits = bits.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(1);
            let value = match round % 3 {
                0 => (bits >> 11) as f64 / 10_f64.powi(round % 23),
                // These include ties.
                1 => (bits >> 50) as f64 / 64.0,
                _ => f64::from_bits(bits >> 2),
            };
            let precision = 1 + (bits >> 20) as usize % 14;
            let expected = format!("{value:.*e}", precision - 1);
            let read = |text: Text| written(text).parse::<f64>();
            assert_eq!(read(Decimal::rounded(value, precision).scientific(1)), expected.parse());
            assert_eq!(read(general(value, precision)), expected.parse(), "{value}");
            assert_eq!(read(argument(-value)), Ok(-value));
        }
    }

    #[test]
    fn general_is_that_of_c() {
        let cases = [
            (0.0, "0"),
            (-0.0, "-0"),
            (-1200.0, "-1200"),
            (0.1, "0.1"),
            (1.0 / 3.0, "0.33333333333333"),
            (1e14, "1e+14"),
            (123456789012345678.0, "1.2345678901235e+17"),
            (99999999999999.0, "99999999999999"),
            (0.0001, "0.0001"),
            (0.00001, "1e-05"),
            (1e-7, "1e-07"),
            (-123456.789, "-123456.789"),
            (99999999999999.5, "1e+14"),
            (100.0 * 1.1, "110"),
            (1e100, "1e+100"),
            (f64::INFINITY, "inf"),
        ];
        for (value, text) in cases {
            assert_eq!(written(general(value, 14)), text);
        }
    }

    #[test]
    fn arguments_are_exact() {
        let cases = [
            (3.0, "3"),
            (-1e15, "-1000000000000000"),
            (1e17, "100000000000000000"),
            (1e20, "1e+20"),
            (0.1, "0.1"),
            (0.1 + 0.2, "0.30000000000000004"),
            (1e-7, "1e-7"),
            (1234.5, "1234.5"),
            (f64::MIN_POSITIVE, "2.2250738585072014e-308"),
        ];
        for (value, text) in cases {
            assert_eq!(written(argument(value)), text);
        }
    }
}
