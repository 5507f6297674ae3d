//! Arranges the commands of the stream into as few pipelines as possible. Pure.
//!
//! A command across slots becomes two steps, of which the second needs the reply to the first. Only
//! the steps on one key have to stay in order, so many such commands share two pipelines.

use super::command::Write;
use super::ledger::{Key, hash_of};
use crate::limits::operators::{FOLLOW_BATCH_READS_MAX, LOAD_BATCH_COMMANDS_MAX};
use std::collections::{HashMap, HashSet};

/// What is done on the target for a command of the stream.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Replay(Write),
    /// Reads the expiry time of the previous step's key. If that is unchanged, the step has found
    /// the key, since a write to an expired key creates one without a TTL.
    Probe(Key),
    /// Removes an element from a list.
    Pop(Write),
    /// Adds that element to another list.
    Push(Write),
    /// Reads the whole values of these keys.
    Read(Vec<Key>),
    /// Stores the result of a command on these values, or else the first value. It precedes the
    /// other steps of its pipeline.
    Store(Key, Option<Write>),
}

/// The steps of one pipeline, each with the offset at which its command ends.
pub(super) type Pipeline = Vec<(Step, u64)>;

#[derive(Default)]
pub(super) struct Batch {
    pub(super) pipelines: Vec<Pipeline>,
    /// Whether a pipeline has at most one step for each key, so that any can be repeated.
    pub(super) is_repeatable: bool,
    /// The last pipeline with a step on each key.
    latest: HashMap<u64, usize>,
    /// The pipeline of the step that was added last.
    previous: usize,
    steps: usize,
    reads: usize,
}

impl Batch {
    /// Adds a step on these keys. A second step must directly follow its first.
    pub(super) fn add(&mut self, step: Step, keys: &[Key], offset: u64) {
        let is_store = matches!(step, Step::Store(..));
        let earliest =
            if is_store || matches!(step, Step::Push(_)) { self.previous + 1 } else { 0 };
        let gap = usize::from(is_store || self.is_repeatable);
        let latest = keys.iter().filter_map(|key| self.latest.get(&hash_of(key)));
        let index = latest.map(|latest| latest + gap).fold(earliest, usize::max);
        self.latest.extend(keys.iter().map(|key| (hash_of(key), index)));
        self.reads += if matches!(step, Step::Read(_)) { keys.len() } else { 0 };
        (self.previous, self.steps) = (index, self.steps + 1);
        self.pipelines.resize_with(self.pipelines.len().max(index + 1), Vec::new);
        self.pipelines[index].push((step, offset));
    }

    pub(super) fn is_full(&self) -> bool {
        self.steps >= LOAD_BATCH_COMMANDS_MAX || self.reads >= FOLLOW_BATCH_READS_MAX
    }
}

/// The positions of the refused commands of a pipeline that can be repeated in order, because no
/// later command on their keys has run. Each is given as its keys and whether it was refused.
pub(super) fn repeatable(commands: &[(&[Key], bool)]) -> Vec<usize> {
    let (mut overtaken, mut positions) = (HashSet::new(), Vec::new());
    for (at, (keys, is_refused)) in commands.iter().enumerate().rev() {
        if *is_refused && !keys.iter().any(|key| overtaken.contains(key)) {
            positions.push(at);
        } else {
            overtaken.extend(*keys);
        }
    }
    positions.reverse();
    positions
}

#[cfg(test)]
mod tests {
    use super::{Batch, Step, Write, repeatable};

    #[test]
    fn refused_command_is_repeated_unless_a_later_one_on_its_key_has_run() {
        let [a, b] = [b"a", b"b"].map(|name| vec![(0, name.to_vec())]);
        let commands = [(&a[..], true), (&b, true), (&a, false), (&a, true), (&b, true)];
        assert_eq!(repeatable(&commands), [1, 3, 4]);
    }

    #[test]
    fn moves_between_two_lists_share_two_pipelines() {
        let mut batch = Batch::default();
        let (from, to) = ([(0, b"from".to_vec())], [(0, b"to".to_vec())]);
        for offset in [1, 3] {
            batch.add(Step::Pop(Write::new("LPOP", &[])), &from, offset);
            batch.add(Step::Push(Write::new("RPUSH", &[])), &to, offset);
            batch.add(Step::Replay(Write::new("LREM", &[])), &to, offset + 1);
        }
        let offsets = batch.pipelines.iter().map(|steps| steps.iter().map(|it| it.1).collect());
        assert_eq!(offsets.collect::<Vec<Vec<_>>>(), [vec![1, 3], vec![1, 2, 3, 4]]);
    }
}
