//! What the two clusters tell each other about their roles, and the task that watches the other.

use super::{Connection, LinkError, Standby, now};
use crate::dispatch::ClusterView;
use crate::limits::standby::{
    ACTIVE_POLL_MS, MOVED_RETRY_MS, REPORTED_STATE_MS_MAX, STANDBY_POLL_MS,
};
use cluster::control::HistoryId;
use cluster::features::{OLDEST_PEER_PROTOCOL, OLDEST_PEER_RELEASE};
use cluster::slot::Group;
use cluster::standby::{Change, LINK_VERSION, Pairing, Reaction, Refusal, Role, Side};
use cluster::time::Millis;
use crabcache_common::config::{self, host_and_port};
use crabcache_common::metrics::StandbyFacts;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

const NOT_FOLLOWING: &str = "the other cluster does not follow since the promotion; see Failback \
    in docs/operate/standby.md";
const DETACHED: &str = "the other cluster was detached; run `crabcache standby follow` there, or \
    `crabcache standby detach` here";
const NOT_CONFIGURED: &str = "standby.peer is not set";

/// A cluster's description of itself: the reply to STANDBY STATE.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PeerState {
    /// Its role.
    pub side: Side,
    /// Always true. Release 0.1.2 cannot decode a state without it.
    #[serde(default)]
    is_upgraded: bool,
    /// Whether all its groups have a primary that is up.
    pub is_served: bool,
    /// Why the node that replied cannot reach its own peer, if it cannot.
    pub peer_error: Option<String>,
    /// The cluster that responds there, if any does.
    pub responder: Option<HistoryId>,
    /// How far that node's backlog reaches back, once it is full.
    pub backlog_ms: Option<u64>,
    /// Identifies the state from which `details` are.
    tag: String,
    /// `None` if the request had that tag.
    pub details: Option<Details>,
    /// Only if the request has the option SUMMARY.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<Summary>,
}

/// What `standby status` compares between the clusters.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Summary {
    /// The number of keys in each group whose primary has reported.
    pub keys: BTreeMap<u16, u64>,
    /// The groups that keep writes which the other cluster has lost.
    pub diverged: BTreeSet<u16>,
    /// The settings that decide what a cluster can keep, by name.
    pub settings: BTreeMap<String, String>,
    /// A hash of each search index and alias, by `DATABASE:NAME`.
    pub indexes: BTreeMap<String, u64>,
    /// The memory limit of the node that replied; `u64::MAX` if it has none.
    pub node_bytes: u64,
    /// The memory of all nodes for one replica of the data, if they have that limit.
    pub cluster_bytes: u64,
}

/// The parts of a description that seldom change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// The address of each node, for the listener that was asked.
    addresses: BTreeMap<u64, String>,
    /// The primary of each group, or 0.
    primaries: Vec<u64>,
    /// The names of the users.
    pub users: Vec<String>,
    /// A hash of each function library.
    pub libraries: BTreeMap<String, u64>,
}

/// The argument of STANDBY CHANGE.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct PeerRequest {
    /// The sender.
    pub standby: Side,
    /// What it requests.
    pub change: Change,
}

/// The sender of STANDBY READ.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reader {
    /// Its cluster.
    #[serde(flatten)]
    pub side: Side,
    /// A message version that all running nodes of its cluster support; 0 if it sends none.
    #[serde(default)]
    protocol: u16,
    /// The groups whose subscriptions this request begins.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Subscribed>,
}

/// The state of a standby's group, beyond its cursor.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Subscribed {
    /// The group.
    pub group: Group,
    /// The time of its last record, in Unix milliseconds.
    pub time: u64,
    /// Whether it has no keys.
    pub is_empty: bool,
    /// The bytes that it holds, if its next record did not fit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_bytes: Option<u64>,
}

/// What this node has last heard from the other cluster.
#[derive(Default)]
pub(super) struct Watched {
    latest: Mutex<Option<Result<Arc<PeerState>, LinkError>>>,
    /// The last state that the other cluster has sent by itself, and when.
    reported: Mutex<Option<(Side, Millis)>>,
    was_polled: AtomicBool,
    /// Whether its release is new enough, once that is known. After a success it is not checked
    /// again, because `standby follow` checks each new peer.
    release: Mutex<Option<Result<(), LinkError>>>,
    /// Requests a poll now.
    pub(super) refresh: Notify,
}

