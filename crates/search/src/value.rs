//! The values of a row, their order and their text.

use std::borrow::Cow;
use std::cmp::Ordering;

use crate::text;

/// Computed numbers are printed with this many significant digits, as in Redis.
const DIGITS: i32 = 12;

/// Values of different types are ordered like these variants.
#[derive(Clone, Debug, Default)]
pub(crate) enum Value {
    Number(f64),
    Text(Vec<u8>),
    /// Lists contain lists only within the state of a reducer.
    List(Vec<Value>),
    #[default]
    Null,
    /// The document lacks the field. It equals `Null`, but replies leave it out.
    Missing,
}

impl Value {
    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Value::Null | Value::Missing)
    }

    /// Turns a missing value into a null, which replies include.
    pub(crate) fn or_null(self) -> Value {
        if self.is_null() { Value::Null } else { self }
    }

    /// Copies another value, into the same buffer if possible.
    pub(crate) fn assign(&mut self, other: &Value) {
        match (self, other) {
            (Value::Text(own), Value::Text(text)) => own.clone_from(text),
            (own, _) => *own = other.clone(),
        }
    }

    pub(crate) fn is_true(&self) -> bool {
        match self {
            Value::Number(number) => *number != 0.0,
            Value::Text(text) => !text.is_empty(),
            Value::List(values) => !values.is_empty(),
            Value::Null | Value::Missing => false,
        }
    }

    pub(crate) fn number(&self) -> Option<f64> {
        match self {
            Value::Number(number) => Some(*number),
            Value::Text(text) => text::number(text),
            _ => None,
        }
    }

    pub(crate) fn text(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Value::Number(number) => Some(rounded(*number).into_bytes().into()),
            Value::Text(text) => Some(text.into()),
            _ => None,
        }
    }

    /// The elements of a list, or else the value itself.
    pub(crate) fn elements(&self) -> &[Value] {
        if let Value::List(values) = self { values } else { std::slice::from_ref(self) }
    }

    /// The size of its allocations.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Value::Text(text) => text.len(),
            Value::List(values) => Value::bytes_of(values),
            _ => 0,
        }
    }

    /// The size of values and of their allocations.
    pub(crate) fn bytes_of(values: &[Value]) -> usize {
        size_of_val(values) + values.iter().map(Value::bytes).sum::<usize>()
    }

    /// The order of SORTBY, in which NaN and then nulls come last in both directions.
    pub(crate) fn order(&self, other: &Value, descending: bool) -> Ordering {
        let class = |it: &Value| (it.is_null(), matches!(it, Value::Number(it) if it.is_nan()));
        let within = || if descending { other.cmp(self) } else { self.cmp(other) };
        class(self).cmp(&class(other)).then_with(within)
    }

    fn rank(&self) -> u8 {
        match self {
            Value::Number(_) => 0,
            Value::Text(_) => 1,
            Value::List(_) => 2,
            Value::Null | Value::Missing => 3,
        }
    }
}

impl From<bool> for Value {
    fn from(is_true: bool) -> Value {
        Value::Number(is_true.into())
    }
}

impl Ord for Value {
    fn cmp(&self, other: &Value) -> Ordering {
        match (self, other) {
            (Value::Number(a), Value::Number(b)) => {
                a.partial_cmp(b).unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))
            }
            (Value::Text(a), Value::Text(b)) => a.cmp(b),
            (Value::List(a), Value::List(b)) => a.cmp(b),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Value) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Value) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}

/// Prints an integer in full, and another number like `%.12g` of C.
fn rounded(number: f64) -> String {
    if number.fract() == 0.0 && number.abs() < i64::MAX as f64 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.*e}", DIGITS as usize - 1);
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.to_ascii_lowercase();
    };
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if (-4..DIGITS).contains(&exponent) {
        return scientific.parse().unwrap_or(number).to_string();
    }
    format!("{}e{exponent:+03}", mantissa.trim_end_matches('0').trim_end_matches('.'))
}
