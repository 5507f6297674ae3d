//! Forwards commands to the nodes that lead their groups, again if the groups have moved, and
//! splits commands on several groups. Also receives the commands that other nodes forward, which
//! `dispatch` executes.

mod channels;
mod client;
mod course;
mod keys;
mod queue;
mod receive;
mod reports;
mod request;
mod server;
mod space;
mod split;
mod start;
mod waiters;

pub use channels::REQUESTS as REQUEST_CHANNEL;
pub use client::Exchange;
pub use reports::Feeds;
pub use server::{Executed, ForwardServer};
pub(crate) use start::{FirstReplies, Started};

use crate::dispatch::{Caller, NodeContext, Origin, Reports};
use bytes::Bytes;
use cluster::node::NodeId;
use crabcache_protocol::resp::{Forwarding, Version};
use futures_util::Stream;
use futures_util::future::BoxFuture;
use std::ops::{Deref, DerefMut};
use std::pin::Pin;

/// A reply that is not available yet, encoded for the client. It comes in parts, and each part is
/// requested when the client has received the previous ones. An empty part means that the rest is
/// lost and the connection must end.
pub type Later = Pin<Box<dyn Stream<Item = Bytes> + Send>>;

/// The replies to commands, or why they are not done.
type Outcome = Result<Bytes, NotDone>;

/// Commands that were not executed, as far as this node knows.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NotDone {
    retry: Retry,
    /// The error for the client; only its explanation with [`Retry::IfHarmless`].
    reason: String,
}

/// Whether commands can be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Retry {
    /// They were not executed.
    Yes,
    /// Only if executing them twice does no harm: it is unknown whether they were executed.
    IfHarmless,
    /// They must not be sent again.
    No,
}

impl NotDone {
    /// Commands that were not executed and can be sent again.
    fn again(error: impl Into<String>) -> NotDone {
        NotDone { retry: Retry::Yes, reason: error.into() }
    }

    /// Commands that may have been executed.
    fn unknown(why: impl Into<String>) -> NotDone {
        NotDone { retry: Retry::IfHarmless, reason: why.into() }
    }

    /// Commands that must not be sent again.
    fn failed(error: impl Into<String>) -> NotDone {
        NotDone { retry: Retry::No, reason: error.into() }
    }

    /// The error to return if there is no time to send the commands again, or an error reply if
    /// they must not be sent again.
    fn or_error(self, is_harmless: bool) -> Result<Bytes, String> {
        match self.retry {
            Retry::Yes => Err(self.reason),
            Retry::IfHarmless if is_harmless => Err(format!("{NO_ANSWER}: {}", self.reason)),
            Retry::IfHarmless => Ok(error(&format!("{UNCERTAIN}: {}", self.reason))),
            Retry::No => Ok(error(&self.reason)),
        }
    }
}

/// Start of an error about a command that can be sent again.
const NO_ANSWER: &str = "CLUSTERDOWN The node that owns the slot is not responding";
const PARTLY_DONE: &str = "UNCERTAIN The command may have been executed for only some of its keys";
const UNCERTAIN: &str = "UNCERTAIN The command may or may not have been executed";
const LEASE_LOST: &str = "this node has lost its lease or its replicas";

/// Encodes an error as a reply.
fn error(text: &str) -> Bytes {
    let text: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    format!("-{text}\r\n").into()
}

/// What forwarding needs from its node.
pub trait ClusterAccess: Send + Sync + 'static {
    /// The state that commands depend on.
    fn node(&self) -> &NodeContext;

    /// Has a worker execute a script, a function or a transaction with scripts. `from` is the node
    /// of the client, unless that is this one.
    fn run_script(
        &self,
        caller: Caller,
        from: Option<NodeId>,
        commands: Vec<u8>,
    ) -> BoxFuture<'_, Executed>;

    /// Executes another node's request with scripts at once; `None` unless this thread is a worker.
    fn run_script_now(&self, caller: Caller, from: NodeId, commands: &[u8]) -> Option<Executed> {
        let _ = (caller, from, commands);
        None
    }

    /// Reports how long forwarded commands, in RESP2, ran on this node, for the slow log.
    /// Returns whether the client's node is to log them.
    fn note_duration(&self, origin: Origin, commands: &[u8], nanos: u64) -> bool {
        let _ = (origin, commands, nanos);
        false
    }

    /// Reports that forwarded commands of the client with this ID were slow on `node`, or on this
    /// node if that is `None`.
    fn note_slow(&self, client: u64, node: Option<NodeId>, commands: &[u8], nanos: u64) {
        let _ = (client, node, commands, nanos);
    }
}

/// Commands to be forwarded, with their caller.
struct Request {
    caller: Caller,
    forwarding: Forwarding,
}

impl Request {
    /// An empty request of the same caller.
    fn blank(&self) -> Request {
        Request { caller: self.caller, forwarding: Forwarding::new(self.version, self.readonly) }
    }

    /// The caller as the executing node sees it, if it is this node.
    fn loopback_caller(&self) -> Caller {
        loopback_caller(self.caller, self.version)
    }
}

fn loopback_caller(client: Caller, version: Version) -> Caller {
    let Caller { user, no_touch, is_replica, database, numbering, reports, .. } = client;
    let caller = Caller::remote(Origin::Loopback, version, false, no_touch);
    let id = if reports == Reports::NONE { 0 } else { client.id };
    Caller { id, user, is_replica, reports, database, numbering, ..caller }
}

impl Deref for Request {
    type Target = Forwarding;

    fn deref(&self) -> &Forwarding {
        &self.forwarding
    }
}

impl DerefMut for Request {
    fn deref_mut(&mut self) -> &mut Forwarding {
        &mut self.forwarding
    }
}
