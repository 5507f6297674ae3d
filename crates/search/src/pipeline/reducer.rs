//! The reducers of GROUPBY, and their states, which nodes compute apart and then merge.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Resolve, TREE_SLACK, Work};
use crate::arguments::{Arguments, bad, keyword, magnitude, unsupported};
use crate::error::{Error, check_limit};
use crate::limits::{PARTIAL_VALUES_MAX, SAMPLE_MAX};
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

    /// Without `ties_by_key`, the earlier of two equal rows is the first.
    #[inline]
    pub(super) fn add(
        self,
        state: &mut State,
        row: &Row,
        ties_by_key: bool,
        work: &mut Work,
    ) -> Result<(), Error> {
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
                values(column)?.for_each(|value| state.tally(value, 1));
            }
            Reducer::Quantile { column, .. } => {
                for number in values(column)?.filter_map(Value::number) {
                    state.numbers.count += 1.0;
                    state.tally(&Value::Number(number), 1);
                }
            }
            Reducer::Sample { column, size } => {
                for (position, value) in (0..).zip(values(column)?) {
                    // The sample consists of the smallest hashes. Only documents have keys.
                    state.numbers.count += 1.0;
                    let seed =
                        if row.key.is_empty() { state.numbers.count as u64 } else { position };
                    let hash = Value::Number(xxh3_64_with_seed(&row.key, seed) as f64);
                    state.tally(&Value::List(vec![hash, value.clone()]), 1);
                    state.truncate(size);
                }
            }
            Reducer::FirstValue { column, by: Some(_) } if row.column(column).is_null() => {}
            Reducer::FirstValue { column, by } => {
                let rank = by.map_or(&Value::Null, |(by, _)| row.column(by));
                work.count(rank)?;
                if self.is_first(state, rank, ties_by_key.then_some(&row.key)) {
                    work.count(row.column(column))?;
                    let key = Value::Text(row.key.clone());
                    state.set_first(Some([rank.clone(), key, row.column(column).clone()]));
                }
            }
        }
        Ok(())
    }

    fn is_first(self, state: &State, rank: &Value, key: Option<&[u8]>) -> bool {
        let descending = matches!(self, Reducer::FirstValue { by: Some((_, true)), .. });
        state.first.as_deref().is_none_or(|[best, best_key, _]| {
            let by_key = || {
                key.map_or(std::cmp::Ordering::Equal, |key| {
                    Some(key).cmp(&best_key.text().as_deref())
                })
            };
            rank.order(best, descending).then_with(by_key).is_lt()
        })
    }

    /// Adds what [`State::take_part`] has returned on another node, or returns `None`.
    pub(super) fn merge(self, state: &mut State, part: &Value) -> Option<()> {
        let number = |at: usize| part.elements().get(at).map_or(Some(0.0), Value::number);
        let (count, sum, min, max) = (number(0)?, number(1)?, number(2)?, number(3)?);
        state.numbers.merge(&Numbers { count, sum, min, max, squares: number(4)? });
        let [_, _, _, _, _, first, distinct @ ..] = part.elements() else { return Some(()) };
        if let Some(first @ [rank, key, _]) = first.elements().as_array()
            && self.is_first(state, rank, key.text().as_deref())
        {
            state.set_first(Some(first.clone()));
        }
        for [value, times] in distinct.as_chunks().0 {
            state.tally(value, times.number()? as usize);
        }
        if let Reducer::Sample { size, .. } = self {
            state.truncate(size);
        }
        Some(())
    }

    /// Reduces the smallest of the distinct values, and returns its size.
    pub(super) fn release_value(self, state: &mut State) -> Option<usize> {
        let (value, times) = state.distinct.pop_first()?;
        let bytes = size_of::<Value>() + value.bytes();
        match self {
            Reducer::ToList(_) | Reducer::Sample { .. } => {
                state.list.reserve_exact(1 + state.distinct.len());
                match value {
                    Value::List(mut hashed) => state.list.extend(hashed.pop()),
                    value => state.list.push(value),
                }
            }
            Reducer::Quantile { fraction, .. } => {
                let Numbers { sum: passed, count, .. } = &mut state.numbers;
                *passed += times as f64;
                if state.list.is_empty() && *passed / *count >= fraction {
                    state.list.push(value);
                }
            }
            _ => state.numbers.count += 1.0,
        }
        Some(bytes)
    }

    /// The result, once [`Reducer::release_value`] has returned `None`.
    pub(super) fn finish(self, state: State) -> Value {
        match self {
            Reducer::Count | Reducer::CountDistinct(_) => Value::Number(state.numbers.count),
            Reducer::Statistic(_, statistic) => Value::Number(statistic(&state.numbers)),
            Reducer::ToList(_) | Reducer::Sample { .. } => Value::List(state.list),
            Reducer::Quantile { .. } => state.list.into_iter().next().unwrap_or(Value::Number(0.0)),
            Reducer::FirstValue { .. } => match state.first.map(|first| *first) {
                Some([.., value]) => value.or_null(),
                None => Value::Null,
            },
        }
    }
}

