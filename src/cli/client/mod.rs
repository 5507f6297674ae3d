//! The command line's Redis client: RESP2 over a blocking socket, one command at a time or in
//! pipelines. `target` adds the options and error messages of the cluster commands.

mod reply;
mod target;

pub(super) use reply::Reply;
pub(super) use target::{CallError, Target};

use crate::limits::operators::{
    ADMIN_CALL_MS_MAX, ADMIN_REPLY_BYTES_MAX, CLIENT_OUT_BYTES_MAX, TRANSFER_CALL_MS_MAX,
    TRANSFER_REPLY_BYTES_MAX,
};
use crate::resp::write_command;
use std::io::{self, BufReader, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// How long a client waits for a server, and how much it accepts from it.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientLimits {
    timeout: Duration,
    reply_bytes_max: u64,
}

impl ClientLimits {
    /// For commands that inspect or change a cluster.
    const ADMIN: ClientLimits = ClientLimits {
        timeout: Duration::from_millis(ADMIN_CALL_MS_MAX),
        reply_bytes_max: ADMIN_REPLY_BYTES_MAX as u64,
    };

    /// For commands that move data.
    pub(super) const TRANSFER: ClientLimits = ClientLimits {
        timeout: Duration::from_millis(TRANSFER_CALL_MS_MAX),
        reply_bytes_max: TRANSFER_REPLY_BYTES_MAX,
    };
}

/// A connection to a server.
pub(super) struct Client {
    reader: BufReader<TcpStream>,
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
    /// Connects to `HOST:PORT`.
    pub(super) fn connect(address: &str, limits: ClientLimits) -> Result<Client, ClientError> {
        let failed = |error| io_error(address, limits, error);
        let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
        for resolved in address.to_socket_addrs().map_err(failed)? {
            match TcpStream::connect_timeout(&resolved, limits.timeout) {
                Ok(stream) => {
                    stream.set_read_timeout(Some(limits.timeout)).map_err(failed)?;
                    stream.set_write_timeout(Some(limits.timeout)).map_err(failed)?;
                    stream.set_nodelay(true).map_err(failed)?;
                    let reader = BufReader::with_capacity(64 * 1024, stream);
                    let address = address.to_owned();
                    return Ok(Client { reader, address, limits, out: Vec::new() });
                }
                Err(error) => last = error,
            }
        }
        Err(failed(last))
    }

    /// Sends AUTH. The error never contains the password.
    pub(super) fn authenticate(
        &mut self,
        user: Option<&[u8]>,
        password: &[u8],
    ) -> Result<(), ClientError> {
        let words: Vec<&[u8]> = [b"AUTH".as_slice()].into_iter().chain(user).collect();
        match self.call(&[&words[..], &[password]].concat()) {
            // This reply quotes the arguments.
            Err(ClientError::Refused(text)) if text.starts_with("ERR unknown command") => {
                Err(ClientError::Refused("ERR unknown command 'AUTH'".to_owned()))
            }
            result => result.map(drop),
        }
    }

    /// Sends a command and returns its reply.
    pub(super) fn call(&mut self, words: &[&[u8]]) -> Result<Reply, ClientError> {
        self.queue(words)?;
        self.receive()?.into_result()
    }

    /// Adds a command to the pipeline. [`Client::receive`] returns the replies in order.
    pub(super) fn queue(&mut self, words: &[&[u8]]) -> Result<(), ClientError> {
        write_command(words.iter().copied(), &mut self.out);
        if self.out.len() >= CLIENT_OUT_BYTES_MAX { self.flush() } else { Ok(()) }
    }

    /// Sends the queued commands and returns the next reply, which may be [`Reply::Error`].
    pub(super) fn receive(&mut self) -> Result<Reply, ClientError> {
        self.flush()?;
        reply::read(&mut self.reader, self.limits.reply_bytes_max).map_err(|error| {
            match error.kind() {
                io::ErrorKind::InvalidData => ClientError::Protocol,
                _ => io_error(&self.address, self.limits, error),
            }
        })
    }

    /// Whether a connection on which no reply is due can take another command. Servers close idle
    /// connections.
    pub(super) fn is_open(&self) -> bool {
        let stream = self.reader.get_ref();
        let peeked = stream.set_nonblocking(true).and_then(|()| stream.peek(&mut [0]));
        let is_silent = peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        stream.set_nonblocking(false).is_ok() && is_silent
    }

    fn flush(&mut self) -> Result<(), ClientError> {
        let sent = self.reader.get_mut().write_all(&self.out);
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
