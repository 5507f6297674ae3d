//! Builds text of unknown length without a buffer that grows. Short text is written once. Long text
//! is only counted at first, and then written into a reserved buffer of its exact size.

use crate::limits::{FIRST_BUFFER_BYTES, UNMEASURED_BYTES_MAX};
use crate::{Budget, Error};

/// Receives the parts of a text.
#[derive(Debug)]
pub struct Text {
    pub(crate) bytes: Vec<u8>,
    /// The length of all parts. Once it exceeds `kept_max`, `bytes` is incomplete.
    pub(crate) len: usize,
    kept_max: usize,
    len_max: usize,
}

impl Text {
    /// Returns what `write` writes. It may be called twice, and must then write the same.
    ///
    /// # Errors
    /// When `write` fails, the text would exceed `len_max`, or there is no memory for it.
    pub fn build<E: From<Error>>(
        budget: &Budget,
        len_max: usize,
        mut write: impl FnMut(&mut Text) -> Result<(), E>,
    ) -> Result<Vec<u8>, E> {
        let (work_bytes, mut text) = (budget.work_bytes.get(), Text::new(len_max));
        write(&mut text)?;
        if !text.is_complete() {
            budget.reserve(text.len)?;
            budget.work_bytes.set(work_bytes);
            text = text.with_space();
            write(&mut text)?;
        }
        Ok(text.bytes)
    }

    pub(crate) fn new(len_max: usize) -> Text {
        Text { bytes: Vec::new(), len: 0, kept_max: UNMEASURED_BYTES_MAX, len_max }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.len <= self.kept_max
    }

    /// An empty text with a buffer for all that this one has received.
    pub(crate) fn with_space(&self) -> Text {
        Text { bytes: Vec::with_capacity(self.len), len: 0, kept_max: usize::MAX, ..*self }
    }

    /// Appends a part.
    ///
    /// # Errors
    /// [`Error::TooLong`] when the text exceeds its limit.
    #[inline]
    pub fn put(&mut self, part: &[u8]) -> Result<(), Error> {
        if self.count(part.len())? {
            self.bytes.extend_from_slice(part);
        }
        Ok(())
    }

    pub(crate) fn repeat(&mut self, part: &[u8], times: usize) -> Result<(), Error> {
        if self.count(part.len().saturating_mul(times))? {
            (0..times).for_each(|_| self.bytes.extend_from_slice(part));
        }
        Ok(())
    }

    /// Counts further bytes, and returns whether there are any to store.
    #[inline]
    fn count(&mut self, bytes: usize) -> Result<bool, Error> {
        self.len = self.len.saturating_add(bytes);
        if self.len > self.len_max {
            return Err(Error::TooLong);
        }
        if bytes > 0 && self.bytes.capacity() == 0 {
            self.bytes = Vec::with_capacity(FIRST_BUFFER_BYTES);
        }
        Ok(bytes > 0 && self.is_complete())
    }
}
