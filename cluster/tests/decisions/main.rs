//! Each decision of the cluster alone: what is applied, planned, placed, encoded and replicated.

mod append;
mod control_apply;
mod control_moves;
mod control_plan;
mod founding;
mod freshness;
mod incoming_resyncs;
mod intake;
mod large_writes;
mod leaving;
mod load;
mod message_properties;
mod message_versions;
mod no_records;
mod pinned;
mod placement;
mod planned_changes;
mod record_properties;
mod replication;
mod resigning;
mod scale;
mod slot_map;
mod standby_recovery;
mod takeovers;
mod withdrawal;

/// Checks that a test fails under each of these mutants.
#[cfg(debug_assertions)]
fn expect_caught(mutants: &[cluster::mutant::Mutant], test: fn()) {
    for &mutant in mutants {
        cluster::mutant::ACTIVE.set(Some(mutant));
        assert!(std::panic::catch_unwind(test).is_err(), "{mutant:?} was not noticed");
    }
}
