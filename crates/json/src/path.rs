//! Parses paths: JSONPath, which begins with `$`, and the legacy form without it.

use crate::limits::{FILTER_DEPTH_MAX, PATH_BYTES_MAX};
use crate::{Error, Value, put_string};
use std::cmp::Ordering;

/// A parsed path.
#[derive(Clone, Debug)]
pub struct Path {
    pub(crate) steps: Vec<Step>,
    /// The paths from `$` in its filters. Each refers only to earlier ones.
    pub(crate) roots: Vec<Vec<Step>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Step {
    /// Whether it follows `..`, and so also applies to all descendants.
    pub(crate) descends: bool,
    pub(crate) selector: Selector,
}

#[derive(Clone, Debug)]
pub(crate) enum Selector {
    /// Members by their normalised names, with quotes.
    Names(Vec<Vec<u8>>),
    Indices(Vec<i64>),
    Slice {
        start: i64,
        end: i64,
        step: usize,
    },
    All,
    Filter(Condition),
}

#[derive(Clone, Debug)]
pub(crate) enum Condition {
    Any(Vec<Condition>),
    All(Vec<Condition>),
    Exists(Operand),
    /// Both are strings, and the second is a regular expression that occurs in the first.
    Matches(Operand, Operand),
    /// Holds if the order of the operands is among these; `None` if they have none.
    Compare(Operand, &'static [Option<Ordering>], Operand),
}

#[derive(Clone, Debug)]
pub(crate) enum Operand {
    /// A path from `@`.
    Current(Vec<Step>),
    /// A path from `$`, by its index in [`Path::roots`].
    Root(usize),
    Literal(Value),
}

const LESS: Option<Ordering> = Some(Ordering::Less);
const EQUAL: Option<Ordering> = Some(Ordering::Equal);
const GREATER: Option<Ordering> = Some(Ordering::Greater);
const COMPARISONS: [(&str, &[Option<Ordering>]); 6] = [
    ("==", &[EQUAL]),
    ("!=", &[LESS, GREATER, None]),
    ("<=", &[LESS, EQUAL]),
    (">=", &[GREATER, EQUAL]),
    ("<", &[LESS]),
    (">", &[GREATER]),
];

impl Path {
    /// Parses a path of either form.
    ///
    /// # Errors
    /// When it is invalid or too long, or uses a feature that is not supported.
    pub fn parse(text: &[u8]) -> Result<Path, Error> {
        if text.len() > PATH_BYTES_MAX {
            return Err(Error::TooComplex);
        }
        let text = std::str::from_utf8(text).map_err(|error| Error::Path(error.valid_up_to()))?;
        let mut parser = Parser { text, at: 0, depth: 0, roots: Vec::new() };
        let mut steps = Vec::new();
        if text == "." || !Path::is_legacy(text.as_bytes()) {
            parser.at = 1;
        } else if !text.starts_with('.') {
            steps.push(Step { descends: false, selector: parser.after_dot()? });
        }
        parser.steps(&mut steps)?;
        parser.skip_spaces();
        if parser.at == text.len() {
            Ok(Path { steps, roots: parser.roots })
        } else {
            Err(parser.mistake())
        }
    }

    /// Whether a path has the legacy form, for which commands return one result instead of a list.
    pub fn is_legacy(text: &[u8]) -> bool {
        !matches!(text, [b'$'] | [b'$', b'.' | b'[', ..])
    }

    /// Whether it names the whole document.
    pub fn is_root(&self) -> bool {
        self.steps.is_empty()
    }

