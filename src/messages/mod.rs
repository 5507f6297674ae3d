//! Messages that clients receive without a request. Knows who wants which messages, but no
//! connection: whoever receives them is an [`Inbox`].

mod cause;
mod channels;
mod counts;
mod events;
mod message;
mod patterns;
mod receivers;
pub mod streams;
mod survey;
mod tracking;

pub use cause::{Cause, InForce};
pub use channels::{Audience, Channels, Full, Kind, Subscriber};
pub use counts::{Count, CountLog, Cursor, RemoteCounts, Report};
pub use events::{Events, Relay, Relayed};
pub use message::{Message, Parts};
pub use receivers::Receivers;
pub use survey::{Selection, Subscribers, Survey, put, take};
pub use tracking::{
    Hold, REMOTE_CLIENT, Remote, Sweep, Target, Tracked, Tracker, Tracking, TrackingLimits,
    TrackingOptions, Who,
};

use cluster::database::{Database, Numbering};
use crabcache_common::acl::User;
use std::fmt::Debug;
use std::sync::Arc;

/// Receives messages.
pub trait Inbox: Debug + Send + Sync {
    /// Adds a message behind earlier ones. Never waits: a receiver that does not keep up is closed.
    fn push(&self, message: &Message);

    /// Whether anyone still receives them.
    fn is_open(&self) -> bool {
        true
    }

    /// The numbers under which its client sees the databases.
    fn numbering(&self) -> Numbering {
        Numbering::default()
    }

    /// The user of its client, unless that is unrestricted.
    fn restricted_user(&self) -> Option<Arc<User>> {
        None
    }

    /// Whether its client forwards commands, and so sees the cluster as one node.
    fn forwards(&self) -> bool {
        false
    }

    /// Whether its client receives keyspace notifications about this key, wherever they arise.
    fn covers(&self, database: Database, key: &[u8]) -> bool {
        let _ = (database, key);
        true
    }
}
