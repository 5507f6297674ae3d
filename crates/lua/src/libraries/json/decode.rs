//! Reads JSON as a value. It is as lenient as lua-cjson: control characters may stand in strings,
//! and numbers may have leading zeros.

use super::{ARRAY_MARK, NESTING_MAX, Settings};
use crate::libraries::{Answer, Failure};
use crate::stack::{Call, NewTable, Pushed};

/// Pushes the value that `text` describes.
pub(super) fn decode(call: &Call<'_>, text: &[u8]) -> Answer<Pushed> {
    if text.len() >= 2 && (text[0] == 0 || text[1] == 0) {
        return Err("JSON parser does not support UTF-16 or UTF-32".into());
    }
    let settings = call.json_settings().get();
    let mut decoder = Decoder { call, settings, text, at: 0, unescaped: Vec::new() };
    let first = decoder.token();
    let value = decoder.value(first, 0)?;
    match decoder.token() {
        (_, Token::End) => Ok(value),
        other => Err(unexpected("the end", &other)),
    }
}

enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    /// It has been pushed.
    String(Pushed),
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    Error(&'static str),
}

impl Token {
    fn name(&self) -> &'static str {
        match self {
            Self::ObjectBegin => "T_OBJ_BEGIN",
            Self::ObjectEnd => "T_OBJ_END",
            Self::ArrayBegin => "T_ARR_BEGIN",
            Self::ArrayEnd => "T_ARR_END",
            Self::String(_) => "T_STRING",
            Self::Number(_) => "T_NUMBER",
            Self::Boolean(_) => "T_BOOLEAN",
            Self::Null => "T_NULL",
            Self::Colon => "T_COLON",
            Self::Comma => "T_COMMA",
            Self::End => "T_END",
            Self::Error(what) => what,
        }
    }
}

/// A token with its place, from 0.
type Placed = (usize, Token);

fn unexpected(expected: &str, (at, token): &Placed) -> Failure {
    format!("Expected {expected} but found {} at character {}", token.name(), at + 1).into()
}

struct Decoder<'a> {
    call: &'a Call<'a>,
    settings: Settings,
    text: &'a [u8],
    at: usize,
    /// The current string, if it has escapes.
    unescaped: Vec<u8>,
}

