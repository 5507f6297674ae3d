//! Setting up connections, and the few commands of the set-up (AUTH, FLUSHALL, INFO), one at a
//! time and blocking. Not for load.

use super::error::BenchError;
use super::wire::put_command;
use crate::cli::client::{Endpoint, Reply, Stream, read_reply, without_auth_arguments};
use crate::limits::{BENCH_CONNECT_MS_MAX, BENCH_CONTROL_REPLY_BYTES_MAX};
use std::io::{BufReader, ErrorKind, Write};
use std::net::SocketAddr;
use std::time::Duration;

/// The server's address, and the setup that each connection needs.
#[derive(Clone)]
pub(super) struct Target {
    endpoint: Endpoint,
    addresses: Vec<SocketAddr>,
}

impl Target {
    /// Looks the host up.
    pub(super) fn resolve(endpoint: Endpoint) -> Result<Target, BenchError> {
        match endpoint.resolve() {
            Ok(addresses) => Ok(Target { endpoint, addresses }),
            Err(source) => Err(BenchError::Connect { address: endpoint.address, source }),
        }
    }

    /// Whether connections use TLS.
    pub(super) fn is_tls(&self) -> bool {
        self.endpoint.tls.is_some()
    }

    /// Makes an authenticated connection.
    pub(super) fn connect(&self) -> Result<Stream, BenchError> {
        self.control().map(|control| control.reader.into_inner())
    }

    /// Makes an authenticated connection for commands of the set-up.
    pub(super) fn control(&self) -> Result<Control, BenchError> {
        let limit = Duration::from_millis(BENCH_CONNECT_MS_MAX);
        let stream = Stream::connect(&self.endpoint, &self.addresses, limit)
            .map_err(|source| BenchError::Connect { address: self.to_string(), source })?;
        let mut control = Control { reader: BufReader::new(stream) };
        let credentials = self.endpoint.auth_arguments();
        if !credentials.is_empty() {
            control.command("AUTH", &credentials)?;
        }
        Ok(control)
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.endpoint.address)
    }
}

/// A connection for one command at a time.
pub(super) struct Control {
    reader: BufReader<Stream>,
}

impl Control {
    /// Empties the server.
    pub(super) fn flush_all(&mut self) -> Result<(), BenchError> {
        self.command("FLUSHALL", &[]).map(|_| ())
    }

    /// Waits for any reply, which shows that the server serves the connection.
    pub(super) fn ping(&mut self) -> Result<(), BenchError> {
        match self.command("PING", &[]) {
            Err(BenchError::Refused { reply, .. }) if reply.starts_with("NOPERM") => Ok(()),
            reply => reply.map(drop),
        }
    }

    /// The CPU time that the server has used so far, in nanoseconds, if its INFO reports it.
    pub(super) fn server_cpu_nanos(&mut self) -> Option<u64> {
        let info = self.command("INFO", &[b"cpu"]).ok()?;
        let field = |name: &str| -> Option<f64> {
            info.lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?
                .trim()
                .parse()
                .ok()
        };
        let seconds = field("used_cpu_user")? + field("used_cpu_sys")?;
        Some((seconds * 1e9) as u64)
    }

    /// Sends a command and returns its reply as text.
    fn command(&mut self, name: &'static str, args: &[&[u8]]) -> Result<String, BenchError> {
        let mut request = Vec::new();
        let all: Vec<&[u8]> =
            std::iter::once(name.as_bytes()).chain(args.iter().copied()).collect();
        put_command(&mut request, &all);
        let stream = self.reader.get_mut();
        let sent = stream.write_all(&request).and_then(|()| stream.flush());
        sent.map_err(BenchError::io("send to the server"))?;
        let unexpected = || BenchError::Protocol(format!("unexpected reply to {name}"));
        match read_reply(&mut self.reader, BENCH_CONTROL_REPLY_BYTES_MAX as u64) {
            Ok(Reply::Error(text)) => {
                let reply = text.replace(char::is_control, "?");
                let reply = if name == "AUTH" { without_auth_arguments(reply) } else { reply };
                Err(BenchError::Refused { command: name, reply })
            }
            Ok(reply) => reply.into_text().map_err(|_| unexpected()),
            // An error with a cause comes from the connection, and explains itself.
            Err(error) => Err(match (error.kind(), error.get_ref()) {
                (ErrorKind::UnexpectedEof, None) => BenchError::Closed,
                (ErrorKind::InvalidData, None) => unexpected(),
                _ => BenchError::io("read from the server")(error),
            }),
        }
    }
}
