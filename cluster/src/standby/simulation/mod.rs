//! Simulates two clusters with the real roles, backlog and subscriptions. Each group has a primary
//! and a replica with a small model of the engine. Raft is a log that primaries apply late, and
//! proposals and messages may be delayed or lost. Any node can fail between any two steps, a group
//! can return to an old snapshot, the active cluster can be restored from a backup of its disks,
//! and one cluster may be unable to log in to the other.
//!
//! `SEEDS=100000 cargo test -p crabcache-cluster --lib standby::simulation` runs more seeds, and
//! `SEED=N` starts at that one.

mod checks;
mod group;
mod operators;
mod restore;
mod world;

use crate::mutant::Mutant;

/// A bug in the decisions, or in what carries them out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    Core(Mutant),
    PositionLoggedSeparately,
    LocalExpiry,
    UnreplicatedSeal,
    UnmarkedEviction,
    LogIdInLaterFrame,
}

#[cfg(test)]
mod tests {
    use super::Bug;
    use super::world::World;
    use crate::mutant::{ACTIVE, Mutant};
    use testkit::{number, scaled};

    #[test]
    fn no_invariant_is_violated() {
        let (first, count) = (number("SEED").unwrap_or(0), number("SEEDS").unwrap_or(scaled(2000)));
        let mut totals = [0; 5];
        for seed in first..first + count {
            let mut world = World::new(seed, None);
            assert_eq!(world.run(), Ok(()), "SEED={seed} at {} ms", world.now);
            let World { switchovers, promotions, failures, copies, restores, .. } = world;
            let counts = [switchovers, promotions, failures, copies, restores];
            totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
        }
        println!("switchovers, promotions, failures, copies and restores: {totals:?}");
        assert!(count < 100 || totals.iter().all(|total| *total > count / 8));
    }

    /// Each bug with a seed that is known to catch it. If that seed no longer does, the test
    /// searches for another one and prints it, so an outdated seed only costs time.
    const BUGS: &[(Bug, u64)] = &[
        (Bug::PositionLoggedSeparately, 1),
        (Bug::LocalExpiry, 21),
        (Bug::UnreplicatedSeal, 82),
        (Bug::UnmarkedEviction, 6),
        (Bug::LogIdInLaterFrame, 428),
        (Bug::Core(Mutant::ActivateBeforeYield), 5),
        (Bug::Core(Mutant::ResumePartialGroup), 6),
        (Bug::Core(Mutant::IgnoredHistory), 0),
        (Bug::Core(Mutant::IgnoredRollback), 1),
        (Bug::Core(Mutant::UnknownHistoryIsCopied), 265),
        (Bug::Core(Mutant::DivergenceIsForgotten), 4),
        (Bug::Core(Mutant::IgnoredLogId), 4),
        (Bug::Core(Mutant::IgnoredPreviousLogId), 428),
        (Bug::Core(Mutant::SkippedEpochKeepsLogId), 378),
        (Bug::Core(Mutant::FailoverRenewsLogId), 17),
        (Bug::Core(Mutant::SealDropsLogIds), 8),
        (Bug::Core(Mutant::UnreplicatedCopy), 231),
        (Bug::Core(Mutant::FenceOnlyByPolling), 122),
        (Bug::Core(Mutant::GuardIgnoresDetached), 396),
        (Bug::Core(Mutant::LossCheckedOnlyAtStart), 255),
        (Bug::Core(Mutant::AnySealResumes), 50),
        (Bug::Core(Mutant::ResumeAtUnreplicatedSeal), 11535),
        (Bug::Core(Mutant::CopyWhileDraining), 44210),
    ];

    #[test]
    fn every_mutant_is_caught() {
        let survives = |(bug, known_seed): &(Bug, u64)| {
            ACTIVE.set(if let Bug::Core(mutant) = *bug { Some(mutant) } else { None });
            let violation = |seed| Some((seed, World::new(seed, Some(*bug)).run().err()?));
            let caught = [*known_seed].into_iter().chain(0..50_000).find_map(violation);
            ACTIVE.set(None);
            println!("{bug:?}: {caught:?}");
            caught.is_none_or(|(seed, _)| World::new(seed, None).run().is_err())
        };
        assert_eq!(BUGS.iter().copied().filter(survives).collect::<Vec<_>>(), []);
    }
}
