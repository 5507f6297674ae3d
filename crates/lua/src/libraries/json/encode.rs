//! Writes a value as JSON.

use super::{ARRAY_MARK, Invalid, NESTING_MAX, Settings};
use crate::libraries::{Answer, Failure};
use crate::limits::STEP_BYTES_MAX;
use crate::number;
use crate::stack::{Call, Table, Value};
use crate::state::State;

/// Appends the first argument as JSON.
pub(super) fn encode(call: &Call<'_>, out: &mut Vec<u8>) -> Answer<()> {
    Encoder { state: call.state, settings: call.json_settings().get(), out }.value(call.value(0), 0)
}

/// Whether a byte is escaped in strings.
static IS_ESCAPED: [bool; 256] = {
    let (mut table, mut byte) = ([false; 256], 0);
    while byte < 128 {
        table[byte] = matches!(byte as u8, 0..=31 | b'"' | b'\\' | b'/' | 127);
        byte += 1;
    }
    table
};

struct Encoder<'a> {
    state: &'a State,
    settings: Settings,
    out: &'a mut Vec<u8>,
}

impl Encoder<'_> {
    /// Fails if the run has to stop or the output is too long.
    fn step(&self) -> Answer<()> {
        self.state.step()?;
        if self.out.len() > self.state.text_bytes_max() {
            return Err("Cannot serialise: the output is too long".into());
        }
        Ok(())
    }

    /// Appends a value that is inside `depth` others.
    fn value(&mut self, value: Value<'_>, depth: u32) -> Answer<()> {
        self.step()?;
        match value {
            Value::String(text) => self.string(text)?,
            Value::Number(number) => self.number(number)?,
            Value::Boolean(true) => self.out.extend_from_slice(b"true"),
            Value::Boolean(false) => self.out.extend_from_slice(b"false"),
            Value::Nil | Value::Null => self.out.extend_from_slice(b"null"),
            Value::Table(table) => self.table(table, depth + 1)?,
            other => return Err(unsupported(other, "type not supported")),
        }
        Ok(())
    }

    fn table(&mut self, table: Table<'_>, depth: u32) -> Answer<()> {
        let depth_max = self.settings.encode_depth_max.min(i64::from(NESTING_MAX));
        if i64::from(depth) > depth_max {
            return Err(format!("Cannot serialise, excessive nesting ({depth})").into());
        }
        match self.array_length(table)? {
            Some(length) => self.array(table, length, depth),
            None => self.object(table, depth),
        }
    }

    /// The last index of a table that is written as an array.
    fn array_length(&self, table: Table<'_>) -> Answer<Option<usize>> {
        if table.is_marked(ARRAY_MARK) {
            return Ok(Some(table.len()));
        }
        let (mut last, mut count) = (0i64, 0i64);
        let indexes = table.keys(|key| {
            last = last.max(key.as_index().ok_or(None)?);
            count += 1;
            self.state.step().map_err(Some)
        });
        if let Err(failure) = indexes {
            return failure.map_or(Ok(None), Err);
        }
        let Settings { sparse_ratio, sparse_safe, sparse_convert, .. } = self.settings;
        let sparse = sparse_ratio > 0 && last > count.saturating_mul(sparse_ratio);
        if sparse && last > sparse_safe {
            let refusal = "Cannot serialise table: excessively sparse array";
            return if sparse_convert { Ok(None) } else { Err(refusal.into()) };
        }
        Ok((last > 0).then_some(last as usize))
    }

    fn array(&mut self, table: Table<'_>, length: usize, depth: u32) -> Answer<()> {
        self.out.push(b'[');
        for index in (1..=i32::MAX).take(length) {
            if index > 1 {
                self.out.push(b',');
            }
            table.element(index, |value| self.value(value, depth))?;
        }
        self.out.push(b']');
        Ok(())
    }

    fn object(&mut self, table: Table<'_>, depth: u32) -> Answer<()> {
        self.out.push(b'{');
        let start = self.out.len();
        table.pairs(|key, value| {
            if self.out.len() > start {
                self.out.push(b',');
            }
            match key {
                Value::String(text) => self.string(text)?,
                Value::Number(_) => {
                    self.out.push(b'"');
                    self.value(key, depth)?;
                    self.out.push(b'"');
                }
                other => return Err(unsupported(other, "table key must be a number or string")),
            }
            self.out.push(b':');
            self.value(value, depth)
        })?;
        self.out.push(b'}');
        Ok(())
    }

    fn number(&mut self, number: f64) -> Answer<()> {
        if number.is_finite() || self.settings.encode_invalid == Invalid::Write {
            self.out.extend_from_slice(&number::general(number, self.settings.precision as usize));
        } else if self.settings.encode_invalid == Invalid::Null {
            self.out.extend_from_slice(b"null");
        } else {
            return Err("Cannot serialise number: must not be NaN or Inf".into());
        }
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> Answer<()> {
        self.out.push(b'"');
        for part in text.chunks(STEP_BYTES_MAX) {
            self.escape(part);
            self.step()?;
        }
        self.out.push(b'"');
        Ok(())
    }

    fn escape(&mut self, text: &[u8]) {
        let mut start = 0;
        for (at, byte) in text.iter().enumerate() {
            if !IS_ESCAPED[usize::from(*byte)] {
                continue;
            }
            self.out.extend_from_slice(&text[start..at]);
            start = at + 1;
            let letter = match byte {
                8 => b'b',
                9 => b't',
                10 => b'n',
                12 => b'f',
                13 => b'r',
                b'"' | b'\\' | b'/' => *byte,
                _ => {
                    let digits = [byte >> 4, byte & 15].map(|n| b"0123456789abcdef"[n as usize]);
                    self.out.extend_from_slice(b"\\u00");
                    self.out.extend_from_slice(&digits);
                    continue;
                }
            };
            self.out.extend_from_slice(&[b'\\', letter]);
        }
        self.out.extend_from_slice(&text[start..]);
    }
}

fn unsupported(value: Value<'_>, why: &str) -> Failure {
    format!("Cannot serialise {}: {why}", value.type_name()).into()
}
