//! Writes floating-point numbers as Redis does.

use std::fmt::Write;

/// Passes the text of [`double_text`](super::reply::double_text) to `act`. Common numbers need no
/// allocation.
#[inline]
pub fn with_double_text<T>(value: f64, act: impl FnOnce(&str) -> T) -> T {
    // Up to here Redis writes all digits of a whole number. Clients parse such scores as integers.
    const WHOLE_MAX: f64 = (1u64 << 62) as f64;
    if (1.0..=WHOLE_MAX).contains(&value.abs()) && value as i64 as f64 == value {
        return act(itoa::Buffer::new().format(value as i64));
    }
    if value == 0.0 {
        return act(if value.is_sign_negative() { "-0" } else { "0" });
    }
    match plain_fraction(value, &mut zmij::Buffer::new()) {
        Some(text) => act(text),
        None => act(&general(value)),
    }
}

/// The text of a number with a fraction, if it certainly has no exponent.
fn plain_fraction(value: f64, buffer: &mut zmij::Buffer) -> Option<&str> {
    let text = (0.001..1e15).contains(&value.abs()).then(|| buffer.format_finite(value))?;
    let decimals = text.bytes().rev().take_while(u8::is_ascii_digit).count();
    // Libraries disagree about a number that is exactly between the two shortest texts.
    let is_between = text.len() > 16 && (value * (2u64 << decimals) as f64).fract() == 0.0;
    ((decimals < 7 || value.abs() < 1e4) && !is_between).then_some(text)
}

/// The shortest text of any number, plain for moderate exponents.
fn general(value: f64) -> String {
    if value.is_nan() {
        return "nan".into();
    }
    if value.is_infinite() {
        return if value > 0.0 { "inf".into() } else { "-inf".into() };
    }
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let count = digits.bytes().filter(u8::is_ascii_digit).count() as i32;
    // The value is its digits as an integer times ten to this power.
    let power = exponent - count + 1;
    let plain =
        if power >= 0 { exponent.abs() < count + 7 } else { power > -7 || exponent.abs() < 4 };
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = if plain { write!(text, "{value}") } else { write!(text, "{digits}e{exponent:+}") };
    text
}

/// The same as `format!("{value:.DECIMALS$}")`, but several times faster for small numbers.
pub fn fixed_text<const DECIMALS: usize>(value: f64) -> String {
    const { assert!(DECIMALS > 0 && DECIMALS < 20) };
    let Some(units) = in_units(value.abs(), 10u64.pow(DECIMALS as u32)) else {
        return format!("{value:.DECIMALS$}");
    };
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(units);
    let (whole, fraction) = digits.split_at(digits.len().saturating_sub(DECIMALS));
    let mut text = String::with_capacity(24);
    text.push_str(if value.is_sign_negative() { "-" } else { "" });
    text.push_str(if whole.is_empty() { "0" } else { whole });
    text.push('.');
    text.extend(std::iter::repeat_n('0', DECIMALS - fraction.len()));
    text.push_str(fraction);
    text
}

/// A positive number times `scale`, computed exactly and rounded half to even. `None` if the number
/// is very small or very large.
fn in_units(value: f64, scale: u64) -> Option<u64> {
    const FRACTION_BITS: u64 = f64::MANTISSA_DIGITS as u64 - 1;
    const EXPONENT_OF_ONE: u64 = 1023;
    let bits = value.to_bits();
    let shift = (EXPONENT_OF_ONE + FRACTION_BITS).checked_sub(bits >> FRACTION_BITS);
    let shift = shift.filter(|shift| (1..120).contains(shift))?;
    let mantissa = bits & ((1 << FRACTION_BITS) - 1) | 1 << FRACTION_BITS;
    let exact = u128::from(mantissa) * u128::from(scale);
    let below_half = (1 << (shift - 1)) - 1;
    u64::try_from((exact + below_half + (exact >> shift & 1)) >> shift).ok()
}

#[cfg(test)]
mod tests {
    use super::{fixed_text, general, with_double_text};
    use proptest::prelude::*;

    /// Short decimals, fractions with few bits, and anything else.
    fn numbers() -> impl Strategy<Value = f64> {
        let whole = || (any::<i64>(), 10..63u32).prop_map(|(number, shift)| number >> shift);
        prop_oneof![
            (whole(), 0..20).prop_map(|(number, power)| number as f64 / 10f64.powi(power)),
            (whole(), 0..70).prop_map(|(number, power)| number as f64 / 2f64.powi(power)),
            any::<u64>().prop_map(f64::from_bits),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]

        #[test]
        fn fast_paths_agree_with_the_general_ones(value in numbers()) {
            if value.fract() != 0.0 || value == 0.0 {
                prop_assert_eq!(with_double_text(value, str::to_owned), general(value));
            }
            prop_assert_eq!(fixed_text::<4>(value), format!("{value:.4}"));
            prop_assert_eq!(fixed_text::<17>(value), format!("{value:.17}"));
        }
    }
}
