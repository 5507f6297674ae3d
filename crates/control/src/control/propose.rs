//! Proposes commands from any node. Every wait is limited, and unknown results are reported as
//! such.

use super::ControlError;
use super::codec;
use super::core::{Core, leader};
use super::fence::FENCED;
use super::message::{Kind, Proposal, Proposed};
use super::transport::CallError;
use super::types::node;
use crate::limits::{
    CONTROL_CALL_MS_MAX, CONTROL_PROPOSAL_MS_MAX, CONTROL_PROPOSALS_MAX, CONTROL_WRITE_MS_MAX,
    RAFT_FUNCTIONS_BYTES_MAX, RAFT_SILENCE_MS,
};
use cluster::control::{ControlCommand, Outcome};
use cluster::node::NodeId;
use openraft::error::{ClientWriteError, RaftError};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

impl Core {
    /// Sends a command to the leader, and waits until it is applied there and on this node, so that
    /// its effect is visible here.
    pub(super) async fn propose(
        self: Arc<Core>,
        command: ControlCommand,
    ) -> Result<Outcome, ControlError> {
        // Every node would reject the entry, and callers that retry would fill the log.
        self.state().check_upgrade(&command).map_err(ControlError::UnfinishedUpgrade)?;
        let until = within(CONTROL_PROPOSAL_MS_MAX);
        let raft = self.raft().ok_or(ControlError::Stopped)?;
        let mut metrics = raft.server_metrics();
        let mut reason = "no leader is known".to_owned();
        let mut hint = None;
        while Instant::now() < until {
            let known = metrics.borrow_and_update().current_leader.and_then(node);
            let proposed = match hint.take().or(known) {
                Some(leader) if leader == self.me() => self.take(command.clone()).await,
                Some(leader) => {
                    let is_visitor = self.shared.get().me.is_none();
                    self.forward(leader, command.clone(), is_visitor).await
                }
                None => Proposed::Refused("no leader is known".into()),
            };
            match proposed {
                Proposed::Done(outcome, index) => {
                    self.catch_up(index).await;
                    return Ok(outcome);
                }
                Proposed::Unknown => return Err(ControlError::Unknown),
                Proposed::Elsewhere(address) => return Err(ControlError::Elsewhere(address)),
                Proposed::NotLeader(leader) => {
                    hint = leader.filter(|leader| Some(*leader) != known);
                    "the leader has changed".clone_into(&mut reason);
                }
                Proposed::Refused(why) => reason = why,
            }
            let pause = within(CONTROL_CALL_MS_MAX / 10).min(until);
            // Whether something changed or not, try again.
            let _ = timeout_at(pause, metrics.changed()).await;
        }
        Err(ControlError::NoLeader(reason))
    }

    /// Waits until this node has applied an entry, for a limited time because it may be isolated.
    async fn catch_up(&self, index: u64) {
        let mut changes = self.shared.changes();
        let applied = changes.wait_for(|_| self.shared.get().applied_index >= index);
        let _ = timeout_at(within(CONTROL_CALL_MS_MAX), applied).await;
    }

    /// Proposes a command of another node, if this node leads and nothing prevents it.
    pub(super) async fn take(self: &Arc<Core>, command: ControlCommand) -> Proposed {
        if let ControlCommand::Register(registration) = &command {
            if let Err(reason) = self.check_version(registration) {
                return Proposed::Refused(reason);
            }
            if let Some(address) = self.runs_at(registration).await {
                return Proposed::Elsewhere(address);
            }
        }
        // A node that learns that it was removed would drop its data.
        if matches!(&command, ControlCommand::Register(it) if self.state().is_excluded(it.node)) {
            return Proposed::Refused(FENCED.into());
        }
        let waiting = self.writes.load(Ordering::Relaxed);
        if waiting >= writes_max(self.log.sync_ms()) {
            return Proposed::Refused(format!(
                "{waiting} changes are waiting for the leader's disk"
            ));
        }
        let is_large = matches!(
            command,
            ControlCommand::Indexes { .. }
                | ControlCommand::Users { .. }
                | ControlCommand::Configure { .. }
                | ControlCommand::Functions { .. }
        );
        if is_large && self.log.text_bytes() >= RAFT_FUNCTIONS_BYTES_MAX {
            return Proposed::Refused(
                "function libraries, indexes, users or settings are changed too often".into(),
            );
        }
        // Each command takes two syncs, so a new leader's failovers must not queue behind other
        // changes of groups.
        let is_change = matches!(command, ControlCommand::Change(_));
        if is_change && self.leads() && !self.has_looked.load(Ordering::Relaxed) {
            return Proposed::Refused(
                "the new leader is still checking the state of the cluster".into(),
            );
        }
        let command = self.with_best_copies(command).await;
        self.write(command).await
    }

