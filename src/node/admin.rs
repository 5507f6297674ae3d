//! Passes operators' requests to the control plane. Knows none of their commands.

use crate::worker::{ClusterAdmin, Ordered, Recovery};
use cluster::control::ControlCommand;
use cluster::control::majority::Census;
use cluster::group_set::GroupSet;
use cluster::liveness::{Impairments, Reachability};
use cluster::node::NodeId;
use crabcache_control::control::{Control, Published};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The control plane as seen by operators' commands.
pub(super) struct Admin(pub(super) Arc<Control>);

impl ClusterAdmin for Admin {
    fn published(&self) -> Arc<Published> {
        self.0.published()
    }

    fn clocks(&self) -> BTreeMap<NodeId, i64> {
        self.0.clocks()
    }

    fn impairments(&self) -> Impairments {
        self.0.impairments()
    }

    fn reachability(&self) -> Reachability {
        self.0.reachability()
    }

    fn propose(&self, command: ControlCommand) -> Ordered {
        let control = self.0.clone();
        Box::pin(async move { control.propose(command).await.map_err(|error| error.to_string()) })
    }

    fn set_empty_groups(&self, groups: GroupSet) {
        self.0.set_empty_groups(groups);
    }

    fn census(&self) -> Option<Census> {
        self.0.census()
    }

    fn recover_majority(&self, without: BTreeSet<NodeId>, accepts_loss: bool) -> Recovery {
        let control = self.0.clone();
        Box::pin(async move { control.recover_majority(without, accepts_loss).await })
    }

    fn accept_missing_groups(&self) -> Result<(), String> {
        self.0.accept_missing_groups().map_err(|error| error.to_string())
    }

    fn form_without(&self, seeds: Vec<String>) -> Result<(), String> {
        self.0.form_without(seeds).map_err(|error| error.to_string())
    }
}