/// A summary of numbers. Without any, all of its statistics are 0, as in Redis.
#[derive(Clone, Debug, Default, PartialEq)]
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

    fn merge(&mut self, other: &Numbers) {
        if self.count == 0.0 {
            self.clone_from(other);
        } else if other.count > 0.0 {
            let (difference, count) = (other.mean() - self.mean(), self.count + other.count);
            self.squares += other.squares + difference.powi(2) * self.count * other.count / count;
            (self.min, self.max) = (self.min.min(other.min), self.max.max(other.max));
            (self.count, self.sum) = (count, self.sum + other.sum);
        }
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
pub(super) struct State {
    numbers: Numbers,
    /// How often each value has occurred. In a sample, each is paired with a hash.
    distinct: BTreeMap<Value, usize>,
    /// The values that were chosen from `distinct`.
    list: Vec<Value>,
    /// The rank, the key and the value of the first row.
    first: Option<Box<[Value; 3]>>,
    /// The size of the allocations of these values.
    pub bytes: usize,
}

fn tallied_bytes(value: &Value) -> usize {
    TREE_SLACK * size_of::<(Value, usize)>() + value.bytes()
}

impl State {
    fn tally(&mut self, value: &Value, times: usize) {
        if let Some(count) = self.distinct.get_mut(value) {
            *count = count.saturating_add(times);
        } else {
            self.bytes += tallied_bytes(value);
            self.distinct.insert(value.clone(), times);
        }
    }

    fn pop_value(&mut self) -> Option<(Value, usize)> {
        self.distinct.pop_last().inspect(|(value, _)| self.bytes -= tallied_bytes(value))
    }

    fn truncate(&mut self, len: usize) {
        (len..self.distinct.len()).for_each(|_| drop(self.pop_value()));
    }

    fn set_first(&mut self, first: Option<[Value; 3]>) -> Option<Box<[Value; 3]>> {
        self.bytes += first.as_ref().map_or(0, |it| Value::bytes_of(it));
        let old = std::mem::replace(&mut self.first, first.map(Box::new));
        old.inspect(|old| self.bytes -= Value::bytes_of(&**old))
    }

    pub(super) fn has_values(&self) -> bool {
        !self.distinct.is_empty()
    }

    /// Removes all but the distinct values that exceed a bound. The result is a count, or a list of
    /// the numbers, the first row, and each value with its count.
    pub(super) fn take_part(&mut self) -> Value {
        let (numbers, first) = (std::mem::take(&mut self.numbers), self.set_first(None));
        let Numbers { count, sum, min, max, squares } = numbers;
        let is_plain = first.is_none() && !self.has_values();
        if is_plain && numbers == (Numbers { count, ..Numbers::default() }) {
            return Value::Number(count);
        }
        let mut part = Vec::from([count, sum, min, max, squares].map(Value::Number));
        part.extend((!is_plain).then(|| first.map_or(Value::Null, |it| Value::List((*it).into()))));
        let values = std::iter::from_fn(|| self.pop_value()).take(PARTIAL_VALUES_MAX);
        part.extend(values.flat_map(|(value, times)| [value, Value::Number(times as f64)]));
        part.shrink_to_fit();
        Value::List(part)
    }
}
