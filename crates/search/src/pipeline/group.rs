//! The groups of GROUPBY.

use std::collections::BTreeMap;

use super::reducer::{Reducer, State};
use super::{TREE_SLACK, Work};
use crate::error::{Error, check_limit};
use crate::limits::PARTS_MAX;
use crate::partial::Row;
use crate::value::Value;

/// The columns that define a group, and its reducers.
type Grouping<'a> = (&'a [usize], &'a [Reducer]);

/// The groups so far, in the order of their values.
#[derive(Debug, Default)]
pub(super) struct Groups {
    groups: BTreeMap<Vec<Value>, Vec<State>>,
    /// The values of the group that is being updated.
    key: Vec<Value>,
    bytes: usize,
}

impl Groups {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a row to its group or, if it has lists, to that of each combination of their elements.
    pub(super) fn add(
        &mut self,
        row: &Row,
        (by, reducers): Grouping<'_>,
        ties_by_key: bool,
        work: &mut Work,
    ) -> Result<(), Error> {
        let choices = by.iter().map(|&column| match row.column(column).elements() {
            [] => &[Value::Null],
            elements => elements,
        });
        let combinations = choices.clone().map(<[Value]>::len).fold(1, usize::saturating_mul);
        if by.len() > 1 {
            check_limit("the number of groups of a row", combinations, PARTS_MAX)?;
        }
        self.key.resize(by.len(), Value::Null);
        for mut combination in 0..combinations {
            for (own, elements) in self.key.iter_mut().zip(choices.clone()) {
                let value = &elements[combination % elements.len()];
                combination /= elements.len();
                work.count(value)?;
                own.assign(if value.is_null() { &Value::Null } else { value });
            }
            work.bytes += reducers.len() * size_of::<State>() / 4;
            self.update(reducers.len(), |at, state| {
                reducers[at].add(state, row, ties_by_key, work)
            })?;
        }
        Ok(())
    }

    /// Adds a row that [`Groups::pop_partial`] has returned on another node.
    pub(super) fn merge(
        &mut self,
        mut row: Row,
        (by, reducers): Grouping<'_>,
    ) -> Result<(), Error> {
        if row.columns.len() != by.len() + reducers.len() {
            return Err(Error::Damaged);
        }
        let parts = row.columns.split_off(by.len());
        self.key = row.columns;
        self.update(reducers.len(), |at, it| {
            reducers[at].merge(it, &parts[at]).ok_or(Error::Damaged)
        })
    }

    /// Changes each state of the group that `key` names.
    #[inline]
    fn update(
        &mut self,
        reducers: usize,
        mut change: impl FnMut(usize, &mut State) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let states = match self.groups.get_mut(&self.key) {
            Some(states) => states,
            None => {
                let states = vec![State::default(); reducers];
                self.bytes += group_bytes(&self.key, &states);
                self.groups.entry(self.key.clone()).or_insert(states)
            }
        };
        for (at, state) in states.iter_mut().enumerate() {
            let before = state.bytes;
            change(at, state)?;
            self.bytes = self.bytes + state.bytes - before;
        }
        Ok(())
    }

    /// Removes the first group, or a bounded part of it, as a row of its values and states.
    pub(super) fn pop_partial(&mut self) -> Option<Row> {
        let (key, mut states) = self.groups.pop_first()?;
        self.bytes -= group_bytes(&key, &states);
        let columns = key.iter().cloned().chain(states.iter_mut().map(State::take_part)).collect();
        if states.iter().any(State::has_values) {
            self.bytes += group_bytes(&key, &states);
            self.groups.insert(key, states);
        }
        Some(Row::of_columns(columns))
    }

    /// Reduces the smallest distinct value of the first group, and returns the work in bytes.
    pub(super) fn release_value(&mut self, reducers: &[Reducer]) -> Option<usize> {
        let mut states = reducers.iter().zip(self.groups.values_mut().next()?);
        Some(states.find_map(|(reducer, state)| reducer.release_value(state))? + reducers.len())
    }

    /// Removes the first group, once [`Groups::release_value`] finds no more values in it.
    pub(super) fn pop(&mut self, reducers: &[Reducer]) -> Option<Row> {
        let (mut columns, states) = self.groups.pop_first()?;
        self.bytes -= group_bytes(&columns, &states);
        columns.reserve_exact(states.len());
        columns.extend(reducers.iter().zip(states).map(|(reducer, state)| reducer.finish(state)));
        Some(Row::of_columns(columns))
    }
}

fn group_bytes(key: &[Value], states: &[State]) -> usize {
    let entry = TREE_SLACK * size_of::<(Vec<Value>, Vec<State>)>();
    let states: usize = states.iter().map(|state| size_of::<State>() + state.bytes).sum();
    entry + Value::bytes_of(key) + states
}
