//! Derives the default key of a `#[cached]` function from its arguments and its type.

use super::{nested_options, warn};
use crate::key::Escaped;
use crate::limits::DERIVED_KEY_BYTES_MAX;
use serde::Serialize;
use std::sync::Once;
use xxhash_rust::xxh3::xxh3_64;

/// MessagePack for `None`, `()`, and `Some` of either.
const NIL: u8 = 0xc0;

/// One argument's part of a default key: an integer or a string as text, and anything else as
/// MessagePack in hexadecimal. `Display` and `Debug` often leave out what tells two values apart.
pub fn key_part(argument: &(impl Serialize + ?Sized)) -> Option<String> {
    let bytes = rmp_serde::to_vec_named(argument).ok()?;
    // The first byte is MessagePack's type.
    let text = match bytes.first()? {
        0..=0x7f | 0xcc..=0xcf => rmp_serde::from_slice(&bytes).ok().map(|it: u64| it.to_string()),
        0xd0..=0xd3 | 0xe0.. => rmp_serde::from_slice(&bytes).ok().map(|it: i64| it.to_string()),
        0xa0..=0xbf | 0xd9..=0xdb => rmp_serde::from_slice::<&str>(&bytes)
            .ok()
            .filter(|text| text.parse::<i128>().is_err())
            .map(|text| Escaped(text).to_string()),
        _ => None,
    };
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let digits = digits.filter_map(|digit| char::from_digit(digit.into(), 16));
    text.or_else(|| {
        let mut part: String = std::iter::once('~').chain(digits).collect();
        if bytes.contains(&NIL) {
            nested_options::describe(argument, &mut part).ok()?;
        }
        Some(part)
    })
}

/// The default key; `None` if an argument cannot be serialized. `closure` is the type name of a
/// closure in the function.
pub fn key_of<const N: usize>(closure: &str, parts: [Option<String>; N]) -> Option<String> {
    static WARNED: Once = Once::new();
    let Some(mut parts) = parts.into_iter().collect::<Option<Vec<_>>>() else {
        WARNED
            .call_once(|| warn("#[cached] does not cache calls whose arguments fail to serialize"));
        return None;
    };
    parts.extend(generic_owner(closure).map(|it| format!("~t{:x}", xxh3_64(it.as_bytes()))));
    let key = parts.join(":");
    Some(match key.len() {
        ..=DERIVED_KEY_BYTES_MAX => key,
        _ => format!("~~{}", sha1_smol::Sha1::from(key).digest()),
    })
}

/// Given the type name of a closure, the path of what its function belongs to, such as
/// `app::Repo<User>` or `<User as Trait>`. `None` if that is neither generic nor a trait.
///
/// The macro cannot use `type_name::<Self>()`, since it does not see whether there is a `Self`.
fn generic_owner(closure: &str) -> Option<&str> {
    let first_bracket = closure.find('<')?;
    let (function, mut depth) = (closure.trim_end_matches("::{{closure}}").as_bytes(), 0);
    // Skips the function's name and its own type arguments.
    let end = function.windows(2).rposition(|pair| {
        match pair {
            [before, b'>'] if *before != b'-' => depth += 1,
            [_, b'<'] => depth -= 1,
            _ => {}
        }
        depth == 0 && pair == b"::"
    })?;
    (first_bracket < end).then(|| &closure[..end])
}

#[cfg(test)]
mod tests {
    use super::{key_of, key_part};

    #[test]
    fn default_keys_keep_their_form() {
        let numbers = [key_part(&7), key_part(&-300), key_part(&u64::MAX), key_part("7")];
        assert_eq!(
            key_of("app::f<a::B>::{{closure}}", numbers).unwrap(),
            "7:-300:18446744073709551615:~a137"
        );
        let others = [key_part("é:%~"), key_part(""), key_part(&None::<u8>), key_part(&[1, 2])];
        assert_eq!(key_of("app::f<a::B>::{{closure}}", others).unwrap(), "é%3A%25%7E::~c0:~920102");
        assert_eq!(
            key_of("app::f<a::B>::{{closure}}", [key_part(&"x".repeat(9999))]).unwrap().len(),
            42
        );
    }
}