    /// Whether it consists of single names and indices, and so matches at most one value.
    pub fn is_static(&self) -> bool {
        self.steps.iter().all(|step| match &step.selector {
            Selector::Names(names) => !step.descends && names.len() == 1,
            Selector::Indices(indices) => !step.descends && indices.len() == 1,
            Selector::Slice { .. } | Selector::All | Selector::Filter(_) => false,
        })
    }
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    /// Levels of filters and parentheses.
    depth: usize,
    roots: Vec<Vec<Step>>,
}

impl<'a> Parser<'a> {
    fn mistake(&self) -> Error {
        Error::Path(self.at)
    }

    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn take(&mut self, token: &str) -> bool {
        let is_next = self.rest().starts_with(token);
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    fn take_while(&mut self, is_wanted: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let len = rest.find(|it| !is_wanted(it)).unwrap_or(rest.len());
        self.at += len;
        &rest[..len]
    }

    fn skip_spaces(&mut self) {
        self.take_while(|it| it == ' ');
    }

    /// Takes a token that may have spaces around it.
    fn symbol(&mut self, token: &str) -> bool {
        self.skip_spaces();
        let is_next = self.take(token);
        self.skip_spaces();
        is_next
    }

    fn close(&mut self, bracket: &str) -> Result<(), Error> {
        self.skip_spaces();
        if self.take(bracket) { Ok(()) } else { Err(self.mistake()) }
    }

    /// Parses one or more items with a separator between them.
    fn list<T>(
        &mut self,
        separator: &str,
        item: impl Fn(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut items = vec![item(self)?];
        while self.symbol(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn steps(&mut self, steps: &mut Vec<Step>) -> Result<(), Error> {
        loop {
            let descends = self.take("..");
            if !(descends || self.take(".") || self.rest().starts_with('[')) {
                return Ok(());
            }
            steps.push(Step { descends, selector: self.after_dot()? });
        }
    }

    fn after_dot(&mut self) -> Result<Selector, Error> {
        if self.take("*") {
            return Ok(Selector::All);
        } else if self.take("[") {
            let selector = self.in_brackets()?;
            return self.close("]").map(|()| selector);
        }
        let is_plain =
            |it: char| !it.is_ascii() || it.is_alphanumeric() || "_-$:/#%^+~`".contains(it);
        match self.take_while(is_plain) {
            "" => Err(self.mistake()),
            _ if self.rest().starts_with('(') => Err(Error::Unsupported("calling a function")),
            name => {
                let mut quoted = Vec::with_capacity(name.len() + 2);
                put_string(&mut quoted, name);
                Ok(Selector::Names(vec![quoted]))
            }
        }
    }

    fn in_brackets(&mut self) -> Result<Selector, Error> {
        if self.symbol("*") {
            return Ok(Selector::All);
        } else if self.symbol("?") {
            return self.condition().map(Selector::Filter);
        } else if self.rest().starts_with(['"', '\'']) {
            let name = |parser: &mut Self| Ok(parser.string()?.text().to_vec());
            return self.list(",", name).map(Selector::Names);
        }
        let begin = self.at;
        let start = self.integer()?;
        if !self.symbol(":") {
            self.at = begin;
            let index = |parser: &mut Self| parser.integer()?.ok_or_else(|| parser.mistake());
            return self.list(",", index).map(Selector::Indices);
        }
        let end = self.integer()?.unwrap_or(i64::MAX);
        let step = if self.symbol(":") { self.integer()? } else { None };
        let step = usize::try_from(step.unwrap_or(1)).ok().filter(|step| *step > 0);
        Ok(Selector::Slice { start: start.unwrap_or(0), end, step: step.ok_or(self.mistake())? })
    }

    fn integer(&mut self) -> Result<Option<i64>, Error> {
        let mistake = self.mistake();
        match self.take_while(|it| it == '-' || it.is_ascii_digit()) {
            "" => Ok(None),
            digits => digits.parse().map(Some).map_err(|_| mistake),
        }
    }

    /// Parses a string in single or double quotes, with the escapes of JSON and `\'`.
    fn string(&mut self) -> Result<Value, Error> {
        let (mistake, mut letters) = (self.mistake(), self.rest().chars());
        let quote = letters.next().filter(|it| matches!(it, '"' | '\'')).ok_or(self.mistake())?;
        let mut json = String::from('"');
        loop {
            match letters.next().ok_or(self.mistake())? {
                letter if letter == quote => break,
                '\\' => match letters.next().ok_or(self.mistake())? {
                    '\'' => json.push('\''),
                    escaped => json.extend(['\\', escaped]),
                },
                letter @ ('"' | ..' ') => json += &format!("\\u{:04x}", u32::from(letter)),
                letter => json.push(letter),
            }
        }
        json.push('"');
        self.at = self.text.len() - letters.as_str().len();
        Value::parse(json.as_bytes(), usize::MAX).map_err(|_| mistake)
    }

    fn condition(&mut self) -> Result<Condition, Error> {
        self.depth += 1;
        if self.depth > FILTER_DEPTH_MAX {
            return Err(Error::TooComplex);
        }
        let any = self.list("||", |parser| parser.list("&&", Self::test).map(Condition::All))?;
        self.depth -= 1;
        Ok(Condition::Any(any))
    }

    fn test(&mut self) -> Result<Condition, Error> {
        if self.symbol("(") {
            let inner = self.condition()?;
            return self.close(")").map(|()| inner);
        }
        let left = self.operand()?;
        if self.symbol("=~") {
            return Ok(Condition::Matches(left, self.operand()?));
        }
        match COMPARISONS.into_iter().find(|(token, _)| self.symbol(token)) {
            Some((_, orders)) => Ok(Condition::Compare(left, orders, self.operand()?)),
            None => Ok(Condition::Exists(left)),
        }
    }

    fn operand(&mut self) -> Result<Operand, Error> {
        let (mistake, mut steps) = (self.mistake(), Vec::new());
        if self.take("@") {
            return self.steps(&mut steps).map(|()| Operand::Current(steps));
        } else if self.take("$") {
            self.steps(&mut steps)?;
            self.roots.push(steps);
            return Ok(Operand::Root(self.roots.len() - 1));
        } else if self.rest().starts_with(['"', '\'']) {
            return self.string().map(Operand::Literal);
        }
        let word = self.take_while(|it| it.is_ascii_alphanumeric() || "+-._".contains(it));
        if !word.is_empty() && self.rest().starts_with('(') {
            return Err(Error::Unsupported("calling a function"));
        }
        Value::parse(word.as_bytes(), usize::MAX).map(Operand::Literal).map_err(|_| mistake)
    }
}
