//! Chooses another node of `CRABCACHE_NODES` while the one in `CRABCACHE_ADDRESS` is down. This is
//! only for commands that act on the whole cluster.

use super::{Client, ClientError, ClientLimits, Endpoint};

impl Endpoint {
    /// This endpoint, or the first other listed node that replies if this one does not. A node that
    /// an option has named is never replaced.
    pub(in crate::cli) fn or_fallback(self, is_named: bool) -> Endpoint {
        let list = self.names.read("NODES").unwrap_or_default();
        let (own, others): (Vec<_>, Vec<_>) =
            list.split(',').map(str::trim).partition(|address| *address == self.address);
        // A list without this node is left over from another cluster.
        if is_named || own.is_empty() || others.is_empty() {
            return self;
        }
        let Err(error) = self.probe() else { return self };
        let at = |address: &str| Endpoint { address: address.into(), ..self.clone() };
        let Some(other) = others.into_iter().map(at).find(|it| it.probe().is_ok()) else {
            return self;
        };
        eprintln!("crabcache: {error}; using {} instead", other.address);
        other
    }

    fn probe(&self) -> Result<(), ClientError> {
        match Client::connect(self, ClientLimits::PROBE)?.call(&[b"PING"]) {
            Ok(_) | Err(ClientError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
