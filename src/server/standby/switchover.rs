//! STANDBY SWITCHOVER: performs the actions of `cluster::standby::switchover`.

use super::operations::{Outcome, Pair, Reports, SUPERSEDED, changed, seconds, unchanged};
use super::status::may_keep_less;
use crate::limits::standby::{STEP_POLL_MS, SWITCHOVER_LAG_MS_MAX};
use crate::standby::{PeerRequest, PeerState, explain};
use cluster::standby::Pairing;
use cluster::standby::switchover::{Action, Event, Failure, Groups, Options, Switchover};
use cluster::time::Millis;
use crabcache_common::clock;
use crabcache_common::config::plural;
use std::time::Duration;
use tokio::time::sleep;

const WOULD_EVICT: &str = "the roles are unchanged: this cluster is above its memory limit, which \
    only a standby may be, and would evict keys that the other one keeps; raise memory.max_memory \
    here, or else use ACCEPT-DATA-LOSS";

impl Pair {
    pub(super) async fn switchover(&self, timeout_ms: u64, accepts_loss: bool) -> Outcome {
        if self.side()?.pairing.role.is_source() {
            return Ok(unchanged(
                "this cluster is active already; to swap the roles, run this on the standby",
            ));
        }
        let (mut connection, peer) = self.contact().await?;
        let theirs = connection.summary().await.map_err(|error| error.to_string())?;
        let (reports, own) = (self.settled_reports().await, self.side()?);
        let (counts, began) = (reports.facts().groups, clock::boot_millis());
        let summary = self.summary(&*self.view()?, &reports);
        let keeps_less = may_keep_less(&summary, &theirs);
        let would_evict = keeps_less && reports.is_over_limit();
        let mut groups =
            Groups { waiting: counts.not_following(), partial: counts.partial, would_evict };
        let options = Options { id: clock::random_u64().max(1), timeout_ms, accepts_loss };
        let (mut switchover, mut action) =
            Switchover::begin((own, &peer.side), groups, options, Millis(began));
        if let Action::Send(_) = action {
            check_health(&peer, &reports)?;
        }
        let mut link_error = None;
        loop {
            let event = match action {
                Action::Send(change) => {
                    let reply = connection.change(PeerRequest { standby: own, change }).await;
                    link_error = link_error.or(reply.as_ref().err().map(ToString::to_string));
                    Event::Reply(reply.ok())
                }
                Action::CollectSeals => {
                    sleep(Duration::from_millis(STEP_POLL_MS)).await;
                    groups = self.seals(options.id).await;
                    groups.would_evict &= keeps_less;
                    Event::Seals(groups)
                }
                Action::TakeOver(pairing) => return self.take_over(pairing, groups, began).await,
                Action::Fail(failure) => {
                    return Err(describe(
                        failure,
                        link_error.as_deref().unwrap_or("unexpected reply"),
                    ));
                }
            };
            action = switchover.advance(event, Millis(clock::boot_millis()));
        }
    }

    async fn seals(&self, id: u64) -> Groups {
        let reports = self.reports(Some(id)).await;
        let waiting = reports.groups_not_in(|report| &report.sealed) as u32;
        Groups {
            waiting,
            partial: reports.facts().groups.partial,
            would_evict: reports.is_over_limit(),
        }
    }

    /// Waits until every group has the seal of a switchover on all its in-sync replicas.
    pub(super) async fn until_sealed(&self, id: u64, until_ms: u64) -> Result<(), String> {
        while let waiting @ 1.. = self.seals(id).await.waiting {
            if clock::boot_millis() >= until_ms {
                return Err(timed_out(waiting));
            }
            sleep(Duration::from_millis(STEP_POLL_MS)).await;
        }
        Ok(())
    }

    /// Becomes active after the peer has yielded. Another node may have seen that first.
    async fn take_over(&self, pairing: Pairing, groups: Groups, began_ms: u64) -> Outcome {
        self.commit(pairing).await.map_err(|error| {
            format!("the other cluster has yielded, but this one is not active yet: {error}")
        })?;
        let took = seconds(clock::boot_millis() - began_ms);
        let mut message = format!("this cluster is now active; the switchover took {took}");
        if groups.partial > 0 {
            message += &format!("; {}", lacking(groups.partial));
        }
        Ok(changed(&message))
    }
}

/// Refuses a switchover that would only pause writes until its timeout.
fn check_health(peer: &PeerState, reports: &Reports) -> Result<(), String> {
    if let Some(error) = &peer.peer_error {
        return Err(format!("the active cluster could not follow this one: {error}"));
    }
    if !peer.is_served {
        return Err("the active cluster has groups without a primary".into());
    }
    reports.check_complete()?;
    match reports.facts().lag_ms {
        ..SWITCHOVER_LAG_MS_MAX => Ok(()),
        lag_ms => {
            let (lag, most) = (seconds(lag_ms), seconds(SWITCHOVER_LAG_MS_MAX));
            Err(format!("the standby is {lag} behind; try again when it is below {most}"))
        }
    }
}

fn describe(failure: Failure, link_error: &str) -> String {
    match failure {
        Failure::Superseded => SUPERSEDED.into(),
        Failure::Unpaired => "this cluster follows no other; see `crabcache standby follow`".into(),
        Failure::Refused(refusal) => explain(refusal).into(),
        Failure::NotFollowing(count) => {
            let groups = plural(count.into(), "group is", "groups are");
            format!("{groups} not following yet; see `crabcache standby status`")
        }
        Failure::WouldLoseKeys(count) => format!(
            "the roles are unchanged: {}, and a switchover would delete them from the other \
             cluster too; to keep them, add memory here and copy again with `crabcache standby \
             detach` and `crabcache standby follow --discard`, or else use ACCEPT-DATA-LOSS",
            lacking(count)
        ),
        Failure::WouldEvict => WOULD_EVICT.into(),
        Failure::NotDrained => format!("the roles are unchanged: {link_error}"),
        Failure::TimedOut(count) => format!("the roles are unchanged: {}", timed_out(count)),
        Failure::Uncertain => format!(
            "the switchover may not have completed: {link_error}; see `crabcache standby status`"
        ),
    }
}

fn lacking(count: u32) -> String {
    let groups = plural(count.into(), "group lacks", "groups lack");
    format!("{groups} keys that this cluster had evicted")
}

fn timed_out(count: u32) -> String {
    format!("{} did not catch up within the timeout", plural(count.into(), "group", "groups"))
}
