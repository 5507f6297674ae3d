//! The replica's side of Redis's replication protocol: PSYNC, the RDB transfer, the command stream
//! and its acknowledgements.

use crate::cli::client::{ClientError, Stream};
use crate::cli::migrate::MigrateError;
use crate::cli::migrate::server::{Server, Side};
use crate::limits::operators::{
    CLIENT_LINE_BYTES_MAX, FOLLOW_COMMAND_BYTES_MAX, FOLLOW_SILENCE_MS_MAX, FOLLOW_TICK_MS,
};
use bytes::{Buf, Bytes, BytesMut};
use crabcache_common::clock;
use crabcache_engine::limits::RESTORE_MEMORY_MAX;
use crabcache_protocol::resp::{split_command, value_end, write_command};
use crabcache_wal::wal::backup::{StoredKey, quoted};
use std::io::{self, ErrorKind, Read, Write};
use std::time::Duration;

const READ_BYTES: usize = 256 * 1024;

/// A point in a source's replication stream.
#[derive(Clone, Debug, Default)]
pub(super) struct Position {
    /// The replication ID.
    pub(super) id: String,
    /// The number of bytes before it.
    pub(super) offset: u64,
}

pub(super) struct Link<'a> {
    stream: Stream,
    address: String,
    /// Bytes that were received and not used yet.
    input: BytesMut,
    scratch: Vec<u8>,
    heard_ms: u64,
    sent_ms: u64,
    /// Why the link is no longer needed, if that is so.
    obsolete: &'a dyn Fn() -> Option<&'static str>,
    /// The end of the last command that was returned.
    pub(super) position: Position,
    /// Whether an RDB transfer precedes the commands.
    pub(super) is_full: bool,
}

/// The error for a source that cannot be followed.
pub(super) fn forbidden(source: &Server, command: &str, reply: &str) -> MigrateError {
    MigrateError::Fatal(format!(
        "{source} does not allow {command}: {reply}. --follow needs a Redis or Valkey user with \
         +psync +replconf +role, which most managed services forbid. Run migrate without --follow \
         for a plain copy"
    ))
}

impl<'a> Link<'a> {
    /// Requests the stream after `from`. The source may send everything instead.
    pub(super) fn open(
        source: &mut Server,
        from: Option<&Position>,
        obsolete: &'a dyn Fn() -> Option<&'static str>,
    ) -> Result<Link<'a>, MigrateError> {
        let mut client = source.connect()?;
        let refused = |command, text: &str| match source.is_temporary(text)
            || text.starts_with("NOMASTERLINK")
        {
            true => MigrateError::Interrupted(Side::Source, format!("{source} replied: {text}")),
            false => forbidden(source, command, text),
        };
        match client.call(&[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"]) {
            Ok(_) => {}
            Err(ClientError::Refused(text)) => return Err(refused("REPLCONF for PSYNC", &text)),
            Err(error) => return Err(source.lost(error)),
        }
        // Valkey sends hashes with field TTLs only to a replica that is new enough. Redis does not
        // know this option.
        if let Err(error @ ClientError::Io(..)) = client.call(&[b"REPLCONF", b"version", b"9.0.0"])
        {
            return Err(source.lost(error));
        }
        let mut link = Link {
            stream: client.into_stream(),
            address: source.endpoint.address.clone(),
            input: BytesMut::new(),
            scratch: vec![0; READ_BYTES],
            heard_ms: clock::boot_millis(),
            sent_ms: clock::boot_millis(),
            obsolete,
            position: from.cloned().unwrap_or_default(),
            is_full: false,
        };
        let tick = Some(Duration::from_millis(FOLLOW_TICK_MS));
        link.stream.socket().set_read_timeout(tick).map_err(|error| link.broken(error))?;
        match from {
            Some(from) => link.send(&["PSYNC", &from.id, &(from.offset + 1).to_string()])?,
            None => link.send(&["PSYNC", "?", "-1"])?,
        }
        let reply = link.line()?;
        match reply.split(' ').collect::<Vec<_>>()[..] {
            ["+FULLRESYNC", id, offset] if let Ok(offset) = offset.parse() => {
                (link.position, link.is_full) = (Position { id: id.to_owned(), offset }, true);
            }
            ["+CONTINUE", id] if from.is_some() => id.clone_into(&mut link.position.id),
            ["+CONTINUE"] if from.is_some() => {}
            _ => return Err(refused("PSYNC", reply.trim_start_matches('-'))),
        }
        Ok(link)
    }