    fn leads(&self) -> bool {
        self.metrics().is_some_and(|metrics| leader(&metrics) == Some(self.me()))
    }

    /// Proposes a command, if this node leads.
    pub(super) async fn write(&self, command: ControlCommand) -> Proposed {
        let (Some(raft), Some(metrics)) = (self.raft(), self.metrics()) else {
            return Proposed::Refused("the control plane is starting".into());
        };
        if self.has_resigned() {
            return Proposed::NotLeader(None);
        }
        if leader(&metrics) != Some(self.me()) {
            return Proposed::NotLeader(leader(&metrics));
        }
        let silence = metrics.millis_since_quorum_ack.unwrap_or_default();
        let slowest = self.paces.lock().values().map(|pace| pace.took_ms()).max();
        if silence > RAFT_SILENCE_MS + 2 * slowest.unwrap_or_default() {
            let reason = format!("the leader has not reached a quorum of voters for {silence} ms");
            return Proposed::Refused(reason);
        }
        let bound = Duration::from_millis(CONTROL_WRITE_MS_MAX);
        // openraft cannot cancel a write, even if its caller has stopped waiting.
        let (writes, writer) = (self.writes.clone(), raft.clone());
        writes.fetch_add(1, Ordering::Relaxed);
        let written = tokio::spawn(async move {
            let written = writer.client_write(command).await;
            writes.fetch_sub(1, Ordering::Relaxed);
            written
        });
        let Ok(Ok(written)) = timeout(bound, written).await else { return Proposed::Unknown };
        match written {
            Ok(response) => {
                // Followers learn of the commit with the next message. Send it now, so that a
                // group's new primary knows as early as its old one.
                let _ = raft.trigger().heartbeat().await;
                let index = response.log_id.index;
                let done = |outcome| Proposed::Done(outcome, index);
                response.data.0.map_or(Proposed::Unknown, done)
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                Proposed::NotLeader(to.leader_id.and_then(node))
            }
            Err(RaftError::APIError(error @ ClientWriteError::ChangeMembershipError(_))) => {
                Proposed::Refused(error.to_string())
            }
            Err(RaftError::Fatal(_)) => Proposed::Unknown,
        }
    }

    /// Sends a command to the leader. A visitor makes a single call, as a node does that the others
    /// do not know.
    pub(super) async fn forward(
        &self,
        to: NodeId,
        command: ControlCommand,
        is_visitor: bool,
    ) -> Proposed {
        let Some(transport) = self.transport() else { return Proposed::NotLeader(None) };
        let body = match codec::encode(&Proposal { command }) {
            Ok(body) => body,
            Err(error) => return Proposed::Refused(error.to_string()),
        };
        let bound = Duration::from_millis(CONTROL_WRITE_MS_MAX + CONTROL_CALL_MS_MAX);
        let (kind, body) = (Kind::Propose as u8, body.into());
        let visited = self.address_of(to).filter(|_| is_visitor);
        let called = match visited {
            // A connection in the name of this node would replace that of another process with the
            // same identity.
            Some(address) => {
                let called = transport.call_address(&address, kind, body, bound).await;
                called.map(|(_, answer)| answer)
            }
            None => transport.call(to, kind, body, bound).await,
        };
        match called {
            Ok(answer) => codec::decode(&answer).unwrap_or(Proposed::Unknown),
            Err(CallError::TimedOut) => Proposed::Unknown,
            Err(error @ (CallError::Unreachable(_) | CallError::Refused(_))) => Proposed::Refused(
                format!("request to the leader, node {}, failed: {error}", to.number()),
            ),
        }
    }
}

/// How many commands the leader accepts at a time. Each is synced separately, and the last must
/// finish before its caller times out. More would only delay heartbeats.
fn writes_max(sync_ms: u64) -> usize {
    let max = CONTROL_WRITE_MS_MAX / 2 / sync_ms.max(1);
    usize::try_from(max).unwrap_or(usize::MAX).clamp(1, CONTROL_PROPOSALS_MAX)
}

fn within(ms: u64) -> Instant {
    // Use tokio's clock, which tests can stop.
    Instant::now() + Duration::from_millis(ms)
}
