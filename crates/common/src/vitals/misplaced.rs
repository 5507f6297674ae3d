//! Finds pinned databases whose clients are mostly connected to a node other than the primary.
//!
//! Each node measures its own clients' commands ([`ClientRates`]) and includes them in its report.
//! The primary compares the reports ([`Misplacement`]). All times are monotonic milliseconds.

use super::{Finding, Vitals};
use crate::limits::board::{
    MISPLACED_BEGIN_OPS, MISPLACED_BEGIN_SHARE, MISPLACED_END_OPS, MISPLACED_END_SHARE,
    MISPLACED_MS, MISPLACED_WINDOWS, PULSE_MS, PULSES_PER_POINT,
};
use crate::metrics::Outcomes;
use cluster::database::{Database, DatabaseSet, name_databases};
use std::collections::{BTreeMap, VecDeque};

/// The durations of the finding.
#[derive(Clone, Copy, Debug)]
pub struct MisplacedTiming {
    /// How long another node must receive most commands before that is reported.
    pub report_ms: u64,
}

impl MisplacedTiming {
    /// The period over which rates are averaged. A majority may be absent for as long.
    fn window_ms(self) -> u64 {
        self.report_ms / MISPLACED_WINDOWS
    }

    /// The least time between two comparisons.
    pub fn interval_ms(self) -> u64 {
        self.window_ms() / 3
    }
}

/// The recent totals of the commands that this node's clients sent for each database's primary.
#[derive(Debug, Default)]
pub struct ClientRates(VecDeque<(u64, Vec<u64>)>);

impl ClientRates {
    /// Adds a sample of all databases. Reads from this node's replicas are left out, since they
    /// do not depend on where the primary is.
    pub fn update(&mut self, databases: &[Outcomes], timing: MisplacedTiming, now: u64) {
        let commands = |it: &Outcomes| it.latency.count().saturating_sub(it.replica_reads);
        self.0.push_back((now, databases.iter().map(commands).collect()));
        while self.0.get(1).is_some_and(|(at, _)| at + timing.window_ms() <= now) {
            self.0.pop_front();
        }
    }

    /// Commands per second, by the index of the database; `None` before the second sample.
    pub fn per_second(&self) -> Option<Vec<f32>> {
        let ((began, first), (ended, last)) = self.0.front().zip(self.0.back())?;
        let rate = |(first, last): (&u64, &u64)| {
            (last.saturating_sub(*first) * 1000 / (ended - began)) as f32
        };
        (ended > began).then(|| first.iter().zip(last).map(rate).collect())
    }
}

/// The highest of a line's points that cover the period of [`ClientRates`].
pub fn recent_peak(line: &[f32]) -> f32 {
    let points = MISPLACED_MS / MISPLACED_WINDOWS / (PULSE_MS * PULSES_PER_POINT as u64) + 1;
    line.iter().rev().take(points as usize).copied().fold(0.0, f32::max)
}

/// The pinned databases of a primary, and where they could go.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    /// The databases of which the node is the primary, except those that are being moved.
    pub databases: DatabaseSet,
    /// The databases that move with database 16.
    pub followers: DatabaseSet,
    /// The other nodes that can receive a database.
    pub receivers: Vec<u64>,
}

impl Placement {
    /// The databases that `cluster move --db` moves for this one.
    fn moved_with(&self, database: Database) -> DatabaseSet {
        let followers = self.followers.iter().filter(|_| database == Database::STANDALONE);
        followers.chain([database]).collect()
    }
}

/// A node that receives most commands of a database.
#[derive(Clone, Copy, Debug)]
struct Majority {
    node: u64,
    /// Its commands per second, and their part of all nodes' commands.
    ops: f32,
    share: f32,
    /// The first and the latest comparison that found it.
    first_at: u64,
    last_at: u64,
}

impl Majority {
    /// The node with the most commands for these databases.
    fn of(databases: DatabaseSet, reports: &[Vitals], now: u64) -> Option<Majority> {
        let known = |report: &Vitals| -> Option<f32> {
            let rates = report.database_ops.as_ref()?;
            Some(databases.iter().filter_map(|database| rates.get(database.index())).sum())
        };
        let all: f32 = reports.iter().filter_map(known).sum();
        let rates = reports.iter().filter_map(|report| Some((report.id, known(report)?)));
        let (node, ops) = rates.max_by(|a, b| a.1.total_cmp(&b.1))?;
        Some(Majority { node, ops, share: ops / all.max(1.0), first_at: now, last_at: now })
    }

