//! What a primary says and proposes to one replica, step by step, without a network.

#![allow(clippy::unwrap_used)]

use cluster::control::{Change, ControlCommand, ControlState, GroupChange, Position, Settings};
use cluster::message::{Acked, Have, Message, ResyncDone};
use cluster::node::{ClusterId, Incarnation, Member, NodeId, Registration};
use cluster::record::select::FrameParts;
use cluster::record::{Epoch, Seq};
use cluster::replication::{
    DELAY_MS_MAX, IGNORED_MS, Input, Mark, Output, Piece, Replication, SILENCE_MS_MAX,
};
use cluster::slot::Group;
use cluster::time::Millis;

/// Records of which only the numbers matter.
pub(crate) struct Numbers([Mark; 1]);

impl Piece for Numbers {
    type Value = Vec<u8>;

    fn bytes(&self) -> usize {
        100
    }

    fn marks(&self) -> &[Mark] {
        &self.0
    }

    fn frames(&self) -> impl Iterator<Item = FrameParts<'_, Vec<u8>>> {
        std::iter::empty()
    }
}

pub(crate) struct Pair {
    pub(crate) state: ControlState,
    primary: Replication<Numbers>,
    pub(crate) group: Group,
    pub(crate) replica: Member,
    pub(crate) now: Millis,
}

pub(crate) fn at(epoch: u64, seq: u64) -> Position {
    Position { epoch: Epoch(epoch), seq: Seq(seq) }
}

pub(crate) fn member(number: u64) -> Member {
    Member { node: NodeId::new(number).unwrap(), incarnation: Incarnation(1) }
}

impl Pair {
    /// Two nodes; the first leads a group that the second keeps too.
    pub(crate) fn formed() -> Pair {
        Pair::restored(None).0
    }

    /// The same, where the first has something of the group, and whether that lacks items; how the
    /// first begins to lead.
    fn restored(has: Option<(Position, bool)>) -> (Pair, Vec<Output>) {
        let nodes = (1..=2).map(|number| Registration::current(member(number).node, number));
        let mut state = ControlState::blank();
        let (cluster, settings) = (ClusterId(1), Settings::default());
        state.apply(&ControlCommand::Form { cluster, settings, nodes: nodes.collect() });
        let leads = |config: &cluster::control::GroupConfig| config.primary == Some(member(1));
        let group = state.groups().find(|(_, config)| leads(config)).unwrap().0;
        let there = has.map(|(position, _)| (group, position));
        let mut primary = Replication::new(member(1), there, 1000);
        if has.is_some_and(|(_, is_incomplete)| is_incomplete) {
            primary.set_incomplete(group);
        }
        let now = Millis(1000);
        primary.handle(Input::Applied(&state), now);
        let mut pair = Pair { state, primary, group, replica: member(2), now };
        let outputs = pair.outputs();
        pair.primary.handle(Input::PeerUp(pair.replica), now);
        (pair, outputs)
    }

    fn outputs(&mut self) -> Vec<Output> {
        std::iter::from_fn(|| self.primary.poll()).collect()
    }

    fn log(&mut self, first: u64, last: u64) {
        let mark = Mark { group: self.group, first: Seq(first), last: Seq(last) };
        self.primary.logged(Numbers([mark]), self.now);
    }

    fn says(&mut self, message: Message<'static>) {
        self.primary.handle(Input::Message(self.replica.node, message), self.now);
    }

    fn has(&mut self, position: Option<Position>) {
        let have = Have { group: self.group, epoch: Epoch(1), position };
        self.says(Message::Have(vec![have]));
    }

    fn acks(&mut self, seq: u64) {
        let acked = Acked { group: self.group, epoch: Epoch(1), seq: Seq(seq) };
        self.says(Message::Ack(vec![acked]));
    }

    /// Time passes; what is proposed for the group takes effect. Its changes, as words.
    fn passes(&mut self, ms: u64) -> Vec<&'static str> {
        let mut words = Vec::new();
        for _ in 0..ms / 20 {
            self.now = self.now.after(20);
            self.primary.handle(Input::Tick, self.now);
            for output in self.outputs() {
                let Output::Propose(changes) = output else { continue };
                for change in changes.into_iter().filter(|change| change.group == self.group) {
                    words.push(match change.change {
                        Change::Shrink { .. } => "shrink",
                        Change::Expand { .. } => "expand",
                        _ => "other",
                    });
                    self.state.apply(&ControlCommand::Change(vec![change]));
                }
                self.primary.handle(Input::Applied(&self.state), self.now);
            }
        }
        words
    }

    fn resyncs(&mut self) -> usize {
        let outputs = self.outputs();
        let of_group =
            |o: &Output| matches!(o, Output::StartResync { group, .. } if *group == self.group);
        outputs.iter().filter(|output| of_group(output)).count()
    }

    /// The ID of a resync that has started since the outputs were last taken.
    fn started_resync(&mut self) -> Option<u64> {
        self.outputs().into_iter().find_map(|output| match output {
            Output::StartResync { group, id, .. } if group == self.group => Some(id),
            _ => None,
        })
    }
}

