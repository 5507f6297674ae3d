//! A client or node that caches values: which changes it is told of, and how.

use crate::messages::{Inbox, Message};
use bytes::Bytes;
use cluster::database::Database;
use cluster::node::NodeId;
use parking_lot::Mutex;
use std::cell::OnceCell;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// This bit is set in the IDs that stand for clients of other nodes.
pub const REMOTE_CLIENT: u64 = 1 << 63;

/// Who keeps copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Who {
    /// The client with this ID.
    Client(u64),
    /// Another node, for clients whose reads it forwards here.
    Node(NodeId),
    /// Another node, for its clients in BCAST mode; each registration has a number of its own.
    Relay(u64),
}

/// The options of CLIENT TRACKING.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrackingOptions {
    /// BCAST: report all changes of keys with these prefixes, without registering reads. An empty
    /// prefix stands for all keys.
    pub broadcast: Option<Vec<Bytes>>,
    /// OPTIN: register only reads after CLIENT CACHING YES.
    pub opt_in: bool,
    /// OPTOUT: register all reads except after CLIENT CACHING NO.
    pub opt_out: bool,
    /// NOLOOP: do not report the client's own changes.
    pub no_loop: bool,
    /// REDIRECT: the client that receives the messages.
    pub redirect: Option<u64>,
}

/// Receives the keys that other nodes have registered.
pub trait Remote: fmt::Debug + Send + Sync {
    /// These keys of a database have changed. `writer` is the ID of the client that did it, or 0.
    fn forget(&self, database: Database, keys: &[&[u8]], writer: u64);
    /// All keys may have changed.
    fn forget_all(&self);
}

/// Where invalidations go.
#[derive(Clone, Debug)]
pub enum Target {
    /// To the client that keeps the copies.
    Client(Arc<dyn Inbox>),
    /// To another client, of which the first one learns when it has disconnected.
    Redirected {
        /// The other client.
        to: Arc<dyn Inbox>,
        /// Its ID.
        id: u64,
        /// The client that keeps the copies.
        from: Arc<dyn Inbox>,
    },
    /// To another node.
    Node(Arc<dyn Remote>),
}

/// A client or node that caches values.
#[derive(Debug)]
pub struct Tracker {
    pub(super) who: Who,
    /// What the client asked for.
    pub options: TrackingOptions,
    target: Target,
    /// Whether the client has used READONLY while tracking.
    pub(super) reads_replicas: AtomicBool,
    /// Whether the client has forwarded commands while tracking, so that BCAST covers all nodes.
    pub(super) reads_other_nodes: AtomicBool,
    /// How many keys it has ever registered.
    pub(super) registered: AtomicUsize,
    /// Messages that wait for a reply; see [`Hold`](super::Hold).
    pub(super) held: Mutex<Option<Vec<Message>>>,
}

/// What has changed a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Writer {
    /// The client with this ID; 0 if it is unknown or there is none.
    Client(u64),
    /// The primary, whose change a replica has repeated.
    Primary,
}

impl Writer {
    pub(super) fn id(self) -> u64 {
        match self {
            Writer::Client(id) => id,
            Writer::Primary => 0,
        }
    }
}

/// A key that has changed. Without a database, a client must be allowed to read it in all of them.
pub(super) type ChangedKey<'a> = (&'a [u8], Option<Database>);

/// Reports changed keys to trackers. Those that may read all of the keys share one message. The
/// changes of one name in several databases must follow each other.
pub(super) fn report<'t>(
    trackers: impl Iterator<Item = &'t Tracker>,
    keys: &[ChangedKey<'_>],
    writer: u64,
) {
    let message_of = |keys: &mut dyn Iterator<Item = &ChangedKey<'_>>| {
        let mut names: Vec<&[u8]> = keys.map(|(name, _)| *name).collect();
        names.dedup();
        (!names.is_empty()).then(|| Message::invalidation(Some(&names)))
    };
    let shared = OnceCell::new();
    for tracker in trackers {
        if let Target::Node(node) = &tracker.target {
            report_to_node(&**node, keys, writer);
        } else if tracker.is_restricted() {
            let mut known = keys.iter().filter(|(name, db)| tracker.may_know(*db, name));
            message_of(&mut known).iter().for_each(|message| tracker.send(message));
        } else if let Some(message) = shared.get_or_init(|| message_of(&mut keys.iter())) {
            tracker.send(message);
        }
    }
}

