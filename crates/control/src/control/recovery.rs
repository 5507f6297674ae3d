//! Lets the survivors of a lost majority continue, as `cluster::control::majority` decides.
//!
//! The survivor with the newest log is the coordinator. It installs a snapshot of the next
//! generation in which it is the only voter and the other survivors are learners. That one write is
//! the whole recovery: Raft sends the snapshot to the others, and the planner chooses more voters.

use super::core::{Core, encoded};
use super::message::{AskPositions, Kind, Positions};
use super::positions::Answer;
use super::pulse::now;
use super::snapshot;
use super::types::{LogId, MemberStore, Membership, Snapshot, SnapshotMeta, Vote};
use crate::limits::{
    CONTROL_WRITE_MS_MAX, RECOVERY_FORWARDS_MAX, RECOVERY_MS_MAX, RECOVERY_READS_MAX,
};
use bytes::Bytes;
use cluster::control::majority::{Presence, Summary, Survivor, name_nodes};
use cluster::control::{ControlState, Position};
use cluster::discard::{Grounds, may_discard};
use cluster::node::{NodeId, Registration};
use cluster::slot::Group;
use crabcache_common::logging;
use openraft::CommittedLeaderId;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How many Raft terms are skipped, because the old majority may have used them.
const SKIPPED_TERMS: u64 = 1 << 32;

const CHANGING: &str = "the cluster's state is changing; you can safely try again";
pub(super) const UNKNOWN: &str = "the outcome of the recovery is unknown; you can safely try again";

/// What a recovery keeps and loses, or `None` if the named nodes have been removed already. An
/// error is a text for the operator.
pub type Recovered = Result<Option<Summary>, String>;

/// An operator's request to continue without some nodes.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Recover {
    pub(super) without: BTreeSet<NodeId>,
    /// Without this, nothing is changed.
    pub(super) accepts_loss: bool,
    /// How often the request was passed to a survivor with a newer log.
    pub(super) forwards: u8,
}

/// What a survivor has.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Inventory {
    registration: Registration,
    seat: MemberStore,
    term: u64,
    last_entry: Option<LogId>,
    /// The nodes from which it receives heartbeats.
    heard: BTreeSet<NodeId>,
    positions: Positions,
}

type Inventories = BTreeMap<NodeId, Inventory>;

impl Inventory {
    fn survivor(&self) -> Survivor {
        let copies = self.positions.copies.iter();
        let positions = copies.map(|&(group, epoch, seq)| (group, Position { epoch, seq }));
        Survivor { registration: self.registration.clone(), positions: positions.collect() }
    }
}

impl Core {
    /// Previews or performs a recovery, or passes the request to the coordinator.
    pub(super) async fn recover(self: &Arc<Core>, request: Recover) -> Recovered {
        let (last_entry, state) = (self.log.last_entry(), self.latest_state());
        if state.member(self.me()).is_none() || self.shared.get().must_end.is_some() {
            return Err(
                "this node is not a member of a cluster: send the command to a survivor".into()
            );
        }
        let census = self.census(&state).await.ok_or(CHANGING)?;
        let inventories = self.inventories(census.nodes(Presence::Survivor)).await?;
        // Every survivor makes the same choice, so concurrent requests meet on one node.
        let newest = inventories.iter().max_by_key(|(id, it)| (it.last_entry, Reverse(**id)));
        let coordinator = *newest.ok_or(CHANGING)?.0;
        let is_working = census.has_majority() && self.shared.lease_ok();
        if coordinator != self.me() && !is_working {
            return self.forward_recovery(coordinator, request).await;
        }
        let Recover { without, accepts_loss, .. } = request;
        if let Some(id) = without.iter().find(|id| !state.nodes.contains_key(id)) {
            return Err(format!("unknown node {}", id.number()));
        }
        if census.has_majority() && without.iter().all(|id| state.member(*id).is_none()) {
            return Ok(None);
        }
        let heard = inventories.values().flat_map(|it| &it.heard).copied().collect();
        census.check(&without, &heard)?;
        let survivors = inventories.iter().map(|(id, it)| (*id, it.survivor())).collect();
        let (next, summary) = state
            .recovered(&survivors, self.me())
            .map_err(|rejection| format!("the survivors cannot continue: {rejection:?}"))?;
        if may_discard(Grounds::Operator { accepts_loss }) {
            let _one = self.recovering.lock().await;
            if self.log.last_entry() != last_entry {
                return Err(CHANGING.into());
            }
            self.begin_generation(&next, &inventories, census.lost().len()).await?;
            logging::warn!(
                without = name_nodes(&without),
                stale_groups = summary.stale.len(),
                emptied_groups = summary.emptied.len(),
                "an operator has recovered the cluster from a lost majority"
            );
        }
        Ok(Some(summary))
    }

