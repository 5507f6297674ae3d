//! A connection to a server over TCP or a Unix socket, with or without TLS. Every command connects
//! through it. It does not interpret the bytes.

use super::advice::Explained;
use super::endpoint::Endpoint;
use super::options::OptionNames;
use crate::limits::operators::CLIENT_TLS_PENDING_BYTES_MAX;
use rustls::ClientConnection;
use socket2::{Domain, SockAddr, Socket, Type};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The start of a TLS alert, with which some TLS servers answer plain text.
const TLS_ALERT: &[u8] = &[0x15, 0x03];
/// What a CrabCache node answers instead.
const TLS_REQUIRED: &[u8] = b"-ERR this port requires TLS";

/// A connection. With TLS, written bytes may stay buffered until [`Write::flush`] succeeds.
pub(in crate::cli) struct Stream {
    socket: Socket,
    tls: Option<Box<ClientConnection>>,
    names: OptionNames,
    has_certificate: bool,
    /// Until the first reply, a closed connection probably means wrong TLS options.
    has_reply: bool,
}

impl Stream {
    /// Connects to the endpoint's Unix socket, or to the first of its resolved `addresses` that
    /// accepts, and completes the TLS handshake. `timeout` bounds that and every later read and
    /// write.
    pub(in crate::cli) fn connect(
        endpoint: &Endpoint,
        addresses: &[SocketAddr],
        timeout: Duration,
    ) -> io::Result<Stream> {
        let session = endpoint.tls.as_ref().map(|tls| tls.session(endpoint.host())).transpose()?;
        let socket = match endpoint.socket_path() {
            Some(path) => connect_unix(path, timeout)?,
            None => connect_any(addresses, timeout)?,
        };
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        let mut stream = Stream {
            socket,
            tls: session.map(Box::new),
            names: endpoint.names,
            has_certificate: endpoint.tls.as_ref().is_some_and(|tls| tls.has_certificate()),
            has_reply: false,
        };
        stream.handshake().map_err(|error| stream.explain_handshake(error, timeout))?;
        Ok(stream)
    }

    /// The socket, to poll or configure it.
    pub(in crate::cli) fn socket(&self) -> &Socket {
        &self.socket
    }

    /// For event loops: reads the socket once and returns all plaintext that is complete, so that
    /// nothing is left without a readiness event. `buffer` must be much longer than
    /// [`CLIENT_TLS_PENDING_BYTES_MAX`]. Do not mix it with a [`Read::read`] that left some.
    pub(in crate::cli) fn read_ready(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = match &mut self.tls {
            None => self.socket.read(buffer),
            Some(tls) => decrypt_ready(tls, &mut self.socket, buffer),
        };
        if self.has_reply && read.is_ok() { read } else { self.check_read(read, buffer) }
    }

    fn handshake(&mut self) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return Ok(()) };
        while tls.is_handshaking() {
            send_pending(tls, &mut self.socket)?;
            if let Err(error) = receive(tls, &mut self.socket) {
                // The alert gives the server's log the reason.
                let _ = send_pending(tls, &mut self.socket);
                return Err(error);
            }
        }
        send_pending(tls, &mut self.socket)
    }

    fn explain_handshake(&mut self, error: io::Error, timeout: Duration) -> io::Error {
        let has_answered = self.tls.as_ref().is_some_and(|tls| tls.protocol_version().is_some());
        let event = match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => {
                format!("no TLS handshake within {} s", timeout.as_secs())
            }
            kind if is_closed(kind) && !has_answered => {
                "the server closed the connection during the TLS handshake".to_owned()
            }
            _ => return self.explain_write(error),
        };
        Explained::error(self.names.no_handshake(&event))
    }

    #[cold]
    fn check_read(&mut self, read: io::Result<usize>, buffer: &[u8]) -> io::Result<usize> {
        let is_refusal =
            |bytes: &[u8]| bytes.starts_with(TLS_ALERT) || bytes.starts_with(TLS_REQUIRED);
        match read {
            Ok(0) if !self.has_reply => Err(self.explain(ErrorKind::UnexpectedEof.into())),
            Ok(count) if !self.has_reply && is_refusal(&buffer[..count]) => {
                Err(Explained::error(format!("this port requires TLS: {}", self.names.tls_on)))
            }
            Ok(count) => {
                self.has_reply = true;
                Ok(count)
            }
            Err(error) => Err(self.explain(error)),
        }
    }

    /// A server that refuses a client certificate sends an alert and closes. A write may notice
    /// the second before a read finds the first.
    #[cold]
    fn explain_write(&mut self, error: io::Error) -> io::Error {
        let tls = self.tls.as_mut().filter(|_| is_closed(error.kind()));
        let alert = tls.and_then(|tls| receive(tls, &mut self.socket).err());
        self.explain(alert.filter(|alert| tls_error(alert).is_some()).unwrap_or(error))
    }

    fn explain(&self, error: io::Error) -> io::Error {
        Explained::error(match tls_error(&error) {
            Some(error) => self.names.tls_failure(error, self.has_certificate),
            None if self.has_reply || !is_closed(error.kind()) => return error,
            None if self.tls.is_none() => self.names.maybe_tls(),
            None => self.names.closed("the server closed the connection", self.has_certificate),
        })
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        let read = match &mut self.tls {
            None => self.socket.read(buffer),
            Some(tls) => decrypt(tls, &mut self.socket, buffer),
        };
        self.check_read(read, buffer)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = match &mut self.tls {
            None => self.socket.write(bytes),
            // The library takes as much as fits its buffer.
            Some(tls) => {
                send_pending(tls, &mut self.socket).and_then(|()| tls.writer().write(bytes))
            }
        };
        written.map_err(|error| self.explain_write(error))
    }

    fn flush(&mut self) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return Ok(()) };
        send_pending(tls, &mut self.socket).map_err(|error| self.explain_write(error))
    }
}

