//! Arranges the commands of the stream into as few pipelines as possible. Pure.
//!
//! A command across slots becomes two steps, of which the second needs the reply to the first. Only
//! the steps on one key have to stay in order, so many such commands share two pipelines.

use super::command::Write;
use super::ledger::{Key, hash_of};
use crate::limits::operators::{FOLLOW_BATCH_READS_MAX, LOAD_BATCH_COMMANDS_MAX};
use std::collections::HashMap;

/// What is done on the target for a command of the stream.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Replay(Write),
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

#[cfg(test)]
mod tests {
    use super::{Batch, Step, Write};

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
