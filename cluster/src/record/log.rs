//! Reads consecutive frames of a log file or snapshot, and classifies what follows the valid ones.
//! The file's owner decides whether to truncate or abandon it.

use super::Salt;
use super::frame::{Frame, FrameError, HEAD_BYTES};

/// Reads the frames of a log from its beginning until no valid frame follows.
#[derive(Clone, Debug)]
pub struct LogReader<'a> {
    bytes: &'a [u8],
    salt: Salt,
    offset: usize,
}

/// What follows the last valid frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tail {
    /// Nothing: the log ends, or blank space follows.
    Clean,
    /// An interrupted write: part of a frame or stale data, with no whole frame after it. It should
    /// be truncated.
    Torn,
    /// Damage or a hole, followed by a whole frame: written data was lost.
    Corrupt {
        /// Where the next whole frame begins, from the beginning of the log.
        next: usize,
    },
    /// A whole frame that this version does not understand.
    Unknown(FrameError),
}

impl<'a> LogReader<'a> {
    /// Creates a reader of `bytes` that accepts frames with this salt.
    pub fn new(bytes: &'a [u8], salt: Salt) -> LogReader<'a> {
        LogReader { bytes, salt, offset: 0 }
    }

    /// The offset of the next frame, where the valid bytes read so far end.
    pub fn offset(&self) -> usize {
        self.offset
    }

    /// Reads the next valid frame.
    ///
    /// # Errors
    /// When there is no valid frame here. The error describes what was found instead.
    pub fn next_frame(&mut self) -> Result<Frame<'a>, Tail> {
        let rest = &self.bytes[self.offset..];
        match Frame::read(rest, self.salt) {
            Ok(frame) => {
                self.offset += frame.bytes().len();
                Ok(frame)
            }
            Err(error) if error.is_intact() => Err(Tail::Unknown(error)),
            Err(_) => Err(match self.next_whole() {
                Some(next) => Tail::Corrupt { next },
                None if rest.iter().take(HEAD_BYTES).all(|&byte| byte == 0) => Tail::Clean,
                None => Tail::Torn,
            }),
        }
    }

    /// Resumes at the `offset` from [`Tail::Corrupt`]. Later frames may show which groups lost
    /// records.
    pub fn resume(&mut self, offset: usize) {
        self.offset = offset.min(self.bytes.len());
    }

    /// The offset of the next whole frame after the current offset. Takes linear time, since only
    /// matches of the salt are tried, and a salt is random and never shown to a client.
    fn next_whole(&self) -> Option<usize> {
        let salt = self.salt.number().to_le_bytes();
        let behind = self.offset + 1..self.bytes.len().saturating_sub(HEAD_BYTES);
        behind.filter(|at| self.bytes[at + 4..at + 8] == salt).find(|&at| {
            Frame::read(&self.bytes[at..], self.salt).map_or_else(FrameError::is_intact, |_| true)
        })
    }
}