impl Decoder<'_> {
    /// Pushes the value that begins with `token`, inside `depth` others.
    fn value(&mut self, token: Placed, depth: u32) -> Answer<Pushed> {
        let call = self.call;
        call.allocating_step()?;
        Ok(match token.1 {
            Token::String(pushed) => pushed,
            Token::Number(number) => call.push_number(number),
            Token::Boolean(value) => call.push_boolean(value),
            Token::Null => call.push_null(),
            Token::ObjectBegin => call.push_table(|table| self.object(table, depth + 1))?,
            Token::ArrayBegin => call.push_table(|table| self.array(table, depth + 1))?,
            _ => return Err(unexpected("value", &token)),
        })
    }

    fn descend(&self, depth: u32) -> Answer<()> {
        if i64::from(depth) <= self.settings.decode_depth_max.min(i64::from(NESTING_MAX)) {
            return Ok(());
        }
        let at = self.at;
        Err(format!("Found too many nested data structures ({depth}) at character {at}").into())
    }

    fn object(&mut self, table: &NewTable<'_>, depth: u32) -> Answer<()> {
        self.descend(depth)?;
        let mut token = self.token();
        if matches!(token.1, Token::ObjectEnd) {
            return Ok(());
        }
        loop {
            let Token::String(key) = token.1 else {
                return Err(unexpected("object key string", &token));
            };
            match self.token() {
                (_, Token::Colon) => {}
                other => return Err(unexpected("colon", &other)),
            }
            let first = self.token();
            let value = self.value(first, depth)?;
            table.set(key, value);
            match self.token() {
                (_, Token::ObjectEnd) => return Ok(()),
                (_, Token::Comma) => token = self.token(),
                other => return Err(unexpected("comma or object end", &other)),
            }
        }
    }

    fn array(&mut self, table: &NewTable<'_>, depth: u32) -> Answer<()> {
        self.descend(depth)?;
        if self.settings.mark_arrays {
            table.mark(ARRAY_MARK);
        }
        let mut token = self.token();
        if matches!(token.1, Token::ArrayEnd) {
            return Ok(());
        }
        for index in 1.. {
            let value = self.value(token, depth)?;
            table.set_element(index, value);
            match self.token() {
                (_, Token::ArrayEnd) => break,
                (_, Token::Comma) => token = self.token(),
                other => return Err(unexpected("comma or array end", &other)),
            }
        }
        Ok(())
    }

    #[inline(always)]
    fn token(&mut self) -> Placed {
        let rest = &self.text[self.at..];
        let blank = |byte: &u8| matches!(byte, b' ' | b'\t' | b'\n' | b'\r');
        self.at += rest.iter().take_while(|byte| blank(byte)).count();
        let start = self.at;
        let Some(byte) = self.text.get(start) else { return (start, Token::End) };
        let token = match byte {
            b'{' => Token::ObjectBegin,
            b'}' => Token::ObjectEnd,
            b'[' => Token::ArrayBegin,
            b']' => Token::ArrayEnd,
            b',' => Token::Comma,
            b':' => Token::Colon,
            b'"' => return self.string(),
            _ => return (start, self.word()),
        };
        self.at += 1;
        (start, token)
    }

    /// A number, `true`, `false` or `null`.
    fn word(&mut self) -> Token {
        let rest = &self.text[self.at..];
        let words = [
            (&b"true"[..], Token::Boolean(true)),
            (b"false", Token::Boolean(false)),
            (b"null", Token::Null),
        ];
        for (word, token) in words {
            if rest.starts_with(word) {
                self.at += word.len();
                return token;
            }
        }
        let digits = rest[0].is_ascii_digit() || rest[0] == b'-';
        let invalid = is_invalid_number(rest);
        if invalid && !self.settings.decode_invalid {
            return Token::Error(if digits { "invalid number" } else { "invalid token" });
        }
        if !digits && !invalid {
            return Token::Error("invalid token");
        }
        match number(rest) {
            Some((value, length)) => {
                self.at += length;
                Token::Number(value)
            }
            None => Token::Error("invalid number"),
        }
    }

    /// A string. Mistakes are placed where they are.
    fn string(&mut self) -> Placed {
        let start = self.at;
        let mut at = start + 1;
        self.unescaped.clear();
        loop {
            let rest = &self.text[at..];
            let plain = plain_length(rest);
            let Some(plain) = plain else {
                return (self.text.len(), Token::Error("unexpected end of string"));
            };
            at += plain;
            let is_end = self.text[at] == b'"';
            let mut value = &rest[..plain];
            if !is_end || !self.unescaped.is_empty() {
                self.unescaped.extend_from_slice(value);
                value = &self.unescaped;
            }
            if is_end {
                self.at = at + 1;
                return (start, Token::String(self.call.push_string(value)));
            }
            match escape(&self.text[at + 1..], &mut self.unescaped) {
                Ok(length) => at += 1 + length,
                Err(what) => return (at, Token::Error(what)),
            }
        }
    }
}

/// The number of bytes before the next quote or backslash.
fn plain_length(text: &[u8]) -> Option<usize> {
    // Most strings end before a vectorised search has paid for its start.
    let (head, tail) = text.split_at(text.len().min(16));
    let near = head.iter().position(|byte| matches!(byte, b'"' | b'\\'));
    near.or_else(|| Some(head.len() + memchr::memchr2(b'"', b'\\', tail)?))
}

/// Appends what an escape means, of which `text` follows the backslash, and returns its length.
fn escape(text: &[u8], out: &mut Vec<u8>) -> Result<usize, &'static str> {
    let byte = match text.first() {
        Some(b'"' | b'\\' | b'/') => text[0],
        Some(b'b') => 8,
        Some(b't') => 9,
        Some(b'n') => 10,
        Some(b'f') => 12,
        Some(b'r') => 13,
        Some(b'u') => return unicode(text, out).ok_or("invalid unicode escape code"),
        _ => return Err("invalid escape code"),
    };
    out.push(byte);
    Ok(1)
}

