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

    /// Each bug with a seed that is known to catch it. If that seed no longer does, the test
    /// searches for another one and prints it, so an outdated seed only costs time.
    const BUGS: &[(Bug, u64)] = &[
        (Bug::Core(Mutant::AckBeforeSync), 313),
        (Bug::Core(Mutant::PromoteLearner), 87),
        (Bug::Core(Mutant::CommitBelowMinIsr), 4),
        (Bug::Core(Mutant::WaitWithoutEpoch), 6100),
        (Bug::Core(Mutant::NoIndexRule), 103),
        (Bug::Core(Mutant::NoInSyncLease), 82),
        (Bug::Core(Mutant::NoWaitAfterFailover), 103),
        (Bug::Core(Mutant::HandoverBeforeCommit), 96),
        (Bug::Core(Mutant::NoCatchUpAcrossEpochs), 145),
        (Bug::Core(Mutant::PendingIgnoredForCommits), 13),
        (Bug::Core(Mutant::PendingIgnoredForLease), 1060),
        (Bug::Core(Mutant::PendingForgotten), 51),
        (Bug::Core(Mutant::ExpandWhileLagging), 28),
        (Bug::Core(Mutant::NoIncarnationCheck), 408),
        (Bug::Core(Mutant::ShrinkWhenProposed), 3),
        (Bug::Core(Mutant::AnyRestoredDataCounts), 87),
        (Bug::Core(Mutant::MarkerRevived), 1103),
        (Bug::Core(Mutant::LostMemberBlocksItsNode), 293),
        (Bug::Core(Mutant::RecreateLostGroup), 87),
        (Bug::Core(Mutant::SwitchKeepsProposals), 291),
        (Bug::Core(Mutant::DiscardWhileInSync), 72),
        (Bug::Core(Mutant::DiscardWhileExpanding), 2856),
        (Bug::Core(Mutant::ReassignWhileApplying), 30),
        (Bug::Core(Mutant::AckWhileApplying), 5),
        (Bug::UngatedReads, 1),
        (Bug::ExcessiveDrift, 798),
    ];

    #[test]
    fn every_mutant_is_caught() {
        let survives = |(bug, known_seed): &(Bug, u64)| {
            ACTIVE.set(if let Bug::Core(mutant) = *bug { Some(mutant) } else { None });
            let violation = |seed| Some((seed, World::new(seed, Some(*bug)).run().err()?));
            let caught = [*known_seed].into_iter().chain(0..10_000).find_map(violation);
            ACTIVE.set(None);
            println!("{bug:?}: {caught:?}");
            caught.is_none_or(|(seed, _)| World::new(seed, None).run().is_err())
        };
        assert_eq!(BUGS.iter().copied().filter(survives).collect::<Vec<_>>(), []);
    }
}