#[test]
fn a_silent_replica_falls_out_once_and_comes_back_when_it_answers() {
    let mut pair = Pair::formed();
    pair.has(Some(Position::default()));
    pair.log(1, 3);
    let mut out = Default::default();
    pair.primary.next_append(pair.replica.node, &mut out);
    assert_eq!(pair.passes(400), [""; 0]);
    assert_eq!(pair.passes(2000), ["shrink"]);
    assert!(pair.state.group(pair.group).learners.contains(&pair.replica.node));
    pair.has(Some(Position { epoch: Epoch(1), seq: Seq(3) }));
    assert_eq!(pair.passes(400), ["expand"]);
    assert_eq!(pair.passes(2000), [""; 0]);
    pair.acks(3);
    assert_eq!(pair.state.group(pair.group).in_sync.len(), 2);
}

#[test]
fn a_group_that_is_written_to_all_the_time_gets_a_copy_all_the_same() {
    let mut pair = Pair::formed();
    assert_eq!(pair.passes(2000), ["shrink"]);
    let mut words = Vec::new();
    for step in 0..30 {
        // It has all but what was logged just now, which is always much.
        pair.has(Some(at(1, step * 1000)).filter(|at| at.seq.0 > 0).or(Some(Position::default())));
        pair.log(step * 1000 + 1, (step + 1) * 1000);
        words.extend(pair.passes(20));
    }
    assert_eq!(words, ["expand"]);
}

#[test]
fn a_learner_is_added_at_the_next_tick_unless_more_can_join_the_proposal() {
    for obstacle in ["none", "resync", "proposal"] {
        let mut pair = Pair::formed();
        let (by, remove) = (member(1), pair.replica.node);
        let led = pair.state.groups().filter(|(_, config)| config.primary == Some(by));
        let other = led.last().unwrap().0;
        let shrinks = [pair.group, other].map(|group| GroupChange {
            group,
            version: pair.state.group(group).version,
            change: Change::Shrink { by, remove, clear: true },
        });
        pair.state.apply(&ControlCommand::Change(shrinks.into()));
        pair.primary.handle(Input::Applied(&pair.state), pair.now);
        if obstacle != "none" {
            let position = (obstacle == "proposal").then(Position::default);
            pair.says(Message::Have(vec![Have { group: other, epoch: Epoch(1), position }]));
        }
        assert_eq!(pair.passes(20), [""; 0]);
        pair.has(Some(Position::default()));
        if obstacle != "none" {
            assert_eq!(pair.passes(180), [""; 0], "{obstacle}");
        }
        assert_eq!(pair.passes(20), ["expand"], "{obstacle}");
    }
}

#[test]
fn a_disk_may_take_its_time_with_a_copy() {
    let mut pair = Pair::formed();
    pair.log(1, 1);
    pair.has(None);
    let (id, to, group) = (pair.started_resync().unwrap(), pair.replica.node, pair.group);
    pair.primary.handle(Input::ResyncSent(to, group, id, at(1, 1)), pair.now);
    pair.passes(60_000);
    pair.says(Message::ResyncDone(ResyncDone { group, id, complete: true }));
    assert_eq!(pair.primary.acked_by(to, group), Some(Seq(1)));
}

#[test]
fn a_copy_is_continued_where_the_backlog_has_it_and_else_copied_anew() {
    let mut pair = Pair::formed();
    for seq in 1..=30 {
        pair.log(seq, seq);
    }
    let at = |epoch, seq| Some(Position { epoch: Epoch(epoch), seq: Seq(seq) });
    for (position, copied) in
        [(at(1, 30), 0), (at(1, 25), 0), (at(1, 5), 1), (at(1, 31), 1), (at(0, 25), 1), (None, 1)]
    {
        pair.primary.handle(Input::PeerDown(pair.replica.node), pair.now);
        pair.primary.handle(Input::PeerUp(pair.replica), pair.now);
        pair.outputs();
        pair.has(position);
        assert_eq!(pair.resyncs(), copied, "{position:?}");
    }
}

