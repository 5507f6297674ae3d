//! How groups get to where they should be: what the planner gives up when, and how many decisions
//! a way takes. Primaries do at once what they should.

use cluster::control::{
    Change, ControlCommand, ControlState, Credential, GroupChange, GroupConfig, Health, Outcome,
    Settings, plan,
};
use cluster::node::{ClusterId, Incarnation, Member, NodeId, Phase, Registration};
use cluster::slot::Group;
use cluster::time::Millis;

fn node(number: u64) -> NodeId {
    NodeId::new(number).expect("not 0")
}

fn member(number: u64) -> Member {
    Member { node: node(number), incarnation: Incarnation(1) }
}

fn formed(count: u64) -> ControlState {
    let mut state = ControlState::blank();
    let nodes = (1..=count).map(|number| Registration::current(node(number), 1)).collect();
    let settings = Settings { hash_seed: 3, ..Settings::default() };
    let form = ControlCommand::Form { cluster: ClusterId(7), settings, nodes };
    assert_eq!(state.apply(&form), Outcome::Done);
    state
}

/// What the leader proposes for groups, one list for each command, while all nodes are up.
fn planned(state: &ControlState) -> Vec<Vec<GroupChange>> {
    planned_without(state, None)
}

/// The same, where one node can take no copies.
fn planned_without(state: &ControlState, pressed: Option<NodeId>) -> Vec<Vec<GroupChange>> {
    let (up, refuses_replicas) =
        (state.nodes.keys().copied().collect(), pressed.into_iter().collect());
    let commands = plan(state, &Health { up, refuses_replicas, ..Health::default() }, Millis(0));
    let changes = |command| match command {
        ControlCommand::Change(changes) => Some(changes),
        _ => None,
    };
    commands.into_iter().filter_map(changes).collect()
}

fn apply(state: &mut ControlState, changes: Vec<GroupChange>) {
    let Outcome::Changed(results) = state.apply(&ControlCommand::Change(changes.clone())) else {
        panic!("changes are answered one by one")
    };
    for (change, result) in changes.iter().zip(results) {
        assert_eq!(result, Ok(()), "{change:?}");
    }
}

fn change(state: &mut ControlState, group: Group, change: Change) {
    let version = state.group(group).version;
    apply(state, vec![GroupChange { group, version, change }]);
}

/// What the planner would do with the group next.
fn next(state: &ControlState, group: Group) -> Vec<Change> {
    let all = planned(state).into_iter().flatten();
    all.filter(|one| one.group == group).map(|one| one.change).collect()
}

#[test]
fn a_copy_that_fell_behind_stays_while_others_are_missing_though_it_is_not_wanted() {
    let mut state = formed(3);
    let kept = state.groups().find(|(_, config)| config.target == [node(1), node(2)]);
    let group = kept.map(|(group, _)| group).expect("such a group");
    let (by, clear) = (member(1), true);
    change(&mut state, group, Change::Shrink { by, remove: node(2), clear });
    change(&mut state, group, Change::Target(vec![node(1), node(3)]));
    assert_eq!(next(&state, group), [Change::AddLearner(node(3))]);
    change(&mut state, group, Change::AddLearner(node(3)));
    // If the primary dies now, node 2 has the only copy that was ever complete.
    assert_eq!(next(&state, group), []);
    change(&mut state, group, Change::Expand { by, add: member(3), clear });
    assert_eq!(next(&state, group), [Change::RemoveReplica(node(2))]);
}

#[test]
fn a_copy_that_has_begun_in_vain_goes_at_once_where_nothing_is_missing() {
    let mut state = formed(4);
    let kept = state.groups().find(|(_, config)| config.target == [node(1), node(2)]);
    let group = kept.map(|(group, _)| group).expect("such a group");
    for (wanted, next_wanted) in [(3, 4), (4, 3)] {
        change(&mut state, group, Change::Target(vec![node(1), node(wanted)]));
        if !state.group(group).is_holder(node(wanted)) {
            change(&mut state, group, Change::AddLearner(node(wanted)));
        }
        change(&mut state, group, Change::Target(vec![node(1), node(next_wanted)]));
    }
    assert_eq!(next(&state, group), [Change::RemoveReplica(node(4))]);
}

#[test]
fn a_node_that_cannot_take_copies_keeps_no_other_waiting() {
    let mut state = formed(4);
    // As many as may move at a time are on their way to node 3.
    let most = usize::from(state.settings.moves_max);
    let kept = |of: u64| state.groups().filter(move |(_, config)| config.target[0] == node(of));
    // A move to node 1 would stop counting when that node drains below.
    let counted = kept(3).filter(|(_, config)| !config.target.contains(&node(1)));
    let stuck: Vec<Group> = counted.map(|(group, _)| group).take(most).collect();
    for &group in &stuck {
        let (by, to) =
            (state.group(group).primary.expect("a primary"), state.group(group).target[1]);
        let to = member(to.number());
        change(&mut state, group, Change::Handover { by, to, clear: true });
        change(&mut state, group, Change::Shrink { by: to, remove: node(3), clear: true });
    }
    let phase = Phase::Draining;
    state.apply(&ControlCommand::SetPhase { node: node(1), phase, at: None });
    let targets = |pressed| {
        let all = planned_without(&state, pressed).into_iter().flatten();
        // Pinned databases move together, whatever the limit.
        let limited = all.filter(|one| !one.group.is_pinned());
        limited.filter(|one| matches!(one.change, Change::Target(_))).count()
    };
    assert_eq!((targets(None), targets(Some(node(3)))), (0, most));
}

