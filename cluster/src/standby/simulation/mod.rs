//! Simulates two clusters with the real roles, backlog and subscriptions. Each group has a primary
//! and a replica with a small model of the engine. Raft is a log that primaries apply late, and
//! proposals and messages may be delayed or lost. Any node can fail between any two steps.
//!
//! `SEEDS=100000 cargo test -p crabcache-cluster --lib standby::simulation` runs more seeds, and
//! `SEED=N` starts at that one.

mod checks;
mod group;
mod operators;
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
        let mut totals = [0; 4];
        for seed in first..first + count {
            let mut world = World::new(seed, None);
            assert_eq!(world.run(), Ok(()), "SEED={seed} at {} ms", world.now);
            let counts = [world.switchovers, world.promotions, world.failures, world.copies];
            totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
        }
        println!("{count} seeds; switchovers, promotions, failures and copies: {totals:?}");
        assert!(count < 100 || totals.iter().all(|total| *total > count / 4));
    }

    #[test]
    fn every_mutant_is_caught() {
        let bugs = [
            Bug::PositionLoggedSeparately,
            Bug::LocalExpiry,
            Bug::UnreplicatedSeal,
            Bug::UnmarkedEviction,
            Bug::Core(Mutant::ActivateBeforeYield),
            Bug::Core(Mutant::ResumePartialGroup),
            Bug::Core(Mutant::IgnoredHistory),
            Bug::Core(Mutant::IgnoredRecreation),
            Bug::Core(Mutant::AnySealResumes),
            Bug::Core(Mutant::CopyWhileDraining),
        ];
        let survives = |bug: &Bug| {
            ACTIVE.set(if let Bug::Core(mutant) = *bug { Some(mutant) } else { None });
            let violation = |seed| Some((seed, World::new(seed, Some(*bug)).run().err()?));
            let caught = (0..50_000).find_map(violation);
            ACTIVE.set(None);
            println!("{bug:?}: {caught:?}");
            caught.is_none_or(|(seed, _)| World::new(seed, None).run().is_err())
        };
        assert_eq!(bugs.into_iter().filter(survives).collect::<Vec<_>>(), []);
    }
}
