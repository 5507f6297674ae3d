//! `crabcache standby`: pairs a cluster with one in another region, and changes their roles.

use super::client::{CallError, ClientLimits, Target};
use super::cluster::document::read;
use super::cluster::print;
use crate::limits::operators::{STANDBY_CALL_MS_MAX, SWITCHOVER_MS, SWITCHOVER_MS_MAX};
use clap::{Args, Subcommand};
use crabcache_common::config::{parse_duration, plural};
use crabcache_common::vitals::StandbyFacts;
use serde::Deserialize;
use std::fmt::Write;
use std::process::ExitCode;

/// What to do with the pair. The address is a node of the cluster that the command acts on.
#[derive(Debug, Subcommand)]
pub(super) enum StandbyCommand {
    /// Make this cluster the read-only standby of the cluster in its setting standby.peer.
    Follow(Follow),
    /// Show both roles, the lag and differing settings; exits with 1 unless all groups are being
    /// replicated and the link works in both directions.
    Status(Target),
    /// Make this standby active and its peer the standby, without losing a write.
    Switchover(Switchover),
    /// Make this standby active although its peer does not respond.
    Promote(Promote),
    /// End the pairing. A standby stays read-only until it is promoted.
    Detach(Target),
}

#[derive(Args, Debug)]
pub(super) struct Follow {
    /// Delete this cluster's data. On a standby, delete only what the active cluster has lost.
    #[arg(long)]
    discard: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
pub(super) struct Switchover {
    /// Resume writes on the active cluster if the standby has not caught up by then [default: 10s].
    #[arg(long, value_name = "DURATION", value_parser = millis)]
    timeout: Option<u64>,
    /// Continue although this standby has evicted keys or will, which both clusters then lack.
    #[arg(long)]
    accept_data_loss: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
pub(super) struct Promote {
    /// Lose the writes that have not arrived. Without this, only show what would be lost.
    #[arg(long)]
    accept_data_loss: bool,
    /// Empty this database, because a lost write may have left stale entries; may be repeated.
    /// The standalone port's database 0 has the number 16 here.
    #[arg(long, value_name = "DB", value_delimiter = ',')]
    flush: Vec<u8>,
    #[command(flatten)]
    target: Target,
}

/// The reply to a command that changes a role.
#[derive(Deserialize)]
struct Outcome {
    message: String,
    #[serde(default)]
    is_preview: bool,
    #[serde(default)]
    losses: Vec<String>,
    peer_error: Option<String>,
}

/// The reply to STANDBY STATUS.
#[derive(Deserialize)]
pub(super) struct Status {
    #[serde(flatten)]
    facts: StandbyFacts,
    history: String,
    unreported_groups: u64,
    peer: Option<Peer>,
    diverged_keys: Option<BothSides<u64>>,
}

/// A value in this cluster and in its peer.
#[derive(Deserialize)]
struct BothSides<T> {
    here: T,
    peer: T,
}

#[derive(Deserialize)]
struct DifferingSetting {
    name: String,
    #[serde(flatten)]
    values: BothSides<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Peer {
    error: Option<String>,
    history: String,
    role: String,
    term: u64,
    is_paired: bool,
    backlog_ms: Option<u64>,
    differing_users: Vec<String>,
    differing_libraries: Vec<String>,
    differing_indexes: Vec<String>,
    differing_settings: Vec<DifferingSetting>,
}

fn millis(text: &str) -> Result<u64, String> {
    let time = parse_duration(text).ok_or("expected a duration such as 10s")?;
    Ok(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

/// Runs the subcommand.
pub(super) fn run(command: &StandbyCommand) -> ExitCode {
    let flag = |is_set: bool, word: &'static str| is_set.then_some(word);
    let done = match command {
        StandbyCommand::Status(target) => status(target),
        StandbyCommand::Detach(target) => change(target, &["DETACH"], 0),
        StandbyCommand::Follow(Follow { discard, target }) => {
            let words = ["FOLLOW"].into_iter().chain(flag(*discard, "DISCARD"));
            change(target, &Vec::from_iter(words), 0)
        }
        StandbyCommand::Switchover(Switchover { timeout, accept_data_loss, target }) => {
            let millis = timeout.unwrap_or(SWITCHOVER_MS);
            let text = millis.to_string();
            let mut words = vec!["SWITCHOVER", "TIMEOUT", &text];
            words.extend(flag(*accept_data_loss, "ACCEPT-DATA-LOSS"));
            change(target, &words, millis)
        }
        StandbyCommand::Promote(Promote { accept_data_loss, flush, target }) => {
            let databases = Vec::from_iter(flush.iter().map(u8::to_string)).join(",");
            let mut words = vec!["PROMOTE", "FLUSH", &databases];
            words.extend(flag(*accept_data_loss, "ACCEPT-DATA-LOSS"));
            change(target, &words, 0)
        }
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("crabcache: {}", with_flags(&error.to_string()));
            ExitCode::FAILURE
        }
    }
}

/// Sends a subcommand of STANDBY that may take `extra_ms` longer than the others.
pub(super) fn ask(target: &Target, words: &[&str], extra_ms: u64) -> Result<String, CallError> {
    let limits =
        ClientLimits::ADMIN.with_timeout_ms(STANDBY_CALL_MS_MAX + extra_ms.min(SWITCHOVER_MS_MAX));
    let words: Vec<&[u8]> = ["STANDBY"].iter().chain(words).map(|word| word.as_bytes()).collect();
    Ok(target.connect(limits)?.call(&words)?.into_text()?)
}

/// Replaces the command's options in a message with those of the command line.
fn with_flags(text: &str) -> String {
    text.replace("DISCARD", "--discard").replace("ACCEPT-DATA-LOSS", "--accept-data-loss")
}

/// Returns false after a preview.
fn change(target: &Target, words: &[&str], extra_ms: u64) -> Result<bool, CallError> {
    let reply = ask(target, words, extra_ms)?;
    let outcome: Outcome = read(&reply)?;
    let mut text = String::new();
    if let Some(error) = &outcome.peer_error {
        let _ = writeln!(text, "the other cluster's role is unknown: {error}");
    }
    if !outcome.losses.is_empty() {
        text += if outcome.is_preview { "a promotion would lose:\n" } else { "lost:\n" };
        outcome.losses.iter().for_each(|loss| _ = writeln!(text, "  {loss}"));
    }
    let _ = writeln!(text, "{}", with_flags(&outcome.message));
    print(&if target.json { format!("{reply}\n") } else { text });
    Ok(!outcome.is_preview)
}

fn status(target: &Target) -> Result<bool, CallError> {
    let reply = ask(target, &["STATUS"], 0)?;
    let status: Status = read(&reply)?;
    print(&if target.json { format!("{reply}\n") } else { status.text() });
    Ok(status.is_healthy())
}

/// A cluster's role and lag in one line.
pub(super) fn summary(facts: &StandbyFacts) -> String {
    let lag = seconds(facts.lag_ms);
    match (facts.role.as_str(), facts.is_paired) {
        ("superseded", _) => "superseded: read-only, because its standby was promoted".into(),
        ("standby", true) => format!("standby, read-only, {lag} behind the active cluster"),
        ("standby", false) => "standby, read-only, detached".into(),
        (role, true) if facts.error.is_some() => format!("{role}; its standby is not following"),
        (role, true) => format!("{role}; its standby has been sent all but the last {lag}"),
        (role, false) => format!("{role}, without a standby"),
    }
}

fn seconds(millis: u64) -> String {
    format!("{:.2} s", millis as f64 / 1000.0)
}

/// Names of another cluster's choosing, without control characters.
fn printable(names: &[String]) -> String {
    names.join(", ").escape_debug().to_string()
}

impl Status {
    /// Whether every group is being replicated.
    pub(super) fn is_healthy(&self) -> bool {
        let facts = &self.facts;
        let has_peer = self.peer.as_ref().is_some_and(|peer| peer.is_paired);
        has_peer
            && facts.role != "superseded"
            && facts.error.is_none()
            && facts.one_way_error.is_none()
            && !facts.has_active_peer
            && self.diverged_keys.is_none()
            && !facts.is_behind()
            && self.unreported_groups == 0
            && facts.groups.not_following() == 0
    }

    fn text(&self) -> String {
        let (facts, mut text) = (&self.facts, String::new());
        let mut row = |name: &str, value: &str| _ = writeln!(text, "{name:<14}{value}");
        row("this cluster", &summary(facts));
        row("", &format!("history {}, term {}", self.history, facts.term));
        match &self.peer {
            None => row("its peer", "none; standby.peer is not set"),
            Some(Peer { error: Some(error), .. }) => row("its peer", error),
            Some(peer) => {
                let pairing = if peer.is_paired { "" } else { ", not paired with this cluster" };
                row("its peer", &format!("{}{pairing}", peer.role.escape_debug()));
                row("", &format!("history {}, term {}", peer.history.escape_debug(), peer.term));
            }
        }
        match facts.role.as_str() {
            "standby" if facts.is_paired => row("groups", &self.groups()),
            "superseded" => row("next step", "see Failback in docs/operate/standby.md"),
            _ => {}
        }
        let of_peer = self.peer.as_ref().and_then(|peer| peer.backlog_ms);
        if let Some(millis) = if facts.role == "standby" { of_peer } else { facts.backlog_ms } {
            row("backlog", &format!("reaches back {}", seconds(millis)));
        }
        let is_new = |error: &&String| self.peer.iter().all(|it| it.error.as_ref() != Some(error));
        let one_way = facts.one_way_error.iter().filter(|it| facts.error.as_ref() != Some(it));
        facts.error.iter().chain(one_way).filter(is_new).for_each(|error| row("problem", error));
        self.risks().iter().for_each(|(name, value)| row(name, value));
        if let Some(peer) = &self.peer {
            for DifferingSetting { name, values } in &peer.differing_settings {
                let (here, peer) = (&values.here, values.peer.escape_debug());
                row("differs", &format!("{name}: {here} here; {peer} on the peer"));
            }
            if !peer.differing_users.is_empty() {
                row("users", &format!("only in one cluster: {}", printable(&peer.differing_users)));
            }
            if !peer.differing_indexes.is_empty() {
                row("indexes", &format!("not the same: {}", printable(&peer.differing_indexes)));
            }
            if !peer.differing_libraries.is_empty() {
                row(
                    "libraries",
                    &format!("not the same: {}", printable(&peer.differing_libraries)),
                );
            }
        }
        text
    }

    /// The rows about data that is about to be lost.
    fn risks(&self) -> Vec<(&'static str, String)> {
        let (facts, mut rows) = (&self.facts, Vec::new());
        if facts.has_active_peer {
            rows.push(("problem", "both clusters accept writes".into()));
            rows.push((
                "next step",
                "see \"Two active clusters\" in docs/operate/standby.md".into(),
            ));
        }
        if let Some(BothSides { here, peer }) = self.diverged_keys {
            let here = plural(here, "key", "keys");
            rows.push(("diverged", format!("{here} here, {peer} in the same groups of the peer")));
        }
        if facts.groups.diverged > 0 || self.diverged_keys.is_some() {
            let page = "\"When the active cluster loses data\" in docs/operate/standby.md";
            rows.push(("next step", format!("decide which data counts; see {page}")));
        }
        if facts.groups.partial > 0 {
            rows.push(("switchover", "would lose the evicted keys in both clusters".into()));
        }
        rows
    }

    fn groups(&self) -> String {
        let groups = self.facts.groups;
        let mut text = format!("{} following", groups.following);
        for (count, state) in [
            (groups.copying.into(), "copying"),
            (groups.diverged.into(), "diverged"),
            (groups.full.into(), "out of memory"),
            (self.unreported_groups, "not reported"),
        ] {
            if count > 0 {
                let _ = write!(text, ", {count} {state}");
            }
        }
        if groups.partial > 0 {
            let _ = write!(text, "; {} evicted keys", plural(groups.partial.into(), "has", "have"));
        }
        text
    }
}
