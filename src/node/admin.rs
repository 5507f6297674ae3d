//! Passes operators' requests to the control plane, and asks other nodes for their versions of the
//! replicated documents.

use crate::limits::replicated::{CONFIRM_CALL_MS_MAX, UNKNOWN_ATTEMPTS_MAX};
use crate::replicated::Comparison;
use crate::worker::{ClusterAdmin, Document, Ordered, Recovery, Undecided};
use bytes::Bytes;
use cluster::call::CallKind;
use cluster::control::majority::Census;
use cluster::control::{ControlCommand, Outcome, Rejection};
use cluster::group_set::GroupSet;
use cluster::liveness::{Impairments, Reachability};
use cluster::node::NodeId;
use crabcache_control::control::{Control, ControlError, Published};
use crabcache_control::peer::Endpoint;
use futures_util::future::BoxFuture;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The control plane as seen by operators' commands, and the data plane's endpoint.
pub(super) struct Admin(pub(super) Arc<Control>, pub(super) Endpoint);

/// Repeats a change of a document whose outcome is unknown. It is a compare-and-set, so it cannot
/// apply twice, and the state that follows the repetition shows what became of it.
async fn propose(control: Arc<Control>, command: ControlCommand) -> Result<Outcome, Undecided> {
    let compare = || Comparison::of(&command, &control.published().state);
    let before = compare();
    match control.propose(command.clone()).await {
        Err(ControlError::Unknown) if before.is_some() => {}
        Err(ControlError::Unknown) => return Err(Undecided::Unknown),
        outcome => return outcome.map_err(|error| Undecided::Refused(error.to_string())),
    }
    // No state shows whether a command without an effect has won, so it is planned again.
    let is_without_effect = before.is_some_and(|it| it.is_applied && it.changes == 0);
    // The tools that change settings wait for only one repetition.
    let is_for_settings = matches!(command, ControlCommand::Configure { .. });
    for _ in 0..if is_for_settings { 1 } else { UNKNOWN_ATTEMPTS_MAX } {
        let outcome = match control.propose(command.clone()).await {
            Ok(Outcome::Rejected(Rejection::Revision)) | Err(_) if !is_without_effect => {
                compare().and_then(|it| it.earlier_outcome())
            }
            outcome => outcome.ok(),
        };
        if let Some(outcome) = outcome {
            return Ok(outcome);
        }
    }
    Err(Undecided::Unknown)
}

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
        Box::pin(propose(self.0.clone(), command))
    }

    /// The calls reply once the node has the version. The queries return the one that it has now.
    fn has_version(&self, node: NodeId, document: Document, version: u64) -> BoxFuture<'_, bool> {
        let number = Bytes::copy_from_slice(&version.to_le_bytes());
        let (kind, body, pointer) = match document {
            Document::Functions => (CallKind::Functions, number, None),
            Document::Indexes => (CallKind::Indexes, number, None),
            Document::Users => (CallKind::Query, r#""users_version""#.into(), Some("")),
            Document::Settings => (CallKind::Query, r#""settings""#.into(), Some("/version")),
        };
        Box::pin(async move {
            let longest = Duration::from_millis(CONFIRM_CALL_MS_MAX);
            let Ok(reply) = self.1.call(node, kind.number(), body, longest).await else {
                return false;
            };
            let reported = |at| serde_json::from_slice::<Value>(&reply).ok()?.pointer(at)?.as_u64();
            pointer.is_none_or(|at| reported(at) >= Some(version))
        })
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
