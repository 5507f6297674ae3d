//! Forwards commands to the nodes that lead their groups, again if the groups have moved, and
//! splits commands on several groups. Also executes commands forwarded by other nodes. Knows no
//! client.

mod client;
mod keys;
mod queue;
mod server;
mod space;
mod transaction;

pub use client::{Course, Exchange};
pub use keys::BrokenOff;
pub use server::Here;

use crate::command::Command;
use crate::command::spec::Spec;
use crate::config::Validation;
use crate::engine::Watch;
use crate::resp::Version;
use bytes::Bytes;
use cluster::group_set::GroupSet;
use cluster::message::Undone;
use cluster::node::NodeId;
use cluster::topology::Topology;
use std::pin::Pin;
use std::sync::Arc;

/// Kind of the calls that carry commands; see [`Here::answer`].
pub const FORWARD_CALL: u8 = 13;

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
const NO_ANSWER: &str = "CLUSTERDOWN The node that keeps the slot does not answer";
const UNCERTAIN: &str = "UNCERTAIN Whether the command was carried out is not known";

/// Encodes an error as a reply.
fn error(text: &str) -> Bytes {
    let text: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    format!("-{text}\r\n").into()
}

/// The cluster as seen by this node at one time.
#[derive(Clone, Debug)]
pub struct ClusterSnapshot {
    /// This node.
    pub me: NodeId,
    /// Map from groups to nodes.
    pub topology: Arc<Topology>,
    /// Whether this node has a lease.
    pub leased: bool,
}

/// The result of running a script.
#[derive(Clone, Debug, Default)]
pub struct Ran {
    /// Its encoded reply.
    pub reply: Vec<u8>,
    /// Groups whose keys it used.
    pub used: GroupSet,
    /// Whether it may have written something.
    pub wrote: bool,
}

/// Provides forwarding with the state of this node.
pub trait ClusterAccess: Send + Sync + 'static {
    /// The current state; `None` without a cluster.
    fn look(&self) -> Option<ClusterSnapshot>;

    /// Whether this node has had a lease without interruption since this time of
    /// [`monotonic_nanos`](crate::clock::monotonic_nanos).
    fn was_leased_since(&self, nanos: u64) -> bool;

    /// Whether a node seems to be up.
    fn is_up(&self, node: NodeId) -> bool;

    /// Returns when the state changes, or when this node serves a group again. One change may be
    /// missed, so wait in steps.
    fn changed(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;

    /// Why the node refuses all commands now, or writes: an error with its code.
    fn refuses(&self, is_write: bool) -> Option<String>;

    /// Whether a client has paused all commands, or writes.
    fn pauses(&self, is_write: bool) -> bool;

    /// Whether a script that takes long holds a shard that a command needs.
    fn is_locked_out(&self, command: &Command<'_>) -> bool;

    /// Counts a command that was executed for another node.
    fn carried_out(&self, spec: &'static Spec, nanos: u64, failed: bool);

    /// The delay between a write and its reply, if replicas are falling behind.
    fn slowed(&self) -> Option<Pin<Box<dyn Future<Output = ()> + Send + '_>>>;

    /// Runs a script or function that a client of another node has sent, as one command, or a
    /// transaction with scripts and these watches.
    ///
    /// # Errors
    /// When nothing was executed.
    fn run_script(
        &self,
        request: &[u8],
        watches: Vec<Watch>,
        version: Version,
        readonly: bool,
    ) -> Pin<Box<dyn Future<Output = Result<Ran, Undone>> + Send + '_>>;

    /// How long answers of one client may become before it has to take some of them.
    fn answers_room(&self) -> usize;

    /// Which keys are taken.
    fn validation(&self) -> Validation;
}
