//! Writes values as MessagePack, each in its shortest form.

use crate::libraries::Answer;
use crate::stack::{Call, Table, Value};
use crate::state::State;

/// Tables inside so many others become nil.
const NESTING_MAX: u32 = 16;

/// Appends all arguments, one behind the other.
pub(super) fn pack(call: &Call<'_>, out: &mut Vec<u8>) -> Answer<()> {
    let mut packer = Packer { state: call.state, out };
    (0..call.len()).try_for_each(|index| packer.value(call.value(index), 0))
}

struct Packer<'a> {
    state: &'a State,
    out: &'a mut Vec<u8>,
}

impl Packer<'_> {
    fn value(&mut self, value: Value<'_>, depth: u32) -> Answer<()> {
        self.state.step()?;
        self.check_length(0)?;
        match value {
            Value::String(text) => self.string(text)?,
            Value::Boolean(value) => self.out.push(if value { 0xC3 } else { 0xC2 }),
            Value::Number(number) => self.number(number),
            Value::Table(table) if depth < NESTING_MAX => self.table(table, depth + 1)?,
            _ => self.out.push(0xC0),
        }
        Ok(())
    }

    /// Fails if the output would be too long with `more` bytes.
    fn check_length(&self, more: usize) -> Answer<()> {
        if self.out.len() + more > self.state.text_bytes_max() {
            return Err("Cannot pack: the output is too long".into());
        }
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> Answer<()> {
        self.check_length(text.len())?;
        match text.len() {
            length @ 0..32 => self.out.push(0xA0 | length as u8),
            length @ 32..0x100 => self.out.extend_from_slice(&[0xD9, length as u8]),
            length => self.length(0xDA, length),
        }
        self.out.extend_from_slice(text);
        Ok(())
    }

    /// A length in two bytes behind `short`, or in four behind the next code.
    fn length(&mut self, short: u8, length: usize) {
        if let Ok(length) = u16::try_from(length) {
            self.out.push(short);
            self.out.extend_from_slice(&length.to_be_bytes());
        } else {
            self.out.push(short + 1);
            self.out.extend_from_slice(&(length as u32).to_be_bytes());
        }
    }

    fn number(&mut self, number: f64) {
        const WHOLE_MAX: f64 = (1u64 << 63) as f64;
        if (number as i64) as f64 == number && number < WHOLE_MAX {
            return self.integer(number as i64);
        }
        let short = number as f32;
        if f64::from(short) == number {
            self.out.push(0xCA);
            self.out.extend_from_slice(&short.to_be_bytes());
        } else {
            self.out.push(0xCB);
            self.out.extend_from_slice(&number.to_be_bytes());
        }
    }

    fn integer(&mut self, number: i64) {
        let bytes = number.to_be_bytes();
        let (code, length) = match number {
            -32..128 => return self.out.push(bytes[7]),
            128..0x100 => (0xCC, 1),
            0x100..0x1_0000 => (0xCD, 2),
            0x1_0000..0x1_0000_0000 => (0xCE, 4),
            0x1_0000_0000.. => (0xCF, 8),
            -0x80..-32 => (0xD0, 1),
            -0x8000..-0x80 => (0xD1, 2),
            -0x8000_0000..-0x8000 => (0xD2, 4),
            _ => (0xD3, 8),
        };
        self.out.push(code);
        self.out.extend_from_slice(&bytes[8 - length..]);
    }

    fn table(&mut self, table: Table<'_>, depth: u32) -> Answer<()> {
        let (count, is_array) = self.shape(table)?;
        if is_array {
            match count {
                0..16 => self.out.push(0x90 | count as u8),
                _ => self.length(0xDC, count),
            }
            for index in (1..).take(count) {
                table.element(index, |value| self.value(value, depth))?;
            }
            return Ok(());
        }
        match count {
            0..16 => self.out.push(0x80 | count as u8),
            _ => self.length(0xDE, count),
        }
        table.pairs(|key, value| {
            self.value(key, depth)?;
            self.value(value, depth)
        })
    }

    /// How many values a table has, and whether their keys are 1 to that number.
    fn shape(&self, table: Table<'_>) -> Answer<(usize, bool)> {
        let (mut count, mut last, mut whole) = (0, 0, true);
        table.keys(|key| {
            count += 1;
            match key.as_index() {
                Some(index) => last = last.max(index as usize),
                None => whole = false,
            }
            self.state.step()
        })?;
        Ok((count, whole && last == count))
    }
}
