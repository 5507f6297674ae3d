//! Reads a trace file as lines or fixed-size records, through gzip, xz or zstd if it is compressed.

use crate::limits::BENCH_TRACE_LINE_BYTES_MAX;
use crabcache_common::config::text;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// How much of the beginning decides on the format.
pub(super) const PEEK_BYTES: usize = 64 * 1024;
const BUFFER_BYTES: usize = 256 * 1024;

/// A readable trace. Ending it early ends the program that decompresses it.
pub(super) struct Input {
    reader: BufReader<Box<dyn Read>>,
    peek: Vec<u8>,
    /// The number of the line that was read last, or could not be read; the first is 1.
    line_number: u64,
    /// Whether the last line ended with CR, so that a following LF belongs to it.
    after_cr: bool,
    unpacker: Option<Unpacker>,
}

struct Unpacker {
    program: &'static str,
    child: Child,
}

impl Input {
    /// Opens a file; one compressed by gzip, xz or zstd is known by its first bytes.
    pub(super) fn open(path: &Path) -> Result<Input, String> {
        let mut file = File::open(path).map_err(|error| error.to_string())?;
        let magic = read_up_to(&mut file, 6).map_err(|error| error.to_string())?;
        let Some(program) = unpacker_of(&magic) else {
            return Input::new(Box::new(Cursor::new(magic).chain(file)), None);
        };
        file.rewind().map_err(|error| {
            format!(
                "cannot rewind the input ({error}): decompress a piped trace with {program} -dc"
            )
        })?;
        let mut child = Command::new(program)
            .arg("-dc")
            .stdin(Stdio::from(file))
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| {
                format!(
                    "cannot run {program} to decompress the trace ({error}): install it, or \
                     decompress the file first"
                )
            })?;
        let Some(output) = child.stdout.take() else {
            return Err(format!("cannot read the output of {program}"));
        };
        Input::new(Box::new(output), Some(Unpacker { program, child }))
    }

    fn new(mut reader: Box<dyn Read>, unpacker: Option<Unpacker>) -> Result<Input, String> {
        let peek = read_up_to(&mut reader, PEEK_BYTES).map_err(|error| error.to_string())?;
        let whole: Box<dyn Read> = Box::new(Cursor::new(peek.clone()).chain(reader));
        let reader = BufReader::with_capacity(BUFFER_BYTES, whole);
        let mut input = Input { reader, peek, line_number: 0, after_cr: false, unpacker };
        if input.peek.is_empty() {
            input.end().map_err(|error| error.to_string())?;
        }
        Ok(input)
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
                self.end()?;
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
            self.end()?;
            return Ok(None);
        }
        let mut record = [0; N];
        match self.reader.read_exact(&mut record) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                self.end()?;
                let text = "the file ends inside this record: it is truncated, or has another \
                            format (set --trace-format)";
                Err(io::Error::new(error.kind(), text))
            }
            result => result.map(|()| Some(record)),
        }
    }

    /// Called at the end of the input. Fails if the decompressor failed before the end of the file.
    fn end(&mut self) -> io::Result<()> {
        let Some(mut unpacker) = self.unpacker.take() else { return Ok(()) };
        let status = unpacker.child.wait()?;
        if status.success() {
            return Ok(());
        }
        Err(io::Error::other(format!("{} failed ({status})", unpacker.program)))
    }
}

impl Drop for Unpacker {
    fn drop(&mut self) {
        // It may have ended by itself, and been waited for: then both do nothing.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn unpacker_of(magic: &[u8]) -> Option<&'static str> {
    const MAGICS: [(&[u8], &str); 3] = [
        (&[0x1f, 0x8b], "gzip"),
        (&[0xfd, b'7', b'z', b'X', b'Z', 0], "xz"),
        (&[0x28, 0xb5, 0x2f, 0xfd], "zstd"),
    ];
    MAGICS.iter().find(|(start, _)| magic.starts_with(start)).map(|&(_, program)| program)
}

fn read_up_to(reader: &mut dyn Read, count: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(count);
    reader.take(count as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}
