//! The command line's Redis client: RESP2 over a blocking socket, one command at a time or in
//! pipelines. `target` adds the options and error messages of the cluster commands. `endpoint` and
//! `stream` connect, with or without TLS, also for `bench` and `healthcheck`. `frame` also reads
//! RESP3, for `crabcache cli`.

mod admin_login;
mod advice;
mod endpoint;
mod fallback;
mod frame;
mod options;
mod pinned;
mod rate;
mod release;
mod reply;
mod retry;
mod stream;
mod target;
mod tls;
mod url;

pub(super) use advice::{Explained, without_auth_arguments};
pub(super) use crabcache_protocol::command::error_codes::ends_connection;
pub(super) use endpoint::Endpoint;
pub(super) use frame::{Frame, ListKind, read as read_frame};
pub(super) use options::{ConnectOptions, OptionNames, TlsOptions};
pub(super) use rate::{call_within_rate, exchange_within_rate, throttled_ms};
pub(super) use release::{USE_OWN_BINARY, check_release};
pub(super) use reply::{Reply, read as read_reply};
pub(super) use retry::RetryOptions;
pub(super) use stream::Stream;
pub(super) use target::{CallError, ServerOptions, Target, address_or_default};
pub(super) use tls::Tls;
pub(super) use url::{Url, is_socket_path};

use crate::limits::operators::{
    ADMIN_CALL_MS_MAX, ADMIN_REPLY_BYTES_MAX, CLIENT_OUT_BYTES_MAX, PROBE_CALL_MS_MAX,
    TRANSFER_CALL_MS_MAX, TRANSFER_REPLY_BYTES_MAX,
};
use crabcache_protocol::resp::write_command;
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

/// How long a client waits for a server, and how much it accepts from it.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientLimits {
    timeout: Duration,
    reply_bytes_max: u64,
}

impl ClientLimits {
    /// For commands that inspect or change a cluster.
    pub(super) const ADMIN: ClientLimits = ClientLimits {
        timeout: Duration::from_millis(ADMIN_CALL_MS_MAX),
        reply_bytes_max: ADMIN_REPLY_BYTES_MAX as u64,
    };

    /// For short queries that are repeated, or that another server can answer.
    pub(super) const PROBE: ClientLimits =
        ClientLimits { timeout: Duration::from_millis(PROBE_CALL_MS_MAX), ..ClientLimits::ADMIN };

    /// For commands that move data.
    pub(super) const TRANSFER: ClientLimits = ClientLimits {
        timeout: Duration::from_millis(TRANSFER_CALL_MS_MAX),
        reply_bytes_max: TRANSFER_REPLY_BYTES_MAX,
    };

    pub(super) fn with_timeout_ms(self, millis: u64) -> ClientLimits {
        ClientLimits { timeout: Duration::from_millis(millis), ..self }
    }
}

/// A connection to a server.
pub(super) struct Client {
    reader: BufReader<Stream>,
    address: String,
    limits: ClientLimits,
    /// Commands that have not been sent yet.
    out: Vec<u8>,
}

/// Why there is no usable reply.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClientError {
    /// Connecting, writing or reading failed.
    #[error("cannot reach {0}: {1}")]
    Io(String, io::Error),
    /// The server sent an error reply. The connection can still be used.
    #[error("the server replied: {0}")]
    Refused(String),
    /// The reply is not valid RESP, or not of the expected type.
    #[error("the server sent an unexpected reply")]
    Protocol,
}

impl Client {
    /// Connects without logging in.
    pub(super) fn connect(
        endpoint: &Endpoint,
        limits: ClientLimits,
    ) -> Result<Client, ClientError> {
        let address = endpoint.address.clone();
        let stream =
            endpoint.resolve().and_then(|all| Stream::connect(endpoint, &all, limits.timeout));
        let stream = stream.map_err(|error| io_error(&address, limits, error))?;
        let reader = BufReader::with_capacity(64 * 1024, stream);
        Ok(Client { reader, address, limits, out: Vec::new() })
    }

    /// Connects and logs in.
    pub(super) fn log_in(endpoint: &Endpoint, limits: ClientLimits) -> Result<Client, ClientError> {
        let mut client = Client::connect(endpoint, limits)?;
        if endpoint.tls.is_none() && endpoint.password.is_some() {
            // If TLS was only forgotten, this fails before the password is sent in plain text.
            match client.call(&[b"PING"]) {
                Err(ClientError::Refused(text)) if !ends_connection(&text) => {}
                reply => drop(reply?),
            }
        }
        client.authenticate(endpoint)?;
        Ok(client)
    }

    /// Lets all later reads and writes wait for as long as it takes.
    pub(super) fn remove_timeouts(&mut self) -> Result<(), ClientError> {
        let socket = self.reader.get_ref().socket();
        let set = socket.set_read_timeout(None).and_then(|()| socket.set_write_timeout(None));
        set.map_err(|error| self.read_error(error))
    }