    /// Passes the keys of the RDB transfer to `visit`, and returns its function libraries.
    pub(super) fn read_keys(
        &mut self,
        mut visit: impl FnMut(StoredKey) -> Result<(), MigrateError>,
    ) -> Result<Vec<Vec<u8>>, MigrateError> {
        let head = self.line()?;
        // A diskless transfer has no length, but ends with a mark.
        let mark = match head.strip_prefix('$') {
            Some(rest) => rest.strip_prefix("EOF:").unwrap_or_default(),
            None => {
                return Err(self.broken(format!("no RDB data, but {}", quoted(head.as_bytes()))));
            }
        };
        let address = self.address.clone();
        let failed = |error| match error {
            rdb::Error::Io(error) => broken(&address, error),
            error => MigrateError::Fatal(format!("cannot read the data of {address}: {error}")),
        };
        let reader = rdb::Reader::new(&mut *self, RESTORE_MEMORY_MAX);
        let mut reader = reader.map_err(failed)?.with_libraries();
        while let Some(item) = reader.next_payload().map_err(failed)? {
            visit(item.into())?;
        }
        let (libraries, mut rest) = (reader.libraries().to_vec(), reader.into_rest());
        let mut end = vec![0; mark.len()];
        rest.read_exact(&mut end).map_err(|error| broken(&address, error))?;
        let mut unused = BytesMut::from(rest.buffer());
        unused.extend_from_slice(&self.input);
        self.input = unused;
        if end == mark.as_bytes() { Ok(libraries) } else { Err(self.broken("invalid end mark")) }
    }

    /// Waits for more of the stream, at most for one tick.
    pub(super) fn wait(&mut self) -> Result<(), MigrateError> {
        self.fill().map_err(|error| self.broken(error))
    }

    /// The next command, if all of it has arrived.
    pub(super) fn next_command(&mut self) -> Result<Option<Vec<Bytes>>, MigrateError> {
        let invalid = || {
            MigrateError::Fatal(format!("{} sent an invalid or oversized command", self.address))
        };
        let is_foreign = self.input.first().is_some_and(|first| *first != b'*');
        if is_foreign || self.input.len() > FOLLOW_COMMAND_BYTES_MAX {
            return Err(invalid());
        }
        let Some(end) = value_end(&self.input, 0) else { return Ok(None) };
        let bytes = self.input.split_to(end).freeze();
        let words = split_command(&bytes).filter(|words| !words.is_empty()).ok_or_else(invalid)?;
        self.position.offset += end as u64;
        Ok(Some(words.into_iter().map(|word| bytes.slice_ref(word)).collect()))
    }

    /// Keeps the link open. The offset is always 0, so that WAIT does not count this link as a
    /// replica and FAILOVER does not promote it.
    pub(super) fn acknowledge(&mut self) -> Result<(), MigrateError> {
        self.send(&["REPLCONF", "ACK", "0"])
    }

    fn send(&mut self, words: &[&str]) -> Result<(), MigrateError> {
        let mut bytes = Vec::new();
        write_command(words.iter().map(|word| word.as_bytes()), &mut bytes);
        self.write(&bytes).map_err(|error| self.broken(error))
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.sent_ms = clock::boot_millis();
        self.stream.write_all(bytes).and_then(|()| self.stream.flush())
    }

    /// The next line that is not empty. A source sends empty ones while it prepares its data.
    fn line(&mut self) -> Result<String, MigrateError> {
        loop {
            match memchr::memchr(b'\n', &self.input) {
                Some(end) => match self.input.split_to(end + 1).trim_ascii() {
                    [] => {}
                    line => return Ok(String::from_utf8_lossy(line).replace(char::is_control, " ")),
                },
                None if self.input.len() > CLIENT_LINE_BYTES_MAX => {
                    return Err(self.broken("a line is too long"));
                }
                None => self.wait()?,
            }
        }
    }

    fn fill(&mut self) -> io::Result<()> {
        use ErrorKind::{Interrupted, TimedOut, WouldBlock};
        if let Some(reason) = (self.obsolete)() {
            return Err(io::Error::other(reason));
        }
        match self.stream.read(&mut self.scratch) {
            Ok(0) => return Err(io::Error::other("the source closed the connection")),
            Ok(count) => {
                self.input.extend_from_slice(&self.scratch[..count]);
                self.heard_ms = clock::boot_millis();
            }
            Err(error) if matches!(error.kind(), WouldBlock | TimedOut | Interrupted) => {}
            Err(error) => return Err(io::Error::other(error)),
        }
        match clock::boot_millis() - self.heard_ms < FOLLOW_SILENCE_MS_MAX {
            true => Ok(()),
            false => Err(io::Error::other("the source has sent nothing for a minute")),
        }
    }

    fn broken(&self, reason: impl ToString) -> MigrateError {
        broken(&self.address, reason)
    }
}

fn broken(address: &str, reason: impl ToString) -> MigrateError {
    let message = format!("the replication link to {address} broke: {}", reason.to_string());
    MigrateError::Interrupted(Side::Source, message)
}

/// Reads the RDB transfer.
impl Read for Link<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.input.is_empty() {
            self.fill()?;
        }
        if clock::boot_millis() - self.sent_ms >= FOLLOW_TICK_MS {
            // Keeps the source from timing out a replica that is still loading.
            self.write(b"\n")?;
        }
        let count = buffer.len().min(self.input.len());
        self.input.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}
