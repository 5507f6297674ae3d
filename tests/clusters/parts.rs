//! `crabcache cluster move` and `failover` where only a part can be done: it is done again, or said
//! with the exit code; and what holds it up.

use crate::cluster_desk;

use cluster::control::{Change, ControlCommand, GroupChange, Outcome};
use cluster_desk::{Desk, node};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::atomic::Ordering;

#[test]
fn groups_that_changed_meanwhile_are_asked_for_again() {
    let desk = Desk::start(3, 1);
    desk.fake.disturbed.store(2, Ordering::Relaxed);
    let text = desk.well(&["failover", "3"]);
    assert!(text.contains("; 1 group failed: the group has changed"), "{text}");
    assert!(desk.state().groups().all(|(_, c)| c.primary.is_some_and(|p| p.node != node(3))));
    // Programs get one answer.
    let desk = Desk::start(3, 0);
    desk.fake.disturbed.store(1, Ordering::Relaxed);
    let text = desk.well(&["move", "0-31", "--to", "3", "--no-wait", "--json"]);
    let answer: serde_json::Value = serde_json::from_str(&text).expect("one document");
    assert_eq!(answer["failed"], 0, "{text}");
}

#[test]
fn what_is_never_done_is_an_error() {
    let desk = Desk::start(3, 1);
    // Nobody else has a copy of one of its groups.
    let state = desk.state();
    let led = state.groups().find(|(_, c)| c.primary.is_some_and(|p| p.node == node(3)));
    let (group, config) = led.expect("it leads some");
    let by = config.primary.expect("a primary");
    let remove = config.in_sync.iter().find(|copy| **copy != by).expect("a copy").node;
    let change = Change::Shrink { by, remove, clear: true };
    let shrunk =
        ControlCommand::Change(vec![GroupChange { group, version: config.version, change }]);
    let done = desk.fake.state.lock().expect("it works").apply(&shrunk);
    assert_eq!(done, Outcome::Changed(vec![Ok(())]));
    desk.fake.stuck.store(true, Ordering::Relaxed);
    let refused = desk.refused(&["failover", "3"]);
    assert!(
        refused.contains("no other live node has a replica of this node's 1 group"),
        "{refused}"
    );
}

#[test]
fn a_move_ends_well_only_where_the_slots_are() {
    let desk = Desk::start(3, 0);
    // All of them: the cluster gives most back, since shares are kept even.
    let refused = desk.refused(&["move", "0-16383", "--to", "1"]);
    assert!(refused.contains("node 1 is not the primary of 10"), "{refused}");
    assert!(refused.contains("automatic rebalancing moved them again"), "{refused}");
    desk.well(&["config", "set", "moves_max=12"]);
    let refused = desk.refused(&["move", "0-207", "--to", "1"]);
    assert!(
        refused.contains("the range covers 13 groups of 16 slots, but at most 12 can move"),
        "{refused}"
    );
    assert!(refused.contains("`crabcache cluster config set moves_max=13`"), "{refused}");
}

#[test]
fn who_empties_a_node_is_told_which_other_is_waited_for() {
    for verb in ["drain", "remove"] {
        let desk = Desk::start(4, 1);
        let mut command = desk.command(&[verb, "2"]);
        let mut run = command.stderr(Stdio::piped()).spawn().expect("it runs");
        let mut told = BufReader::new(run.stderr.take().expect("a pipe")).lines();
        let why = "; waiting for node 4, which is down: `crabcache cluster remove 4` continues";
        let line = told.find(|line| line.as_ref().is_ok_and(|line| line.contains(why)));
        assert!(line.is_some(), "{verb}");
        run.kill().expect("killed");
        run.wait().expect("ended");
    }
}