/// Ends a TLS session properly, if that needs no wait. Servers log an error otherwise.
impl Drop for Stream {
    fn drop(&mut self) {
        if let Some(tls) = self.tls.as_mut().filter(|tls| !tls.is_handshaking()) {
            tls.send_close_notify();
            let _ = self.socket.set_nonblocking(true);
            let _ = send_pending(tls, &mut self.socket);
        }
    }
}

fn connect_unix(path: &str, timeout: Duration) -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // This also bounds the wait for a place in a full backlog.
    socket.set_write_timeout(Some(timeout))?;
    socket.connect(&SockAddr::unix(path)?)?;
    Ok(socket)
}

fn connect_any(addresses: &[SocketAddr], timeout: Duration) -> io::Result<Socket> {
    let mut last = io::Error::new(ErrorKind::NotFound, "the host name has no address");
    for address in addresses {
        match TcpStream::connect_timeout(address, timeout) {
            Ok(socket) => return socket.set_nodelay(true).map(|()| socket.into()),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn is_closed(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Writes all records that are ready.
fn send_pending(tls: &mut ClientConnection, socket: &mut Socket) -> io::Result<()> {
    while tls.wants_write() {
        match tls.write_tls(socket) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Reads once and processes the records that are complete. The end of the connection is an error.
fn receive(tls: &mut ClientConnection, from: &mut impl Read) -> io::Result<()> {
    match tls.read_tls(from) {
        Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
        Ok(_) => tls.process_new_packets().map(drop).map_err(io::Error::other),
        Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
        Err(error) => Err(error),
    }
}

/// Reads until there is plaintext. Many servers close without `close_notify`, so that is an
/// ordinary end; RESP shows by itself whether a reply is complete.
fn decrypt(
    tls: &mut ClientConnection,
    socket: &mut Socket,
    buffer: &mut [u8],
) -> io::Result<usize> {
    loop {
        let read = match tls.reader().read(buffer) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => receive(tls, socket),
            Err(error) => Err(error),
            Ok(count) => return Ok(count),
        };
        match read {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
            read => read?,
        }
    }
}

/// Reads records into the end of `buffer` with one system call, where the library would take
/// 4 KiB at a time, and decrypts them into its start.
fn decrypt_ready(
    tls: &mut ClientConnection,
    socket: &mut Socket,
    buffer: &mut [u8],
) -> io::Result<usize> {
    let (plain, records) = buffer.split_at_mut((buffer.len() + CLIENT_TLS_PENDING_BYTES_MAX) / 2);
    let count = socket.read(records)?;
    let (mut records, mut filled) = (&records[..count], 0);
    while !records.is_empty() {
        receive(tls, &mut records)?;
        match tls.reader().read(&mut plain[filled..]) {
            // The server has ended the session.
            Ok(0) => return Ok(filled),
            Ok(count) => filled += count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    if filled == 0 && count > 0 { Err(ErrorKind::WouldBlock.into()) } else { Ok(filled) }
}
