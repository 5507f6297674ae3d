//! Connections from other nodes: which are accepted, how many, and what arrives over them. Knows no
//! message.

use super::endpoint::Core;
use super::frame::length;
use super::link::{State, admitted, say};
use super::probe;
use super::receiver::Receiver;
use super::transport::Farewell;
use super::{NOT_A_MEMBER, PeerError};
use crate::limits;
use bytes::Bytes;
use cluster::topology::NodeId;
use crabcache_common::clock;
use crabcache_common::logging;
use crabcache_common::security::{Peer, any_node};
use parking_lot::Mutex;
use quinn::crypto::rustls::HandshakeData;
use quinn::{Connection, ConnectionError, Incoming, RecvStream, SendStream, TransportErrorCode};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::timeout;

/// Counts something while it exists.
struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    fn new(count: &'a AtomicUsize) -> Counted<'a> {
        count.fetch_add(1, Ordering::Relaxed);
        Counted(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Accepts connections until the endpoint is closed.
pub(super) async fn accept(core: Arc<Core>) {
    while let Some(incoming) = core.quic.accept().await {
        let open = core.handshakes.load(Ordering::Relaxed);
        if open >= limits::PEER_HANDSHAKES_MAX {
            incoming.ignore();
        } else if open >= limits::PEER_HANDSHAKES_RETRY && !incoming.remote_address_validated() {
            // A genuine sender will retry; a forged address has cost nothing.
            let _ = incoming.retry();
        } else {
            core.handshakes.fetch_add(1, Ordering::Relaxed);
            tokio::spawn(serve(core.clone(), incoming));
        }
    }
}

async fn serve(core: Arc<Core>, incoming: Incoming) {
    let from = incoming.remote_address();
    let connection = handshake(&core, incoming).await;
    core.handshakes.fetch_sub(1, Ordering::Relaxed);
    let done = match connection {
        Ok(None) => Ok(()),
        Ok(Some((connection, peer))) => {
            let id = connection.stable_id();
            core.accepted.lock().insert(id, connection.clone());
            let done = greet(&core, connection, peer).await;
            core.accepted.lock().remove(&id);
            done
        }
        Err(error) => Err(error),
    };
    let (plane, now_nanos) = (core.plane.name(), clock::monotonic_nanos());
    let is_expected = |why: &str| why == NOT_A_MEMBER && !core.outsiders.persists(from, now_nanos);
    match done {
        Ok(()) => {}
        Err(why) if !is_expected(&why) && core.refusals.is_news(&why, now_nanos) => {
            logging::warn!(%from, plane, why, "rejected a peer connection");
        }
        Err(why) => logging::debug!(%from, plane, why, "rejected a peer connection"),
    }
}

/// Recent reasons for refusing connections. Refused nodes keep trying, and must not flood the log.
#[derive(Default)]
pub(super) struct Refusals(Mutex<BTreeMap<String, u64>>);

impl Refusals {
    /// Whether this reason has not been logged for some time.
    fn is_news(&self, why: &str, now_nanos: u64) -> bool {
        let mut told = self.0.lock();
        let longest = limits::PEER_REFUSAL_TOLD_MS * 1_000_000;
        told.retain(|_, at| now_nanos.saturating_sub(*at) < longest);
        if told.contains_key(why) {
            return false;
        }
        // With many different reasons, someone may be inventing them, so log fewer.
        if told.len() < limits::PEER_REFUSALS_MAX {
            told.insert(why.to_owned(), now_nanos);
            return true;
        }
        false
    }
}

/// The times of the first and the latest refusal of each node that is not a member, by its address.
#[derive(Default)]
pub(super) struct Outsiders(Mutex<BTreeMap<SocketAddr, (u64, u64)>>);

impl Outsiders {
    /// Notes a refusal, and returns whether the node has kept trying for longer than a change of
    /// membership explains.
    fn persists(&self, from: SocketAddr, now_nanos: u64) -> bool {
        let is_old = |at| now_nanos.saturating_sub(at) >= limits::MEMBERSHIP_NOTICE_MS * 1_000_000;
        let mut known = self.0.lock();
        known.retain(|_, (_, latest)| !is_old(*latest));
        if known.len() >= limits::PEER_OUTSIDERS_MAX && !known.contains_key(&from) {
            return true;
        }
        let (first, latest) = known.entry(from).or_insert((now_nanos, now_nanos));
        *latest = now_nanos;
        is_old(*first)
    }
}

/// `None` if the other node has given up, as it may when it dials just before this one starts, or
/// just before it learns that one of the two was removed.
async fn handshake(core: &Core, incoming: Incoming) -> Result<Option<(Connection, Peer)>, String> {
    let connecting = match incoming.accept() {
        // A late packet of an abandoned attempt looks like a new one, but cannot be decrypted.
        Err(ConnectionError::TransportError(error))
            if error.code == TransportErrorCode::PROTOCOL_VIOLATION =>
        {
            return Ok(None);
        }
        accepted => accepted.map_err(|error| error.to_string())?,
    };
    let time = Duration::from_millis(limits::PEER_DIAL_MS_MAX);
    let Ok(connection) = timeout(time, connecting).await else {
        return Err("the handshake timed out".into());
    };
    match &connection {
        Err(ConnectionError::ConnectionClosed(close))
            if close.error_code == TransportErrorCode::APPLICATION_ERROR =>
        {
            return Ok(None);
        }
        Err(ConnectionError::ApplicationClosed(_)) => return Ok(None),
        Ok(_) | Err(_) => {}
    }
    let connection = connection.map_err(|error| error.to_string())?;
    match admitted(&connection, &*core.handler) {
        Ok(peer) => Ok(Some((connection, peer))),
        Err(why) => {
            connection.close(Farewell::Refused.code(), why.as_bytes());
            Err(why)
        }
    }
}

/// Confirms to the node that it is accepted, and handles what it sends until the connection ends.
async fn greet(core: &Arc<Core>, connection: Connection, peer: Peer) -> Result<(), String> {
    let node = peer.name.node;
    let visit = any_node(core.name.cluster);
    let is_visit = asked_for(&connection).is_some_and(|name| name == visit);
    if is_visit && core.visits.load(Ordering::Relaxed) >= limits::PEER_VISITS_MAX {
        connection.close(Farewell::Refused.code(), b"too many connections from joining nodes");
        return Err("too many connections from joining nodes".into());
    }
    let _counted = is_visit.then(|| Counted::new(&core.visits));
    let mut greeting = match connection.open_uni().await {
        // The node was accepted, and has closed the connection itself.
        Err(ConnectionError::ApplicationClosed(_)) => return Ok(()),
        opened => opened.map_err(|error| error.to_string())?,
    };
    greeting.finish().map_err(|error| error.to_string())?;
    // While the node is connected, a visitor may be a second process with its certificate.
    if let Ok(link) = core.link(node)
        && !(is_visit && matches!(link.state(), State::Up(_)))
    {
        link.seen_at(connection.remote_address());
    }
    if !is_visit {
        let before = core.from.lock().insert(node, connection.clone());
        if let Some(before) = before {
            say(&before, Farewell::Replaced);
        }
    }
    tokio::join!(
        datagrams(core, &connection, &peer),
        calls(core, &connection, peer),
        streams(core, &connection, node),
    );
    let mut from = core.from.lock();
    if from.get(&node).is_some_and(|last| last.stable_id() == connection.stable_id()) {
        from.remove(&node);
    }
    Ok(())
}

/// The server name that the other node requested.
fn asked_for(connection: &Connection) -> Option<String> {
    connection.handshake_data()?.downcast::<HandshakeData>().ok()?.server_name
}

async fn datagrams(core: &Core, connection: &Connection, peer: &Peer) {
    while let Ok(body) = connection.read_datagram().await {
        if !probe::receive(core, peer.name.node, &body) {
            core.handler.on_datagram(peer, body);
        }
    }
}

async fn calls(core: &Arc<Core>, connection: &Connection, peer: Peer) {
    while let Ok((answer, question)) = connection.accept_bi().await {
        let (core, connection) = (core.clone(), connection.clone());
        tokio::spawn(async move {
            match call(&core, &peer, question, answer).await {
                Ok(()) | Err(PeerError::Lost(_)) => {}
                Err(error) => {
                    let node = peer.name.node.number();
                    logging::warn!(peer = node, %error, "invalid request from a peer");
                    say(&connection, Farewell::Nonsense);
                }
            }
        });
    }
}

async fn call(
    core: &Core,
    from: &Peer,
    question: RecvStream,
    mut answer: SendStream,
) -> Result<(), PeerError> {
    let mut receiver = Receiver::new(question, core.message_bytes_max).counted_in(&core.charges);
    let Some(kind) = receiver.kind().await? else { return Ok(()) };
    let Some(body) = receiver.next().await? else { return Ok(()) };
    match core.handler.on_call(from, kind, on_its_own(body)).await {
        Some(body) => {
            hurry(&answer);
            write(&mut answer, None, body, core.message_bytes_max).await
        }
        None => {
            let _ = answer.reset(Farewell::Refused.code());
            Ok(())
        }
    }
}

/// Copies a short body that may live long, to release the packets it arrived in.
fn on_its_own(body: Bytes) -> Bytes {
    if body.len() > limits::PEER_COPY_BYTES_MAX { body } else { Bytes::copy_from_slice(&body) }
}

/// Gives a call priority over streams, which carry long messages, since a caller is waiting.
pub(super) fn hurry(call: &SendStream) {
    // Setting a priority fails only on a closed stream.
    let _ = call.set_priority(1);
}

/// Writes a message and ends the stream.
pub(super) async fn write(
    stream: &mut SendStream,
    kind: Option<u8>,
    body: Bytes,
    bytes_max: usize,
) -> Result<(), PeerError> {
    let length = length(body.len(), bytes_max)?;
    let mut head = Vec::with_capacity(super::transport::HEAD_BYTES);
    head.extend(kind);
    head.extend(length);
    let lost = |error: quinn::WriteError| PeerError::Lost(error.to_string());
    stream.write_all_chunks(&mut [Bytes::from(head), body]).await.map_err(lost)?;
    stream.finish().map_err(|error| PeerError::Lost(error.to_string()))
}

async fn streams(core: &Arc<Core>, connection: &Connection, node: NodeId) {
    while let Ok(stream) = connection.accept_uni().await {
        let core = core.clone();
        tokio::spawn(async move {
            let mut receiver =
                Receiver::new(stream, core.message_bytes_max).counted_in(&core.charges);
            if let Ok(Some(kind)) = receiver.kind().await {
                core.handler.on_stream(node, kind, receiver);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::Refusals;
    use crate::limits::{PEER_REFUSAL_TOLD_MS, PEER_REFUSALS_MAX};

    #[test]
    fn a_reason_is_told_once_in_a_while() {
        let refusals = Refusals::default();
        let later = PEER_REFUSAL_TOLD_MS * 1_000_000 + 1;
        assert!(refusals.is_news("one", 0) && refusals.is_news("another", 1));
        assert!(!refusals.is_news("one", 2) && refusals.is_news("one", later));
        let told = (0..100).filter(|i| refusals.is_news(&i.to_string(), later)).count();
        assert_eq!(told, PEER_REFUSALS_MAX - 1);
    }

    #[test]
    fn only_an_outsider_that_keeps_trying_persists() {
        let outsiders = super::Outsiders::default();
        let notice = crate::limits::MEMBERSHIP_NOTICE_MS * 1_000_000;
        let persists = |port, at| outsiders.persists(([127, 0, 0, 1], port).into(), at);
        assert!(!persists(1, 0) && !persists(1, notice - 1));
        assert!(persists(1, notice) && !persists(2, notice));
        assert!(!persists(1, 2 * notice), "it has paused in between");
        let expected = (2..1000).filter(|port| !persists(*port, 2 * notice)).count();
        assert_eq!(expected, crate::limits::PEER_OUTSIDERS_MAX - 1);
    }
}
