//! Asks a node's client port for one thing after another, in RESP2, blocking. Knows no answer.

use crate::config::{Secret, Text};
use crate::limits::operators::{ADMIN_CALL_MS_MAX, ADMIN_REPLY_BYTES_MAX, ADMIN_REPLY_TEXTS_MAX};
use crate::resp::write_command;
use clap::Args;
use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

/// The node to contact, and the form of the output.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct Target {
    /// Client port of any node [default: CRABCACHE_ADDRESS, or 127.0.0.1:7001].
    #[arg(long, short, value_name = "HOST:PORT")]
    pub(in crate::cli) address: Option<String>,
    /// File with the token for authentication [default: CRABCACHE_TOKEN].
    #[arg(long, value_name = "FILE")]
    pub(in crate::cli) token_file: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub(in crate::cli) json: bool,
}

/// Why a request failed.
#[derive(Debug)]
pub(in crate::cli) enum CallError {
    /// The node cannot be reached.
    Unreachable(String, io::Error),
    /// The node refused, with this reason.
    Refused(String),
    /// The node refused for now; the same request may succeed later.
    TryAgain(String),
    /// The reply could not be understood.
    Nonsense(String),
    /// Any other failure.
    Other(String),
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallError::Unreachable(address, error) if is_late(error) => write!(
                f,
                "{address} did not answer within {} s. Choose another node with --address \
                 HOST:PORT",
                ADMIN_CALL_MS_MAX / 1000
            ),
            CallError::Unreachable(address, error) => write!(
                f,
                "cannot reach {address}: {error}. Choose another node with --address HOST:PORT"
            ),
            CallError::Refused(reason) | CallError::TryAgain(reason) => f.write_str(reason),
            CallError::Nonsense(what) => write!(f, "unexpected reply: {what}"),
            CallError::Other(reason) => f.write_str(reason),
        }
    }
}

/// Whether this is a timeout, which a socket with a time limit reports as "temporarily
/// unavailable".
fn is_late(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

/// The node to contact if none is named.
const DEFAULT: &str = "127.0.0.1:7001";

impl Target {
    /// Address of the node to contact first.
    pub(in crate::cli) fn address(&self) -> String {
        let named = self.address.clone().or_else(|| std::env::var("CRABCACHE_ADDRESS").ok());
        named.unwrap_or_else(|| DEFAULT.to_owned())
    }

    /// Sends a command and returns the reply.
    pub(in crate::cli) fn call(&self, words: &[&str]) -> Result<String, CallError> {
        self.connect()?.call(words)
    }

    /// The value of a setting on this node, if it exists.
    pub(in crate::cli) fn setting(&self, name: &str) -> Result<Option<String>, CallError> {
        let told = self.call(&["CONFIG", "GET", name])?;
        Ok(told.split_once('\n').map(|(_, value)| value.to_owned()))
    }

    /// Sends a CRABCACHE command, which is about the cluster.
    pub(in crate::cli) fn ask(&self, words: &[&str]) -> Result<String, CallError> {
        self.call(&[&["CRABCACHE"], words].concat())
    }

    /// These options, with the address of another node.
    pub(in crate::cli) fn at(&self, address: &str) -> Target {
        Target { address: Some(address.to_owned()), ..self.clone() }
    }

    /// The token for authentication, if one was given.
    pub(in crate::cli) fn token(&self) -> Result<Option<Secret>, CallError> {
        let from_environment = || std::env::var("CRABCACHE_TOKEN").ok().map(Secret::new);
        let Some(path) = &self.token_file else { return Ok(from_environment()) };
        let read = Text::read(path);
        let read = read.map_err(|e| CallError::Other(format!("{}: {e}", path.display())))?;
        Ok(Some(Secret::new(read.text.trim())))
    }

    fn connect(&self) -> Result<Connection, CallError> {
        let address = self.address();
        let unreachable = |error| CallError::Unreachable(address.clone(), error);
        let limit = Duration::from_millis(ADMIN_CALL_MS_MAX);
        if address.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err()) {
            return Err(CallError::Other(format!(
                "{address} has no port: give --address HOST:PORT, such as {DEFAULT}"
            )));
        }
        let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
        for found in address.to_socket_addrs().map_err(unreachable)? {
            match TcpStream::connect_timeout(&found, limit) {
                Ok(stream) => {
                    stream.set_read_timeout(Some(limit)).map_err(unreachable)?;
                    stream.set_write_timeout(Some(limit)).map_err(unreachable)?;
                    let mut connection = Connection { address, reader: BufReader::new(stream) };
                    if let Some(token) = self.token()? {
                        connection.call(&["AUTH", token.expose()])?;
                    }
                    return Ok(connection);
                }
                Err(error) => last = error,
            }
        }
        Err(unreachable(last))
    }
}

