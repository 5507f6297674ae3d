//! The commands with which operators change a cluster's role. Each is safe to repeat.

use super::side_of;
use crate::dispatch::ClusterView;
use crate::limits::standby::{ACTIVE_POLL_MS, ROLE_WAIT_MS_MAX, STANDBY_POLL_MS, STEP_POLL_MS};
use crate::server::peers::{PeerQuery, Peers};
use crate::standby::{Connection, NodeReport, PeerRequest, PeerState, Standby, explain};
use cluster::control::ControlCommand;
use cluster::database::{DatabaseSet, name_databases};
use cluster::slot::GROUPS_WITH_PINNED;
use cluster::standby::{Change, Pairing, Refusal, Role, Side};
use crabcache_common::clock;
use crabcache_common::config::plural;
use crabcache_common::metrics::StandbyFacts;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

pub(super) const SUPERSEDED: &str = "the other cluster was promoted, so this one has to follow it \
    first; see Failback in docs/operate/standby.md";
const DIVERGED: &str = "the other cluster responds and is active; to keep this cluster's data, \
    stop the other one first, or else accept its loss with `crabcache standby follow --discard`";

/// The result of a command, or why it was refused.
pub(super) type Outcome = Result<Value, String>;

/// What a command needs to act on this cluster and its peer.
pub(super) struct Pair {
    pub(super) standby: Arc<Standby>,
    pub(super) peers: Peers,
}

/// The reports of this cluster's nodes, with their numbers.
pub(super) struct Reports(Vec<(u64, NodeReport)>);

impl Reports {
    pub(super) fn facts(&self) -> StandbyFacts {
        let facts = self.0.iter().map(|(_, report)| &report.facts);
        StandbyFacts::sum(facts.filter(|facts| !facts.role.is_empty())).unwrap_or_default()
    }

    /// The number of groups whose primaries have not reported.
    pub(super) fn missing_groups(&self) -> usize {
        self.groups_not_in(|report| &report.led)
    }

    /// The number of groups that no report has in this list.
    pub(super) fn groups_not_in(&self, list: fn(&NodeReport) -> &[u16]) -> usize {
        let listed: BTreeSet<&u16> = self.0.iter().flat_map(|(_, report)| list(report)).collect();
        usize::from(GROUPS_WITH_PINNED).saturating_sub(listed.len())
    }

    /// The number of keys in each group.
    pub(super) fn keys(&self) -> BTreeMap<u16, u64> {
        let reports = self.0.iter().map(|(_, report)| report);
        reports.flat_map(|it| it.led.iter().copied().zip(it.group_keys.iter().copied())).collect()
    }

    /// The groups that keep writes which the active cluster has lost.
    pub(super) fn diverged(&self) -> BTreeSet<u16> {
        self.0.iter().flat_map(|(_, report)| report.diverged.iter().copied()).collect()
    }

    /// Whether any node would evict keys if the cluster became active.
    pub(super) fn is_over_limit(&self) -> bool {
        self.0.iter().any(|(_, report)| report.is_over_limit)
    }

    pub(super) fn check_complete(&self) -> Result<(), String> {
        if let missing @ 1.. = self.missing_groups() {
            let groups = plural(missing as u64, "group has", "groups have");
            return Err(format!(
                "{groups} no primary that responds; see `crabcache cluster status`, and if a \
                 synchronous database waits for a node that will not return, `crabcache cluster \
                 recover`"
            ));
        }
        match self.0.iter().find(|(_, report)| !report.is_configured) {
            Some((node, _)) => Err(format!("standby.peer is not set on node {node}")),
            None => Ok(()),
        }
    }
}

pub(super) fn changed(message: &str) -> Value {
    json!({ "changed": true, "message": message })
}

pub(super) fn unchanged(message: &str) -> Value {
    json!({ "changed": false, "message": message })
}

pub(super) fn seconds(millis: u64) -> String {
    format!("{:.1} s", millis as f64 / 1000.0)
}

impl Pair {
    /// The cluster, if this node's knowledge of it is current.
    pub(super) fn view(&self) -> Result<Arc<ClusterView>, String> {
        let view = self.peers.shared.views.leased();
        view.ok_or_else(|| "this node cannot reach a quorum of its cluster".into())
    }

