//! Splits lines of a text trace into fields, and parses numbers in them.

/// The most bytes of a field or line that an error message quotes.
const EXCERPT_BYTES_MAX: usize = 60;
/// An `f64` represents every integer below this exactly.
const EXACT_FLOAT_END: f64 = (1u64 << f64::MANTISSA_DIGITS) as f64;

/// The whitespace-separated fields of a line.
pub(super) fn fields(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty())
}

/// The start of `text`, escaped for an error message.
pub(super) fn excerpt(text: &[u8]) -> String {
    text[..text.len().min(EXCERPT_BYTES_MAX)].escape_ascii().to_string()
}

/// Parses a non-negative integer, also as data frames and spreadsheets export it: `1200.0` or
/// `1.2e3`.
pub(super) fn number(text: &[u8]) -> Result<u64, String> {
    integer(text).or_else(|| scientific(text)).ok_or_else(|| {
        format!("'{}' is not a whole number in plain digits, such as 1200", excerpt(text))
    })
}

/// Parses digits, optionally followed by a point and zeros. Exactly three zeros are rejected,
/// because `35.000` means 35000 in many locales.
pub(super) fn integer(text: &[u8]) -> Option<u64> {
    let (whole, rest) = text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count());
    let is_whole = match rest {
        [] => true,
        [b'.', zeros @ ..] => zeros.len() != 3 && zeros.iter().all(|digit| *digit == b'0'),
        _ => false,
    };
    if whole.is_empty() || !is_whole {
        return None;
    }
    whole.iter().try_fold(0u64, |n, digit| n.checked_mul(10)?.checked_add(u64::from(digit - b'0')))
}

fn scientific(text: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(text).ok().filter(|text| text.contains(['e', 'E']))?;
    let value: f64 = text.parse().ok()?;
    ((0.0..EXACT_FLOAT_END).contains(&value) && value.fract() == 0.0).then_some(value as u64)
}

/// Parses a numeric ID. Scientific notation is rejected: it usually means that the ID was rounded,
/// which merges different objects and inflates the hit ratio.
pub(super) fn numeric_id(text: &[u8]) -> Result<u64, String> {
    reject_rounded_id(text)?;
    integer(text).ok_or_else(|| format!("'{}' is not a numeric ID", excerpt(text)))
}

/// Fails for an ID in the form that spreadsheets give to long numbers, such as `1.23457E+15`.
pub(super) fn reject_rounded_id(text: &[u8]) -> Result<(), String> {
    let is_float = || std::str::from_utf8(text).is_ok_and(|text| text.parse::<f64>().is_ok());
    if text.windows(2).any(|pair| pair.eq_ignore_ascii_case(b"e+")) && is_float() {
        return Err(format!(
            "the ID '{}' is in scientific notation and may have been rounded: export IDs as plain \
             digits or text",
            excerpt(text)
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{number, numeric_id};

    #[test]
    fn whole_numbers_are_parsed_in_any_unambiguous_form() {
        for (text, value) in [
            ("0", 0),
            ("18446744073709551615", u64::MAX),
            ("1200.0", 1200),
            ("1200.00", 1200),
            ("1.2e3", 1200),
            ("1.200000E+03", 1200),
        ] {
            assert_eq!(number(text.as_bytes()), Ok(value), "{text}");
        }
    }

    #[test]
    fn fractions_overflows_and_thousands_separators_are_rejected() {
        for text in [
            "",
            "-1",
            "1x",
            ".0",
            "18446744073709551616",
            "1.5",
            "1.25e1",
            "1e30",
            "35.000",
            "1.200",
            "1,200",
        ] {
            assert!(number(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn rounded_ids_are_rejected() {
        assert_eq!(numeric_id(b"7.0"), Ok(7));
        assert!(numeric_id(b"1.23457E+15").is_err_and(|error| error.contains("rounded")));
    }
}
