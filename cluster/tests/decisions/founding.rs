//! Forming from existing data, and which data a cluster accepts afterwards.

#![allow(clippy::unwrap_used)]

use cluster::control::{
    Conflict, ControlCommand, ControlState, Founding, HeldGroup, History, HistoryId, Holdings,
    IndexEntry, Indexes, Origin, Outcome, Rejection, SeedData, Settings,
};
use cluster::database::{Database, DatabaseSet};
use cluster::features::SEARCH_PROTOCOL;
use cluster::node::{ClusterId, NodeId, Registration};
use cluster::record::{Epoch, Seq};
use cluster::slot::Group;

fn cluster(number: u64) -> Origin {
    Origin::Cluster(HistoryId::from_random(number))
}

/// A copy of group 0.
fn held(origin: Origin, epoch: u64, seq: u64, is_complete: bool) -> Holdings {
    let (group, epoch, seq) = (Group::new(0).unwrap(), Epoch(epoch), Seq(seq));
    Holdings { origin, groups: vec![HeldGroup { group, epoch, seq, is_complete }] }
}

fn founding(seeds: &[Holdings]) -> Result<Founding, Conflict> {
    let seed = |(number, holdings)| {
        let node = Registration::current(NodeId::new(number).unwrap(), number);
        (node, SeedData { holdings, ..SeedData::default() })
    };
    let seeds = (1..).zip(seeds.iter().cloned()).map(seed).collect();
    Founding::new(ClusterId(1), HistoryId::from_random(9), Settings::default(), seeds)
}

fn formed(seeds: &[Holdings]) -> ControlState {
    let mut state = ControlState::blank();
    assert_eq!(state.apply(&ControlCommand::Found(founding(seeds).unwrap().into())), Outcome::Done);
    state
}

#[test]
fn pinned_databases_are_synchronous_by_default_from_three_nodes_on() {
    for nodes in 1..=5 {
        let settings = formed(&vec![Holdings::default(); nodes]).settings;
        let expected = if nodes < 3 { DatabaseSet::default() } else { DatabaseSet::PINNED };
        assert_eq!((settings.synchronous(), settings.chosen_sync_databases()), (expected, None));
    }
}

#[test]
fn a_chosen_mode_does_not_follow_the_number_of_nodes() {
    for chosen in [DatabaseSet::default(), DatabaseSet::PINNED] {
        let mut settings = Settings::default();
        settings.set_sync_databases(Some(chosen));
        for nodes in [1, 3] {
            settings.fit_to_nodes(nodes);
            assert!(settings.synchronous() == chosen && !settings.is_sync_by_default());
        }
    }
}

#[test]
fn only_the_most_complete_copy_is_in_sync() {
    let copies = [(3, 90, true), (4, 7, false), (4, 7, true), (4, 6, true)];
    let seeds = copies.map(|(epoch, seq, is_complete)| held(cluster(5), epoch, seq, is_complete));
    let state = formed(&seeds);
    let config = state.group(Group::new(0).unwrap());
    assert_eq!(config.primary.unwrap().node.number(), 3);
    assert_eq!((config.in_sync.len(), config.learners.len()), (1, 3));
    assert!(state.groups_with_pinned().all(|(_, config)| config.epoch == Epoch(5)));
    assert_eq!(founding(&seeds).unwrap().missing_groups(), 1039);
}

#[test]
fn different_origins_conflict() {
    for other in [cluster(6), Origin::Other(5), Origin::Unrecorded(5)] {
        let first = held(cluster(5), 1, 1, true);
        assert!(founding(&[first.clone(), held(other, 1, 1, true)]).is_err());
        assert!(founding(&[first, Holdings { origin: other, groups: Vec::new() }]).is_ok());
    }
}

#[test]
fn cluster_accepts_only_data_that_it_wrote_or_was_formed_from() {
    let history = formed(&[held(cluster(5), 2, 7, true)]).history().unwrap();
    let accepts = |origin, seq, is_member| history.accepts(&held(origin, 2, seq, true), is_member);
    assert!(accepts(cluster(9), 8, false) && accepts(cluster(5), 7, false));
    assert!(!accepts(cluster(5), 8, true), "a late node of the previous cluster may be newer");
    assert!(accepts(Origin::Unrecorded(1), 7, true) && !accepts(Origin::Unrecorded(1), 7, false));
    assert!(!accepts(Origin::Other(1), 7, true));
    assert!(history.accepts(&Holdings::default(), false));
}

#[test]
fn history_of_an_older_cluster_never_changes() {
    assert_eq!(History::of_older_cluster(ClusterId(7)).id.to_string(), "8768e9897f78d9fe");
}

#[test]
fn newest_indexes_are_kept_and_need_seeds_that_support_them() {
    let entries = [((Database::SPREAD, vec![1]), IndexEntry::Alias(vec![2]))].into();
    let indexes = Indexes { version: 2, entries };
    let command = |empty_version, protocol| {
        let empty = Indexes { version: empty_version, ..Indexes::default() };
        let seeds = [(1, indexes.clone()), (2, empty)].map(|(number, indexes)| {
            let mut node = Registration::current(NodeId::new(number).unwrap(), number);
            node.protocol.max = protocol;
            (node, SeedData { indexes, ..SeedData::default() })
        });
        let history = HistoryId::from_random(9);
        let founding = Founding::new(ClusterId(1), history, Settings::default(), seeds.into());
        founding.unwrap().into_command()
    };
    let change = |at| ControlCommand::Indexes { at, change: Default::default() };
    let mut state = ControlState::blank();
    assert_eq!(state.apply(&command(1, SEARCH_PROTOCOL)), Outcome::Done);
    assert_eq!(*state.indexes, indexes);
    assert_eq!(state.apply(&change(1)), Outcome::Rejected(Rejection::Revision));

    let mut older = ControlState::blank();
    let rejected = older.apply(&command(1, SEARCH_PROTOCOL - 1));
    assert_eq!(rejected, Outcome::Rejected(Rejection::Protocol));
    assert_eq!(older.apply(&command(3, SEARCH_PROTOCOL - 1)), Outcome::Done);
    assert_eq!(older.apply(&change(0)), Outcome::Rejected(Rejection::Protocol));
}