#[test]
fn the_backlog_drops_acknowledged_records_early_and_keeps_the_others() {
    // The backlog holds ten pieces, or two if they are acknowledged.
    for (acked, position, resyncs) in [(0, 1, 0), (4, 4, 0), (4, 3, 1), (8, 7, 0), (8, 6, 1)] {
        let mut pair = Pair::formed();
        pair.primary.keep_acked(200);
        pair.has(Some(at(1, 0)));
        (1..=8).for_each(|seq| pair.log(seq, seq));
        pair.has(Some(at(1, acked)));
        pair.log(9, 9);
        pair.outputs();
        pair.has(Some(at(1, position)));
        assert_eq!(pair.resyncs(), resyncs, "{acked} {position}");
    }
}

#[test]
fn records_that_nobody_kept_are_missed_by_who_lacks_them() {
    let missed = |to: u64, acked: u64| {
        let mut pair = Pair::formed();
        pair.has(Some(Position::default()));
        pair.log(1, 5);
        pair.primary.next_append(pair.replica.node, &mut Default::default());
        pair.has(Some(Position { epoch: Epoch(1), seq: Seq(acked) }));
        pair.primary.missed(pair.group, Seq(to), pair.now);
        pair.log(to + 1, to + 2);
        let end = Position { epoch: Epoch(1), seq: Seq(to + 2) };
        assert_eq!(pair.primary.position(pair.group), Some(end));
        pair.now = pair.now.after(1000);
        pair.primary.handle(Input::Tick, pair.now);
        pair.resyncs()
    };
    assert_eq!(missed(9, 5), 1);
    // It has all of them: what comes then continues its copy.
    assert_eq!(missed(5, 5), 0);
}

#[test]
fn who_begins_to_lead_with_less_than_its_log_says_gives_everybody_a_copy() {
    let position = Position { epoch: Epoch(0), seq: Seq(7) };
    for is_incomplete in [false, true] {
        let (mut pair, outputs) = Pair::restored(Some((position, is_incomplete)));
        let lead = Output::Lead(pair.group, Epoch(1), Some(position));
        assert!(outputs.iter().any(|output| format!("{output:?}") == format!("{lead:?}")));
        pair.has(Some(position));
        assert_eq!(pair.resyncs(), usize::from(is_incomplete), "{is_incomplete}");
    }
}

#[test]
fn writers_are_held_back_while_a_copy_is_far_behind_but_not_for_ever() {
    let mut pair = Pair::formed();
    let at = |seq| Some(Position { epoch: Epoch(1), seq: Seq(seq) });
    pair.has(Some(Position::default()));
    let mut delays = Vec::new();
    for seq in 1..=10 {
        pair.log(seq, seq);
        delays.push(pair.primary.delay_ms());
    }
    // Five pieces are half of the backlog.
    assert_eq!(delays[..5], [0; 5]);
    assert!(delays[5..].is_sorted() && delays[5] > 0 && delays[8..] == [DELAY_MS_MAX; 2]);
    // It answers, and goes on being slow: that is waited for, …
    for seq in 1..=10 {
        pair.has(at(seq));
        pair.log(seq + 10, seq + 10);
        pair.passes(400);
        assert_eq!(pair.primary.delay_ms(), DELAY_MS_MAX, "{seq}");
    }
    // … but not for ever.
    let mut seq = 10;
    while pair.primary.delay_ms() > 0 {
        seq += 1;
        assert!(seq < 100);
        pair.has(at(seq));
        pair.log(seq + 10, seq + 10);
        pair.passes(400);
    }
    assert!(seq > 20, "{seq}");
    // Later it is waited for again.
    pair.has(at(seq + 10));
    pair.now = pair.now.after(IGNORED_MS);
    pair.passes(100);
    assert_eq!(pair.primary.delay_ms(), 0);
    for more in 1..=9 {
        pair.log(seq + 10 + more, seq + 10 + more);
    }
    assert_eq!(pair.primary.delay_ms(), DELAY_MS_MAX);
    // Whoever says nothing falls out, and is not waited for.
    assert_eq!(pair.passes(2000), ["shrink"]);
    assert_eq!(pair.primary.delay_ms(), 0);
}

#[test]
fn a_report_after_a_resync_may_be_ahead_of_the_records_that_were_passed_in() {
    let mut pair = Pair::formed();
    pair.log(1, 1);
    pair.has(None);
    let (id, to, group) = (pair.started_resync().unwrap(), pair.replica.node, pair.group);
    pair.primary.handle(Input::ResyncSent(to, group, id, at(1, 5)), pair.now);
    pair.says(Message::ResyncDone(ResyncDone { group, id, complete: true }));
    pair.has(Some(at(1, 5)));
    assert_eq!((pair.resyncs(), pair.primary.acked_by(to, group)), (0, Some(Seq(5))));
}