fn unicode(text: &[u8], out: &mut Vec<u8>) -> Option<usize> {
    let unit = |text: &[u8]| {
        let digits = std::str::from_utf8(text.strip_prefix(b"u")?.get(..4)?).ok()?;
        let valid = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        valid.then(|| u32::from_str_radix(digits, 16).ok())?
    };
    let first = unit(text)?;
    let (code, length) = match first {
        0xD800..0xDC00 => {
            let second = unit(text[5..].strip_prefix(b"\\")?)?;
            let low = (0xDC00..0xE000).contains(&second).then(|| second - 0xDC00)?;
            (0x10000 + ((first - 0xD800) << 10 | low), 11)
        }
        _ => (first, 5),
    };
    let mut bytes = [0; 4];
    out.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut bytes).as_bytes());
    Some(length)
}

/// Whether a number begins here that JSON does not know: infinity, NaN, a hexadecimal one, or one
/// with leading zeros.
fn is_invalid_number(text: &[u8]) -> bool {
    let text = text.strip_prefix(b"-").unwrap_or(text);
    match text {
        [b'0', b'x' | b'X' | b'0'..=b'9', ..] => true,
        [b'i' | b'I' | b'n' | b'N', _, _, ..] => {
            text[..3].eq_ignore_ascii_case(b"inf") || text[..3].eq_ignore_ascii_case(b"nan")
        }
        _ => false,
    }
}

/// The number at the start of `text` and its length, as C's `strtod` reads it.
fn number(text: &[u8]) -> Option<(f64, usize)> {
    let sign = usize::from(text.first() == Some(&b'-'));
    let rest = &text[sign..];
    let signed = |value: f64| if sign == 1 { -value } else { value };
    if let Some((value, length)) = short_decimal(rest) {
        return Some((signed(value), sign + length));
    }
    for (word, value) in
        [(&b"infinity"[..], f64::INFINITY), (b"inf", f64::INFINITY), (b"nan", f64::NAN)]
    {
        if rest.len() >= word.len() && rest[..word.len()].eq_ignore_ascii_case(word) {
            return Some((signed(value), sign + word.len()));
        }
    }
    if let [b'0', b'x' | b'X', digits @ ..] = rest {
        let count = digits.iter().take_while(|digit| digit.is_ascii_hexdigit()).count();
        let digit = |byte: &u8| f64::from(char::from(*byte).to_digit(16).unwrap_or(0));
        let value = digits[..count].iter().fold(0.0, |value, byte| value * 16.0 + digit(byte));
        return Some((signed(value), sign + if count > 0 { 2 + count } else { 1 }));
    }
    let length = decimal_length(rest)?;
    let value: f64 = std::str::from_utf8(&rest[..length]).ok()?.parse().ok()?;
    Some((signed(value), sign + length))
}

/// A number of at most 15 digits without sign or exponent, and its length. Its digits and the power
/// of ten are exact as floats, so their quotient is rounded correctly.
fn short_decimal(text: &[u8]) -> Option<(f64, usize)> {
    let (mut digits, mut scale, mut has_point) = (0_i64, 1_i64, false);
    for at in 0..16 {
        match text.get(at) {
            Some(digit @ b'0'..=b'9') => {
                digits = 10 * digits + i64::from(digit - b'0');
                scale *= if has_point { 10 } else { 1 };
            }
            Some(b'.') if !has_point && at > 0 => has_point = true,
            Some(b'e' | b'E' | b'x' | b'X') => return None,
            _ => return (at > 0).then(|| (digits as f64 / scale as f64, at)),
        }
    }
    None
}

/// The length of a decimal number without a sign.
fn decimal_length(text: &[u8]) -> Option<usize> {
    let digits = |from: usize| text[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let whole = digits(0);
    let mut length = whole;
    if text.get(length) == Some(&b'.') {
        let fraction = digits(length + 1);
        if whole + fraction == 0 {
            return None;
        }
        length += 1 + fraction;
    }
    if length == 0 {
        return None;
    }
    if let Some(b'e' | b'E') = text.get(length) {
        let sign = usize::from(matches!(text.get(length + 1), Some(b'+' | b'-')));
        let exponent = digits((length + 1 + sign).min(text.len()));
        if exponent > 0 {
            length += 1 + sign + exponent;
        }
    }
    Some(length)
}
