//! Decides when a node has finished starting. Until then it has no leader or lease and has not
//! heard from the other nodes, which is normal and does not belong in the list of events.

use super::{Finding, Level};
use crate::limits::board::STARTUP_MS_MAX;

/// How far a node of a cluster has come since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Startup {
    /// It waits for the cluster to form, which takes until an operator has started all seeds.
    #[default]
    Forming,
    /// It has known its cluster since this time, in monotonic milliseconds.
    Connecting(u64),
    /// It has seen a healthy cluster, or has had enough time for that.
    Finished,
}

impl Startup {
    /// Advances, given the current findings about the cluster.
    pub fn update(&mut self, findings: &[Finding], now: u64) {
        *self = match *self {
            Startup::Forming if findings.iter().any(|it| it.code == "no_cluster") => return,
            _ if findings.iter().all(|it| it.level == Level::Notice) => Startup::Finished,
            Startup::Forming => Startup::Connecting(now),
            Startup::Connecting(since) if now < since + STARTUP_MS_MAX => return,
            Startup::Connecting(_) | Startup::Finished => Startup::Finished,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::{Finding, Startup};

    fn is_finished(steps: &[(u64, &'static str)]) -> bool {
        let mut startup = Startup::default();
        for (second, code) in steps {
            startup.update(&[Finding::new(code, None, String::new())], second * 1000);
        }
        startup == Startup::Finished
    }

    #[test]
    fn startup_ends_with_a_healthy_cluster_or_a_lasting_problem() {
        assert!(!is_finished(&[(0, "no_cluster"), (600, "no_leader"), (604, "node_down")]));
        assert!(is_finished(&[(0, "no_cluster"), (2, "moving"), (4, "node_down")]));
        assert!(is_finished(&[(0, "node_down"), (20, "node_down")]));
    }
}
