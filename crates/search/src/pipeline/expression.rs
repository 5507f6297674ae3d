//! The expressions of APPLY and FILTER. A calculation with a missing value has the result null.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::functions::{Function, number};
use super::{Resolve, Work};
use crate::arguments::keyword;
use crate::error::{Error, check_limit, excerpt};
use crate::limits::{DEPTH_MAX, EXPRESSION_BYTES_MAX, OPERANDS_MAX};
use crate::partial::Row;
use crate::query::Parameters;
use crate::scanner::{Scanner, unescape};
use crate::text;
use crate::value::Value;

#[derive(Debug)]
pub(crate) enum Expression {
    Constant(Value),
    Column(usize),
    Not(Box<Expression>),
    Binary(Operator, Box<[Expression; 2]>),
    Call(Function, Vec<Expression>),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Operator {
    Or,
    And,
    /// Its argument is `None` for values that have no order, such as a number and null.
    Comparison(fn(Option<Ordering>) -> bool),
    Arithmetic(fn(f64, f64) -> f64),
}

/// The binary operators with their precedence. All associate to the left.
const OPERATORS: [(&str, u8, Operator); 14] = [
    ("||", 1, Operator::Or),
    ("&&", 2, Operator::And),
    ("==", 3, Operator::Comparison(|order| order.is_some_and(Ordering::is_eq))),
    ("!=", 3, Operator::Comparison(|order| order.is_none_or(Ordering::is_ne))),
    ("<=", 3, Operator::Comparison(|order| order.is_some_and(Ordering::is_le))),
    (">=", 3, Operator::Comparison(|order| order.is_some_and(Ordering::is_ge))),
    ("<", 3, Operator::Comparison(|order| order.is_some_and(Ordering::is_lt))),
    (">", 3, Operator::Comparison(|order| order.is_some_and(Ordering::is_gt))),
    ("+", 4, Operator::Arithmetic(|a, b| a + b)),
    ("-", 4, Operator::Arithmetic(|a, b| a - b)),
    ("*", 5, Operator::Arithmetic(|a, b| a * b)),
    ("/", 5, Operator::Arithmetic(|a, b| if b == 0.0 { f64::NAN } else { a / b })),
    ("%", 5, Operator::Arithmetic(|a, b| a.trunc() % b.trunc())),
    ("^", 6, Operator::Arithmetic(f64::powf)),
];

impl Expression {
    pub(crate) fn parse(
        text: &[u8],
        parameters: &Parameters<'_>,
        resolve: &mut Resolve<'_>,
    ) -> Result<Expression, Error> {
        let scanner = Scanner::new(text);
        let mut parser = Parser { scanner, parameters, resolve, operands: 0, bytes: 0 };
        parser.count_bytes(text.len())?;
        let expression = parser.binary(0, 0)?;
        parser.scanner.expect_end().map(|()| expression)
    }

    /// Whether a column is not null.
    pub(crate) fn exists(column: usize) -> Expression {
        Expression::Call(Function::Exists, vec![Expression::Column(column)])
    }

    pub(super) fn bytes(&self) -> usize {
        let parts = match self {
            Expression::Constant(value) => value.bytes(),
            Expression::Column(_) => 0,
            Expression::Not(operand) => operand.bytes(),
            Expression::Binary(_, operands) => operands.iter().map(Expression::bytes).sum(),
            Expression::Call(_, args) => args.iter().map(Expression::bytes).sum(),
        };
        size_of::<Expression>() + parts
    }

    pub(super) fn evaluate<'a>(
        &'a self,
        row: &'a Row,
        work: &mut Work,
    ) -> Result<Cow<'a, Value>, Error> {
        let value = match self {
            Expression::Constant(value) => Cow::Borrowed(value),
            Expression::Column(column) => Cow::Borrowed(row.column(*column)),
            Expression::Not(operand) => {
                Cow::Owned((!operand.evaluate(row, work)?.is_true()).into())
            }
            Expression::Binary(operator, operands) => {
                let left = operands[0].evaluate(row, work)?;
                Cow::Owned(operator.apply(&left, || operands[1].evaluate(row, work))?)
            }
            Expression::Call(function, args) => {
                let args = args.iter().map(|arg| arg.evaluate(row, work));
                Cow::Owned(function.call(&args.collect::<Result<Vec<_>, _>>()?)?)
            }
        };
        work.count(&value).map(|()| value)
    }
}

