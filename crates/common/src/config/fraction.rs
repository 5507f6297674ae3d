//! Sizes with a decimal fraction, and percentages of the machine's memory. Redis accepts neither,
//! so CONFIG SET takes them only under our names of settings.

use super::{machine, parse_size};

/// Parses a size such as `512MiB` or `1.5GiB`, rounded down to whole bytes.
pub(super) fn size(text: &str) -> Option<u64> {
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let number = &text[..text.len() - unit.len()];
    let factor = parse_size(&format!("1{unit}"))?;
    // A fraction of a byte means that the unit was forgotten.
    multiply(number, factor).filter(|_| factor > 1 || !number.contains('.'))
}

/// Parses a size, or a part of the memory that this process may use, such as `75%`.
pub(super) fn memory(text: &str) -> Option<u64> {
    match text.strip_suffix('%') {
        Some(number) => percent_of(number.trim_end(), machine::memory_bytes()?),
        None => size(text),
    }
}

/// The result is in whole MiB, so that it is readable where it is shown.
fn percent_of(number: &str, total: u64) -> Option<u64> {
    let bytes = multiply(number, total)? / 100;
    (bytes <= total).then_some((bytes >> 20) << 20)
}

/// Multiplies a decimal number without the rounding errors of floating point.
fn multiply(number: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit());
    if !is_digits(whole) || !is_digits(fraction) {
        return None;
    }
    let scaled: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (scaled.checked_mul(factor.into())? / scale).try_into().ok()
}