    pub(super) fn side(&self) -> Result<Side, String> {
        side_of(&*self.view()?)
    }

    pub(super) async fn reports(&self, switchover: Option<u64>) -> Reports {
        let mut reports = self.peers.ask_all(&PeerQuery::Standby(switchover)).await;
        let me = self.peers.shared.views.get().map_or(0, |view| view.me().number());
        reports.push((me, self.standby.report(switchover)));
        Reports(reports)
    }

    /// The reports, after a limited wait for groups to continue from the last switchover.
    pub(super) async fn settled_reports(&self) -> Reports {
        let until = clock::boot_millis() + ROLE_WAIT_MS_MAX;
        loop {
            let reports = self.reports(None).await;
            if !reports.0.iter().any(|(_, it)| it.is_resuming) || clock::boot_millis() >= until {
                return reports;
            }
            sleep(Duration::from_millis(STEP_POLL_MS)).await;
        }
    }

    pub(super) async fn contact(&self) -> Result<(Connection, PeerState), String> {
        self.standby.contact().await.map_err(|error| error.to_string())
    }

    /// Waits for a limited time until this node has applied a pairing.
    pub(super) async fn until_known(&self, pairing: Pairing) {
        let (views, until) = (&self.peers.shared.views, clock::boot_millis() + ROLE_WAIT_MS_MAX);
        while views.get().is_some_and(|view| view.state().pairing.version < pairing.version)
            && clock::boot_millis() < until
        {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Waits for a limited time until all nodes that are up obey a pairing.
    async fn until_obeyed(&self, pairing: Pairing) {
        let until = clock::boot_millis() + ROLE_WAIT_MS_MAX;
        while clock::boot_millis() < until
            && self.reports(None).await.0.iter().any(|(_, it)| it.version < pairing.version)
        {
            sleep(Duration::from_millis(STEP_POLL_MS)).await;
        }
    }

    pub(super) async fn commit(&self, pairing: Pairing) -> Result<(), String> {
        self.standby.commit(pairing).await?;
        self.until_obeyed(pairing).await;
        Ok(())
    }

    pub(super) async fn follow(&self, discards: bool) -> Outcome {
        let (mut connection, peer) = self.contact().await?;
        let (view, own) = (self.view()?, self.side()?);
        own.check_follow(&peer.side.replacing_peer(peer.responder, &own)).map_err(explain)?;
        // Either failure would otherwise show only after the peer has attached this cluster.
        view.state().check_upgrade(&ControlCommand::Pair(own.pairing))?;
        connection.summary().await.map_err(|error| error.to_string())?;
        if own.follows(&peer.side) {
            let reports = self.reports(None).await;
            let (has_diverged, groups) = (!reports.diverged().is_empty(), reports.facts().groups);
            let has_losses = own.pairing.accepted_losses < peer.side.losses || has_diverged;
            if !discards || !has_losses {
                let hint = match (has_diverged, groups.partial) {
                    (true, _) => "; some groups have diverged, and DISCARD replaces them",
                    (false, 1..) => "; to copy evicted keys again, detach it first",
                    (false, 0) => "",
                };
                return Ok(unchanged(&format!("this cluster already follows its peer{hint}")));
            }
            self.commit(own.follow(&peer.side)).await?;
            return Ok(changed("the groups that the active cluster has lost are being replaced"));
        }
        self.standby.check_access(&peer).await.map_err(|error| error.to_string())?;
        let reports = self.reports(None).await;
        reports.check_complete()?;
        let keys: u64 = reports.0.iter().map(|(_, report)| report.keys).sum();
        if keys > 0 && !discards {
            let keys = plural(keys, "key", "keys");
            let advice = match own.pairing.role {
                Role::Standby => " that its peer may have lost; promote it to keep them, or",
                Role::Superseded => "; make a backup if you need the lost writes, and then",
                Role::Active | Role::Draining { .. } => ";",
            };
            return Err(format!("this cluster has {keys}{advice} use DISCARD to delete its data"));
        }
        let change = Change::Attach { link: clock::random_u64().max(1) };
        let source = connection.change(PeerRequest { standby: own, change }).await;
        self.commit(own.follow(&source.map_err(|error| error.to_string())?)).await?;
        let mut message =
            "this cluster is now a standby, and is copying its peer's data".to_owned();
        if let Some(error) = self.lasting_peer_error(peer.peer_error).await {
            message += &format!("; warning: the active cluster cannot reach this one: {error}");
        }
        Ok(changed(&message))
    }

    /// Waits until the active cluster has polled this one again, and returns its error if it still
    /// has one. Its last attempt may have come before this cluster was started.
    async fn lasting_peer_error(&self, mut error: Option<String>) -> Option<String> {
        let until = clock::boot_millis() + 2 * ACTIVE_POLL_MS;
        while error.is_some() && clock::boot_millis() < until {
            sleep(Duration::from_millis(STANDBY_POLL_MS)).await;
            error = self.contact().await.map_or(error, |(_, peer)| peer.peer_error);
        }
        error
    }

    pub(super) async fn promote(&self, accepts_loss: bool, flush: DatabaseSet) -> Outcome {
        let own = self.side()?;
        if own.pairing.role.is_source() {
            let hint =
                if flush.is_empty() { "" } else { "; to empty a database now, send FLUSHDB" };
            return Ok(unchanged(&format!("this cluster is active already{hint}")));
        }
        if own.pairing.role == Role::Superseded && !flush.is_empty() {
            return Err("only a standby empties databases; send FLUSHDB after the promotion".into());
        }
        let contact = async { self.contact().await.map(|(_, peer)| peer.side) };
        let (peer, reports) = tokio::join!(contact, self.reports(None));
        let pairing = own.promote(peer.as_ref().ok(), flush).map_err(|refusal| match refusal {
            Refusal::PeerIsActive if own.pairing.role == Role::Superseded => SUPERSEDED,
            Refusal::PeerIsActive if !reports.diverged().is_empty() => DIVERGED,
            refusal => explain(refusal),
        })?;
        let (facts, missing) = (reports.facts(), reports.missing_groups());
        let mut losses = losses(own.pairing.role, &facts, missing, flush);
        if reports.is_over_limit() {
            losses.push("the keys that nodes evict to return to memory.max_memory".into());
        }
        if accepts_loss {
            self.commit(pairing).await?;
        }
        let mut reply = match accepts_loss {
            true if own.pairing.peer.is_none() => changed("this cluster is now active"),
            true => changed("this cluster is now active; send all clients here"),
            false => unchanged("nothing was changed; use ACCEPT-DATA-LOSS to promote this cluster"),
        };
        (reply["is_preview"], reply["losses"]) = ((!accepts_loss).into(), losses.into());
        reply["peer_error"] = peer.err().into();
        (reply["lag_ms"], reply["groups"]) = (facts.lag_ms.into(), json!(facts.groups));
        Ok(reply)
    }

    pub(super) async fn detach(&self) -> Outcome {
        let own = self.side()?.pairing;
        if own.peer.is_none() {
            return Ok(unchanged("this cluster has no peer"));
        }
        self.commit(own.detach()).await?;
        Ok(changed(match own.role.is_source() {
            true => "this cluster no longer has a standby",
            false => "this cluster no longer has a peer, and stays read-only until it is promoted",
        }))
    }
}

/// What a promotion loses, as phrases for people.
fn losses(role: Role, facts: &StandbyFacts, missing: usize, flush: DatabaseSet) -> Vec<String> {
    if role == Role::Superseded {
        return vec!["all writes that the other cluster has accepted since its promotion".into()];
    }
    let groups = |count: u32| plural(count.into(), "group", "groups");
    let (counts, databases) = (facts.groups, Vec::from_iter(flush.iter()));
    let lines = [
        (true, format!("the writes of up to the last {}", seconds(facts.lag_ms))),
        (
            counts.copying > 0,
            format!("all keys of {} with no complete copy", groups(counts.copying)),
        ),
        (counts.full > 0, format!("keys of {} for which there was no memory", groups(counts.full))),
        (counts.partial > 0, format!("the evicted keys of {}", groups(counts.partial))),
        (missing > 0, format!("an unknown part of {} without a primary", groups(missing as u32))),
        (!flush.is_empty(), format!("all keys of {}", name_databases(&databases))),
    ];
    lines.into_iter().filter(|(applies, _)| *applies).map(|(_, line)| line).collect()
}