/// Describes a refusal to an operator.
pub fn explain(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::Itself => "standby.peer names this cluster itself",
        Refusal::NotActive => "the other cluster is not active",
        Refusal::OtherStandby => {
            "the active cluster has another standby; run `crabcache standby detach` on it first"
        }
        Refusal::HasStandby => {
            "this cluster has a standby of its own; run `crabcache standby detach` first"
        }
        Refusal::OtherHistory => {
            "the cluster at standby.peer is not the one that was paired, or was formed again"
        }
        Refusal::OtherLink => "the other cluster was detached or promoted",
        Refusal::Draining => "a switchover is in progress",
        Refusal::Cancelled => "the switchover has timed out or was cancelled",
        Refusal::PeerIsActive => {
            "the other cluster responds and is active; use `crabcache standby switchover` instead"
        }
        Refusal::PeerIsAttached => {
            "the other cluster responds and is active, and a promotion would make it read-only; to \
             use both clusters on their own, run `crabcache standby detach` on it too"
        }
    }
}

impl Reader {
    pub(super) fn new(side: Side, groups: Vec<Subscribed>) -> Reader {
        Reader { side, protocol: OLDEST_PEER_PROTOCOL, groups }
    }

    /// Checks that the standby can read this cluster's records.
    ///
    /// # Errors
    /// A message that names the way to upgrade, which the standby shows in its status.
    pub fn check_version(&self) -> Result<(), String> {
        if self.protocol >= OLDEST_PEER_PROTOCOL {
            return Ok(());
        }
        Err(format!(
            "the standby cluster has a node of a release before {OLDEST_PEER_RELEASE}, which \
             cannot follow {}. Upgrade all its nodes to {OLDEST_PEER_RELEASE}, one at a time, and \
             start or forget those that are down",
            env!("CARGO_PKG_VERSION")
        ))
    }
}

impl Details {
    /// Describes a cluster for clients of the listener with this index.
    pub fn of(view: &ClusterView, entrance: u8) -> Details {
        let address = |(node, at): (cluster::node::NodeId, &crate::dispatch::Reached)| {
            (node.number(), host_and_port(&at.host, at.port))
        };
        let primary = |group| view.topology().owner(group).map_or(0, |node| node.number());
        let libraries = view.state().functions.libraries.iter();
        Details {
            addresses: view.nodes(entrance).map(address).collect(),
            primaries: Group::with_pinned().map(primary).collect(),
            users: view.state().users.rules.keys().cloned().collect(),
            libraries: libraries.map(|(name, code)| (name.clone(), xxh3_64(&code.0))).collect(),
        }
    }

    /// The address of a group's primary.
    pub(super) fn address_of(&self, group: Group) -> Option<&str> {
        let node = self.primaries.get(usize::from(group.number()))?;
        self.addresses.get(node).map(String::as_str)
    }
}

impl Watched {
    pub(super) fn forget(&self) {
        (*self.latest.lock(), *self.reported.lock()) = (None, None);
        self.refresh.notify_one();
    }

    pub(super) fn was_polled(&self) -> bool {
        self.was_polled.load(Ordering::Acquire)
    }

    pub(super) fn state(&self) -> Option<Arc<PeerState>> {
        self.latest.lock().clone()?.ok()
    }

    /// Whether the other cluster is known to run a release that this one may follow.
    pub(super) fn is_supported(&self) -> bool {
        matches!(*self.release.lock(), Some(Ok(())))
    }

    fn release_error(&self) -> Option<String> {
        self.release.lock().as_ref()?.as_ref().err().map(LinkError::to_string)
    }

    fn error(&self) -> Option<LinkError> {
        self.latest.lock().clone()?.err()
    }
}

impl Connection {
    /// Reads the other cluster's state. Its details are taken from `known` if they are unchanged.
    async fn state(&mut self, known: Option<&PeerState>) -> Result<PeerState, LinkError> {
        let (version, tag) = (LINK_VERSION.to_string(), known.map_or("", |known| &known.tag));
        let reply = self.call(&[b"STANDBY", b"STATE", version.as_bytes(), tag.as_bytes()]).await;
        let reply = reply.map_err(|error| match error {
            LinkError::Refused(at, text) if text.starts_with("unknown command") => {
                LinkError::Refused(at, "it is not a CrabCache cluster".into())
            }
            error => error,
        })?;
        let mut state: PeerState = serde_json::from_slice(&reply).map_err(|_| self.invalid())?;
        state.details = state.details.or_else(|| known?.details.clone());
        Ok(state)
    }

    /// Reads the other cluster's summary. This also checks its release, since a state has no
    /// version, and only releases that are too old ignore the option SUMMARY.
    ///
    /// # Errors
    /// [`LinkError::TooOld`], or why there is no valid reply.
    pub async fn summary(&mut self) -> Result<Summary, LinkError> {
        let version = LINK_VERSION.to_string();
        let reply = self.call(&[b"STANDBY", b"STATE", version.as_bytes(), b"", b"SUMMARY"]).await?;
        let state: PeerState = serde_json::from_slice(&reply).map_err(|_| self.invalid())?;
        state.summary.ok_or_else(|| self.too_old())
    }