#[test]
fn a_report_after_a_failed_resync_does_not_end_the_back_off() {
    let mut pair = Pair::formed();
    pair.log(1, 1);
    pair.has(None);
    for wait_ms in [200, 400, 800] {
        let (id, group) = (pair.started_resync().unwrap(), pair.group);
        pair.says(Message::ResyncDone(ResyncDone { group, id, complete: false }));
        pair.has(None);
        pair.now = pair.now.after(wait_ms - 1);
        pair.primary.handle(Input::Tick, pair.now);
        assert_eq!(pair.resyncs(), 0);
        pair.now = pair.now.after(1);
        pair.primary.handle(Input::Tick, pair.now);
    }
}

#[test]
fn whoever_keeps_a_group_and_says_nothing_of_it_gets_a_copy() {
    let mut pair = Pair::formed();
    pair.has(Some(Position::default()));
    // What it said was about what it had before it was taken off the list and put on it again,
    // which it heard of as one.
    for change in [Change::RemoveReplica(pair.replica.node), Change::AddLearner(pair.replica.node)]
    {
        let version = pair.state.group(pair.group).version;
        let change = GroupChange { group: pair.group, version, change };
        pair.state.apply(&ControlCommand::Change(vec![change]));
        pair.primary.handle(Input::Applied(&pair.state), pair.now);
    }
    pair.passes(SILENCE_MS_MAX - 100);
    assert_eq!(pair.resyncs(), 0);
    pair.now = pair.now.after(100);
    pair.primary.handle(Input::Tick, pair.now);
    assert_eq!(pair.resyncs(), 1);
}

#[test]
fn who_leaves_hands_over_what_others_have() {
    let mut pair = Pair::formed();
    pair.has(Some(Position::default()));
    pair.log(1, 1);
    let mut out = Default::default();
    pair.primary.next_append(pair.replica.node, &mut out);
    assert_eq!(pair.passes(100), [""; 0]);
    pair.primary.handle(Input::Leave(true), pair.now);
    assert!(pair.primary.has_heirs(pair.now));
    pair.primary.handle(Input::Tick, pair.now);
    assert!(pair.outputs().contains(&Output::Stop(pair.group)));
    let end = Position { epoch: Epoch(1), seq: Seq(1) };
    pair.primary.handle(Input::Stopped(pair.group, end), pair.now);
    let proposed = |pair: &mut Pair| {
        let outputs = pair.outputs();
        outputs.into_iter().any(|output| match output {
            Output::Propose(changes) => changes.iter().any(|one| one.group == pair.group),
            _ => false,
        })
    };
    assert!(!proposed(&mut pair), "the last record is not there yet");
    pair.has(Some(end));
    pair.acks(1);
    assert!(proposed(&mut pair));
}

#[test]
fn groups_that_are_handed_over_together_are_one_proposal() {
    let mut pair = Pair::formed();
    let leads = |config: &cluster::control::GroupConfig| config.primary == Some(member(1));
    let led = pair.state.groups().filter(|(_, config)| leads(config)).take(10);
    let led: Vec<(Group, u64)> = led.map(|(group, config)| (group, config.version)).collect();
    let (epoch, position) = (Epoch(1), Some(Position::default()));
    let have = led.iter().map(|&(group, _)| Have { group, epoch, position });
    pair.says(Message::Have(have.collect()));
    let change = Change::Target(vec![member(2).node, member(1).node]);
    let wanted = led.iter().map(|&(group, version)| {
        let change = change.clone();
        GroupChange { group, version, change }
    });
    pair.state.apply(&ControlCommand::Change(wanted.collect()));
    pair.primary.handle(Input::Applied(&pair.state), pair.now);
    pair.primary.handle(Input::Tick, pair.now);
    let mut proposed = Vec::new();
    while let Some(output) = pair.primary.poll() {
        match output {
            Output::Stop(group) => {
                let end = Position { epoch, seq: Seq(0) };
                pair.primary.handle(Input::Stopped(group, end), pair.now);
            }
            Output::Propose(changes) => proposed.push(changes.len()),
            _ => {}
        }
    }
    assert_eq!(proposed, [10]);
}

#[test]
#[cfg(debug_assertions)]
fn mutants_are_caught() {
    use crate::expect_caught;
    use cluster::mutant::Mutant;
    expect_caught(
        &[Mutant::ResyncEndIsUnknown],
        a_report_after_a_resync_may_be_ahead_of_the_records_that_were_passed_in,
    );
    expect_caught(
        &[Mutant::ReportEndsBackOff],
        a_report_after_a_failed_resync_does_not_end_the_back_off,
    );
}
