//! Reads the format's lengths, numbers and strings, sums what it read, and counts the memory that
//! it hands out. A length is believed only as far as its bytes arrive.

use crate::{Crc64, Error, lzf};
use std::io::Read;

/// Memory that an element takes beside its bytes: its `Vec` and the allocator's share.
pub(crate) const ELEMENT_BYTES: u64 = 48;

/// Reserved at first for a string, however long it claims to be; then as much as has arrived.
const STEP_BYTES: usize = 64 << 10;

/// What stands where a string's length does.
pub(crate) enum Length {
    /// So many bytes, or elements.
    Plain(u64),
    /// The string stands there in this encoding.
    Special(u8),
}

pub(crate) struct Input<R> {
    read: R,
    sum: Crc64,
    memory_left: u64,
    /// By how much a string has exceeded that.
    pub(crate) missing_bytes: u64,
    /// The first reason why the current value cannot be used, although it can be read to its end.
    defect: Option<Error>,
    /// The bytes read since [`Input::start_recording`].
    recorded: Option<Vec<u8>>,
}

impl<R: Read> Input<R> {
    pub(crate) fn new(read: R, memory_max: u64) -> Input<R> {
        Input {
            read,
            sum: Crc64::default(),
            memory_left: memory_max,
            missing_bytes: 0,
            defect: None,
            recorded: None,
        }
    }

    pub(crate) fn into_inner(self) -> R {
        self.read
    }

    /// Notes that the current value cannot be used.
    pub(crate) fn note_defect(&mut self, defect: Error) {
        self.defect.get_or_insert(defect);
    }

    /// Turns invalid content, in bytes that were read completely, into a defect of the value.
    pub(crate) fn tolerate(&mut self, result: Result<(), Error>) -> Result<(), Error> {
        let Err(defect @ Error::Data(_)) = result else { return result };
        self.note_defect(defect);
        Ok(())
    }

    pub(crate) fn take_defect(&mut self) -> Option<Error> {
        self.defect.take()
    }

    /// Keeps a copy of all bytes read from now on, behind `first`.
    pub(crate) fn start_recording(&mut self, first: u8) {
        self.recorded = Some(vec![first]);
    }

    pub(crate) fn end_recording(&mut self) -> Vec<u8> {
        self.recorded.take().unwrap_or_default()
    }

    fn consumed(&mut self, bytes: &[u8]) {
        self.sum.add(bytes);
        if let Some(recorded) = &mut self.recorded {
            recorded.extend_from_slice(bytes);
        }
    }

    /// The memory that further strings may take.
    pub(crate) fn memory_left(&self) -> u64 {
        self.memory_left
    }

    /// The sum of all bytes read so far.
    pub(crate) fn sum(&self) -> u64 {
        self.sum.value()
    }

    /// Sets what the next value may take.
    pub(crate) fn allow(&mut self, memory_max: u64) {
        self.memory_left = memory_max;
    }

    /// Counts memory before it is taken.
    pub(crate) fn take(&mut self, bytes: u64) -> Result<(), Error> {
        self.missing_bytes = bytes.saturating_sub(self.memory_left);
        self.memory_left = self.memory_left.checked_sub(bytes).ok_or(Error::TooLarge)?;
        Ok(())
    }

    /// Gives back what a string took that is not part of the value.
    pub(crate) fn give_back(&mut self, string: &[u8]) {
        self.memory_left += string.len() as u64 + ELEMENT_BYTES;
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut bytes = [0; N];
        self.read.read_exact(&mut bytes)?;
        self.consumed(&bytes);
        Ok(bytes)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, Error> {
        self.array().map(|[byte]| byte)
    }

    /// A time in milliseconds. One before 1970 is 1970: it has passed as well.
    pub(crate) fn time_ms(&mut self) -> Result<u64, Error> {
        Ok(u64::try_from(i64::from_le_bytes(self.array()?)).unwrap_or(0))
    }

    pub(crate) fn length(&mut self) -> Result<Length, Error> {
        let first = self.byte()?;
        Ok(match first >> 6 {
            0 => Length::Plain(u64::from(first)),
            1 => Length::Plain(u64::from(first & 63) << 8 | u64::from(self.byte()?)),
            2 => match first {
                0x80 => Length::Plain(u64::from(u32::from_be_bytes(self.array()?))),
                0x81 => Length::Plain(u64::from_be_bytes(self.array()?)),
                _ => return Err(Error::Data("a length is corrupt")),
            },
            _ => Length::Special(first & 63),
        })
    }

    /// A number or count.
    pub(crate) fn number(&mut self) -> Result<u64, Error> {
        match self.length()? {
            Length::Plain(number) => Ok(number),
            Length::Special(_) => Err(Error::Data("a number was expected, not a string")),
        }
    }

    /// A string in any of its encodings.
    pub(crate) fn string(&mut self) -> Result<Vec<u8>, Error> {
        let number = match self.length()? {
            Length::Plain(length) => return self.bytes(length),
            Length::Special(0) => i64::from(i8::from_le_bytes(self.array()?)),
            Length::Special(1) => i64::from(i16::from_le_bytes(self.array()?)),
            Length::Special(2) => i64::from(i32::from_le_bytes(self.array()?)),
            Length::Special(3) => return self.compressed(),
            Length::Special(_) => return Err(Error::Data("a string has an unknown encoding")),
        };
        let string = number.to_string().into_bytes();
        self.take(string.len() as u64 + ELEMENT_BYTES)?;
        Ok(string)
    }

    fn compressed(&mut self) -> Result<Vec<u8>, Error> {
        let (packed_length, length) = (self.number()?, self.number()?);
        let packed = self.bytes(packed_length)?;
        self.take(length.saturating_add(ELEMENT_BYTES))?;
        let length = usize::try_from(length).map_err(|_| Error::TooLarge)?;
        let string = lzf::decompress(&packed, length)?;
        self.give_back(&packed);
        Ok(string)
    }

    fn bytes(&mut self, length: u64) -> Result<Vec<u8>, Error> {
        self.take(length.saturating_add(ELEMENT_BYTES))?;
        let length = usize::try_from(length).map_err(|_| Error::TooLarge)?;
        let mut bytes = Vec::new();
        while bytes.len() < length {
            let from = bytes.len();
            let step = (length - from).min(from.max(STEP_BYTES));
            bytes.reserve_exact(step);
            bytes.resize(from + step, 0);
            self.read.read_exact(&mut bytes[from..])?;
        }
        self.consumed(&bytes);
        Ok(bytes)
    }
}