    /// Requests a change of the other cluster's role, and returns its state afterwards.
    ///
    /// # Errors
    /// When it refuses, or when the outcome is unknown.
    pub async fn change(&mut self, request: PeerRequest) -> Result<Side, LinkError> {
        let (version, request) = (LINK_VERSION.to_string(), serde_json::json!(request).to_string());
        let words = [b"STANDBY", &b"CHANGE"[..], version.as_bytes(), request.as_bytes()];
        let reply = self.call(&words).await?;
        serde_json::from_slice(&reply).map_err(|_| self.invalid())
    }
}

/// Whether the cluster has had a peer, and has none now.
pub(super) fn is_detached(pairing: &Pairing) -> bool {
    pairing.peer.is_none() && pairing.version > 0
}

async fn contact_at(
    settings: config::Standby,
    address: String,
) -> Result<(Connection, PeerState), LinkError> {
    let mut connection = Connection::open(&settings, &address).await?;
    let state = connection.state(None).await?;
    Ok((connection, state))
}

impl Standby {
    /// Describes this cluster to its peer, which has the details with the tag `known`.
    pub fn describe(&self, view: &ClusterView, entrance: u8, known: &[u8]) -> Option<PeerState> {
        let side = view.state().side()?;
        let tag = format!("{}-{}-{entrance}", side.history, view.state().version);
        let is_served = |group| view.topology().owner(group).is_some_and(|node| view.is_up(node));
        Some(PeerState {
            side,
            is_upgraded: true,
            is_served: Group::with_pinned().all(is_served),
            peer_error: self.peer_error(),
            responder: self.responder(),
            backlog_ms: self.backlog_ms(),
            details: (tag.as_bytes() != known).then(|| Details::of(view, entrance)),
            tag,
            summary: None,
        })
    }

    /// The cluster that has last responded at the peer's address.
    pub fn responder(&self) -> Option<HistoryId> {
        self.peer.state().map(|peer| peer.side.history)
    }

    /// Notes a state that the other cluster has sent by itself.
    pub fn note_reported_state(&self, peer: Side) {
        *self.peer.reported.lock() = Some((peer, now()));
    }

    /// Whether both clusters accept writes, as far as either direction of the link shows.
    pub(super) fn has_active_peer(&self, view: &ClusterView) -> bool {
        let reported =
            self.peer.reported.lock().filter(|(_, at)| now().since(*at) < REPORTED_STATE_MS_MAX);
        let peer = self.peer.state().map(|peer| peer.side).or(reported.map(|(peer, _)| peer));
        view.state().side().zip(peer).is_some_and(|(own, peer)| own.conflicts_with(&peer))
    }

