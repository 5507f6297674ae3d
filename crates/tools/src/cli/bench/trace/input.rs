//! Reads a trace file as lines or fixed-size records, and decompresses it if necessary.

use crate::limits::BENCH_TRACE_LINE_BYTES_MAX;
use crabcache_common::config::text;
use flate2::read::MultiGzDecoder;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// How much of the beginning decides on the format.
pub(super) const PEEK_BYTES: usize = 64 * 1024;
const BUFFER_BYTES: usize = 256 * 1024;

/// A readable trace.
pub(super) struct Input {
    reader: BufReader<Box<dyn Read>>,
    peek: Vec<u8>,
    /// The number of the line that was read last, or could not be read; the first is 1.
    line_number: u64,
    /// Whether the last line ended with CR, so that a following LF belongs to it.
    after_cr: bool,
}

impl Input {
    /// Opens a file; one compressed by gzip, xz or zstd is known by its first bytes.
    pub(super) fn open(path: &Path) -> io::Result<Input> {
        let mut file = File::open(path)?;
        let magic = read_up_to(&mut file, 6)?;
        let mut reader: Box<dyn Read> = match magic[..] {
            [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(Cursor::new(magic).chain(file))),
            [0xfd, b'7', b'z', b'X', b'Z', 0] => Box::new(Decompressor::start("xz", file)?),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(Decompressor::start("zstd", file)?),
            _ => Box::new(Cursor::new(magic).chain(file)),
        };
        let peek = read_up_to(&mut reader, PEEK_BYTES)?;
        let whole: Box<dyn Read> = Box::new(Cursor::new(peek.clone()).chain(reader));
        let reader = BufReader::with_capacity(BUFFER_BYTES, whole);
        Ok(Input { reader, peek, line_number: 0, after_cr: false })
    }

    /// Decodes the trace as text. Call this before anything is read.
    pub(super) fn into_text(self) -> Input {
        let decoded: Box<dyn Read> = Box::new(text::decoder(self.reader.into_inner()));
        Input { reader: BufReader::with_capacity(BUFFER_BYTES, decoded), ..self }
    }

    /// The first bytes of the trace, whether read already or not.
    pub(super) fn peek(&self) -> &[u8] {
        &self.peek
    }

    /// The number of the line that `line` read last; the first is 1.
    pub(super) fn line_number(&self) -> u64 {
        self.line_number
    }

    /// Reads a line into `line`, without its LF, CRLF or CR. Returns false at the end of the trace.
    pub(super) fn line(&mut self, line: &mut Vec<u8>) -> io::Result<bool> {
        line.clear();
        self.line_number += 1;
        if std::mem::take(&mut self.after_cr) && self.reader.fill_buf()?.starts_with(b"\n") {
            self.reader.consume(1);
        }
        loop {
            let buffer = self.reader.fill_buf()?;
            if buffer.is_empty() {
                return Ok(!line.is_empty());
            }
            let end = memchr::memchr2(b'\n', b'\r', buffer);
            let length = end.unwrap_or(buffer.len());
            if line.len() + length > BENCH_TRACE_LINE_BYTES_MAX {
                let text = format!("the line is longer than {BENCH_TRACE_LINE_BYTES_MAX} bytes");
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
            line.extend_from_slice(&buffer[..length]);
            if let Some(end) = end {
                self.after_cr = buffer[end] == b'\r';
                self.reader.consume(end + 1);
                return Ok(true);
            }
            self.reader.consume(length);
        }
    }

    /// Reads `N` bytes; `None` at the end of the trace.
    pub(super) fn record<const N: usize>(&mut self) -> io::Result<Option<[u8; N]>> {
        if self.reader.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let mut record = [0; N];
        match self.reader.read_exact(&mut record) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                let text = "the file ends inside this record: it is truncated, or has another \
                            format (set --trace-format)";
                Err(io::Error::new(error.kind(), text))
            }
            result => result.map(|()| Some(record)),
        }
    }
}

/// The output of a program that decompresses a file. Dropping it ends the program.
struct Decompressor {
    program: &'static str,
    child: Child,
}

impl Decompressor {
    fn start(program: &'static str, mut file: File) -> io::Result<Decompressor> {
        let start = || {
            file.rewind()?;
            Command::new(program).arg("-dc").stdin(file).stdout(Stdio::piped()).spawn()
        };
        let advice = "install it and name a regular file, or decompress the trace first";
        let failed = |error| io::Error::other(format!("cannot run {program} ({error}): {advice}"));
        Ok(Decompressor { program, child: start().map_err(failed)? })
    }
}

impl Read for Decompressor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.child.stdout.as_mut().map_or(Ok(0), |output| output.read(buffer))?;
        if count == 0 && !buffer.is_empty() && !self.child.wait()?.success() {
            return Err(io::Error::other(format!("{} failed", self.program)));
        }
        Ok(count)
    }
}

impl Drop for Decompressor {
    fn drop(&mut self) {
        // It may have ended by itself, and been waited for: then both do nothing.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn read_up_to(reader: &mut dyn Read, count: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(count);
    reader.take(count as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}
