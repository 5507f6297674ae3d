//! CRABCACHE FORM, which lets a cluster form although seeds or their data are missing.

use crate::worker::ClusterAdmin;

/// Applies the operator's decision to this node, and returns the text of the reply.
pub(super) fn form(
    admin: &dyn ClusterAdmin,
    seeds: &[String],
    without: &[String],
    accepts_loss: bool,
) -> Result<String, String> {
    if admin.published().state.is_formed() {
        return Err("the cluster is already formed, so no node is waiting for seeds".into());
    }
    if !seeds.is_empty() && without.iter().any(|seed| !seeds.contains(seed)) {
        return Err(format!("unknown seed: cluster.seeds lists {}", seeds.join(", ")));
    }
    let mut parts = Vec::new();
    if !without.is_empty() {
        admin.form_without(without.to_vec())?;
        parts.push(format!("no longer waiting for {}", without.join(", ")));
    }
    if accepts_loss {
        admin.accept_missing_groups()?;
        parts.push("groups that no seed has will start empty".into());
    }
    if seeds.len() > 1 {
        parts.push("this takes effect only on the first running node of cluster.seeds".into());
    }
    Ok(parts.join("; "))
}
