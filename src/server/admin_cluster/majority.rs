//! CRABCACHE RECOVER-MAJORITY, and the errors of other commands while the majority is lost.

use super::message;
use crate::worker::{ClusterAdmin, Shared, Undecided};
use cluster::control::Settings;
use cluster::control::majority::{Census, Presence, Summary, name_nodes};
use cluster::database::name_groups;
use cluster::node::NodeId;
use cluster::slot::Group;
use std::collections::BTreeSet;

/// Why there is no majority, and what to rule out before a recovery; `None` if there is one.
pub(super) fn diagnosis(census: &Census) -> Option<String> {
    let mut text = census.diagnosis()?;
    if !census.nodes(Presence::Unreachable).is_empty() {
        text += ". Check the hosts' load first: a node that is starved of CPU or memory looks lost";
    }
    Some(text)
}

/// The error for a change that cannot be committed, if this node has found the majority lost.
pub(super) fn refusal(admin: &dyn ClusterAdmin) -> Option<String> {
    let diagnosis = diagnosis(&admin.census()?)?;
    Some(format!("ERR the cluster cannot change without a majority of its voters: {diagnosis}"))
}

/// The error for a proposal that failed for this reason.
pub(super) fn failure(shared: &Shared, reason: &Undecided) -> String {
    let refusal = shared.admin().and_then(refusal);
    refusal.unwrap_or_else(|| format!("ERR {reason}; you can safely try again"))
}

/// Previews or performs the recovery, and returns the reply.
pub(super) fn recover(
    admin: &dyn ClusterAdmin,
    without: &BTreeSet<NodeId>,
    accepts_loss: bool,
) -> impl Future<Output = Result<String, String>> + Send + use<> {
    let (lost, published) = (name_nodes(without), admin.published());
    let recovered = admin.recover_majority(without.clone(), accepts_loss);
    async move {
        let Some(summary) = recovered.await.map_err(|reason| format!("ERR {reason}"))? else {
            return Ok(message(false, &format!("the cluster already runs without {lost}"), 0));
        };
        let (verb, next_step) = match accepts_loss {
            true => {
                ("continues", "start the lost nodes with empty data directories, or add new ones")
            }
            false => (
                "would continue",
                "nothing was changed; make sure that the lost nodes cannot serve clients, then \
                 repeat the command with --accept-data-loss",
            ),
        };
        let survivors = name_nodes(&summary.survivors);
        let effects = effects(&summary, &published.state.settings).join("\n  ");
        let text =
            format!("the cluster {verb} on {survivors}, without {lost}\n  {effects}\n{next_step}");
        Ok(message(accepts_loss, &text, 0))
    }
}

/// One line for each consequence of a recovery.
fn effects(summary: &Summary, settings: &Settings) -> Vec<String> {
    let synchronous = settings.synchronous();
    let (whole, recent): (Vec<Group>, Vec<Group>) =
        summary.kept.iter().partition(|group| synchronous.contains(group.database()));
    let kinds = [
        ("kept from an in-sync replica", &whole),
        ("kept, except for writes that were not yet replicated", &recent),
        ("kept from a stale replica, which may lack acknowledged writes", &summary.stale),
        ("lost, because no survivor has a replica", &summary.emptied),
    ];
    let kinds = kinds.into_iter().filter(|(_, groups)| !groups.is_empty());
    let mut lines: Vec<String> =
        kinds.map(|(fate, groups)| format!("{fate}: {}", name_groups(groups))).collect();
    lines.push("users, functions and settings are kept".into());
    lines.push("changes made while the survivors were down or disconnected are lost".into());
    let (min_isr, nodes) = (usize::from(settings.extended.min_isr), summary.survivors.len());
    if !synchronous.is_empty() && nodes < min_isr {
        lines.push(format!(
            "synchronous databases refuse commands until {min_isr} nodes have them, or you run \
             `crabcache cluster config set min_isr={nodes}`"
        ));
    }
    lines
}
