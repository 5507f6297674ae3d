//! The node that a cluster command talks to: its options, and errors that name those options.

use super::url::with_local_host;
use super::{
    Client, ClientError, ClientLimits, ConnectOptions, Endpoint, Explained, OptionNames, Tls,
    TlsOptions, Url,
};
use clap::Args;
use crabcache_common::config::Secret;
use crabcache_protocol::command::error_codes::ErrorClass;
use std::io;
use std::path::Path;
use std::sync::OnceLock;

/// The node to contact if none is named.
const DEFAULT_ADDRESS: &str = "127.0.0.1:7001";

/// Which node to contact, and how.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct ServerOptions {
    /// Client address of any node, its port on this machine, the path of its Unix socket, or a
    /// redis:// or rediss:// URL [default: CRABCACHE_ADDRESS, or 127.0.0.1:7001].
    #[arg(long, short, value_name = "HOST:PORT")]
    address: Option<String>,
    #[command(flatten)]
    connect: ConnectOptions,
}

impl ServerOptions {
    /// For a command that acts on one node, which no other may stand in for.
    pub(in crate::cli) fn exact_target(&self) -> Target {
        let address = Some(address_or_default(self.address.as_deref()));
        ServerOptions { address, ..self.clone() }.target()
    }

    pub(in crate::cli) fn target(&self) -> Target {
        Target { server: self.clone(), json: true, endpoint: OnceLock::new() }
    }
}

/// The node to contact, and the output format.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct Target {
    #[command(flatten)]
    server: ServerOptions,
    /// Print JSON.
    #[arg(long)]
    pub(in crate::cli) json: bool,
    /// What the options amount to, so that their files are read only once.
    #[arg(skip)]
    endpoint: OnceLock<Result<Endpoint, String>>,
}

/// Why a cluster command failed.
#[derive(Debug, thiserror::Error)]
pub(in crate::cli) enum CallError {
    /// The node cannot be reached.
    #[error("cannot reach {0}: {1}{advice}", advice = address_advice(.1))]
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

impl CallError {
    /// Whether a request that is safe to repeat may succeed later.
    pub(in crate::cli) fn is_temporary(&self) -> bool {
        match self {
            CallError::Unreachable(..) | CallError::TryAgain(_) => true,
            CallError::Refused(text) => {
                let class = ErrorClass::of(text);
                class.is_retryable()
                    || class == ErrorClass::Uncertain
                    || text.starts_with("there is no cluster yet")
            }
            CallError::UnexpectedReply(_) | CallError::Other(_) => false,
        }
    }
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
    /// The node at this address or URL.
    #[cfg(test)]
    fn new(address: &str, connect: &ConnectOptions) -> Target {
        let (address, connect) = (Some(address.to_owned()), connect.clone());
        Target { server: ServerOptions { address, connect }, json: true, endpoint: OnceLock::new() }
    }

    /// The node on a port of this machine that belongs to a demo, and so does not use TLS.
    pub(in crate::cli) fn plain(port: u16, connect: ConnectOptions) -> Target {
        let url = Url { host: "127.0.0.1".into(), port: Some(port), ..Url::default() };
        let endpoint = Endpoint::without_tls(url, &connect, OptionNames::DEMO).into();
        Target { server: ServerOptions { address: None, connect }, json: true, endpoint }
    }

    /// Where the node is, and how to connect and log in.
    pub(in crate::cli) fn endpoint(&self) -> Result<&Endpoint, CallError> {
        let endpoint = self.endpoint.get_or_init(|| {
            let url = Url::of_option(&address_or_default(self.server.address.as_deref()))?;
            let endpoint = Endpoint::new(url, &self.server.connect, OptionNames::USUAL)?;
            Ok(endpoint.or_fallback(self.server.address.is_some()))
        });
        endpoint.as_ref().map_err(|reason| CallError::Other(reason.clone()))
    }

    /// Whether connections use TLS.
    pub(in crate::cli) fn is_tls(&self) -> bool {
        self.endpoint().is_ok_and(|endpoint| endpoint.tls.is_some())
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

    /// Another node, with the same credentials and TLS options.
    pub(in crate::cli) fn at(&self, address: &str) -> Target {
        let other = self.endpoint().map(|own| Endpoint { address: address.into(), ..own.clone() });
        Target { endpoint: other.map_err(|error| error.to_string()).into(), ..self.clone() }
    }

    /// The same node over TLS, verified only by the CA in this file.
    pub(in crate::cli) fn trusting(&self, ca: &Path) -> Result<Target, CallError> {
        let given = self.server.connect.tls.clone();
        let options = TlsOptions { cacert: Some(ca.into()), server_cert: None, ..given };
        let tls = Some(Tls::load(&options, OptionNames::USUAL).map_err(CallError::Other)?);
        let endpoint = Ok(Endpoint { tls, ..self.endpoint()?.clone() });
        Ok(Target { endpoint: endpoint.into(), ..self.clone() })
    }

    /// The token that was given, unless it is the password of another user than `default`.
    pub(in crate::cli) fn token(&self) -> Result<Option<Secret>, CallError> {
        let Endpoint { user, password, .. } = self.endpoint()?;
        let is_default = user.as_deref().is_none_or(|user| user == b"default");
        let token = password.as_deref().filter(|_| is_default);
        Ok(token.map(|token| Secret::new(String::from_utf8_lossy(token))))
    }

    /// Opens an authenticated connection.
    pub(in crate::cli) fn connect(&self, limits: ClientLimits) -> Result<Client, CallError> {
        Ok(Client::log_in(self.endpoint()?, limits)?)
    }
}

/// The address that an option or the environment names, or the default.
pub(in crate::cli) fn address_or_default(option: Option<&str>) -> String {
    let named = option.map(str::to_owned).or_else(|| super::options::variable("CRABCACHE_ADDRESS"));
    with_local_host(named.as_deref().unwrap_or(DEFAULT_ADDRESS))
}

fn address_advice(error: &io::Error) -> &'static str {
    if Explained::is(error) { "" } else { ". Choose another node with --address HOST:PORT" }
}

/// Rewords an error reply for the command line.
fn refusal(text: &str) -> String {
    let text = text.strip_prefix("ERR ").unwrap_or(text);
    OptionNames::USUAL.explain(&text.replace("FORCE", "--force"))
}

#[cfg(test)]
mod tests {
    use super::{ConnectOptions, Secret, Target};

    #[test]
    fn other_nodes_get_the_credentials_of_the_url() {
        let target = Target::new("redis://app:secret@a:1", &ConnectOptions::default()).at("b:2");
        let endpoint = target.endpoint().unwrap();
        assert_eq!(endpoint.address, "b:2");
        assert_eq!(endpoint.auth_arguments(), [b"app".as_slice(), b"secret"]);
    }

    #[test]
    fn password_of_a_user_is_no_token() {
        let token = |url| Target::new(url, &ConnectOptions::default()).token().unwrap();
        assert_eq!(token("redis://app:secret@a:1"), None);
        assert_eq!(token("redis://default:secret@a:1"), Some(Secret::new("secret")));
    }
}