#[test]
fn a_node_gets_its_share_with_few_decisions() {
    let mut state = formed(3);
    let registration = Registration::current(node(4), 1);
    state.apply(&ControlCommand::Join { registration, credential: Credential::Seed });
    let (mut decisions, mut rounds) = (0, 0);
    loop {
        let lists = planned(&state);
        decisions += lists.len();
        lists.into_iter().for_each(|list| apply(&mut state, list));
        let mut acts = Vec::new();
        for (group, config) in state.groups() {
            let (Some(by), clear) = (config.primary, true) else { continue };
            let wanted = config.target.first().and_then(|first| config.in_sync(*first));
            let change = match (config.learners.first(), wanted.filter(|to| *to != by)) {
                (Some(learner), _) => Change::Expand { by, add: member(learner.number()), clear },
                (None, Some(to)) => Change::Handover { by, to, clear },
                (None, None) => continue,
            };
            acts.push(GroupChange { group, version: config.version, change });
        }
        if acts.is_empty() && planned(&state).is_empty() {
            break;
        }
        rounds += 1;
        apply(&mut state, acts);
    }
    let share = state.groups().filter(|(_, config)| config.is_holder(node(4))).count();
    assert_eq!(share, 512);
    println!("{decisions} decisions of the leader, {rounds} rounds of the primaries");
    // 16 groups at a time: 32 times at least.
    assert!(decisions <= 70 && rounds <= 70, "{decisions} decisions, {rounds} rounds");
}

/// Follows the planner until it proposes nothing more. Replicas on `full` never become complete.
fn settle(state: &mut ControlState, full: Option<NodeId>) {
    for _ in 0..1000 {
        let lists = planned_without(state, full);
        let is_idle = lists.is_empty();
        lists.into_iter().for_each(|list| apply(state, list));
        let act = |(group, config): (Group, &GroupConfig)| {
            let (by, clear) = (config.primary?, true);
            let learner = config.learners.iter().find(|learner| Some(**learner) != full);
            let change = match learner {
                Some(learner) => Change::Expand { by, add: member(learner.number()), clear },
                None => {
                    let to = config.in_sync(*config.target.first()?).filter(|to| *to != by)?;
                    Change::Handover { by, to, clear }
                }
            };
            Some(GroupChange { group, version: config.version, change })
        };
        let acts: Vec<GroupChange> = state.groups().filter_map(act).collect();
        if is_idle && acts.is_empty() {
            return;
        }
        apply(state, acts);
    }
    panic!("the planner never comes to rest");
}

fn set_phase(state: &mut ControlState, number: u64, phase: Phase) {
    state.apply(&ControlCommand::SetPhase { node: node(number), phase, at: None });
}

fn held_by(state: &ControlState, number: u64) -> usize {
    state.groups().filter(|(_, config)| config.is_holder(node(number))).count()
}

#[test]
fn drained_node_keeps_the_replicas_that_no_other_node_can_take() {
    let mut state = formed(3);
    let without_1 = 1024 - held_by(&state, 1);
    set_phase(&mut state, 3, Phase::Draining);
    // Node 1 becomes full while the first groups are on their way.
    planned(&state).into_iter().for_each(|list| apply(&mut state, list));
    settle(&mut state, Some(node(1)));
    assert_eq!(held_by(&state, 3), without_1);
    assert!(state.groups().all(|(_, config)| config.in_sync.len() == 2));

    let mut cancelled = state.clone();
    set_phase(&mut cancelled, 3, Phase::Active);
    settle(&mut cancelled, Some(node(1)));
    assert!(cancelled.groups().all(|(_, config)| config.in_sync.len() == 2));

    settle(&mut state, None);
    assert_eq!([1, 2, 3].map(|number| held_by(&state, number)), [1024, 1024, 0]);
}

#[test]
fn drain_continues_on_other_nodes_when_one_becomes_full() {
    let mut state = formed(4);
    set_phase(&mut state, 4, Phase::Draining);
    let before = state.clone();
    planned(&state).into_iter().for_each(|list| apply(&mut state, list));
    let receiver = state.groups().find_map(|(_, config)| config.learners.first().copied());
    let full = receiver.expect("a group that is being copied");
    settle(&mut state, Some(full));
    assert_eq!(held_by(&state, full.number()), held_by(&before, full.number()));
    assert_eq!(held_by(&state, 4), 0);
    assert!(state.groups().all(|(_, config)| config.in_sync.len() == 2));
}