    /// The state after this node's whole log. The lost leader may have committed and acknowledged
    /// the last entries without telling this node.
    pub(super) fn latest_state(&self) -> ControlState {
        let published = self.shared.get();
        let mut state = ControlState::clone(&published.state);
        for command in self.log.commands_after(published.applied_index) {
            state.apply(&command);
        }
        state
    }

    async fn forward_recovery(&self, to: NodeId, request: Recover) -> Recovered {
        if request.forwards >= RECOVERY_FORWARDS_MAX {
            return Err(CHANGING.into());
        }
        let body = encoded(&Recover { forwards: request.forwards + 1, ..request });
        self.visit(to, Kind::Recover, body, RECOVERY_MS_MAX).await.ok_or(UNKNOWN)?
    }

    /// Collects the inventories of all survivors. A missing one could hide a group's last replica.
    async fn inventories(self: &Arc<Core>, nodes: BTreeSet<NodeId>) -> Result<Inventories, String> {
        let mut all: Inventories =
            self.visit_all(nodes.clone(), Kind::Inventory, encoded(&())).await;
        all.extend(self.inventory().await.map(|own| (self.me(), own)));
        let missing = &nodes - &all.keys().copied().collect();
        if !missing.is_empty() {
            return Err(format!(
                "cannot read the replicas of {}; you can safely try again",
                name_nodes(&missing)
            ));
        }
        Ok(all)
    }

    /// The encoded inventory for another node.
    pub(super) async fn report_inventory(&self) -> Bytes {
        self.inventory().await.as_ref().map(encoded).unwrap_or_default()
    }

    /// This node's inventory; `None` if its shards stay locked.
    async fn inventory(&self) -> Option<Inventory> {
        for _ in 0..RECOVERY_READS_MAX {
            let ask = AskPositions { groups: Group::with_pinned().collect() };
            let positions = match self.positions_of(self.me(), ask).await {
                Answer::Replicas(start, replicas) if replicas.busy.is_empty() => {
                    Positions::new(start, &replicas.positions)
                }
                _ => continue,
            };
            let state = self.state();
            return Some(Inventory {
                registration: self.registration.clone(),
                seat: MemberStore { store: self.store },
                term: self.log.vote().map_or(0, |vote| vote.leader_id.term),
                last_entry: self.log.last_entry(),
                heard: state.nodes.keys().copied().filter(|id| self.hears(*id, now())).collect(),
                positions,
            });
        }
        None
    }

    /// Replaces this node's log with a snapshot of `state`, and makes this node the leader.
    async fn begin_generation(
        &self,
        state: &ControlState,
        survivors: &Inventories,
        lost: usize,
    ) -> Result<(), String> {
        let raft = self.raft().ok_or(CHANGING)?;
        let generation = self.generation().next(lost, self.me());
        let index = generation.ok_or("this cluster was recovered too often")?.first_index();
        let term = survivors.values().map(|it| it.term).max().unwrap_or(0) + SKIPPED_TERMS;
        // openraft accepts snapshots only from a leader. No node has the ID 0.
        let vote = Vote::new_committed(term, 0);
        let last_log_id = Some(LogId::new(CommittedLeaderId::new(term, 0), index));
        let seats: BTreeMap<u64, MemberStore> =
            survivors.iter().map(|(id, it)| (id.number(), it.seat.clone())).collect();
        let members = openraft::Membership::new(vec![BTreeSet::from([self.me().number()])], seats);
        let meta = SnapshotMeta {
            last_log_id,
            last_membership: Membership::new(last_log_id, members),
            snapshot_id: format!("{term}-{index}"),
        };
        let bytes = snapshot::encode(state).map_err(|error| error.to_string())?;
        let snapshot = Snapshot { meta, snapshot: Box::new(Cursor::new(bytes)) };
        self.heard_raft();
        let installed = raft.install_full_snapshot(vote, snapshot).await;
        installed.map_err(|error| format!("cannot store the recovered state: {error}"))?;
        if Some(self.generation()) != generation {
            return Err(CHANGING.into());
        }
        self.election_due.notify_one();
        let mut changes = self.shared.changes();
        let elected = changes.wait_for(|_| self.shared.get().applied_index > index);
        // The recovery is durable, however long the election takes.
        let _ = timeout(Duration::from_millis(CONTROL_WRITE_MS_MAX), elected).await;
        Ok(())
    }
}
