//! The TLS state of a connection, driven through rustls's unbuffered API. Encrypted bytes pass
//! through one buffer per thread, so an idle connection holds none. Knows no command.

use super::tcp::Tcp;
use crate::limits::READ_BYTES;
use crate::limits::connections::{
    TLS_BUFFER_BYTES, TLS_EMPTY_READS_MAX, TLS_INPUT_BYTES_MAX, TLS_RECORD_BYTES, TLS_WRITE_BYTES,
};
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, EncryptError, UnbufferedStatus, WriteTraffic,
};
use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice};
use std::sync::Arc;
use std::task::{Poll, ready};
use std::{fmt, mem};

thread_local! {
    /// Allocated when the thread first serves TLS.
    static BUFFERS: RefCell<Buffers> = RefCell::new(Buffers {
        encrypted: vec![0; TLS_BUFFER_BYTES].into(),
        gathered: Vec::new(),
    });
}

struct Buffers {
    encrypted: Box<[u8]>,
    /// Short pieces of plaintext that share a record.
    gathered: Vec<u8>,
}

/// The TLS state of a connection.
pub(crate) struct TlsSession {
    connection: UnbufferedServerConnection,
    /// The beginning of a record or handshake message. rustls refers to it by offsets, so every
    /// call must be given these bytes.
    incoming: Vec<u8>,
    /// Encrypted bytes that the socket has not accepted.
    outgoing: Vec<u8>,
    /// Bytes of plaintext that `outgoing` completes. They are reported as written only when it is
    /// empty, so that the connection's usual handling of unsent replies covers it.
    unreported: usize,
    /// Plaintext that arrived together with the end of the handshake.
    first_input: Vec<u8>,
    is_peer_closed: bool,
    is_closed: bool,
    has_failed: bool,
}

impl TlsSession {
    /// Creates the state of a connection before its handshake.
    pub(super) fn new(config: Arc<ServerConfig>) -> io::Result<TlsSession> {
        Ok(TlsSession {
            connection: UnbufferedServerConnection::new(config).map_err(invalid)?,
            incoming: Vec::new(),
            outgoing: Vec::new(),
            unreported: 0,
            first_input: Vec::new(),
            is_peer_closed: false,
            is_closed: false,
            has_failed: false,
        })
    }

    /// Continues the handshake as far as the socket allows.
    pub(super) fn handshake(&mut self, tcp: &mut Tcp) -> Poll<io::Result<()>> {
        loop {
            if !self.flush(tcp)? {
                return Poll::Pending;
            }
            if !self.connection.is_handshaking() {
                return Poll::Ready(Ok(()));
            }
            let mut input = Vec::new();
            if !ready!(self.receive(tcp, 0, &mut |bytes| input.extend_from_slice(bytes)))? {
                return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
            }
            self.first_input = input;
        }
    }

    /// Whether the client's hello was received whole and answered.
    pub(super) fn has_answered(&self) -> bool {
        self.connection.negotiated_cipher_suite().is_some()
    }

