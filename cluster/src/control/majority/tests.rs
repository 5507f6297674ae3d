//! Tests of the decisions after a lost majority.

use super::Presence::{self, Blank, Detached, Unreachable};
use super::{Census, Generation, Survivor};
use crate::control::{ControlCommand, ControlState, Credential, Position, Replication, Settings};
use crate::node::{ClusterId, NodeId, Phase, Registration};
use crate::record::{Epoch, Seq};
use std::collections::{BTreeMap, BTreeSet};

fn node(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn nodes(numbers: &[u64]) -> BTreeSet<NodeId> {
    numbers.iter().copied().map(node).collect()
}

fn registration(id: NodeId) -> Registration {
    Registration::current(id, 1)
}

fn formed(count: u64, replication: Replication) -> ControlState {
    let (mut state, settings) =
        (ControlState::blank(), Settings { replication, ..Settings::default() });
    let all = (1..=count).map(node).map(registration).collect();
    state.apply(&ControlCommand::form(ClusterId(1), settings, all));
    assert!(state.is_formed());
    state
}

/// Survivors with all their replicas. A lower ID has more records.
fn survivors(state: &ControlState, numbers: &[u64]) -> BTreeMap<NodeId, Survivor> {
    let survivor = |id: NodeId| {
        let held = state.groups_with_pinned().filter(|(_, config)| config.is_holder(id));
        let position = Position { epoch: Epoch(1), seq: Seq(100 - id.number()) };
        let positions = held.map(|(group, _)| (group, position)).collect();
        (id, Survivor { registration: registration(id), positions })
    };
    nodes(numbers).into_iter().map(survivor).collect()
}

#[test]
fn every_group_continues_from_its_best_surviving_replica() {
    let (running, intact, crashed) = (1, Registration::start_after(1, 7), u64::MAX);
    for replication in [Replication::Async, Replication::Sync] {
        let state = formed(5, replication);
        for numbers in [&[1][..], &[5], &[1, 2], &[3, 5]] {
            for start in [running, intact, crashed] {
                let mut left = survivors(&state, numbers);
                for Survivor { registration, .. } in left.values_mut() {
                    (registration.start, registration.restored) = (start, true);
                }
                let (next, summary) = state.recovered(&left, node(numbers[0])).unwrap();
                assert!(next.voters().eq([node(numbers[0])]));
                assert_eq!(next.settings, state.settings);
                for (group, old) in state.groups_with_pinned() {
                    let primary = next.group(group).primary.unwrap();
                    let stays = old.primary.filter(|it| next.is_current(*it)).map(|it| it.node);
                    let best = stays.or(old.nodes().filter(|id| left.contains_key(id)).min());
                    assert!(next.is_current(primary) && best.is_none_or(|id| id == primary.node));
                    assert!(next.group(group).nodes().all(|id| left.contains_key(&id)));
                    let list = match best {
                        None => &summary.emptied,
                        Some(_) if start == crashed && state.is_sync(group) => &summary.stale,
                        Some(_) => &summary.kept,
                    };
                    assert!(list.binary_search(&group).is_ok(), "{numbers:?} {start} {group:?}");
                }
            }
        }
    }
}

#[test]
fn a_survivor_that_restarted_without_data_keeps_nothing() {
    let state = formed(3, Replication::Sync);
    let mut left = survivors(&state, &[3]);
    left.values_mut().for_each(|survivor| survivor.registration.start = 2);
    let (_, summary) = state.recovered(&left, node(3)).unwrap();
    assert_eq!(summary.emptied.len(), state.groups_with_pinned().count());
}

#[test]
fn a_drain_continues_only_if_an_active_node_survives() {
    let mut state = formed(5, Replication::Async);
    state.apply(&ControlCommand::SetPhase { node: node(5), phase: Phase::Draining, at: None });
    for (numbers, phase) in [(&[4, 5][..], Phase::Draining), (&[5], Phase::Active)] {
        let (next, summary) = state.recovered(&survivors(&state, numbers), node(5)).unwrap();
        assert_eq!(next.nodes[&node(5)].phase, phase);
        assert!(summary.emptied.iter().all(|group| !state.group(*group).is_holder(node(5))));
    }
}

#[test]
fn a_lost_id_is_excluded_until_a_node_joins_under_it() {
    let state = formed(3, Replication::Sync);
    let (mut next, _) = state.recovered(&survivors(&state, &[3]), node(3)).unwrap();
    let (registration, credential) = (registration(node(1)), Credential::Seed);
    next.apply(&ControlCommand::Join { registration, credential });
    assert_eq!([1, 2, 3].map(|id| next.is_excluded(node(id))), [false, true, false]);
    assert!(next.groups_with_pinned().all(|(_, config)| config.learners == [node(1)]));
    assert_eq!(next.groups().filter(|(_, config)| config.target[0] == node(1)).count(), 512);
}

#[test]
fn a_second_attempt_without_the_coordinator_supersedes_the_first() {
    let before = Generation::of(123_456);
    let (first, second) = (before.next(3, node(5)).unwrap(), before.next(4, node(4)).unwrap());
    assert!(before < first && first < second && Some(second) < second.next(1, node(1)));
    assert_eq!(Generation::of(first.first_index() + 123_456), first);
    assert_eq!(Generation::of(u64::MAX).next(1, node(1)), None);
}

#[test]
fn only_exactly_the_lost_nodes_of_a_lost_majority_are_given_up() {
    let census = |first| Census {
        members: (1..).map(node).zip([first, Unreachable, Presence::Survivor]).collect(),
        voters: vec![nodes(&[1, 2, 3])],
    };
    for (first, without, heard, refusal) in [
        (Presence::Survivor, &[1, 2][..], &[][..], "nothing to recover"),
        (Blank, &[1, 2, 3], &[], "a working member: node 3"),
        (Blank, &[2], &[], "has no Raft state: node 1"),
        (Detached, &[1, 2], &[], "node 1 may still have data"),
        (Unreachable, &[1, 2], &[2, 3], "heartbeats from node 2 "),
    ] {
        let error = census(first).check(&nodes(without), &nodes(heard)).unwrap_err();
        assert!(error.contains(refusal), "{error}");
    }
    assert_eq!(census(Blank).check(&nodes(&[1, 2]), &nodes(&[3])), Ok(()));
    let diagnosis = census(Blank).diagnosis().unwrap();
    assert!(diagnosis.starts_with("node 2 cannot be reached, and node 1 came back"), "{diagnosis}");
    let changing = Census { voters: vec![nodes(&[3]), nodes(&[1, 2, 3])], ..census(Blank) };
    assert!(!changing.has_majority());
}
