//! Opens a connection to another node. DNS may be down or return an old address, so a node that is
//! known by a host name is also dialled at the address where it was last seen. Its certificate
//! proves its identity at either one.

use super::endpoint::Core;
use super::link::admitted;
use super::transport::Farewell;
use crate::limits;
use crabcache_common::clock;
use crabcache_common::security::Peer;
use parking_lot::Mutex;
use quinn::Connection;
use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The address of the latest connection to or from a node.
pub(super) type LastSeen = watch::Sender<Option<SocketAddr>>;

type Lookup = watch::Receiver<Option<Result<Vec<SocketAddr>, String>>>;

/// The DNS lookups in progress. Each occupies a thread and cannot be cancelled, so the attempts to
/// reach one address share a lookup.
#[derive(Default)]
pub(super) struct Lookups(Mutex<BTreeMap<String, Lookup>>);

impl Lookups {
    fn join(&self, address: &str) -> Lookup {
        let mut running = self.0.lock();
        running.retain(|_, lookup| lookup.has_changed().is_ok());
        let lookup = running.entry(address.to_owned()).or_insert_with_key(|address| {
            let (address, (result, lookup)) = (address.clone(), watch::channel(None));
            tokio::spawn(async move {
                let found = tokio::net::lookup_host(address).await;
                result.send_replace(Some(found.map(Vec::from_iter).map_err(|it| it.to_string())));
            });
            lookup
        });
        lookup.clone()
    }
}

/// Connects to a node that proves to have this name, and waits until it has accepted this one.
pub(super) async fn dial(
    core: &Core,
    address: &str,
    last_seen: &LastSeen,
    name: &str,
) -> io::Result<(Connection, Peer)> {
    let attempt = async {
        let connection = match address.parse() {
            Ok(literal) => handshake(core, literal, name).await?,
            Err(_) => first_handshake(core, address, last_seen, name).await?,
        };
        greeted(core, connection).await
    };
    let time = Duration::from_millis(limits::PEER_DIAL_MS_MAX);
    timeout(time, attempt).await.unwrap_or_else(|_| {
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("timed out connecting to {address}")))
    })
}

/// Races a host name against the last seen address. The loser is dropped during its handshake, so
/// that the other node does not take it for a replacement of the winner.
async fn first_handshake(
    core: &Core,
    address: &str,
    last_seen: &LastSeen,
    name: &str,
) -> io::Result<Connection> {
    let resolved = OnceLock::new();
    let by_name = async {
        let to = resolve(core, address).await?;
        handshake(core, *resolved.get_or_init(|| to), name).await
    };
    let other_address = || (*last_seen.borrow()).filter(|to| resolved.get() != Some(to));
    let by_last_seen = || async {
        match other_address() {
            Some(to) => handshake(core, to, name).await,
            None => pending().await,
        }
    };
    let mut fallback = pin!(async {
        sleep(Duration::from_millis(limits::PEER_DNS_HEAD_START_MS)).await;
        let mut changes = last_seen.subscribe();
        loop {
            tokio::select! {
                Ok(connection) = by_last_seen() => return connection,
                _ = changes.changed() => {}
            }
        }
    });
    tokio::select! {
        result = by_name => match result {
            Err(_) if other_address().is_some() => Ok(fallback.await),
            result => result,
        },
        connection = &mut fallback => Ok(connection),
    }
}

async fn handshake(core: &Core, to: SocketAddr, name: &str) -> io::Result<Connection> {
    let connecting = core.quic.connect_with(core.client.clone(), to, name);
    Ok(connecting.map_err(io::Error::other)?.await?)
}

async fn greeted(core: &Core, connection: Connection) -> io::Result<(Connection, Peer)> {
    let peer = match admitted(&connection, &*core.handler) {
        Ok(peer) => peer,
        Err(why) => {
            connection.close(Farewell::Refused.code(), why.as_bytes());
            return Err(io::Error::other(why));
        }
    };
    // Our handshake ends before the other side has verified our certificate. Its greeting confirms
    // that.
    let mut greeting = connection.accept_uni().await?;
    greeting.read_to_end(0).await.map_err(io::Error::other)?;
    Ok((connection, peer))
}

/// Resolves the host and chooses one of its addresses at random.
async fn resolve(core: &Core, address: &str) -> io::Result<SocketAddr> {
    let mut lookup = core.lookups.join(address);
    let result = lookup.wait_for(Option::is_some).await.map_err(io::Error::other)?.clone();
    let mut found = result.transpose().map_err(io::Error::other)?.unwrap_or_default();
    found.retain(|to| core.local.is_ipv6() || to.is_ipv4());
    let turn = usize::try_from(clock::random_u64() >> 1).unwrap_or(0) % found.len().max(1);
    let none = || io::Error::new(io::ErrorKind::NotFound, format!("cannot resolve {address}"));
    found.get(turn).copied().ok_or_else(none)
}
