//! How numbers are written: as Lua and cjson do, and as arguments of commands.

use std::io::Write;

/// Appends `value` as C's `%.{precision}g` writes it.
pub(crate) fn general(value: f64, precision: usize, out: &mut Vec<u8>) {
    if !value.is_finite() {
        return special(value, out);
    }
    let precision = precision.max(1);
    // An integer that has no more digits than the precision is written as it is.
    let is_short = value.abs() < 10_u64.pow(precision.min(15) as u32) as f64;
    if is_short && value != 0.0 && (value as i64) as f64 == value {
        return integer(value as i64, out);
    }
    let text = format!("{value:.*e}", precision - 1);
    let (sign, digits, exponent) = parts(&text);
    out.extend_from_slice(sign);
    let kept = digits.iter().rposition(|digit| *digit != b'0').map_or(1, |last| last + 1);
    let digits = &digits[..kept];
    if exponent < -4 || exponent >= precision as i32 {
        scientific(digits, exponent, 2, out);
    } else {
        plain(digits, exponent, out);
    }
}

fn integer(value: i64, out: &mut Vec<u8>) {
    // Writing to a vector cannot fail.
    let _ = write!(out, "{value}");
}

/// Appends `value` as an argument of a command: integers in full, others with the fewest digits
/// that read as the same number.
pub(crate) fn argument(value: f64, out: &mut Vec<u8>) {
    const WHOLE_MAX: f64 = (1u64 << 62) as f64;
    if !value.is_finite() {
        return special(value, out);
    }
    if value.fract() == 0.0 && value.abs() < WHOLE_MAX {
        return integer(value as i64, out);
    }
    let text = format!("{value:e}");
    let (sign, digits, exponent) = parts(&text);
    out.extend_from_slice(sign);
    let trailing = exponent + 1 - digits.len() as i32;
    if trailing < 0 && (trailing > -7 || exponent.abs() < 4) {
        plain(&digits, exponent, out);
    } else {
        scientific(&digits, exponent, 1, out);
    }
}

fn special(value: f64, out: &mut Vec<u8>) {
    let text = if value.is_nan() {
        "nan"
    } else if value > 0.0 {
        "inf"
    } else {
        "-inf"
    };
    out.extend_from_slice(text.as_bytes());
}

/// Sign, digits and exponent of what `{:e}` wrote.
fn parts(text: &str) -> (&'static [u8], Vec<u8>, i32) {
    let (mantissa, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let sign: &[u8] = if mantissa.starts_with('-') { b"-" } else { b"" };
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).collect();
    (sign, digits, exponent.parse().unwrap_or(0))
}

/// `12.5`, `0.001`, `1200`: the point stands behind `exponent + 1` digits.
fn plain(digits: &[u8], exponent: i32, out: &mut Vec<u8>) {
    if exponent < 0 {
        out.extend_from_slice(b"0.");
        out.resize(out.len() + (-exponent - 1) as usize, b'0');
        return out.extend_from_slice(digits);
    }
    let whole = exponent as usize + 1;
    if digits.len() <= whole {
        out.extend_from_slice(digits);
        return out.resize(out.len() + whole - digits.len(), b'0');
    }
    out.extend_from_slice(&digits[..whole]);
    out.push(b'.');
    out.extend_from_slice(&digits[whole..]);
}

/// `1.25e+20`, with at least `width` digits of exponent.
fn scientific(digits: &[u8], exponent: i32, width: usize, out: &mut Vec<u8>) {
    out.push(digits[0]);
    if digits.len() > 1 {
        out.push(b'.');
        out.extend_from_slice(&digits[1..]);
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    out.extend_from_slice(format!("e{sign}{:0width$}", exponent.abs()).as_bytes());
}

#[cfg(test)]
mod tests {
    use super::{argument, general};

    fn written(write: impl Fn(&mut Vec<u8>)) -> String {
        let mut out = Vec::new();
        write(&mut out);
        String::from_utf8(out).unwrap()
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
            (1e100, "1e+100"),
            (f64::INFINITY, "inf"),
        ];
        for (value, text) in cases {
            assert_eq!(written(|out| general(value, 14, out)), text);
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
            assert_eq!(written(|out| argument(value, out)), text);
        }
    }
}
