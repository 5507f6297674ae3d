//! Tokens of clients, compared in constant time, and the addresses on which a node may listen
//! without them. Knows no session.

use crate::config::{Config, Listener, Secret, Server};
use ring::digest::{Context, SHA256};
use std::net::IpAddr;
use subtle::{Choice, ConstantTimeEq};

/// The tokens that AUTH accepts. Only their SHA-256 digests are stored. These have equal lengths,
/// so that comparisons take the same time whatever differs.
#[derive(Clone, Default)]
pub struct Tokens {
    digests: Vec<[u8; 32]>,
}

impl Tokens {
    /// Computes the digests of `tokens`.
    pub fn new(tokens: &[Secret]) -> Tokens {
        Tokens { digests: tokens.iter().map(|t| digest(&[t.expose().as_bytes()])).collect() }
    }

    /// Whether there are no tokens, so that clients need not authenticate.
    pub fn is_empty(&self) -> bool {
        self.digests.is_empty()
    }

    /// Whether `candidate` is a valid token. Compares it with all tokens, each in constant time.
    pub fn check(&self, candidate: &[u8]) -> bool {
        let candidate = digest(&[candidate]);
        let any = |found: Choice, known: &[u8; 32]| found | known.ct_eq(&candidate);
        self.digests.iter().fold(Choice::from(0), any).into()
    }
}

impl std::fmt::Debug for Tokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Tokens({})", self.digests.len())
    }
}

/// Checks that the node may listen for clients at the configured addresses.
///
/// # Errors
/// The first address on which it may not, why, and the three ways out of it.
pub fn check_listeners(config: &Config, clustered: bool) -> Result<(), String> {
    let Server { tokens, protected, .. } = &config.server;
    let has_password = !tokens.is_empty() || !config.users()?.is_default_open();
    let listeners = config.listeners(clustered);
    if let Some(listener) = listeners.iter().find(|it| it.proxy && !has_password && *protected) {
        return Err(format!(
            "refusing to open the proxy listener \"{}\" without tokens: anybody who reaches the \
             proxy could read and change everything. Set server.tokens, or set server.protected = \
             false if the network is trusted",
            listener.name
        ));
    }
    let mut addresses = listeners.iter().map(|it| it.address.ip()).chain(api_address(config));
    addresses.try_for_each(|address| check_bind(address, has_password, *protected))
}

/// Whether `default` needs a password on this node even if its rules say `nopass`: it has tokens,
/// or it is protected and listens on more than loopback or for a proxy.
pub fn requires_password(config: &Config, clustered: bool) -> bool {
    let Server { tokens, protected, .. } = &config.server;
    let is_exposed = |listener: &Listener| listener.proxy || !listener.address.ip().is_loopback();
    let is_exposed = config.listeners(clustered).iter().any(is_exposed)
        || api_address(config).is_some_and(|address| !address.is_loopback());
    !tokens.is_empty() || *protected && is_exposed
}

fn api_address(config: &Config) -> Option<IpAddr> {
    (config.api.port != 0).then_some(config.api.bind)
}

/// Checks that a node may listen for clients on `address`: anywhere with tokens, otherwise on
/// loopback, or where protection was disabled explicitly.
///
/// # Errors
/// What is wrong and the three ways out of it.
fn check_bind(address: IpAddr, has_tokens: bool, protected: bool) -> Result<(), String> {
    if has_tokens || !protected || address.is_loopback() {
        return Ok(());
    }
    Err(format!(
        "refusing to listen on {address} without tokens: anybody who reaches that address could \
         read and change everything. Set server.tokens or pass --requirepass, or listen on \
         127.0.0.1, or set server.protected = false if the network is trusted"
    ))
}

/// SHA-256 of these parts, one after the other.
pub(super) fn digest(parts: &[&[u8]]) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    parts.iter().for_each(|part| context.update(part));
    let mut digest = [0; 32];
    digest.copy_from_slice(context.finish().as_ref());
    digest
}

#[cfg(test)]
mod tests {
    use super::{Tokens, check_bind, check_listeners};
    use crate::config::{Config, Secret};
    use std::net::IpAddr;

    #[test]
    fn tokens() {
        let tokens = Tokens::new(&[Secret::new("alpha"), Secret::new("beta")]);
        assert!(tokens.check(b"alpha") && tokens.check(b"beta"));
        for wrong in ["", "alph", "alphaa", "ALPHA", "gamma"] {
            assert!(!tokens.check(wrong.as_bytes()), "{wrong}");
        }
        assert_eq!(format!("{tokens:?}"), "Tokens(2)");
        assert!(Tokens::default().is_empty() && !Tokens::default().check(b""));
    }

    #[test]
    fn proxy_listener_on_loopback_counts_as_public() {
        let sets = ["server.listeners=lb 127.0.0.1:1 proxy", "guard.trusted_proxies=127.0.0.1"];
        let config = Config::load(None, std::iter::empty(), &sets.map(String::from)).unwrap();
        assert!(check_listeners(&config, false).unwrap_err().contains("proxy listener \"lb\""));
    }

    #[test]
    fn where_a_node_may_listen() {
        let addr = |s: &str| s.parse::<IpAddr>().expect("an address");
        for local in ["127.0.0.1", "127.8.9.10", "::1"] {
            assert_eq!(check_bind(addr(local), false, true), Ok(()));
        }
        for open in ["0.0.0.0", "::", "10.0.0.1"] {
            assert!(check_bind(addr(open), false, true).is_err(), "{open}");
            assert_eq!(check_bind(addr(open), true, true), Ok(()));
            assert_eq!(check_bind(addr(open), false, false), Ok(()));
        }
    }
}
