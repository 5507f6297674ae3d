//! Reads JSON as a value. It is as lenient as lua-cjson: control characters may stand in strings,
//! and numbers may have leading zeros.

use mlua::{Lua, Table, Value};

use super::{ARRAY_MARK, NESTING_MAX, Settings};
use crate::libraries::{Answer, Failure};
use crate::state::State;

/// The value that `text` describes.
pub(super) fn decode(lua: &Lua, state: &State, settings: Settings, text: &[u8]) -> Answer<Value> {
    if text.len() >= 2 && (text[0] == 0 || text[1] == 0) {
        return Err("JSON parser does not support UTF-16 or UTF-32".into());
    }
    let mut decoder = Decoder { lua, state, settings, text, at: 0 };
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
    String(Vec<u8>),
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
    lua: &'a Lua,
    state: &'a State,
    settings: Settings,
    text: &'a [u8],
    at: usize,
}

impl Decoder<'_> {
    /// The value that begins with `token`, inside `depth` others.
    fn value(&mut self, token: Placed, depth: u32) -> Answer<Value> {
        self.state.allocating_step(self.lua)?;
        Ok(match token.1 {
            Token::String(text) => Value::String(self.lua.create_string(text)?),
            Token::Number(number) => Value::Number(number),
            Token::Boolean(value) => Value::Boolean(value),
            Token::Null => Value::NULL,
            Token::ObjectBegin => Value::Table(self.object(depth + 1)?),
            Token::ArrayBegin => Value::Table(self.array(depth + 1)?),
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

    fn object(&mut self, depth: u32) -> Answer<Table> {
        self.descend(depth)?;
        let table = self.lua.create_table()?;
        let mut token = self.token();
        if matches!(token.1, Token::ObjectEnd) {
            return Ok(table);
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
            table.raw_set(self.lua.create_string(key)?, value)?;
            match self.token() {
                (_, Token::ObjectEnd) => return Ok(table),
                (_, Token::Comma) => token = self.token(),
                other => return Err(unexpected("comma or object end", &other)),
            }
        }
    }

    fn array(&mut self, depth: u32) -> Answer<Table> {
        self.descend(depth)?;
        let table = self.lua.create_table()?;
        if self.settings.mark_arrays {
            let mark = self.lua.create_table_from([(ARRAY_MARK, true)])?;
            mark.set_readonly(true);
            table.set_metatable(Some(mark))?;
        }
        let mut token = self.token();
        if matches!(token.1, Token::ArrayEnd) {
            return Ok(table);
        }
        for index in 1.. {
            let value = self.value(token, depth)?;
            table.raw_set(index, value)?;
            match self.token() {
                (_, Token::ArrayEnd) => break,
                (_, Token::Comma) => token = self.token(),
                other => return Err(unexpected("comma or array end", &other)),
            }
        }
        Ok(table)
    }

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
        let mut value = Vec::new();
        loop {
            let rest = &self.text[at..];
            let plain = rest.iter().position(|byte| matches!(byte, b'"' | b'\\'));
            let Some(plain) = plain else {
                return (self.text.len(), Token::Error("unexpected end of string"));
            };
            value.extend_from_slice(&rest[..plain]);
            at += plain;
            if self.text[at] == b'"' {
                self.at = at + 1;
                return (start, Token::String(value));
            }
            match escape(&self.text[at + 1..], &mut value) {
                Ok(length) => at += 1 + length,
                Err(what) => return (at, Token::Error(what)),
            }
        }
    }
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