    fn is_reported(&self, timing: MisplacedTiming) -> bool {
        self.last_at - self.first_at >= timing.report_ms
    }
}

/// Follows the majorities of a primary's databases over time.
#[derive(Debug, Default)]
pub struct Misplacement(BTreeMap<Database, Majority>);

impl Misplacement {
    /// Compares the reports of all nodes that are up, including this one. Without reports, it only
    /// forgets the majorities that are out of date.
    pub fn update(
        &mut self,
        placement: &Placement,
        reports: &[Vitals],
        timing: MisplacedTiming,
        now: u64,
    ) {
        let next = |database: Database| {
            let before = self.0.get(&database).copied();
            let is_lasting = |new: &Majority| {
                let same = before.filter(|before| before.node == new.node);
                match same.is_some_and(|same| same.is_reported(timing)) {
                    true => new.ops >= MISPLACED_END_OPS && new.share > MISPLACED_END_SHARE,
                    false => new.ops >= MISPLACED_BEGIN_OPS && new.share > MISPLACED_BEGIN_SHARE,
                }
            };
            let found = Majority::of(placement.moved_with(database), reports, now);
            let majority = match (before, found.filter(is_lasting)) {
                (Some(before), Some(new)) if before.node == new.node => {
                    Majority { first_at: before.first_at, ..new }
                }
                (Some(before), _) if now - before.last_at <= timing.window_ms() => before,
                (_, new) => new?,
            };
            placement.receivers.contains(&majority.node).then_some((database, majority))
        };
        self.0 = placement.databases.iter().filter_map(next).collect();
    }

