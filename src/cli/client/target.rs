//! The node that a cluster command talks to: its options, and errors that name those options.

use super::{Client, ClientError, ClientLimits};
use crate::config::{Secret, Text};
use clap::Args;
use std::io;
use std::path::PathBuf;

/// The node to contact if none is named.
const DEFAULT_ADDRESS: &str = "127.0.0.1:7001";

/// The node to contact, and the output format.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct Target {
    /// Client address of any node, or its port on this machine [default: CRABCACHE_ADDRESS, or
    /// 127.0.0.1:7001].
    #[arg(long, short, value_name = "HOST:PORT")]
    pub(in crate::cli) address: Option<String>,
    /// File that contains the authentication token [default: CRABCACHE_TOKEN].
    #[arg(long, value_name = "FILE")]
    pub(in crate::cli) token_file: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub(in crate::cli) json: bool,
}

/// Why a cluster command failed.
#[derive(Debug, thiserror::Error)]
pub(in crate::cli) enum CallError {
    /// The node cannot be reached.
    #[error("cannot reach {0}: {1}. Choose another node with --address HOST:PORT")]
    Unreachable(String, io::Error),
    /// The node refused, with this reason.
    #[error("{0}")]
    Refused(String),
    /// The node refused for now; the same request may succeed later.
    #[error("{0}")]
    TryAgain(String),
    /// The reply could not be parsed.
    #[error("unexpected reply: {0}")]
    UnexpectedReply(String),
    /// Any other failure.
    #[error("{0}")]
    Other(String),
}

impl From<ClientError> for CallError {
    fn from(error: ClientError) -> CallError {
        match error {
            ClientError::Io(address, error) => CallError::Unreachable(address, error),
            ClientError::Refused(text) => match text.strip_prefix("TRYAGAIN ") {
                Some(reason) => CallError::TryAgain(reason.to_owned()),
                None => CallError::Refused(refusal(&text)),
            },
            ClientError::Protocol => CallError::UnexpectedReply(
                "check that the address is the client port of a CrabCache node".to_owned(),
            ),
        }
    }
}

impl Target {
    /// Address of the node to contact first.
    pub(in crate::cli) fn address(&self) -> String {
        let named = self.address.clone().or_else(|| std::env::var("CRABCACHE_ADDRESS").ok());
        match named {
            Some(port) if port.parse::<u16>().is_ok() => format!("127.0.0.1:{port}"),
            named => named.unwrap_or_else(|| DEFAULT_ADDRESS.to_owned()),
        }
    }

    /// Sends a command on a new connection and returns the reply as text.
    pub(in crate::cli) fn call(&self, words: &[&str]) -> Result<String, CallError> {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        Ok(self.connect(ClientLimits::ADMIN)?.call(&words)?.into_text()?)
    }

    /// The value of a setting on this node, if it exists.
    pub(in crate::cli) fn setting(&self, name: &str) -> Result<Option<String>, CallError> {
        let reply = self.call(&["CONFIG", "GET", name])?;
        Ok(reply.split_once('\n').map(|(_, value)| value.to_owned()))
    }

    /// Sends a subcommand of CRABCACHE.
    pub(in crate::cli) fn ask(&self, words: &[&str]) -> Result<String, CallError> {
        self.call(&[&["CRABCACHE"], words].concat())
    }

    /// These options, with the address of another node.
    pub(in crate::cli) fn at(&self, address: &str) -> Target {
        Target { address: Some(address.to_owned()), ..self.clone() }
    }

    /// The authentication token, if one was given.
    pub(in crate::cli) fn token(&self) -> Result<Option<Secret>, CallError> {
        let from_environment = || std::env::var("CRABCACHE_TOKEN").ok().map(Secret::new);
        let Some(path) = &self.token_file else { return Ok(from_environment()) };
        let read = Text::read(path);
        let read = read.map_err(|e| CallError::Other(format!("{}: {e}", path.display())))?;
        Ok(Some(Secret::new(read.text.trim())))
    }

    /// Opens an authenticated connection.
    pub(in crate::cli) fn connect(&self, limits: ClientLimits) -> Result<Client, CallError> {
        let address = self.address();
        if address.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err()) {
            return Err(CallError::Other(format!(
                "{address} has no port: give --address HOST:PORT, such as {DEFAULT_ADDRESS}"
            )));
        }
        let mut client = Client::connect(&address, limits)?;
        if let Some(token) = self.token()? {
            client.authenticate(None, token.expose().as_bytes())?;
        }
        Ok(client)
    }
}

/// Rewords an error reply for the command line.
fn refusal(text: &str) -> String {
    let text = text.strip_prefix("ERR ").unwrap_or(text);
    if text.starts_with("NOAUTH") || text.starts_with("WRONGPASS") {
        let text = text.trim_end_matches('.');
        return format!("{text}. Pass the token with --token-file FILE or CRABCACHE_TOKEN");
    }
    text.replace("FORCE", "--force")
}

#[cfg(test)]
mod tests {
    use super::refusal;

    #[test]
    fn authentication_error_names_the_option() {
        assert_eq!(
            refusal("NOAUTH Authentication required."),
            "NOAUTH Authentication required. Pass the token with --token-file FILE or \
             CRABCACHE_TOKEN"
        );
    }
}