    /// Changes the limits for the following replies.
    pub(super) fn set_limits(&mut self, limits: ClientLimits) -> Result<(), ClientError> {
        self.limits = limits;
        let set = self.reader.get_ref().socket().set_read_timeout(Some(limits.timeout));
        set.map_err(|error| io_error(&self.address, limits, error))
    }

    /// Sends AUTH, if the endpoint has credentials. The error never contains the password.
    pub(super) fn authenticate(&mut self, endpoint: &Endpoint) -> Result<(), ClientError> {
        let arguments = endpoint.auth_arguments();
        if arguments.is_empty() {
            return Ok(());
        }
        match self.call(&[&[b"AUTH".as_slice()], &arguments[..]].concat()) {
            Err(ClientError::Refused(text)) => {
                Err(ClientError::Refused(without_auth_arguments(text)))
            }
            result => result.map(drop),
        }
    }

    /// Sends a command, again if a rate limit refuses it, and returns its reply.
    pub(super) fn call(&mut self, words: &[&[u8]]) -> Result<Reply, ClientError> {
        call_within_rate(self, words)?.into_result()
    }

    /// Adds a command to the pipeline. [`Client::receive`] returns the replies in order.
    pub(super) fn queue(&mut self, words: &[&[u8]]) -> Result<(), ClientError> {
        write_command(words.iter().copied(), &mut self.out);
        if self.out.len() >= CLIENT_OUT_BYTES_MAX { self.flush() } else { Ok(()) }
    }

    /// Sends the queued commands and returns the next reply, which may be [`Reply::Error`].
    pub(super) fn receive(&mut self) -> Result<Reply, ClientError> {
        self.flush()?;
        let read = reply::read(&mut self.reader, self.limits.reply_bytes_max);
        read.map_err(|error| self.read_error(error))
    }

    /// Sends a command and returns the next frame, of any size and in either protocol.
    pub(super) fn exchange(&mut self, words: &[&[u8]]) -> Result<Frame, ClientError> {
        let sent = self.queue(words).and_then(|()| self.flush());
        // A server that refuses a large value replies and closes before the value has been sent.
        self.receive_frame().map_err(|error| sent.err().unwrap_or(error))
    }

    /// Waits for the next frame.
    pub(super) fn receive_frame(&mut self) -> Result<Frame, ClientError> {
        frame::read(&mut self.reader).map_err(|error| self.read_error(error))
    }

    /// Whether a connection on which no reply is due can take another command. Servers close idle
    /// connections. If not, the next read returns a message that has arrived, or fails.
    pub(super) fn is_open(&mut self) -> bool {
        let set = self.reader.get_ref().socket().set_nonblocking(true);
        let read = set.and_then(|()| self.reader.fill_buf().map(drop));
        let is_silent = read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        self.reader.get_ref().socket().set_nonblocking(false).is_ok() && is_silent
    }

    /// The socket, to shut it down.
    pub(super) fn socket(&self) -> BorrowedFd<'_> {
        self.reader.get_ref().socket().as_fd()
    }

    /// The connection, for a protocol of the caller's. No reply may be outstanding.
    pub(super) fn into_stream(self) -> Stream {
        self.reader.into_inner()
    }

    fn read_error(&self, error: io::Error) -> ClientError {
        match error.kind() {
            io::ErrorKind::InvalidData => ClientError::Protocol,
            _ => io_error(&self.address, self.limits, error),
        }
    }

    /// Sends the queued commands.
    pub(super) fn flush(&mut self) -> Result<(), ClientError> {
        let stream = self.reader.get_mut();
        let sent = stream.write_all(&self.out).and_then(|()| stream.flush());
        self.out.clear();
        self.out.shrink_to(2 * CLIENT_OUT_BYTES_MAX);
        sent.map_err(|error| io_error(&self.address, self.limits, error))
    }
}

/// Replaces the system's misleading texts for a timeout and a closed connection.
fn io_error(address: &str, limits: ClientLimits, error: io::Error) -> ClientError {
    let error = match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
            let text = format!("no reply within {} s", limits.timeout.as_secs());
            io::Error::new(io::ErrorKind::TimedOut, text)
        }
        kind @ io::ErrorKind::UnexpectedEof => {
            io::Error::new(kind, "the server closed the connection")
        }
        _ => error,
    };
    ClientError::Io(address.to_owned(), error)
}

#[cfg(test)]
mod tests {
    use super::{ClientLimits, io_error};
    use std::io;

    #[test]
    fn timeout_is_named() {
        let error = io::Error::from_raw_os_error(libc::EAGAIN);
        let text = io_error("a:1", ClientLimits::ADMIN, error).to_string();
        assert_eq!(text, "cannot reach a:1: no reply within 8 s");
    }
}
