//! GROUPBY and its reducers.

use std::collections::{BTreeMap, BTreeSet};

use super::{Resolve, Work};
use crate::arguments::{Arguments, bad, keyword, unsupported};
use crate::error::{Error, check_limit};
use crate::limits::PARTS_MAX;
use crate::partial::Row;
use crate::value::Value;

/// The nodes of a B-tree may be half empty.
const TREE_SLACK: usize = 2;

/// A function of a column in the rows of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reducer {
    Count,
    Statistic(usize, fn(&Numbers) -> f64),
    CountDistinct(usize),
    ToList(usize),
    /// With `by`, the first row is chosen by that column and whether it is descending.
    FirstValue {
        column: usize,
        by: Option<(usize, bool)>,
    },
}

impl Reducer {
    pub(crate) fn parse(
        function: &[u8],
        args: &[&[u8]],
        resolve: &mut Resolve<'_>,
    ) -> Result<Reducer, Error> {
        let (name, args) = (&*keyword(function), &mut Arguments(args));
        let mut column = |args: &mut Arguments<'_>| resolve(args.value(name)?);
        let reducer = match name {
            "COUNT" => Reducer::Count,
            "SUM" => Reducer::Statistic(column(args)?, |numbers| numbers.sum),
            "MIN" => Reducer::Statistic(column(args)?, |numbers| numbers.min),
            "MAX" => Reducer::Statistic(column(args)?, |numbers| numbers.max),
            "AVG" => Reducer::Statistic(column(args)?, Numbers::mean),
            "STDDEV" => Reducer::Statistic(column(args)?, Numbers::deviation),
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Reducer::CountDistinct(column(args)?),
            "TOLIST" => Reducer::ToList(column(args)?),
            "FIRST_VALUE" => Reducer::FirstValue {
                column: column(args)?,
                by: if args.accept("BY") {
                    Some((column(args)?, args.is_descending()))
                } else {
                    None
                },
            },
            _ => return Err(unsupported("REDUCE", function)),
        };
        if args.0.is_empty() { Ok(reducer) } else { Err(bad(name, "too many arguments")) }
    }

    fn add(self, state: &mut State, row: &Row, work: &mut Work) -> Result<(), Error> {
        match self {
            Reducer::Count => state.numbers.count += 1.0,
            Reducer::Statistic(column, _) => {
                work.count(row.column(column))?;
                let numbers = row.column(column).elements().iter().filter_map(Value::number);
                numbers.for_each(|number| state.numbers.add(number));
            }
            Reducer::CountDistinct(column) | Reducer::ToList(column) => {
                work.count(row.column(column))?;
                for value in row.column(column).elements() {
                    if !value.is_null() && state.distinct.insert(value.clone()) {
                        state.bytes += TREE_SLACK * size_of::<Value>() + value.bytes();
                    }
                }
            }
            Reducer::FirstValue { column, by } => {
                let rank = by.map_or(&Value::Null, |(by, _)| row.column(by));
                let descending = by.is_some_and(|(_, descending)| descending);
                work.count(rank)?;
                if state
                    .first
                    .as_deref()
                    .is_none_or(|[best, _]| rank.order(best, descending).is_lt())
                {
                    work.count(row.column(column))?;
                    let first = [rank.clone(), row.column(column).clone()];
                    state.bytes = Value::bytes_of(&first);
                    state.first = Some(Box::new(first));
                }
            }
        }
        Ok(())
    }

    fn finish(self, state: State) -> Value {
        match self {
            Reducer::Count => Value::Number(state.numbers.count),
            Reducer::Statistic(_, statistic) => Value::Number(statistic(&state.numbers)),
            Reducer::CountDistinct(_) => Value::Number(state.distinct.len() as f64),
            Reducer::ToList(_) => Value::List(state.distinct.into_iter().collect()),
            Reducer::FirstValue { .. } => match state.first.map(|first| *first) {
                Some([_, value]) => value.or_null(),
                None => Value::Null,
            },
        }
    }
}

/// A summary of numbers. Without any, all of its statistics are 0, as in Redis.
#[derive(Clone, Debug, Default)]
pub(crate) struct Numbers {
    count: f64,
    sum: f64,
    min: f64,
    max: f64,
    /// The sum of squared differences from the mean, by Welford's method.
    squares: f64,
}

impl Numbers {
    fn add(&mut self, number: f64) {
        if self.count == 0.0 {
            (self.min, self.max) = (number, number);
        }
        (self.min, self.max) = (self.min.min(number), self.max.max(number));
        let difference = number - self.mean();
        self.count += 1.0;
        self.sum += number;
        self.squares += difference * (number - self.mean());
    }

    fn mean(&self) -> f64 {
        self.sum / self.count.max(1.0)
    }

    fn deviation(&self) -> f64 {
        (self.squares.abs() / (self.count - 1.0).max(1.0)).sqrt()
    }
}

/// What one reducer has seen of one group.
#[derive(Clone, Debug, Default)]
struct State {
    numbers: Numbers,
    distinct: BTreeSet<Value>,
    /// The rank and the value of the first row.
    first: Option<Box<[Value; 2]>>,
    /// The size of the allocations of both.
    bytes: usize,
}

/// The groups so far, in the order of their values.
#[derive(Debug, Default)]
pub(super) struct Groups {
    groups: BTreeMap<Vec<Value>, Vec<State>>,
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
        by: &[usize],
        reducers: &[Reducer],
        work: &mut Work,
    ) -> Result<(), Error> {
        let choices = by.iter().map(|&column| match row.column(column).elements() {
            [] => &[Value::Null],
            elements => elements,
        });
        let combinations = choices.clone().map(<[Value]>::len).fold(1, usize::saturating_mul);
        check_limit("the number of groups of a row", combinations, PARTS_MAX)?;
        for mut combination in 0..combinations {
            let mut key = Vec::with_capacity(by.len());
            for elements in choices.clone() {
                let value = &elements[combination % elements.len()];
                combination /= elements.len();
                work.count(value)?;
                key.push(value.clone().or_null());
            }
            work.bytes += reducers.len() * size_of::<State>();
            let states = self.groups.entry(key).or_insert_with_key(|key| {
                let states = vec![State::default(); reducers.len()];
                self.bytes += group_bytes(key, &states);
                states
            });
            for (reducer, state) in reducers.iter().zip(states) {
                let before = state.bytes;
                reducer.add(state, row, work)?;
                self.bytes = self.bytes + state.bytes - before;
            }
        }
        Ok(())
    }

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
