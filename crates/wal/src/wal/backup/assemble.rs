//! Joins what one or several nodes send into one backup, and verifies it on the way. It never
//! seeks, so the output may be a pipe.

use super::read::Content;
use super::write::{INCOMPLETE_SOURCE, end_marker_at, restart_marker};
use super::{Appendix, BackupError, BackupFacts};
use crate::wal::segment::{FileKind, HEADER_BYTES, Header};
use cluster::record::GroupTime;
use cluster::record::frame::Frame;
use cluster::slot::Group;
use std::io::Write;
use std::path::Path;

/// A backup that is being written.
pub struct BackupWriter<'a> {
    out: &'a mut dyn Write,
    /// What errors call the output.
    name: &'a Path,
    appendix: Appendix,
    /// The header of the first part, once that has begun.
    header: Option<Header>,
    end_time: GroupTime,
    content: Content,
    bytes: u64,
}

impl<'a> BackupWriter<'a> {
    /// Starts a backup in the current format version, whichever version the nodes send.
    pub fn new(out: &'a mut dyn Write, name: &'a Path, appendix: Appendix) -> BackupWriter<'a> {
        BackupWriter {
            out,
            name,
            appendix,
            header: None,
            end_time: GroupTime(0),
            content: Content::default(),
            bytes: 0,
        }
    }

    /// The number of bytes written.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The first group that is not complete, with which the next part must begin.
    pub fn next_group(&self) -> Option<Group> {
        Group::from_number(self.content.groups)
    }

    /// Records that the source is a standby that may lack data.
    pub fn mark_incomplete_source(&mut self) {
        self.end_time = INCOMPLETE_SOURCE;
    }

    /// Adds the first reply of a part: a header and whole frames. If the previous part ended within
    /// a group, readers will discard what it had of that group.
    ///
    /// # Errors
    /// When the bytes are invalid or cannot be written.
    pub fn begin_part(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        let header = Header::decode_as(FileKind::Backup, bytes).map_err(|it| self.invalid(it))?;
        if self.header.is_none() {
            self.header = Some(header);
            self.content = Content::new(FileKind::Backup, &header, FileKind::Backup.version());
            let mut block = vec![0; HEADER_BYTES];
            header.encode_as(FileKind::Backup, &mut block);
            self.write(&block)?;
        } else if let Some(group) = self.next_group().filter(|_| self.content.is_within_group) {
            self.append(&restart_marker(group, &header))?;
        }
        self.append(&bytes[HEADER_BYTES..])
    }

    /// Adds whole frames. A node's end marker is left out, since only [`BackupWriter::finish`] may
    /// make the file look complete.
    ///
    /// # Errors
    /// When they are invalid or cannot be written.
    pub fn append(&mut self, frames: &[u8]) -> Result<(), BackupError> {
        let last = self.verify(frames)?;
        let has_end = std::mem::take(&mut self.content.closed);
        self.write(if has_end { &frames[..last] } else { frames })
    }

    /// Checks the next frames, and returns where the last of them begins.
    fn verify(&mut self, frames: &[u8]) -> Result<usize, BackupError> {
        let (salt, mut at, mut last) = (self.header()?.salt, 0, 0);
        while at < frames.len() {
            let frame = Frame::read(&frames[at..], salt);
            let frame = frame.map_err(|_| self.invalid("a frame is corrupt"))?;
            for record in frame.records() {
                let taken = self.content.take(&record, self.bytes + at as u64);
                taken.map_err(|reason| self.invalid(reason))?;
            }
            (last, at) = (at, at + frame.bytes().len());
        }
        Ok(last)
    }

    /// Writes the end of the backup.
    ///
    /// # Errors
    /// When groups are missing, or the end cannot be written.
    pub fn finish(mut self) -> Result<BackupFacts, BackupError> {
        let header = self.header()?;
        let end = end_marker_at(self.bytes, self.end_time, header.salt);
        self.verify(&end)?;
        self.write(&end)?;
        let keys_end = self.bytes;
        let bytes = self.appendix.encode();
        if Appendix::decode(&bytes).as_ref() != Some(&self.appendix) {
            return Err(self.invalid("its functions, users, settings or indexes cannot be stored"));
        }
        self.write(&bytes)?;
        self.out.flush().map_err(BackupError::io(self.name))?;
        Ok(self.content.into_facts(header, self.bytes, keys_end, self.appendix))
    }

    fn header(&self) -> Result<Header, BackupError> {
        self.header.ok_or_else(|| self.invalid("it has no header"))
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.bytes += bytes.len() as u64;
        self.out.write_all(bytes).map_err(BackupError::io(self.name))
    }

    fn invalid(&self, reason: impl std::fmt::Display) -> BackupError {
        let reason = format!("the node sent an invalid backup: {reason}");
        BackupError::Damaged { path: self.name.to_owned(), offset: self.bytes, reason }
    }
}
