//! The connection of one MIGRATE to its target. The errors are worded as in Redis.

use super::Failure;
use super::source::Dump;
use crate::limits::migrate::{MIGRATE_CALL_MS_MAX, MIGRATE_REPLY_BYTES_MAX};
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;
use socket2::SockRef;
use std::net::ToSocketAddrs;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

const NO_TURN: &str = "IOERR timeout waiting for other MIGRATE commands to finish";
const NOT_CONNECTED: &str = "IOERR error or timeout connecting to the client";
const NOT_WRITTEN: &str = "IOERR error or timeout writing to target instance";
const NOT_READ: &str = "IOERR error or timeout reading to target instance";
const CALL_TIME_MAX: Duration = Duration::from_millis(MIGRATE_CALL_MS_MAX);

/// A permitted target, and how to use it.
pub(super) struct Destination {
    /// `host:port`.
    pub(super) address: String,
    /// The arguments of AUTH; empty if it is not sent.
    pub(super) credentials: Vec<Vec<u8>>,
    pub(super) database: i64,
    /// The longest wait for any progress.
    pub(super) timeout: Duration,
    /// Limits the connections of the node.
    pub(super) connections: Arc<Semaphore>,
}

/// A connection that has authenticated and selected its database.
pub(super) struct Target {
    stream: BufReader<TcpStream>,
    timeout: Duration,
    _permit: OwnedSemaphorePermit,
}

impl Destination {
    pub(super) async fn connect(&self) -> Result<Target, Failure> {
        let permit = timeout(self.timeout, self.connections.clone().acquire_owned()).await;
        let permit = permit.ok().and_then(Result::ok).ok_or_else(|| Failure::command(NO_TURN))?;
        let opened = timeout(self.timeout, self.open(permit)).await;
        let mut target = opened.ok().flatten().ok_or_else(|| Failure::command(NOT_CONNECTED))?;
        // Each reply is awaited, so that no key is restored in the wrong database.
        let ends_command = |(Failure::Key(text) | Failure::Command(text))| Failure::Command(text);
        if !self.credentials.is_empty() {
            let mut auth: Vec<&[u8]> = vec![b"AUTH"];
            auth.extend(self.credentials.iter().map(Vec::as_slice));
            target.call(&auth).await.map_err(ends_command)?;
        }
        let database = self.database.to_string();
        target.call(&[b"SELECT", database.as_bytes()]).await.map_err(ends_command)?;
        Ok(target)
    }

    async fn open(&self, permit: OwnedSemaphorePermit) -> Option<Target> {
        let (addresses, permit) = match self.address.parse() {
            Ok(address) => (vec![address], permit),
            Err(_) => {
                // A lookup cannot be cancelled, so it keeps the permit until its thread is free.
                let name = self.address.clone();
                let lookup = move || Some((name.to_socket_addrs().ok()?.collect(), permit));
                tokio::task::spawn_blocking(lookup).await.ok()??
            }
        };
        let stream = TcpStream::connect::<&[_]>(&addresses).await.ok()?;
        stream.set_nodelay(true).ok()?;
        // Closing discards what a timeout has left unsent, and frees the local port at once.
        SockRef::from(&stream).set_linger(Some(Duration::ZERO)).ok()?;
        Some(Target { stream: BufReader::new(stream), timeout: self.timeout, _permit: permit })
    }
}

impl Target {
    /// Creates a key. It succeeds only if the target has confirmed that.
    pub(super) async fn restore(
        &mut self,
        key: &[u8],
        dump: &Dump,
        replace: bool,
    ) -> Result<(), Failure> {
        let ttl = dump.ttl_ms.to_string();
        let words: [&[u8]; 5] = [b"RESTORE", key, ttl.as_bytes(), &dump.payload, b"REPLACE"];
        self.call(&words[..4 + usize::from(replace)]).await
    }

    /// Sends a command that has to return OK.
    async fn call(&mut self, words: &[&[u8]]) -> Result<(), Failure> {
        let exchange = async {
            let written = self.write_command(words).await;
            // A target that refuses a long command may report why and close the connection.
            let reply = match written {
                Err(WriteError::Timeout) => None,
                Ok(()) | Err(WriteError::Closed) => self.read_line().await,
            };
            match (written, reply.as_deref()) {
                (Ok(()), Some("+OK")) => Ok(()),
                (_, Some(line)) if line.starts_with('-') => {
                    let text = format!("ERR Target instance replied with error: {}", &line[1..]);
                    Err(if written.is_ok() { Failure::Key(text) } else { Failure::Command(text) })
                }
                (Ok(()), _) => Err(Failure::command(NOT_READ)),
                (Err(_), _) => Err(Failure::command(NOT_WRITTEN)),
            }
        };
        timeout(CALL_TIME_MAX, exchange)
            .await
            .unwrap_or_else(|_| Err(Failure::command(NOT_WRITTEN)))
    }

    /// Writes a command without copying its long arguments.
    async fn write_command(&mut self, words: &[&[u8]]) -> Result<(), WriteError> {
        let mut pending = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            pending.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            if word.len() < SHARED_VALUE_BYTES_MIN {
                pending.extend_from_slice(word);
            } else {
                self.write(&std::mem::take(&mut pending)).await?;
                self.write(word).await?;
            }
            pending.extend_from_slice(b"\r\n");
        }
        self.write(&pending).await
    }

    async fn write(&mut self, mut bytes: &[u8]) -> Result<(), WriteError> {
        while !bytes.is_empty() {
            match timeout(self.timeout, self.stream.write(bytes)).await {
                Ok(Ok(written @ 1..)) => bytes = &bytes[written..],
                Ok(_) => return Err(WriteError::Closed),
                Err(_) => return Err(WriteError::Timeout),
            }
        }
        Ok(())
    }

    /// The next line without its end; `None` if it is late, incomplete or too long.
    async fn read_line(&mut self) -> Option<String> {
        let (mut line, mut stream) = (Vec::new(), (&mut self.stream).take(MIGRATE_REPLY_BYTES_MAX));
        timeout(self.timeout, stream.read_until(b'\n', &mut line)).await.ok()?.ok()?;
        let line = String::from_utf8_lossy(line.strip_suffix(b"\r\n")?);
        // More bytes would be taken for the confirmation of the next key.
        let is_alone = self.stream.buffer().is_empty();
        is_alone.then(|| line.replace(char::is_control, " "))
    }
}

#[derive(Clone, Copy)]
enum WriteError {
    Closed,
    Timeout,
}
