//! What precedes HTTP on a connection: the address lists and TLS.

use crate::guard::Guard;
use crate::limits::SWEEP_MS;
use crate::limits::connections::HANDSHAKE_MS_MAX;
use crabcache_common::security::ClientTls;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

/// The first byte of a TLS handshake record.
pub(crate) const TLS_HANDSHAKE: u8 = 0x16;
const USE_HTTPS: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\n\
    Content-Length: 26\r\nConnection: close\r\n\r\nThis port requires HTTPS.\n";

/// Who may connect to the HTTP port, and how.
#[derive(Clone, Debug, Default)]
pub struct HttpAccess {
    /// Has the address lists.
    pub guard: Arc<Guard>,
    /// `None`: plain HTTP.
    pub tls: Option<Arc<ClientTls>>,
}

/// A connection with or without TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

impl HttpAccess {
    /// Checks the address lists, and reports a refusal.
    pub(super) fn admits(&self, peer: SocketAddr) -> bool {
        let checked = self.guard.addresses.rules().check(peer.ip(), false);
        checked.inspect_err(|refusal| self.guard.report_refusal(refusal)).is_ok()
    }

    /// Returns when the address lists no longer admit a client.
    pub(super) async fn until_denied(&self, peer: SocketAddr) {
        while self.admits(peer) {
            sleep(Duration::from_millis(SWEEP_MS)).await;
        }
    }

    /// Performs the handshake, if the port has one; `None` if the connection is closed.
    pub(super) async fn open(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
    ) -> Option<Box<dyn Stream>> {
        let opened = timeout(Duration::from_millis(HANDSHAKE_MS_MAX), self.handshake(stream));
        let opened = match opened.await {
            Ok(opened) => opened,
            Err(_) if self.tls.is_some() => {
                Err("timeout while waiting for the TLS handshake".into())
            }
            Err(_) => return None,
        };
        opened.inspect_err(|reason| self.guard.report_handshake(peer, reason)).ok()?
    }

    async fn handshake(&self, mut stream: TcpStream) -> Result<Option<Box<dyn Stream>>, String> {
        let mut first = [0];
        let Ok(1) = stream.peek(&mut first).await else { return Ok(None) };
        match (&self.tls, first == [TLS_HANDSHAKE]) {
            (None, false) => Ok(Some(Box::new(stream))),
            (None, true) => Err("the client sent a TLS handshake to the plain HTTP port".into()),
            (Some(_), false) => {
                // Closing with unread input would take the response away from the client.
                let _ = stream.read(&mut vec![0; 4096]).await;
                let _ = stream.write_all(USE_HTTPS).await;
                Err("the client sent plain text to the HTTPS port".into())
            }
            (Some(tls), true) => match TlsAcceptor::from(tls.for_http()).accept(stream).await {
                Ok(stream) => Ok(Some(Box::new(stream))),
                Err(error) => Err(format!("TLS handshake on the HTTPS port failed: {error}")),
            },
        }
    }
}
