//! How a demo logs in to its nodes, and how it gets by when they refuse that.

use super::nodes::target;
use crate::cli::client::{CallError, ConnectOptions, Explained, Target};
use crate::cli::cluster::document::Status;
use crate::cli::cluster::node_file::Ports;
use crate::cli::healthcheck;
use clap::Args;
use crabcache_protocol::command::error_codes::ErrorClass;
use std::cell::OnceCell;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;

/// Credentials for a demo whose user `default` is restricted.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct Login {
    /// User to log in as, if the user `default` was turned off [default: CRABCACHE_USER].
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// File that contains the user's password [default: CRABCACHE_TOKEN].
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

impl Login {
    /// The node on this port of this machine. Fails if the password cannot be read.
    pub(super) fn target(&self, port: u16) -> Result<Target, CallError> {
        let Login { user, token_file } = self.clone();
        let target = Target::plain(port, ConnectOptions { user, token_file, ..Default::default() });
        target.endpoint()?;
        Ok(target)
    }
}

/// Requests the status from a demo's nodes until one refuses the login. More attempts would only
/// fill the audit log.
pub(super) struct Observer {
    /// Any node, with the credentials.
    node: Target,
    refusal: OnceCell<String>,
}

impl Observer {
    pub(super) fn new(node: Target) -> Observer {
        Observer { node, refusal: OnceCell::new() }
    }

    /// The status according to the node on this port; `None` if the login is refused.
    pub(super) fn status(&self, port: u16) -> Result<Option<Status>, CallError> {
        if self.refusal.get().is_some() {
            return Ok(None);
        }
        match Status::of(&target(&self.node, port)) {
            Ok(status) => Ok(Some(status)),
            Err(CallError::Refused(text)) if is_login_refusal(&text) => {
                self.refusal.get_or_init(|| text);
                Ok(None)
            }
            Err(error) => Err(without_address_advice(error)),
        }
    }

    /// Tells the user what a refused login means for the demo; empty if there was none.
    pub(super) fn advice(&self) -> String {
        self.refusal.get().map_or_else(String::new, |refusal| {
            format!(
                "\nThe nodes are running, but the demo cannot log in to them:\n  {refusal}\n\
                 Log in with the commands above too: redis-cli takes --user NAME --askpass, and \
                 crabcache\n--user NAME --token-file FILE. Without a login the demo does not \
                 notice removed nodes.\nTo open it again, run as an administrator: ACL SETUSER \
                 default on nopass ~* &* +@all\nIf no such user is left, start a new demo with \
                 another --dir.\n"
            )
        })
    }
}

fn is_login_refusal(text: &str) -> bool {
    // The last one is the reply to a password that `default` does not need.
    matches!(ErrorClass::of(text), ErrorClass::Unauthenticated | ErrorClass::Forbidden)
        || text.starts_with("AUTH ")
}

/// Why a node is not ready, according to its health endpoint, which needs no login. A node without
/// one is ready as soon as it replies to clients.
pub(super) fn unready(ports: Ports) -> Option<String> {
    let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    for port in [ports.clients, ports.http].into_iter().filter(|port| *port != 0) {
        if let Err(error) = TcpStream::connect(at(port)) {
            return Some(format!("is not listening on port {port}: {error}"));
        }
    }
    let answer = (ports.http != 0).then(|| healthcheck::ask(at(ports.http), None, "/ready"))?;
    answer.ok().filter(|it| it.status == 503).map(|it| format!("is not ready: {}", it.body))
}

/// Removes the advice to pass `--address`, an option that the demo does not have.
pub(super) fn without_address_advice(error: CallError) -> CallError {
    match error {
        CallError::Unreachable(address, error) if !Explained::is(&error) => CallError::Other(
            format!("cannot reach {address}: {error}. Check that the demo is running on this port"),
        ),
        error => error,
    }
}
