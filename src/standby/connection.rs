//! A connection to a client port of the other cluster: TLS, login, and the replies of STANDBY.

use crate::limits::standby::{CALL_MS_MAX, LINE_BYTES_MAX, REPLY_BYTES_MAX};
use bytes::{Buf, Bytes, BytesMut};
use cluster::features::OLDEST_PEER_RELEASE;
use crabcache_common::config::{self, host_of, text};
use crabcache_common::security::{PemFile, TrustedCas, crypto_provider, outgoing_config};
use crabcache_protocol::resp::write_command;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

/// How much is read from the socket at once.
const READ_BYTES: usize = 64 * 1024;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection that has logged in.
pub struct Connection {
    stream: Box<dyn Stream>,
    address: String,
    input: BytesMut,
}

/// Why the other cluster gave no usable reply.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LinkError {
    /// The settings, or a file that they name, cannot be used.
    #[error("{0}")]
    Settings(String),
    /// Connecting, writing or reading failed.
    #[error("cannot reach {0}: {1}")]
    Unreachable(String, String),
    /// The node sent an error reply.
    #[error("{0} replied: {1}")]
    Refused(String, String),
    /// The reply is not what this release expects.
    #[error("{0} sent an invalid reply")]
    Invalid(String),
    /// The node runs a release before the previous one.
    #[error(
        "{0} runs a release before {OLDEST_PEER_RELEASE}, which cannot be paired with {current}. \
         Either upgrade all nodes of that cluster to {OLDEST_PEER_RELEASE} first, one at a time, \
         or stop them all and then start them with {current}",
        current = env!("CARGO_PKG_VERSION")
    )]
    TooOld(String),
}

/// What is read from files for each new connection, so that they can be replaced at any time.
struct Credentials {
    tls: Option<TlsConnector>,
    password: Option<Zeroizing<String>>,
}

/// Checks the files that the settings name.
pub(super) fn check(settings: &config::Standby) -> Result<(), LinkError> {
    Credentials::load(settings).map(drop)
}

fn is_set(path: &Path) -> bool {
    !path.as_os_str().is_empty()
}

impl Credentials {
    fn load(settings: &config::Standby) -> Result<Credentials, LinkError> {
        let tls = settings.tls.then(|| connector(settings)).transpose();
        let read = |path: &Path| match text::read(path) {
            Ok(file) if file.trim().is_empty() => Err("the file is empty".to_owned()),
            Ok(file) => Ok(Zeroizing::new(file.trim().to_owned())),
            Err(error) => Err(error.to_string()),
        };
        let path = &settings.token_file;
        let password = is_set(path).then(|| read(path)).transpose().map_err(|reason| {
            LinkError::Settings(format!("standby.token_file {}: {reason}", path.display()))
        })?;
        Ok(Credentials { tls: tls.map_err(LinkError::Settings)?, password })
    }
}

fn connector(settings: &config::Standby) -> Result<TlsConnector, String> {
    let file = Some(settings.cacert.as_path()).filter(|path| is_set(path));
    let roots = TrustedCas::load(file).map_err(|error| format!("standby.cacert {error}"))?.roots;
    if roots.is_empty() {
        return Err("no valid CA certificate for the other cluster: set standby.cacert".into());
    }
    let load = || {
        PemFile::read(&settings.cert)?.with_key(&PemFile::read(&settings.key)?, &crypto_provider())
    };
    let key = is_set(&settings.cert).then(load).transpose();
    let key = key.map_err(|error| format!("cannot use standby.cert: {error}"))?;
    Ok(Arc::new(outgoing_config(roots, key).map_err(|error| error.to_string())?).into())
}

impl Connection {
    /// Connects and logs in, within a limited time.
    pub(super) async fn open(
        settings: &config::Standby,
        address: &str,
    ) -> Result<Connection, LinkError> {
        let Credentials { tls, password } = Credentials::load(settings)?;
        let connect = async {
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            let Some(tls) = tls else { return Ok(Box::new(socket) as Box<dyn Stream>) };
            let name = host_of(address).to_owned().try_into().map_err(io::Error::other)?;
            let failed = |error| {
                io::Error::other(format!(
                    "the TLS handshake failed: {error}; check standby.tls and standby.cacert"
                ))
            };
            Ok(Box::new(tls.connect(name, socket).await.map_err(failed)?) as Box<dyn Stream>)
        };
        let stream = timeout(Duration::from_millis(CALL_MS_MAX), connect).await;
        let stream: io::Result<_> = stream.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let stream = stream.map_err(|it| LinkError::Unreachable(address.into(), it.to_string()))?;
        let mut connection = Connection { stream, address: address.into(), input: BytesMut::new() };
        if password.is_some() || !settings.user.is_empty() {
            let user = if settings.user.is_empty() { "default" } else { &settings.user };
            let password = password.as_deref().map_or("", String::as_str);
            let login = connection.call(&[b"AUTH", user.as_bytes(), password.as_bytes()]).await;
            // A server that does not know the command repeats its arguments.
            login.map_err(|error| match error {
                LinkError::Refused(at, text) if !password.is_empty() => {
                    LinkError::Refused(at, text.replace(password, "(redacted)"))
                }
                error => error,
            })?;
        }
        Ok(connection)
    }