    /// The finding of the primary with this number, if any.
    pub fn finding(
        &self,
        primary: u64,
        placement: &Placement,
        timing: MisplacedTiming,
    ) -> Option<Finding> {
        let standalone = self.0.get(&Database::STANDALONE).map(|majority| majority.node);
        let is_advised = |(database, majority): &(&Database, &Majority)| {
            // Moving a follower by itself would needlessly separate it from database 16.
            let follows = placement.followers.contains(**database);
            majority.is_reported(timing) && !(follows && standalone == Some(majority.node))
        };
        let advised: Vec<_> = self.0.iter().filter(is_advised).collect();
        let describe = |&(database, majority): &(&Database, &Majority)| {
            let Majority { node, ops, share, .. } = majority;
            let has_followers = placement.moved_with(*database).iter().count() > 1;
            format!(
                "node {node} receives {:.0} % of the commands for database {database}{} and \
                 forwards {ops:.0} per second; run `crabcache cluster move --db {database} --to \
                 {node}`",
                share * 100.0,
                if has_followers { " and its followers" } else { "" },
            )
        };
        let databases: Vec<Database> = advised.iter().map(|(database, _)| **database).collect();
        (!advised.is_empty()).then(|| {
            let names = name_databases(&databases);
            let title =
                format!("most commands for {names} are forwarded to the primary, node {primary}");
            let detail: Vec<String> = advised.iter().map(describe).collect();
            Finding::new("misplaced_primary", Some(primary), title)
                .databases(databases)
                .detail(detail.join("; "))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{
        ClientRates, Database, DatabaseSet, MISPLACED_MS, MisplacedTiming, Misplacement, Outcomes,
        Placement, Vitals,
    };
    use crate::metrics::{Commands, Metrics};

    const TIMING: MisplacedTiming = MisplacedTiming { report_ms: MISPLACED_MS };

    /// Node 1, which is the primary of all pinned databases.
    struct Primary {
        placement: Placement,
        misplacement: Misplacement,
        now: u64,
    }

    impl Primary {
        fn new() -> Primary {
            let placement = Placement {
                databases: Database::pinned().collect(),
                followers: Database::pinned().take(15).collect(),
                receivers: vec![2, 3],
            };
            Primary { placement, misplacement: Misplacement::default(), now: 0 }
        }

        /// The finding after these reports have been the same for some seconds.
        fn after(&mut self, seconds: u64, reports: &[Vitals]) -> Option<String> {
            for _ in 0..seconds * 1000 / TIMING.interval_ms() {
                self.now += TIMING.interval_ms();
                self.misplacement.update(&self.placement, reports, TIMING, self.now);
            }
            self.misplacement.finding(1, &self.placement, TIMING).map(|finding| finding.line())
        }
    }

    /// The reports of nodes 1 to 3, from each database's commands per second on them.
    fn reports(databases: &[(usize, [u32; 3])]) -> Vec<Vitals> {
        let report = |node: usize| {
            let mut rates = vec![0.0; 17];
            databases.iter().for_each(|(database, ops)| rates[*database] = ops[node] as f32);
            Vitals { id: node as u64 + 1, database_ops: Some(rates), ..Vitals::default() }
        };
        (0..3).map(report).collect()
    }

    /// The options of the moves that are advised after ten minutes.
    fn moves(databases: &[(usize, [u32; 3])]) -> Vec<String> {
        let line = Primary::new().after(600, &reports(databases)).unwrap_or_default();
        let commands = line.split('`').filter_map(|it| it.strip_prefix("crabcache cluster move "));
        commands.map(str::to_owned).collect()
    }

    #[test]
    fn a_majority_is_reported_after_five_minutes() {
        let (mut primary, skewed) = (Primary::new(), reports(&[(16, [100, 800, 100])]));
        assert_eq!(primary.after(300, &skewed), None);
        let line = "most commands for database 16 are forwarded to the primary, node 1: node 2 \
                    receives 80 % of the commands for database 16 and its followers and forwards \
                    800 per second; run `crabcache cluster move --db 16 --to 2`";
        assert_eq!(primary.after(20, &skewed).as_deref(), Some(line));
    }

    #[test]
    fn low_rates_spread_clients_and_database_0_are_not_reported() {
        for ops in [[0, 0, 0], [0, 99, 0], [500, 500, 500], [0, 550, 450], [900, 200, 0]] {
            assert_eq!(moves(&[(16, ops)]), [""; 0], "{ops:?}");
        }
        assert_eq!(moves(&[(0, [0, 5000, 0])]), [""; 0]);
    }

    #[test]
    fn followers_move_with_database_16_unless_their_clients_are_elsewhere() {
        assert_eq!(moves(&[(3, [0, 500, 0])]), ["--db 16 --to 2"]);
        assert_eq!(moves(&[(3, [0, 500, 0]), (16, [900, 0, 0])]), ["--db 3 --to 2"]);
        assert_eq!(moves(&[(3, [900, 0, 0]), (16, [0, 500, 0])]), [""; 0]);
        let both = ["--db 3 --to 3", "--db 16 --to 2"];
        assert_eq!(moves(&[(3, [0, 0, 200]), (16, [0, 900, 0])]), both);
    }

    #[test]
    fn bursts_and_changing_majorities_are_not_reported() {
        let mut primary = Primary::new();
        for ops in [[0, 900, 0], [0, 0, 0], [0, 900, 0], [0, 0, 900]].iter().cycle().take(12) {
            assert_eq!(primary.after(240, &reports(&[(16, *ops)])), None);
        }
    }

    #[test]
    fn the_finding_outlasts_dips_and_returns_only_after_five_more_minutes() {
        let (mut primary, skewed) = (Primary::new(), reports(&[(16, [0, 900, 0])]));
        assert!(primary.after(400, &skewed).is_some());
        assert!(primary.after(600, &reports(&[(16, [50, 60, 0])])).is_some());
        assert!(primary.after(60, &[]).is_some());
        assert!(primary.after(20, &skewed).is_some());
        assert_eq!(primary.after(80, &reports(&[(16, [500, 500, 0])])), None);
        assert_eq!(primary.after(300, &skewed), None);
    }

    #[test]
    fn the_finding_ends_at_once_if_the_move_is_made_or_impossible() {
        let changes: [fn(&mut Placement); 2] =
            [|it| it.databases = DatabaseSet::default(), |it| it.receivers = vec![3]];
        for change in changes {
            let (mut primary, skewed) = (Primary::new(), reports(&[(16, [0, 900, 0])]));
            assert!(primary.after(400, &skewed).is_some());
            change(&mut primary.placement);
            assert_eq!(primary.after(20, &skewed), None);
        }
    }

    #[test]
    fn rates_cover_the_last_minute_without_replica_reads() {
        let table = Commands { count: 0, name: |_| "", family: |_| "" };
        let (metrics, mut rates) = (Metrics::new(1, table), ClientRates::default());
        rates.update(&vec![Outcomes::default(); 17], TIMING, 0);
        assert_eq!(rates.per_second(), None);
        for step in 1..=100 {
            let counters = metrics.worker(0).outcomes(Database::STANDALONE);
            counters.finish(if step <= 70 { 90_000 } else { 1000 }, 5000);
            counters.replica_reads.add(400);
            rates.update(&metrics.pulse().databases, TIMING, step * 2000);
        }
        assert_eq!(rates.per_second().map(|rates| (rates[0], rates[16])), Some((0.0, 300.0)));
    }
}