/// Unlike clients, nodes are told the database and the writer.
fn report_to_node(node: &dyn Remote, keys: &[ChangedKey<'_>], writer: u64) {
    let mut keys = keys.to_vec();
    keys.sort_by_key(|(_, database)| *database);
    for keys in keys.chunk_by(|one, next| one.1 == next.1) {
        let names: Vec<&[u8]> = keys.iter().map(|(name, _)| *name).collect();
        node.forget(keys[0].1.unwrap_or(Database::SPREAD), &names, writer);
    }
}

impl Tracker {
    pub(super) fn new(who: Who, options: TrackingOptions, target: Target) -> Tracker {
        let (reads_replicas, reads_other_nodes, registered, held) = Default::default();
        Tracker { who, options, target, reads_replicas, reads_other_nodes, registered, held }
    }

    pub(super) fn reads_other_nodes(&self) -> bool {
        self.reads_other_nodes.load(Ordering::Relaxed)
    }

    /// Whether it is told of this writer's changes. A replica repeats them late, so it tells only
    /// those who read from it or do not hear from the primary.
    pub(super) fn hears(&self, writer: Writer) -> bool {
        match (writer, self.who) {
            (Writer::Client(id), who) => !self.options.no_loop || who != Who::Client(id),
            (Writer::Primary, Who::Client(_)) => {
                self.reads_replicas.load(Ordering::Relaxed)
                    || self.options.broadcast.is_some() && !self.reads_other_nodes()
            }
            (Writer::Primary, Who::Node(_)) => true,
            (Writer::Primary, Who::Relay(_)) => false,
        }
    }

    pub(super) fn registers(&self, caching: Option<bool>) -> bool {
        let TrackingOptions { broadcast, opt_in, opt_out, .. } = &self.options;
        broadcast.is_none()
            && (!opt_in || caching == Some(true))
            && (!opt_out || caching != Some(false))
    }

    /// Whether the client that receives its messages has disconnected.
    pub fn is_broken(&self) -> bool {
        match &self.target {
            Target::Redirected { to, .. } => !to.is_open(),
            Target::Client(_) | Target::Node(_) => false,
        }
    }

    /// Tells the client that none of its copies is valid.
    pub fn forget_all(&self) {
        match &self.target {
            Target::Client(_) | Target::Redirected { .. } => {
                self.send(&Message::invalidation(None));
            }
            Target::Node(node) => node.forget_all(),
        }
    }

    fn is_restricted(&self) -> bool {
        let is_restricted = |inbox: &Arc<dyn Inbox>| inbox.restricted_user().is_some();
        match &self.target {
            Target::Client(inbox) => is_restricted(inbox),
            Target::Redirected { to, from, .. } => is_restricted(to) || is_restricted(from),
            Target::Node(_) => false,
        }
    }

    /// Whether both the tracking client and the recipient may read a key. Without a database, they
    /// must be allowed to in all of them.
    fn may_know(&self, database: Option<Database>, key: &[u8]) -> bool {
        let may_read = |inbox: &Arc<dyn Inbox>| {
            inbox.restricted_user().is_none_or(|user| user.may_read(database, key))
        };
        match &self.target {
            Target::Client(inbox) => may_read(inbox),
            Target::Redirected { to, from, .. } => may_read(to) && may_read(from),
            Target::Node(_) => true,
        }
    }

    /// Sends a message to a client.
    pub(super) fn send(&self, message: &Message) {
        match &self.target {
            Target::Client(_) if self.hold_back(message) => {}
            Target::Client(inbox) => inbox.push(message),
            Target::Redirected { to, .. } if to.is_open() => to.push(message),
            Target::Redirected { id, from, .. } => from.push(&Message::broken_redirection(*id)),
            Target::Node(_) => {}
        }
    }
}