    /// The client's verified certificate, if it has presented one.
    pub(super) fn client_certificate(&self) -> Option<&CertificateDer<'static>> {
        self.connection.peer_certificates()?.first()
    }

    /// Bytes of a record that has not arrived whole.
    pub(super) fn partial_bytes(&self) -> usize {
        self.incoming.len()
    }

    /// Takes the plaintext that arrived together with the end of the handshake.
    pub(super) fn take_first_input(&mut self) -> Vec<u8> {
        mem::take(&mut self.first_input)
    }

    /// Passes about `wanted` bytes of plaintext, or up to two records more, to `sink`. Returns
    /// their number; 0 at the end.
    pub(super) fn read(
        &mut self,
        tcp: &mut Tcp,
        wanted: usize,
        mut sink: impl FnMut(&[u8]),
    ) -> Poll<io::Result<usize>> {
        let mut len = 0;
        // One more attempt finds that a socket without further input is pending.
        for _ in 0..=TLS_EMPTY_READS_MAX {
            let mut count = |plaintext: &[u8]| {
                len += plaintext.len();
                sink(plaintext);
            };
            if !ready!(self.receive(tcp, wanted, &mut count))? || len > 0 {
                return Poll::Ready(Ok(len));
            }
        }
        // A flood of protocol messages would otherwise keep the worker here.
        self.has_failed = true;
        Poll::Ready(Err(invalid("too many records without data")))
    }

    /// Reads from the socket once and processes all complete records. Returns false at the end.
    fn receive(
        &mut self,
        tcp: &mut Tcp,
        wanted: usize,
        sink: &mut impl FnMut(&[u8]),
    ) -> Poll<io::Result<bool>> {
        if self.has_failed {
            return Poll::Ready(Err(ErrorKind::InvalidData.into()));
        }
        if self.is_peer_closed {
            return Poll::Ready(Ok(false));
        }
        if !tcp.ready.readable {
            return Poll::Pending;
        }
        BUFFERS.with_borrow_mut(|Buffers { encrypted, .. }| {
            let kept = self.incoming.len();
            let end = wanted.min(READ_BYTES).max(kept + TLS_RECORD_BYTES);
            let n = ready!(tcp.read(&mut encrypted[kept..end]))?;
            if n == 0 {
                return Poll::Ready(Ok(false));
            }
            encrypted[..kept].copy_from_slice(&self.incoming);
            let result = self.process(&mut encrypted[..kept + n], sink);
            if result.is_err() {
                self.has_failed = true;
                self.send_alert(tcp);
            }
            if self.is_peer_closed {
                (tcp.ready.readable, tcp.ready.ended) = (true, true);
            }
            Poll::Ready(result.map(|()| true))
        })
    }

    /// Decrypts the complete records in `bytes`, and keeps the rest.
    fn process(&mut self, mut bytes: &mut [u8], sink: &mut impl FnMut(&[u8])) -> io::Result<()> {
        loop {
            let UnbufferedStatus { mut discard, state } =
                self.connection.process_tls_records(bytes);
            let is_done = match state.map_err(invalid)? {
                ConnectionState::ReadTraffic(mut traffic) => {
                    while let Some(record) = traffic.next_record() {
                        let record = record.map_err(invalid)?;
                        discard += record.discard;
                        sink(record.payload);
                    }
                    discard == bytes.len()
                }
                ConnectionState::EncodeTlsData(mut data) => {
                    append(&mut data, &mut self.outgoing)?;
                    false
                }
                ConnectionState::TransmitTlsData(data) => {
                    data.done();
                    false
                }
                ConnectionState::PeerClosed | ConnectionState::Closed => {
                    self.is_peer_closed = true;
                    true
                }
                _ => true,
            };
            bytes = &mut bytes[discard..];
            if is_done {
                break;
            }
        }
        if bytes.len() > TLS_INPUT_BYTES_MAX && !self.is_peer_closed {
            return Err(invalid("a handshake message is too long"));
        }
        self.incoming = bytes.to_vec();
        Ok(())
    }

    /// Tells the client why the connection has failed, if the socket accepts that now.
    #[cold]
    fn send_alert(&mut self, tcp: &mut Tcp) {
        // With output pending, rustls returns it before it looks at any input.
        while self.connection.wants_write()
            && let Ok(ConnectionState::EncodeTlsData(mut data)) =
                self.connection.process_tls_records(&mut []).state
            && append(&mut data, &mut self.outgoing).is_ok()
        {}
        let _ = self.flush(tcp);
    }

    /// Encrypts and sends as much as the socket accepts, and returns the number of plaintext bytes.
    /// The next call must begin with the first byte that was not reported.
    pub(super) fn write(&mut self, tcp: &mut Tcp, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        if !self.flush(tcp)? {
            return Ok(0);
        }
        if self.unreported > 0 {
            return Ok(mem::take(&mut self.unreported));
        }
        BUFFERS.with_borrow_mut(|Buffers { encrypted, gathered }| {
            let mut records = Records { first: &[], others: pieces };
            let (mut written, mut plain_len, mut filled) = (0, 0, 0);
            while let Some(record) = records.next(gathered) {
                let out = &mut encrypted[filled..];
                filled += self.encrypt(out, |traffic, out| traffic.encrypt(record, out))?;
                plain_len += record.len();
                if filled < TLS_WRITE_BYTES && !records.is_empty() {
                    continue;
                }
                let sent = tcp.write(&encrypted[..filled])?;
                if sent < filled {
                    (self.outgoing, self.unreported) =
                        (encrypted[sent..filled].to_vec(), plain_len);
                    break;
                }
                (written, plain_len, filled) = (written + plain_len, 0, 0);
            }
            Ok(written)
        })
    }

    /// Bytes of plaintext that are encrypted, and that no write has reported yet.
    pub(super) fn unreported_bytes(&self) -> usize {
        self.unreported
    }

    /// Lets `seal` encrypt into `out`, behind any pending protocol messages. Returns the length.
    fn encrypt(
        &mut self,
        out: &mut [u8],
        seal: impl FnOnce(&mut Traffic<'_>, &mut [u8]) -> Result<usize, EncryptError>,
    ) -> io::Result<usize> {
        let mut filled = 0;
        while !self.has_failed && !self.is_closed {
            // `incoming` has no complete record, so nothing is consumed.
            match self.connection.process_tls_records(&mut self.incoming).state {
                Ok(ConnectionState::WriteTraffic(mut traffic)) => {
                    return Ok(filled + seal(&mut traffic, &mut out[filled..]).map_err(invalid)?);
                }
                Ok(ConnectionState::EncodeTlsData(mut data)) => {
                    filled += data.encode(&mut out[filled..]).map_err(invalid)?;
                }
                Ok(ConnectionState::TransmitTlsData(data)) => data.done(),
                _ => self.has_failed = true,
            }
        }
        Err(ErrorKind::BrokenPipe.into())
    }

    /// Sends the encrypted bytes that are waiting, and returns whether none are left.
    fn flush(&mut self, tcp: &mut Tcp) -> io::Result<bool> {
        if self.outgoing.is_empty() {
            return Ok(true);
        }
        let sent = tcp.write(&self.outgoing)?;
        self.outgoing = self.outgoing[sent..].to_vec();
        Ok(self.outgoing.is_empty())
    }

    /// Sends the alert that ends the stream, if the socket accepts it now.
    pub(super) fn close(&mut self, tcp: &mut Tcp) {
        let mut alert = [0; 256];
        if self.outgoing.is_empty()
            && let Ok(len) =
                self.encrypt(&mut alert, |traffic, out| traffic.queue_close_notify(out))
        {
            let _ = tcp.write(&alert[..len]);
        }
        self.is_closed = true;
    }
}

