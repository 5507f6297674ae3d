//! Stops a node whose cluster was recovered without it. The survivors ignore such a node, but
//! together with other old members it could have a majority and serve outdated data.

use super::core::{Core, encoded};
use super::message::{Affiliation, Iam, Kind};
use super::{ControlOptions, Store, codec};
use crate::limits::{CONTROL_LOST_MS, CONTROL_WHO_MS_MAX, FENCE_WITNESSES_MAX};
use cluster::control::majority::Generation;
use cluster::node::{ClusterId, NodeId};
use crabcache_common::{clock, folder, logging};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep_until;

/// Why an old member is refused, and what to do.
pub(super) const FENCED: &str = "the cluster was recovered from a lost majority without this node. \
    Its files are kept; to join again, move the contents of data.dir away and start the node \
    empty. To save its keys first, see \"Losing the majority\" in docs/operate/failures.md";

/// The file that keeps a fenced node from starting while no survivor can be reached.
const MARKER: &str = "FENCED";

/// A node's question whether a recovery has left it behind. The reply is a `bool`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Standing {
    cluster: ClusterId,
    generation: Generation,
    store: u64,
}

/// The directories that get the marker. The one beside the data outlasts a deleted store, after
/// which the node would join and drop keys that the survivors may lack.
fn marked_directories(options: &ControlOptions) -> Vec<PathBuf> {
    let store = match &options.store {
        Store::Folder(path) | Store::Fillable(path, _) | Store::Bad(path, _) => Some(path.clone()),
        Store::Memory => None,
    };
    let data = Some(&options.data.directory).filter(|it| !it.is_empty()).map(PathBuf::from);
    store.into_iter().chain(data).collect()
}

/// Whether an earlier process with this store or data was fenced.
pub(super) fn is_marked(options: &ControlOptions) -> bool {
    marked_directories(options).iter().any(|path| path.join(MARKER).exists())
}

/// Keeps asking the nodes that seem to be down, as survivors do to an old member. Never returns.
pub(super) async fn watch(core: Arc<Core>) {
    loop {
        sleep_until(clock::ticks::within(Duration::from_millis(CONTROL_LOST_MS))).await;
        let published = core.shared.get();
        // Other nodes lose their leases when the voters stop.
        let asks = published.voters.contains(&core.me()) || !core.shared.lease_ok();
        let Some(transport) = core.transport().filter(|_| asks) else { continue };
        let mut down = Vec::from_iter(published.down.iter().copied());
        down.sort_by_cached_key(|_| clock::random_u64());
        let mut calls = JoinSet::new();
        for node in down.into_iter().take(FENCE_WITNESSES_MAX) {
            let (transport, body) = (transport.clone(), encoded(&core.standing()));
            let wait = Duration::from_millis(CONTROL_WHO_MS_MAX);
            calls.spawn(async move {
                (node, transport.call(node, Kind::Standing as u8, body, wait).await)
            });
        }
        while let Some(call) = calls.join_next().await {
            if let Ok((node, Ok(reply))) = call
                && codec::decode(&reply) == Ok(true)
            {
                core.fence_if_same_history(node).await;
            }
        }
    }
}

impl Core {
    /// The generation of the state that this node has applied.
    pub(super) fn generation(&self) -> Generation {
        Generation::of(self.shared.get().applied_index)
    }

    fn standing(&self) -> Standing {
        Standing { cluster: self.state().cluster, generation: self.generation(), store: self.store }
    }

    /// Whether a recovery has left the node behind. A survivor that has not received the new state
    /// yet is of an older generation too, but its store belongs to the Raft group.
    pub(super) fn supersedes(&self, node: NodeId, standing: &Standing) -> bool {
        let Some(config) = self.metrics().map(|it| it.membership_config) else { return false };
        let seat = config.membership().get_node(&node.number());
        standing.cluster == self.state().cluster
            && standing.generation < Generation::of(config.log_id().map_or(0, |id| id.index))
            && seat.is_none_or(|seat| seat.store != standing.store)
    }

    /// Asks the members that have just replied, before this process registers. Returns whether it
    /// was fenced.
    pub(super) async fn fence_if_superseded(self: &Arc<Core>) -> bool {
        let replies =
            |id| self.address_of(id).is_some_and(|at| !self.unheard.lock().contains_key(&at));
        // The members that do not list this node come first.
        let ranked = |(id, iam): (&NodeId, &Iam)| {
            let Affiliation::Member { nodes, .. } = &iam.affiliation else { return None };
            replies(*id).then(|| (nodes.iter().any(|(node, _)| *node == self.me()), *id))
        };
        let mut members: Vec<_> = self.seen.lock().iter().filter_map(ranked).collect();
        members.sort_unstable();
        let asked: Vec<_> = members.iter().take(FENCE_WITNESSES_MAX).map(|(_, id)| *id).collect();
        let verdicts = self.visit_all(asked, Kind::Standing, encoded(&self.standing())).await;
        for (witness, is_superseded) in verdicts {
            if is_superseded && self.fence_if_same_history(witness).await {
                return true;
            }
        }
        false
    }

    /// Acts on the verdict of a witness, and returns whether that fenced this node. Generations are
    /// comparable only within one history: a cluster that forms again starts with the first one.
    async fn fence_if_same_history(&self, witness: NodeId) -> bool {
        let is_same = self.shares_history_with(witness).await;
        if is_same {
            self.fence().await;
        }
        is_same
    }

    /// Ends this node's lease and its process.
    pub(super) async fn fence(&self) {
        let directories = marked_directories(&self.options);
        let marked = spawn_blocking(move || {
            directories.into_iter().try_for_each(|path| {
                std::fs::write(path.join(MARKER), format!("{FENCED}\n"))?;
                folder::sync(&path)
            })
        });
        *self.liveness.lock() = None;
        self.shared.end_lease();
        self.shared.update(|published| published.must_end = Some(FENCED.into()));
        if let Ok(Err(error)) = marked.await {
            logging::warn!(%error, "cannot record that this node is fenced");
        }
    }
}
