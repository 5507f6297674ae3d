//! GROUPBY and its reducers.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Resolve, TREE_SLACK, Work};
use crate::arguments::{Arguments, bad, keyword, magnitude, unsupported};
use crate::error::{Error, check_limit};
use crate::limits::{PARTS_MAX, SAMPLE_MAX};
use crate::partial::Row;
use crate::value::Value;

/// A function of a column in the rows of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reducer {
    Count,
    Statistic(usize, fn(&Numbers) -> f64),
    CountDistinct(usize),
    ToList(usize),
    /// The smallest number that this fraction of the numbers does not exceed.
    Quantile {
        column: usize,
        fraction: f64,
    },
    /// The choice is pseudorandom, so the same rows give the same sample.
    Sample {
        column: usize,
        size: usize,
    },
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
            "QUANTILE" => match (column(args)?, magnitude(args.value(name)?, name)?) {
                (column, fraction) if fraction <= 1.0 => Reducer::Quantile { column, fraction },
                _ => return Err(bad(name, "expected a number from 0 to 1")),
            },
            "RANDOM_SAMPLE" => {
                let (column, size) = (column(args)?, args.count(name)?);
                check_limit("the size of a sample", size, SAMPLE_MAX)?;
                Reducer::Sample { column, size }
            }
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
        let mut values = |column: usize| {
            let value = row.column(column);
            work.count(value).map(|()| value.elements().iter().filter(|it| !it.is_null()))
        };
        match self {
            Reducer::Count => state.numbers.count += 1.0,
            Reducer::Statistic(column, _) => {
                values(column)?.filter_map(Value::number).for_each(|it| state.numbers.add(it));
            }
            Reducer::CountDistinct(column) | Reducer::ToList(column) => {
                values(column)?.for_each(|value| state.tally(value.clone()));
            }
            Reducer::Quantile { column, .. } => {
                for number in values(column)?.filter_map(Value::number) {
                    state.numbers.count += 1.0;
                    state.tally(Value::Number(number));
                }
            }
            Reducer::Sample { column, size } => {
                values(column)?.for_each(|value| state.sample(value, size, &row.key));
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
            Reducer::Count | Reducer::CountDistinct(_) => Value::Number(state.numbers.count),
            Reducer::Statistic(_, statistic) => Value::Number(statistic(&state.numbers)),
            Reducer::ToList(_) | Reducer::Sample { .. } => Value::List(state.list),
            Reducer::Quantile { .. } => state.list.into_iter().next().unwrap_or(Value::Null),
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
    /// How often each value has occurred.
    distinct: BTreeMap<Value, usize>,
    /// A sample, or the values that were chosen from `distinct`.
    list: Vec<Value>,
    /// The rank and the value of the first row.
    first: Option<Box<[Value; 2]>>,
    /// The size of the allocations of these values.
    bytes: usize,
}

impl State {
    fn tally(&mut self, value: Value) {
        *self.distinct.entry(value).or_insert_with_key(|value| {
            self.bytes += TREE_SLACK * size_of::<(Value, usize)>() + value.bytes();
            0
        }) += 1;
    }

    /// Reservoir sampling, with hashes of the keys as its random numbers.
    fn sample(&mut self, value: &Value, size: usize, key: &[u8]) {
        self.numbers.count += 1.0;
        let seen = self.numbers.count as u64;
        let place = (xxh3_64_with_seed(key, seen) % seen) as usize;
        if self.list.len() < size {
            self.bytes += size_of::<Value>() + value.bytes();
            self.list.reserve_exact(1);
            self.list.push(value.clone());
        } else if let Some(old) = self.list.get_mut(place) {
            self.bytes = self.bytes + value.bytes() - old.bytes();
            old.clone_from(value);
        }
    }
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

    /// Reduces the smallest distinct value of the first group, and returns the work in bytes.
    pub(super) fn release_value(&mut self, reducers: &[Reducer]) -> Option<usize> {
        let mut states = reducers.iter().zip(self.groups.values_mut().next()?);
        let (reducer, state) = states.find(|(_, state)| !state.distinct.is_empty())?;
        let (value, times) = state.distinct.pop_first()?;
        let work = size_of::<Value>() + value.bytes() + reducers.len();
        match reducer {
            Reducer::ToList(_) => {
                state.list.reserve_exact(1 + state.distinct.len());
                state.list.push(value);
            }
            Reducer::Quantile { fraction, .. } => {
                let Numbers { sum: passed, count, .. } = &mut state.numbers;
                *passed += times as f64;
                if state.list.is_empty() && *passed / *count >= *fraction {
                    state.list.push(value);
                }
            }
            _ => state.numbers.count += 1.0,
        }
        Some(work)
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
