//! Findings from what happens to the commands of a node's clients, whatever the cause.

use super::Finding;
use super::finding::node_name;
use crate::limits::board::{
    FAILURE_GAP_MS_MAX, INCIDENT_MS_MIN, INCIDENT_QUIET_MS, INCIDENT_SAMPLES_MIN, OUT_OF_MEMORY_MS,
    PULSE_MS, RECENT_FAILURES_MS,
};
use crate::metrics::{Failure, Outcomes};
use cluster::database::{DATABASES, Database, name_databases};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A database at one moment, as one node sees it.
#[derive(Clone, Copy, Debug)]
pub struct DatabaseSample<'a> {
    /// What has happened to the commands of this node's clients.
    pub outcomes: &'a Outcomes,
    /// Whether its policy may evict any key. A single `OOM` then means that a value was too large.
    pub evicts_all: bool,
    /// The primary of a pinned database in a cluster.
    pub primary: Option<u64>,
}

/// Follows the outcomes of each database over time. All times are monotonic milliseconds.
#[derive(Debug, Default)]
pub struct Incidents {
    databases: [Tracker; DATABASES],
    /// The counter of refused connections at the previous sample.
    refused_connections: u64,
    refusals: Option<Incident>,
}

#[derive(Debug, Default)]
struct Tracker {
    /// The counters of the previous sample.
    failures: BTreeMap<Failure, u64>,
    delayed: u64,
    /// The time and number of new failures of each sample within [`RECENT_FAILURES_MS`].
    recent: VecDeque<(u64, u64)>,
    out_of_memory_at: Option<u64>,
    incident: Option<Incident>,
}

/// Failures and long waits that follow each other closely. Successful commands do not end it, since
/// an outage may affect only writes, or only some keys.
#[derive(Debug, Default)]
struct Incident {
    first_at: u64,
    last_at: u64,
    samples: u64,
    /// The first primary that it saw. After a failover, the successor is not to blame.
    primary: Option<u64>,
    /// Until it is reported, it waits this long for more errors, since clients back off.
    open_until: u64,
    longest_gap_ms: u64,
    /// When the next failure or wait is overdue. This is soon if clients are busy, and later if
    /// they back off, so that the finding does not flap.
    overdue_at: u64,
    failures: BTreeMap<Failure, u64>,
}

impl Incident {
    /// Counts a sample that has errors, or else long waits.
    fn extend(&mut self, has_errors: bool, now: u64) {
        let mut gap_ms = PULSE_MS;
        if has_errors {
            gap_ms = (now - self.last_at).clamp(self.longest_gap_ms, FAILURE_GAP_MS_MAX);
            self.longest_gap_ms = gap_ms;
            self.open_until = now + FAILURE_GAP_MS_MAX;
        }
        self.overdue_at = self.overdue_at.max(now + gap_ms + INCIDENT_QUIET_MS);
        self.last_at = now;
        self.samples += 1;
    }

    /// Whether a quiet sample at this time ends it. A reported incident ends with its finding, so
    /// that a single error during the recovery does not bring that back.
    fn is_over(&self, now: u64) -> bool {
        now > if self.is_reported() { self.overdue_at } else { self.open_until }
    }

    fn duration_ms(&self) -> u64 {
        self.last_at - self.first_at
    }

    fn is_reported(&self) -> bool {
        self.duration_ms() >= INCIDENT_MS_MIN && self.samples >= INCIDENT_SAMPLES_MIN
    }
}

impl Tracker {
    /// Returns the failures since the previous sample.
    fn new_failures(&mut self, outcomes: &Outcomes, now: u64) -> BTreeMap<Failure, u64> {
        let increase = |failure: Failure| {
            let total = outcomes.failed(failure);
            let before = self.failures.insert(failure, total).unwrap_or(0);
            (total > before).then(|| (failure, total - before))
        };
        let new: BTreeMap<Failure, u64> = Failure::ALL.into_iter().filter_map(increase).collect();
        self.recent.retain(|(at, _)| now < at + RECENT_FAILURES_MS);
        if !new.is_empty() {
            self.recent.push_back((now, new.values().sum()));
        }
        new
    }

    fn update(&mut self, sample: DatabaseSample<'_>, now: u64) {
        let DatabaseSample { outcomes, evicts_all, primary } = sample;
        let failures = self.new_failures(outcomes, now);
        if !evicts_all && failures.contains_key(&Failure::OutOfMemory) {
            self.out_of_memory_at = Some(now);
        }
        let has_waits = outcomes.delayed > self.delayed || outcomes.waiting > 0;
        self.delayed = outcomes.delayed;
        if failures.is_empty() && !has_waits {
            self.incident.take_if(|it| it.is_over(now));
            return;
        }
        let first_at = now.saturating_sub(outcomes.oldest_wait_ms);
        let new = || Incident { first_at, last_at: now, ..Incident::default() };
        let incident = self.incident.get_or_insert_with(new);
        incident.extend(!failures.is_empty(), now);
        incident.primary = incident.primary.or(primary);
        for (failure, count) in failures {
            *incident.failures.entry(failure).or_default() += count;
        }
    }
}

