//! Simulates one synchronous group on four nodes, with the real control state, failover planner and
//! replication. Raft is a shared log that each node applies late, and failure detection may be
//! wrong at any time.
//!
//! `SEEDS=100000 cargo test -p crabcache-cluster --lib sync_simulation` runs more seeds, and
//! `SEED=N` starts at that one.

mod checks;
mod faults;
mod flows;
mod node;
mod world;

use crate::mutant::Mutant;

/// A bug in the state machines, or in what surrounds them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    Core(Mutant),
    UngatedReads,
    ExcessiveDrift,
}

/// SplitMix64.
#[derive(Default)]
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ mixed >> 31
    }

    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    pub(crate) fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::Bug;
    use super::world::World;
    use crate::mutant::{ACTIVE, Mutant};
    use testkit::{number, scaled};

    #[test]
    fn no_invariant_is_violated() {
        let (first, count) = (number("SEED").unwrap_or(0), number("SEEDS").unwrap_or(scaled(500)));
        let (mut replies, mut epochs) = (0, 0);
        for seed in first..first + count {
            let mut world = World::new(seed, None);
            assert_eq!(
                world.run(),
                Ok(()),
                "SEED={seed} at {} ms: {:?}",
                world.now,
                world.config()
            );
            replies += world.history.replies;
            epochs += world.config().epoch.0 - 1;
        }
        println!("{count} seeds, {replies} replies, {epochs} changes of primary");
        assert!(replies > 10 * count);
    }

    /// A seed that is known to catch a bug which few seeds reach. It is tried first, so an outdated
    /// one only costs time.
    fn known_seed(bug: Bug) -> Option<u64> {
        match bug {
            Bug::Core(Mutant::WaitWithoutEpoch) => Some(1382),
            Bug::Core(Mutant::NoIncarnationCheck) => Some(619),
            Bug::Core(Mutant::MarkerRevived) => Some(5772),
            Bug::Core(Mutant::LostMemberBlocksItsNode) => Some(283),
            Bug::Core(Mutant::DiscardWhileExpanding) => Some(1256),
            Bug::ExcessiveDrift => Some(540),
            _ => None,
        }
    }

    #[test]
    fn every_mutant_is_caught() {
        let mutants = [
            Mutant::AckBeforeSync,
            Mutant::PromoteLearner,
            Mutant::CommitBelowMinIsr,
            Mutant::WaitWithoutEpoch,
            Mutant::NoIndexRule,
            Mutant::NoInSyncLease,
            Mutant::NoWaitAfterFailover,
            Mutant::HandoverBeforeCommit,
            Mutant::NoCatchUpAcrossEpochs,
            Mutant::PendingIgnoredForCommits,
            Mutant::PendingIgnoredForLease,
            Mutant::PendingForgotten,
            Mutant::ExpandWhileLagging,
            Mutant::NoIncarnationCheck,
            Mutant::ShrinkWhenProposed,
            Mutant::AnyRestoredDataCounts,
            Mutant::MarkerRevived,
            Mutant::LostMemberBlocksItsNode,
            Mutant::RecreateLostGroup,
            Mutant::SwitchKeepsProposals,
            Mutant::DiscardWhileInSync,
            Mutant::DiscardWhileExpanding,
            Mutant::ReassignWhileApplying,
            Mutant::AckWhileApplying,
        ];
        let survives = |bug: &Bug| {
            ACTIVE.set(if let Bug::Core(mutant) = *bug { Some(mutant) } else { None });
            let violation = |seed| Some((seed, World::new(seed, Some(*bug)).run().err()?));
            let caught = known_seed(*bug).into_iter().chain(0..10_000).find_map(violation);
            ACTIVE.set(None);
            println!("{bug:?}: {caught:?}");
            caught.is_none_or(|(seed, _)| World::new(seed, None).run().is_err())
        };
        let bugs =
            mutants.map(Bug::Core).into_iter().chain([Bug::UngatedReads, Bug::ExcessiveDrift]);
        assert_eq!(bugs.filter(survives).collect::<Vec<_>>(), []);
    }
}