impl Operator {
    fn apply<'a>(
        self,
        left: &Value,
        right: impl FnOnce() -> Result<Cow<'a, Value>, Error>,
    ) -> Result<Value, Error> {
        Ok(match self {
            Operator::Or => (left.is_true() || right()?.is_true()).into(),
            Operator::And => (left.is_true() && right()?.is_true()).into(),
            Operator::Comparison(holds) => holds(compare(left, &*right()?)).into(),
            Operator::Arithmetic(calculate) => match right()? {
                right if left.is_null() || right.is_null() => Value::Null,
                right => Value::Number(calculate(number(left)?, number(&right)?)),
            },
        })
    }
}

/// A string that is compared with a number is converted to one.
fn compare(left: &Value, right: &Value) -> Option<Ordering> {
    match (left, right) {
        (Value::Number(_), _) | (_, Value::Number(_)) => {
            left.number()?.partial_cmp(&right.number()?)
        }
        _ => (left.is_null() == right.is_null()).then(|| left.cmp(right)),
    }
}

struct Parser<'a, 'b> {
    scanner: Scanner<'a>,
    parameters: &'a Parameters<'a>,
    resolve: &'a mut Resolve<'b>,
    operands: usize,
    bytes: usize,
}

impl Parser<'_, '_> {
    fn count_bytes(&mut self, more: usize) -> Result<(), Error> {
        self.bytes += more;
        check_limit("the size of the expression in bytes", self.bytes, EXPRESSION_BYTES_MAX)
    }

    /// Reads operands and the operators between them whose precedence exceeds `above`.
    fn binary(&mut self, above: u8, depth: usize) -> Result<Expression, Error> {
        let mut left = self.operand(depth)?;
        while let Some((_, precedence, operator)) = OPERATORS
            .into_iter()
            .find(|&(token, precedence, _)| precedence > above && self.scanner.accept(token))
        {
            left = Expression::Binary(operator, Box::new([left, self.binary(precedence, depth)?]));
        }
        Ok(left)
    }

    fn operand(&mut self, depth: usize) -> Result<Expression, Error> {
        self.operands += 1;
        check_limit("the number of operands", self.operands, OPERANDS_MAX)?;
        check_limit("the nesting of the expression", depth, DEPTH_MAX)?;
        self.scanner.accept("+");
        if let Some(value) = self.constant()? {
            Ok(Expression::Constant(value))
        } else if self.scanner.accept("@") {
            (self.resolve)(&unescape(self.scanner.word()?)).map(Expression::Column)
        } else if self.scanner.accept("!") {
            Ok(Expression::Not(Box::new(self.operand(depth + 1)?)))
        } else if self.scanner.accept("-") {
            Ok(Expression::Call(Function::Numeric(|x| -x), vec![self.operand(depth + 1)?]))
        } else if self.scanner.accept("(") {
            let inner = self.binary(0, depth + 1)?;
            self.scanner.expect(")").map(|()| inner)
        } else {
            let name = self.scanner.word()?;
            match &*keyword(name) {
                "NULL" => Ok(Expression::Constant(Value::Null)),
                "INF" => Ok(Expression::Constant(Value::Number(f64::INFINITY))),
                _ => self.call(name, depth + 1),
            }
        }
    }

    fn constant(&mut self) -> Result<Option<Value>, Error> {
        for quote in ["\"", "'"] {
            if let Some(text) = self.scanner.quoted(quote)? {
                return Ok(Some(Value::Text(unescape(text))));
            }
        }
        if !self.scanner.accept("$") {
            return Ok(self.scanner.number().and_then(text::number).map(Value::Number));
        }
        let name = self.scanner.word()?;
        let Some(&value) = self.parameters.get(name) else {
            return Err(Error::invalid(format!("No such parameter `{}`", excerpt(name))));
        };
        self.count_bytes(value.len())?;
        Ok(Some(Value::Text(value.to_vec())))
    }

    fn call(&mut self, name: &[u8], depth: usize) -> Result<Expression, Error> {
        self.scanner.expect("(")?;
        let mut args = Vec::new();
        while !self.scanner.accept(")") {
            if !args.is_empty() {
                self.scanner.expect(",")?;
            }
            args.push(self.binary(0, depth)?);
        }
        Ok(Expression::Call(Function::find(name, args.len())?, args))
    }
}