impl Incidents {
    /// Adds a sample. Call it for each database every `limits::board::PULSE_MS`.
    pub fn update(&mut self, database: Database, sample: DatabaseSample<'_>, now: u64) {
        self.databases[database.index()].update(sample, now);
    }

    /// Adds a sample of the counter of connections that were refused for lack of capacity.
    pub fn update_connections(&mut self, refused: u64, now: u64) {
        if refused > std::mem::replace(&mut self.refused_connections, refused) {
            let new = || Incident { first_at: now, last_at: now, ..Incident::default() };
            self.refusals.get_or_insert_with(new).extend(true, now);
        } else {
            self.refusals.take_if(|it| it.is_over(now));
        }
    }

    /// The number of a database's commands that failed in the last minute.
    pub fn recent_failures(&self, database: Database) -> u64 {
        self.databases[database.index()].recent.iter().map(|(_, count)| count).sum()
    }

    /// The findings of this node: at most one for each code, with all databases that it affects.
    pub fn findings(&self, node: Option<u64>, now: u64) -> Vec<Finding> {
        let (failing, waiting): (Vec<_>, Vec<_>) = Database::all()
            .zip(&self.databases)
            .filter_map(|(database, tracker)| Some((database, tracker.incident.as_ref()?)))
            .filter(|(_, incident)| incident.is_reported())
            .partition(|(_, incident)| !incident.failures.is_empty());
        let all = [
            self.connections_refused(node),
            self.out_of_memory(node, now),
            Self::describe("writes_refused", "failing", node, &failing),
            Self::describe("commands_waiting", "waiting", node, &waiting),
        ];
        all.into_iter().flatten().collect()
    }

    fn connections_refused(&self, node: Option<u64>) -> Option<Finding> {
        let title = format!("{} is refusing connections", node_name(node));
        let finding = Finding::new("connections_refused", node, title)
            .detail("it has reached server.max_clients or its limit of open files");
        self.refusals.as_ref()?.is_reported().then_some(finding)
    }

    fn out_of_memory(&self, node: Option<u64>, now: u64) -> Option<Finding> {
        let age_ms =
            |database: &Database| Some(now - self.databases[database.index()].out_of_memory_at?);
        let is_recent =
            |database: &Database| age_ms(database).is_some_and(|ms| ms < OUT_OF_MEMORY_MS);
        let databases: Vec<Database> = Database::all().filter(is_recent).collect();
        let seconds = databases.iter().filter_map(age_ms).min()? / 1000;
        let title = format!("{} ran out of memory", name_databases(&databases));
        let detail = format!(
            "a client of {} received OOM {seconds} s ago; this clears after {} s without one",
            node_name(node),
            OUT_OF_MEMORY_MS / 1000
        );
        Some(Finding::new("out_of_memory", node, title).detail(detail).databases(databases))
    }

    fn describe(
        code: &'static str,
        state: &str,
        node: Option<u64>,
        incidents: &[(Database, &Incident)],
    ) -> Option<Finding> {
        let seconds = incidents.iter().map(|(_, it)| it.duration_ms()).max()?.div_ceil(1000);
        let databases: Vec<Database> = incidents.iter().map(|(database, _)| *database).collect();
        let errors = |failure: Failure| {
            let count: u64 = incidents.iter().filter_map(|(_, it)| it.failures.get(&failure)).sum();
            (count > 0).then(|| format!("{count} {} ({})", failure.code(), meaning(failure)))
        };
        let errors: Vec<String> = Failure::ALL.into_iter().filter_map(errors).collect();
        let mut detail = match errors.is_empty() {
            true => format!("replies have taken over a second for {seconds} s"),
            false => format!("{} in {seconds} s", errors.join(", ")),
        };
        // The node that reports the incident may only be forwarding the commands.
        let primaries: BTreeSet<u64> = incidents.iter().filter_map(|(_, it)| it.primary).collect();
        if !primaries.is_empty() {
            let numbers: Vec<String> = primaries.iter().map(u64::to_string).collect();
            detail = format!("{detail}; served by node {}", numbers.join(" and "));
        }
        let (names, name) = (name_databases(&databases), node_name(node));
        let title = format!("commands on {names} are {state} for clients of {name}");
        Some(Finding::new(code, node, title).detail(detail).databases(databases))
    }
}