impl fmt::Debug for TlsSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsSession").finish_non_exhaustive()
    }
}

type Traffic<'a> = WriteTraffic<'a, ServerConnectionData>;

/// Cuts pieces of plaintext into records, all but the last of the largest size.
struct Records<'a> {
    first: &'a [u8],
    others: &'a [IoSlice<'a>],
}

impl<'a> Records<'a> {
    fn is_empty(&self) -> bool {
        self.first.is_empty() && self.others.iter().all(|piece| piece.is_empty())
    }

    /// The next record. It is copied to `gathered` only if it spans several pieces.
    fn next<'b>(&mut self, gathered: &'b mut Vec<u8>) -> Option<&'b [u8]>
    where
        'a: 'b,
    {
        let start = self.take(TLS_RECORD_BYTES)?;
        if start.len() == TLS_RECORD_BYTES || self.is_empty() {
            return Some(start);
        }
        gathered.clear();
        gathered.extend_from_slice(start);
        while gathered.len() < TLS_RECORD_BYTES
            && let Some(more) = self.take(TLS_RECORD_BYTES - gathered.len())
        {
            gathered.extend_from_slice(more);
        }
        Some(gathered)
    }

    /// Takes up to `len` bytes of the first piece that is not empty.
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        while self.first.is_empty() {
            let (first, others) = self.others.split_first()?;
            (self.first, self.others) = (&**first, others);
        }
        let (taken, rest) = self.first.split_at(len.min(self.first.len()));
        self.first = rest;
        Some(taken)
    }
}

/// Appends a protocol message to the unsent bytes.
fn append(
    data: &mut EncodeTlsData<'_, ServerConnectionData>,
    outgoing: &mut Vec<u8>,
) -> io::Result<()> {
    let start = outgoing.len();
    if start > TLS_BUFFER_BYTES {
        return Err(invalid("the client does not read protocol messages"));
    }
    if let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) {
        outgoing.resize(start + size.required_size, 0);
        data.encode(&mut outgoing[start..]).map_err(invalid)?;
    }
    Ok(())
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use super::{Records, TLS_RECORD_BYTES};
    use std::io::IoSlice;

    #[test]
    fn records_are_full_and_keep_the_order() {
        let all: Vec<u8> = (0..5 * TLS_RECORD_BYTES + 9).map(|i| (i % 251) as u8).collect();
        let cuts = [0, 0, 7, 7, 20, 3 * TLS_RECORD_BYTES + 1, all.len() - 2, all.len(), all.len()];
        let pieces: Vec<_> = cuts.windows(2).map(|at| IoSlice::new(&all[at[0]..at[1]])).collect();
        let (mut records, mut gathered) = (Records { first: &[], others: &pieces }, Vec::new());
        for expected in all.chunks(TLS_RECORD_BYTES) {
            assert!(!records.is_empty());
            assert!(records.next(&mut gathered) == Some(expected));
        }
        assert!(records.is_empty() && records.next(&mut gathered).is_none());
    }
}