    /// Connects to the first node of the other cluster that reports its state.
    ///
    /// # Errors
    /// The most telling of the nodes' errors.
    pub async fn contact(&self) -> Result<(Connection, PeerState), LinkError> {
        // The other attempts run to their end, since a node logs each abandoned TLS handshake.
        let start = |at: &String| tokio::spawn(contact_at(self.settings.clone(), at.clone()));
        let mut attempts: FuturesUnordered<_> = self.settings.peer.iter().map(start).collect();
        let mut failure = LinkError::Settings("standby.peer is not set on this node".into());
        while let Some(Ok(attempt)) = attempts.next().await {
            match attempt {
                Ok(found) => return Ok(found),
                Err(_) if matches!(failure, LinkError::Refused(..)) => {}
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Checks that this node can log in to every primary of the other cluster, and may read there.
    ///
    /// # Errors
    /// The first failure.
    pub async fn check_access(&self, peer: &PeerState) -> Result<(), LinkError> {
        let details = peer.details.iter();
        let mut addresses: Vec<&str> =
            details.flat_map(|it| Group::with_pinned().filter_map(|g| it.address_of(g))).collect();
        addresses.sort_unstable();
        addresses.dedup();
        let check = async |address: &str| {
            let version = LINK_VERSION.to_string();
            let mut connection = Connection::open(&self.settings, address).await?;
            // A read without a request only checks the user's rights.
            connection.call(&[b"STANDBY", b"READ", version.as_bytes(), b"", b""]).await.map(drop)
        };
        let mut checks = Vec::new();
        for address in addresses {
            checks.push(check(address));
        }
        join_all(checks).await.into_iter().collect()
    }

    /// Polls the other cluster until a detach, and commits the transitions that follow.
    pub(super) async fn watch_peer(&self) {
        let (mut pairings, mut connection) = (self.pairing.subscribe(), None);
        loop {
            if is_detached(&pairings.borrow()) {
                connection = None;
                self.peer.forget();
                let _ = pairings.wait_for(|pairing| pairing.peer.is_some()).await;
            }
            let before = *pairings.borrow();
            let polled = self.poll(&mut connection).await.map(Arc::new);
            // An older state would look like a peer that has ended the new link.
            if pairings.borrow().link == before.link {
                self.note_poll(polled.clone());
            }
            if let Some(own) = self.shared.views.get().and_then(|view| view.state().side()) {
                let reaction = polled.ok().and_then(|peer| own.after_poll(&peer.side));
                match reaction {
                    Some(Reaction::Commit(next)) => drop(self.commit(next).await),
                    _ => self.peer.was_polled.store(true, Ordering::Release),
                }
                if let Some(mut open) = connection.take_if(|_| reaction == Some(Reaction::Inform)) {
                    let reply =
                        open.change(PeerRequest { standby: own, change: Change::Observe }).await;
                    // After any other error, the reply may still arrive.
                    connection =
                        matches!(reply, Ok(_) | Err(LinkError::Refused(..))).then_some(open);
                }
            }
            self.check_release(&mut connection).await;
            let is_active = pairings.borrow().role == Role::Active;
            let pause_ms = if is_active { ACTIVE_POLL_MS } else { STANDBY_POLL_MS };
            sleep(Duration::from_millis(MOVED_RETRY_MS)).await;
            let rest = Duration::from_millis(pause_ms - MOVED_RETRY_MS);
            let _ = timeout(rest, self.peer.refresh.notified()).await;
        }
    }

    async fn poll(&self, open: &mut Option<Connection>) -> Result<PeerState, LinkError> {
        if let Some(mut connection) = open.take()
            && let Ok(state) = connection.state(self.peer.state().as_deref()).await
        {
            *open = Some(connection);
            return Ok(state);
        }
        let (connection, state) = self.contact().await?;
        *open = Some(connection);
        Ok(state)
    }

    /// Finds out whether the other cluster is too old. Such a cluster is still polled, because its
    /// role decides whether this one may accept writes.
    async fn check_release(&self, open: &mut Option<Connection>) {
        let Some(connection) = open.as_mut().filter(|_| !self.peer.is_supported()) else { return };
        match connection.summary().await.map(drop) {
            checked @ (Ok(()) | Err(LinkError::TooOld(_))) => {
                let before = self.peer.release.lock().replace(checked.clone());
                if let (None, Err(error)) = (before, checked) {
                    tracing::warn!(%error, "the standby receives no writes");
                }
            }
            // The reply may still arrive.
            Err(_) => *open = None,
        }
    }

    fn note_poll(&self, polled: Result<Arc<PeerState>, LinkError>) {
        match (self.peer.error(), &polled) {
            (None, Err(error)) => tracing::warn!(%error, "the other cluster does not respond"),
            (Some(_), Ok(_)) => tracing::info!("the other cluster responds again"),
            _ => {}
        }
        *self.peer.latest.lock() = Some(polled);
    }

    fn peer_error(&self) -> Option<String> {
        match self.is_configured() {
            true => self.peer.error().map(|error| error.to_string()),
            false => Some(NOT_CONFIGURED.into()),
        }
    }

    /// Adds why this node cannot reach or follow the other cluster.
    pub(super) fn add_peer_errors(&self, view: &ClusterView, facts: &mut StandbyFacts) {
        let own = view.state().side().filter(|own| own.pairing.role == Role::Standby);
        let refusal = own.zip(self.peer.state()).and_then(|(own, peer)| {
            // At the end of a switchover, one of the two is about to take over.
            let is_settled = own.react(&peer.side).or(peer.side.react(&own)).is_none();
            is_settled.then(|| peer.side.check_source_of(&own).err())?
        });
        facts.has_lost_source = matches!(refusal, Some(Refusal::OtherHistory | Refusal::OtherLink));
        if facts.has_lost_source {
            facts.groups.diverged += std::mem::take(&mut facts.groups.following);
        }
        let unused = self.peer.state().and_then(|peer| match peer.side.pairing {
            Pairing { role: Role::Superseded, .. } => Some(NOT_FOLLOWING),
            Pairing { role: Role::Standby, peer: None, .. } => Some(DETACHED),
            _ => None,
        });
        let refusal = refusal.map(explain).or(unused).map(str::to_owned);
        let error = refusal.or_else(|| self.peer_error()).or_else(|| self.peer.release_error());
        facts.error = error.or(facts.error.take());
        facts.one_way_error = self.one_way_error();
    }

    fn one_way_error(&self) -> Option<String> {
        let error = match self.peer.latest.lock().as_ref()? {
            Ok(peer) => {
                let error = peer.peer_error.as_ref().filter(|error| *error != NOT_CONFIGURED)?;
                format!("the other cluster cannot reach this one: {error}")
            }
            Err(LinkError::Unreachable(..)) => return None,
            Err(error) => error.to_string(),
        };
        Some(error.replace(char::is_control, " "))
    }
}