    /// Sends a command and returns its reply, within a limited time.
    pub(super) async fn call(&mut self, words: &[&[u8]]) -> Result<Bytes, LinkError> {
        let exchange = async {
            self.send(words).await?;
            self.receive().await
        };
        let reply = timeout(Duration::from_millis(CALL_MS_MAX), exchange).await;
        reply.unwrap_or_else(|_| Err(self.unreachable("no reply in time")))
    }

    pub(super) async fn send(&mut self, words: &[&[u8]]) -> Result<(), LinkError> {
        let mut command = Zeroizing::new(Vec::new());
        write_command(words.iter().copied(), &mut command);
        let write = async {
            self.stream.write_all(&command).await?;
            self.stream.flush().await
        };
        let written = timeout(Duration::from_millis(CALL_MS_MAX), write).await;
        let written = written.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        written.map_err(|error| self.unreachable(&error.to_string()))
    }

    /// Returns the next reply. Nothing is lost if the future is dropped.
    pub(super) async fn receive(&mut self) -> Result<Bytes, LinkError> {
        loop {
            if let Some(reply) = take_reply(&mut self.input, &self.address)? {
                return Ok(reply);
            }
            self.input.reserve(READ_BYTES);
            match self.stream.read_buf(&mut self.input).await {
                Ok(1..) => {}
                Ok(0) => return Err(self.unreachable("the connection was closed")),
                Err(error) => return Err(self.unreachable(&error.to_string())),
            }
        }
    }

    /// How many bytes of the next reply have arrived.
    pub(super) fn buffered(&self) -> usize {
        self.input.len()
    }

    pub(super) fn unreachable(&self, reason: &str) -> LinkError {
        LinkError::Unreachable(self.address.clone(), reason.into())
    }

    pub(super) fn too_old(&self) -> LinkError {
        LinkError::TooOld(self.address.clone())
    }

    pub(super) fn invalid(&self) -> LinkError {
        LinkError::Invalid(self.address.clone())
    }
}

/// Takes a status, an error or a bulk string from the front of `input`, once it is complete.
fn take_reply(input: &mut BytesMut, address: &str) -> Result<Option<Bytes>, LinkError> {
    let invalid = || LinkError::Invalid(address.into());
    let start = &input[..input.len().min(LINE_BYTES_MAX)];
    let Some(end) = memchr::memmem::find(start, b"\r\n") else {
        return if start.len() < LINE_BYTES_MAX { Ok(None) } else { Err(invalid()) };
    };
    let line = String::from_utf8_lossy(&start[..end]).replace(char::is_control, " ");
    let length = match line.split_at_checked(1).ok_or_else(invalid)? {
        ("$", length) => length.parse().ok().filter(|length| *length <= REPLY_BYTES_MAX),
        ("+", _) => {
            input.advance(end + 2);
            return Ok(Some(Bytes::new()));
        }
        ("-", text) => {
            input.advance(end + 2);
            let text = text.strip_prefix("ERR ").unwrap_or(text);
            return Err(LinkError::Refused(address.into(), text.into()));
        }
        _ => None,
    };
    let length: usize = length.ok_or_else(invalid)?;
    let total = end + length + 4;
    Ok((input.len() >= total).then(|| input.split_to(total).freeze().slice(end + 2..total - 2)))
}

#[cfg(test)]
mod tests {
    use super::{BytesMut, LINE_BYTES_MAX, take_reply};

    fn take(input: &str) -> Result<Option<String>, String> {
        let reply = take_reply(&mut BytesMut::from(input), "a:1").map_err(|it| it.to_string())?;
        Ok(reply.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    #[test]
    fn replies_are_complete_bounded_and_printable() {
        let whole = "$4\r\na\r\nb\r\n";
        assert_eq!(take(whole), Ok(Some("a\r\nb".into())));
        assert!((0..whole.len()).all(|len| take(&whole[..len]) == Ok(None)));
        assert_eq!(take("-ERR no\x1b[2J\r\n"), Err("a:1 replied: no [2J".into()));
        for input in ["\r\n", "*1\r\n", "$-1\r\n", "$99999999\r\n", &"+".repeat(LINE_BYTES_MAX)] {
            assert_eq!(take(input), Err("a:1 sent an invalid reply".into()), "{input}");
        }
    }
}