/// A connection that carries one command at a time.
struct Connection {
    address: String,
    reader: BufReader<TcpStream>,
}

impl Connection {
    fn call(&mut self, words: &[&str]) -> Result<String, CallError> {
        let mut request = Vec::new();
        write_command(words.iter().map(|word| word.as_bytes()), &mut request);
        self.reader.get_mut().write_all(&request).map_err(|error| self.gone(error))?;
        let line = self.line()?;
        let (head, rest) = line.split_at(line.len().min(1));
        match head {
            "+" | ":" => Ok(rest.to_owned()),
            "-" => Err(match rest.strip_prefix("TRYAGAIN ") {
                Some(reason) => CallError::TryAgain(reason.to_owned()),
                None => CallError::Refused(refusal(rest)),
            }),
            "$" => self.body(rest),
            "*" => self.list(rest),
            _ => Err(CallError::Nonsense(line)),
        }
    }

    fn line(&mut self) -> Result<String, CallError> {
        let mut line = Vec::new();
        let mut bounded = (&mut self.reader).take(ADMIN_REPLY_BYTES_MAX as u64);
        let read = bounded.read_until(b'\n', &mut line);
        read.map_err(|error| self.gone(error))?;
        match line.strip_suffix(b"\r\n") {
            Some(text) => Ok(String::from_utf8_lossy(text).into_owned()),
            None => Err(self.gone(io::ErrorKind::UnexpectedEof.into())),
        }
    }

    fn body(&mut self, digits: &str) -> Result<String, CallError> {
        let length = digits.parse().ok().filter(|length| *length <= ADMIN_REPLY_BYTES_MAX);
        let length = length.ok_or_else(|| CallError::Nonsense(format!("${digits}")))?;
        let mut body = vec![0; length + 2];
        self.reader.read_exact(&mut body).map_err(|error| self.gone(error))?;
        body.truncate(length);
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Reads a list of texts, joined by line breaks.
    fn list(&mut self, digits: &str) -> Result<String, CallError> {
        let nonsense = |line: &str| CallError::Nonsense(line.to_owned());
        let count = digits.parse().ok().filter(|count| *count <= ADMIN_REPLY_TEXTS_MAX);
        let mut texts = Vec::new();
        for _ in 0..count.ok_or_else(|| nonsense(&format!("*{digits}")))? {
            let line = self.line()?;
            let length = line.strip_prefix('$').ok_or_else(|| nonsense(&line))?;
            texts.push(self.body(length)?);
        }
        Ok(texts.join("\n"))
    }

    fn gone(&self, error: io::Error) -> CallError {
        CallError::Unreachable(self.address.clone(), error)
    }
}

/// An error reply without its code.
fn refusal(text: &str) -> String {
    let text = text.strip_prefix("ERR ").unwrap_or(text);
    if text.starts_with("NOAUTH") || text.starts_with("WRONGPASS") {
        let text = text.trim_end_matches('.');
        return format!("{text}. --token-file FILE or CRABCACHE_TOKEN gives the token");
    }
    text.replace("FORCE", "--force")
}

#[cfg(test)]
mod tests {
    use super::{CallError, refusal};
    use std::io;

    #[test]
    fn a_refusal_has_one_dot() {
        assert_eq!(
            refusal("NOAUTH Authentication required."),
            "NOAUTH Authentication required. --token-file FILE or CRABCACHE_TOKEN gives the token"
        );
    }

    #[test]
    fn a_late_answer_is_called_so() {
        let late = io::Error::from_raw_os_error(libc::EAGAIN);
        let told = CallError::Unreachable("a:1".into(), late).to_string();
        assert!(told.starts_with("a:1 did not answer within 8 s. Choose"), "{told}");
    }
}
