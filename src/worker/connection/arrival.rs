//! A connection between `accept` and its first command: its PROXY header and its TLS handshake.

use super::local::HttpRequest;
use super::tcp::Tcp;
use super::tls::TlsSession;
use crate::guard::proxy::{self, Header};
use crate::guard::{AddressPermit, AddressRefusal};
use crate::limits::connections::PROXY_HEADER_BYTES_MAX;
use crate::worker::Shared;
use crabcache_common::security::CertificateDefect;
use parking_lot::Mutex;
use std::io::{self, ErrorKind, IoSlice, Read};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::task::{Poll, ready};

/// The first byte of a TLS handshake record.
pub(super) const TLS_HANDSHAKE: u8 = 0x16;

/// What precedes the commands on the connections of a listener.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transport {
    /// A PROXY header.
    pub proxy: bool,
    /// A TLS handshake, after that header.
    pub tls: bool,
}

/// A connection that no worker serves yet.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(super) tcp: Tcp,
    /// Present from the start of the handshake.
    pub(super) tls: Option<Box<TlsSession>>,
    /// The client's address; that of the proxy until the header is read.
    pub(super) peer: SocketAddr,
    /// The address that the client connected to, if it is not the socket's.
    pub(super) local: Option<SocketAddr>,
    /// The path of the Unix socket that the client connected to, if it did.
    pub(super) unix_socket: Option<Arc<str>>,
    pub(super) entrance: u8,
    pub(super) transport: Transport,
    /// Present once the client's address has been admitted.
    pub(super) permit: Option<AddressPermit>,
    /// The names in the client's certificate that can select a user.
    pub(super) certificate_names: Vec<String>,
    /// Present for a client of the REST API.
    pub(super) request: Option<Arc<Mutex<HttpRequest>>>,
    awaits_header: bool,
}

/// What an arrival needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// An event of its socket.
    Blocked,
    /// Permission to begin its handshake.
    HasHello,
    /// A worker.
    Complete,
}

/// Why an arrival is closed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The client has left without a word, as health checks do.
    Left,
    /// Its address may not connect.
    Refused(AddressRefusal),
    /// The header or the handshake has failed, for this reason.
    Invalid(String),
}

impl Arrival {
    pub(super) fn new(
        stream: TcpStream,
        peer: SocketAddr,
        entrance: u8,
        transport: Transport,
    ) -> Arrival {
        // A socket without this works too.
        let _ = stream.set_nodelay(true);
        Arrival {
            tcp: Tcp::new(stream),
            tls: None,
            peer,
            local: None,
            unix_socket: None,
            entrance,
            transport,
            permit: None,
            certificate_names: Vec::new(),
            request: None,
            awaits_header: transport.proxy,
        }
    }

    /// Checks the address that is known by now: the proxy's, or the client's.
    pub(super) fn check_address(&mut self, shared: &Shared) -> Result<(), AddressRefusal> {
        let (addresses, address) = (&shared.guard.addresses, self.peer.ip());
        if self.awaits_header {
            addresses.rules().check_proxy(address)?;
        } else if self.permit.is_none() {
            self.permit = Some(addresses.admit(address, self.transport.proxy)?);
        }
        Ok(())
    }

    /// Continues as far as the socket allows. A handshake begins only with `may_begin`.
    pub(super) fn advance(
        &mut self,
        shared: &Shared,
        may_begin: bool,
    ) -> Result<Progress, Failure> {
        if self.awaits_header && self.read_header()?.is_pending() {
            return Ok(Progress::Blocked);
        }
        let (true, Some(config)) = (self.transport.tls, shared.certificates.client()) else {
            assert!(!self.transport.tls, "a node with a TLS port has a certificate");
            return Ok(Progress::Complete);
        };
        self.check_address(shared).map_err(Failure::Refused)?;
        if self.tls.is_none() && self.expect_hello()?.is_pending() {
            return Ok(Progress::Blocked);
        }
        let tls = match &mut self.tls {
            Some(tls) => tls,
            None if !may_begin => return Ok(Progress::HasHello),
            None => self.tls.insert(Box::new(TlsSession::new(config.for_resp()).map_err(failed)?)),
        };
        if tls.handshake(&mut self.tcp).map_err(failed)?.is_pending() {
            return Ok(Progress::Blocked);
        }
        if let Some(certificate) = tls.client_certificate() {
            self.certificate_names = config.user_names(certificate);
        }
        Ok(Progress::Complete)
    }

    /// Reads the PROXY header. An incomplete one stays in the socket, like the bytes behind it.
    fn read_header(&mut self) -> Poll<Result<(), Failure>> {
        let mut bytes = [0; PROXY_HEADER_BYTES_MAX];
        let n = ready!(self.peek(&mut bytes))?;
        let header = proxy::parse(&bytes[..n]).map_err(|it| Failure::Invalid(it.to_string()))?;
        let Some(Header { len, source }) = header else { return Poll::Pending };
        (&self.tcp.stream).read_exact(&mut bytes[..len]).map_err(|_| Failure::Left)?;
        self.peer = source.unwrap_or(self.peer);
        self.awaits_header = false;
        Poll::Ready(Ok(()))
    }

    /// Waits for the first byte of the handshake. A client that sends anything else is told so.
    fn expect_hello(&mut self) -> Poll<Result<(), Failure>> {
        let mut first = [0];
        ready!(self.peek(&mut first))?;
        self.tcp.ready.readable = true;
        if first == [TLS_HANDSHAKE] {
            return Poll::Ready(Ok(()));
        }
        // Closing with unread input would take the reply away from the client.
        let _ = self.tcp.read(&mut [0; 4096]);
        let _ = self.tcp.write(b"-ERR this port requires TLS\r\n");
        Poll::Ready(Err(Failure::Invalid("the client sent plain text to a TLS port".into())))
    }

    fn peek(&self, bytes: &mut [u8]) -> Poll<Result<usize, Failure>> {
        match self.tcp.stream.peek(bytes) {
            Ok(n @ 1..) => Poll::Ready(Ok(n)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
            Ok(0) | Err(_) => Poll::Ready(Err(Failure::Left)),
        }
    }

    /// Sends an error reply if the client can read one, and ends the stream, without waiting.
    pub(super) fn refuse(mut self, error: &str) -> TcpStream {
        let reply = format!("-{error}\r\n");
        if let Some(tls) = &mut self.tls {
            let _ = tls.write(&mut self.tcp, &[IoSlice::new(reply.as_bytes())]);
            tls.close(&mut self.tcp);
        } else if !self.transport.tls {
            let _ = self.tcp.write(reply.as_bytes());
        }
        let _ = self.tcp.stream.shutdown(Shutdown::Write);
        self.tcp.stream
    }
}

fn failed(error: io::Error) -> Failure {
    let reason = match error.kind() {
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
            "the client disconnected; it may not trust the certificate".to_owned()
        }
        _ => match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(cause)) => CertificateDefect::of(cause)
                .map_or_else(|| error.to_string(), |it| format!("the client's certificate {it}")),
            Some(rustls::Error::NoCertificatesPresented) => {
                format!("{error}: it has none, or one with an unsupported key such as P-521")
            }
            _ => error.to_string(),
        },
    };
    Failure::Invalid(format!("TLS handshake failed: {reason}"))
}
