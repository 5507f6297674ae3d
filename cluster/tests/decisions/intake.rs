//! The admission of full syncs on a node that cannot evict.

use cluster::control::{Change, ControlCommand, ControlState, GroupChange, Settings};
use cluster::node::{ClusterId, NodeId, Phase, Registration};
use cluster::replication::{Capacity, Intake, REFUSAL_MS};
use cluster::slot::Group;
use cluster::time::Millis;

const MIB: u64 = 1 << 20;
const NOW: Millis = Millis(1000);

fn node(number: u64) -> NodeId {
    NodeId::new(number).expect("not 0")
}

fn formed() -> ControlState {
    let mut state = ControlState::blank();
    let nodes = (1..=3).map(|number| Registration::current(node(number), 1)).collect();
    let (cluster, settings) = (ClusterId(7), Settings::default());
    state.apply(&ControlCommand::Form { cluster, settings, nodes });
    state
}

/// Starts to move a group from node 3 to node 1.
fn begin_move(state: &mut ControlState) -> Group {
    let found = state.groups().find(|(_, config)| !config.is_holder(node(1)));
    let group = found.expect("a group of other nodes").0;
    for change in [Change::Target(vec![node(1), node(2)]), Change::AddLearner(node(1))] {
        let version = state.group(group).version;
        state.apply(&ControlCommand::Change(vec![GroupChange { group, version, change }]));
    }
    group
}

fn capacity(used_mib: u64, limit_mib: u64) -> Option<Capacity> {
    Some(Capacity { limit_bytes: limit_mib * MIB, used_bytes: used_mib * MIB })
}

/// Node 1 with a limit of 64 MiB.
fn intake(state: &ControlState, used_mib: u64) -> Intake {
    let mut intake = Intake::default();
    intake.applied(state, state.member(node(1)).expect("a member"));
    intake.measured(capacity(used_mib, 64));
    intake
}

/// How many MiB of a very large group are admitted.
fn admitted_mib(intake: &mut Intake, group: Group, now: Millis) -> usize {
    intake.begin(group);
    (0..1000).take_while(|_| intake.admit(group, MIB, now)).count()
}

#[test]
fn node_that_evicts_admits_everything() {
    let mut state = formed();
    let group = begin_move(&mut state);
    let mut intake = intake(&state, 64);
    intake.measured(None);
    assert_eq!(admitted_mib(&mut intake, group, NOW), 1000);
    assert!(!intake.is_full());
}

#[test]
fn refused_group_waits_for_more_memory_or_for_the_retry() {
    let mut state = formed();
    let group = begin_move(&mut state);
    let mut intake = intake(&state, 40);
    assert_eq!(admitted_mib(&mut intake, group, NOW), 20, "a sixteenth stays free");
    // Discarding the parts frees their memory, which is no reason to try again.
    intake.measured(capacity(40, 64));
    assert_eq!(admitted_mib(&mut intake, group, NOW), 0);
    assert_eq!(intake.shortage(&state, node(1)).map(|shortage| shortage.groups), Some(1));
    let later = NOW.after(REFUSAL_MS);
    intake.expire(&state, node(1), later);
    assert!(intake.is_full());
    assert_eq!(admitted_mib(&mut intake, group, later), 20);
    intake.measured(capacity(40, 128));
    assert_eq!((intake.is_full(), intake.shortage(&state, node(1))), (false, None));
    assert_eq!(admitted_mib(&mut intake, group, later), 80);
}

#[test]
fn refusal_of_a_cancelled_move_expires() {
    let mut state = formed();
    let before = state.clone();
    let group = begin_move(&mut state);
    let mut intake = intake(&state, 40);
    admitted_mib(&mut intake, group, NOW);
    intake.measured(capacity(40, 64));
    assert_eq!(intake.shortage(&before, node(1)), None);
    intake.expire(&before, node(1), NOW.after(REFUSAL_MS));
    assert!(!intake.is_full());
}

#[test]
fn restarted_node_restores_its_replicas_but_takes_no_new_ones() {
    let mut state = formed();
    let moving = begin_move(&mut state);
    state.apply(&ControlCommand::Register(Registration::current(node(1), 2)));
    let is_own = |group: &Group| *group != moving && state.group(*group).is_holder(node(1));
    let own = Group::all().find(is_own).expect("a group of node 1");
    assert_eq!(admitted_mib(&mut intake(&state, 62), own, NOW), 14);
    assert_eq!(admitted_mib(&mut intake(&state, 72), own, NOW), 4, "with a full overdraft");
    assert_eq!(admitted_mib(&mut intake(&state, 62), moving, NOW), 0);
}

#[test]
fn full_node_reports_a_shortage_only_if_groups_wait_for_it() {
    let mut state = formed();
    let full = intake(&state, 61);
    assert_eq!((full.is_full(), full.shortage(&state, node(1))), (true, None));
    state.apply(&ControlCommand::SetPhase { node: node(3), phase: Phase::Draining, at: None });
    let missing = state.groups().filter(|(_, config)| !config.is_holder(node(1))).count();
    assert_eq!(full.shortage(&state, node(1)).map(|shortage| shortage.groups), Some(missing));
    assert_eq!(intake(&state, 50).shortage(&state, node(1)), None);
}