fn meaning(failure: Failure) -> &'static str {
    match failure {
        Failure::Busy => "a script is running",
        Failure::ClusterDown => "no reachable primary",
        Failure::Loading => "data is being loaded",
        Failure::Misconf => "a disk is failing",
        Failure::NoReplicas => "too few replicas keep up",
        Failure::OutOfMemory => "no memory is left",
        Failure::TryAgain => "the primary is overloaded or changing",
        Failure::Uncertain => "writes are not confirmed",
    }
}

#[cfg(test)]
mod tests {
    use super::{Database, DatabaseSample, Failure, Incidents, Outcomes};
    use crate::limits::board::PULSE_MS;

    /// Calls `event` for each second of three minutes, and returns the findings with their times.
    fn run(evicts_all: bool, event: impl Fn(u64, &mut Outcomes)) -> Vec<(u64, String)> {
        let (mut incidents, mut outcomes) = (Incidents::default(), Outcomes::default());
        let mut found = Vec::new();
        for second in 0..180 {
            event(second, &mut outcomes);
            let now = second * 1000;
            if now.is_multiple_of(PULSE_MS) {
                let sample = DatabaseSample { outcomes: &outcomes, evicts_all, primary: Some(1) };
                incidents.update(Database::STANDALONE, sample, now);
                for finding in incidents.findings(Some(2), now) {
                    assert_eq!(finding.databases, [16]);
                    found.push((second, finding.line()));
                }
            }
        }
        assert_eq!(incidents.recent_failures(Database::STANDALONE), 0);
        found
    }

    fn fails(failure: Failure, when: impl Fn(u64) -> bool) -> impl Fn(u64, &mut Outcomes) {
        let index = Failure::ALL.iter().position(|it| *it == failure).expect("a failure");
        move |second, outcomes| outcomes.failures[index] += u64::from(when(second))
    }

    /// The first and last second of a finding that had no interruption.
    fn period(found: &[(u64, String)]) -> (u64, u64) {
        assert!(found.is_sorted_by(|a, b| (b.0 - a.0) * 1000 == PULSE_MS), "{found:?}");
        (found[0].0, found[found.len() - 1].0)
    }

    #[test]
    fn outage_is_reported_within_ten_seconds_and_ends_soon_after_healing() {
        let found = run(false, fails(Failure::NoReplicas, |second| (11..=40).contains(&second)));
        assert_eq!(period(&found), (18, 46));
        assert_eq!(
            found[0].1,
            "commands on database 16 are failing for clients of node 2: 8 NOREPLICAS (too few \
             replicas keep up) in 6 s; served by node 1"
        );
    }

    #[test]
    fn ordinary_failovers_and_occasional_waits_are_not_reported() {
        let failovers = fails(Failure::ClusterDown, |second| second < 100 && second % 31 < 3);
        assert!(run(false, failovers).is_empty());
        assert!(
            run(false, fails(Failure::Uncertain, |second| [5, 20].contains(&second))).is_empty()
        );
        assert!(run(false, |second, outcomes| outcomes.delayed = second / 7).is_empty());
    }

    #[test]
    fn single_error_during_the_recovery_does_not_bring_the_finding_back() {
        let outage = fails(Failure::ClusterDown, |second| second <= 20 || second == 38);
        assert_eq!(period(&run(false, outage)), (6, 26));
    }

    #[test]
    fn client_that_backs_off_does_not_hide_an_outage() {
        let rarely = fails(Failure::Misconf, |second| second <= 90 && second.is_multiple_of(15));
        assert_eq!(period(&run(false, rarely)), (30, 110));
    }

    #[test]
    fn command_that_never_gets_a_reply_is_reported() {
        let found = run(false, |second, outcomes| {
            outcomes.waiting = u64::from((11..=30).contains(&second));
            outcomes.oldest_wait_ms = outcomes.waiting * second.saturating_sub(10) * 1000;
        });
        assert_eq!(period(&found), (16, 36));
        assert!(found[0].1.starts_with("commands on database 16 are waiting"), "{found:?}");
    }

    #[test]
    fn refused_connections_are_reported_while_they_last() {
        let mut incidents = Incidents::default();
        let is_reported = |sample: &u64| {
            incidents.update_connections(*sample.min(&5), sample * PULSE_MS);
            !incidents.findings(None, sample * PULSE_MS).is_empty()
        };
        assert_eq!((0..30).filter(is_reported).collect::<Vec<_>>(), [4, 5, 6, 7, 8]);
    }

    #[test]
    fn single_oom_is_critical_unless_the_database_evicts() {
        let once = || fails(Failure::OutOfMemory, |second| second == 10);
        let found = run(false, once());
        assert_eq!(period(&found), (10, 54));
        assert!(found[0].1.starts_with("database 16 ran out of memory"), "{found:?}");
        assert!(run(true, once()).is_empty());
        assert_eq!(period(&run(true, fails(Failure::OutOfMemory, |second| second <= 20))), (6, 26));
    }
}
