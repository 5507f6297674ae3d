//! Findings of a node about its cluster's pair.

use super::Finding;
use super::finding::node_name;
use crate::metrics::StandbyFacts;

/// The finding that a node's report amounts to, if any. Causes come before the lag they explain.
pub(super) fn finding(node: Option<u64>, facts: &StandbyFacts) -> Option<Finding> {
    let (name, groups) = (node_name(node), facts.groups);
    let error = facts.error.clone().unwrap_or_default();
    if facts.has_active_peer {
        let title = "both clusters of the pair accept writes".into();
        let detail = "send all clients to one of them, and let the other follow it";
        return Some(Finding::new("standby_both_active", None, title).detail(detail));
    }
    if facts.role == "superseded" {
        let title = "this cluster is read-only, because its standby was promoted".into();
        let detail = "send clients to the other cluster";
        return Some(Finding::new("standby_promoted", None, title).detail(detail));
    }
    if facts.has_lost_source {
        let title = "this standby no longer follows its peer, and keeps its data".into();
        return Some(Finding::new("standby_diverged", None, title).detail(error));
    }
    if groups.diverged > 0 {
        let title = format!("{name} keeps data that the active cluster has lost");
        let detail = format!("{} of its groups no longer follow", groups.diverged);
        return Some(Finding::new("standby_diverged", node, title).detail(detail));
    }
    if groups.full > 0 {
        let title = format!("{name} has no memory for the active cluster's writes");
        let detail = format!("{} of its groups have stopped", groups.full);
        return Some(Finding::new("standby_full", node, title).detail(detail));
    }
    if !facts.is_behind() {
        if let Some(error) = &facts.one_way_error {
            let title = "the link to the other cluster does not work in both directions".into();
            return Some(Finding::new("standby_one_way", None, title).detail(error.clone()));
        }
        let title = format!("{name} is copying {} groups from the active cluster", groups.copying);
        return (groups.copying > 0).then(|| Finding::new("standby_copying", node, title));
    }
    let seconds = facts.lag_ms / 1000;
    let title = match facts.role.as_str() {
        "standby" => format!("{name} is {seconds} s behind the active cluster"),
        _ => format!("the standby is {seconds} s behind {name}"),
    };
    Some(Finding::new("standby_behind", node, title).detail(error))
}

#[cfg(test)]
mod tests {
    use super::{StandbyFacts, finding};
    use crate::limits::board::STANDBY_LAG_MS_MAX;

    #[test]
    fn the_cause_is_reported_instead_of_the_lag() {
        let code = |facts: &StandbyFacts| finding(Some(1), facts).map(|it| it.code.into_owned());
        let mut facts = StandbyFacts { is_paired: true, ..StandbyFacts::default() };
        assert_eq!(code(&facts), None);
        facts.groups.copying = 3;
        assert_eq!(code(&facts).unwrap(), "standby_copying");
        facts.one_way_error = Some("WRONGPASS".into());
        assert_eq!(code(&facts).unwrap(), "standby_one_way");
        facts.lag_ms = STANDBY_LAG_MS_MAX;
        assert_eq!(code(&facts).unwrap(), "standby_behind");
        facts.groups.full = 1;
        assert_eq!(code(&facts).unwrap(), "standby_full");
        facts.groups.diverged = 1;
        assert_eq!(code(&facts).unwrap(), "standby_diverged");
        facts.has_active_peer = true;
        assert_eq!(code(&facts).unwrap(), "standby_both_active");
    }
}
