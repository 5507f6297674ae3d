//! Numbers: their text, their order and arithmetic.

use crate::Error;
use std::cmp::Ordering;

/// The value of a JSON number.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    /// An integer of 64 bits with a sign.
    Integer(i64),
    /// Any other number. It is finite.
    Float(f64),
}

/// A calculation with two numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arithmetic {
    /// The sum.
    Add,
    /// The product.
    Multiply,
    /// The first to the power of the second.
    Power,
}

impl Number {
    /// Reads the normalised text of a value, if that is a number.
    pub fn of(text: &[u8]) -> Option<Number> {
        text.first().filter(|first| matches!(first, b'-' | b'0'..=b'9'))?;
        let text = std::str::from_utf8(text).ok()?;
        let float = || text.parse().ok().filter(|it: &f64| it.is_finite()).map(Number::Float);
        text.parse().ok().map(Number::Integer).or_else(float)
    }

    /// Passes the normalised text to `read`.
    pub fn with_text<T>(self, read: impl FnOnce(&[u8]) -> T) -> T {
        match self {
            Number::Integer(it) => read(itoa::Buffer::new().format(it).as_bytes()),
            Number::Float(it) => read(ryu::Buffer::new().format_finite(it).as_bytes()),
        }
    }

    fn as_float(self) -> f64 {
        match self {
            Number::Integer(integer) => integer as f64,
            Number::Float(float) => float,
        }
    }

    pub(crate) fn is_zero(self) -> bool {
        self.as_float() == 0.0
    }

    pub(crate) fn compare(self, other: Number) -> Option<Ordering> {
        match (self, other) {
            (Number::Integer(a), Number::Integer(b)) => Some(a.cmp(&b)),
            _ => self.as_float().partial_cmp(&other.as_float()),
        }
    }

    /// The result is an integer if both numbers are, except for a negative exponent.
    pub(crate) fn calculate(self, how: Arithmetic, other: Number) -> Result<Number, Error> {
        if let (Number::Integer(a), Number::Integer(b)) = (self, other)
            && (how != Arithmetic::Power || b >= 0)
        {
            let result = match how {
                Arithmetic::Add => a.checked_add(b),
                Arithmetic::Multiply => a.checked_mul(b),
                Arithmetic::Power => u32::try_from(b).ok().and_then(|b| a.checked_pow(b)),
            };
            return result.map(Number::Integer).ok_or(Error::Overflow);
        }
        let (a, b) = (self.as_float(), other.as_float());
        let result = match how {
            Arithmetic::Add => a + b,
            Arithmetic::Multiply => a * b,
            Arithmetic::Power => a.powf(b),
        };
        if result.is_finite() { Ok(Number::Float(result)) } else { Err(Error::NotFinite) }
    }
}
