//! Finds the values that a path matches.

use crate::document::clamp;
use crate::limits::MATCHES_MAX;
use crate::path::{Condition, Operand, Selector, Step};
use crate::{Document, Error, Node, Path, Type};
use std::cmp::Ordering;

impl<'a> Document<'a> {
    /// The values that a path matches. They may repeat and contain each other. The budget covers
    /// reading each of them once more.
    ///
    /// # Errors
    /// When there are too many, or the budget is exhausted.
    pub fn select(self, path: &Path) -> Result<Vec<Node>, Error> {
        let found = self.follow(self.root(), &path.steps)?;
        found.iter().for_each(|node| self.budget.spend(node.end - node.start));
        self.budget.check().map(|()| found)
    }

    pub(crate) fn follow(self, from: Node, steps: &[Step]) -> Result<Vec<Node>, Error> {
        let mut nodes = vec![from];
        for step in steps {
            self.budget.spend(0);
            for node in std::mem::take(&mut nodes) {
                self.step(node, step, &mut nodes)?;
            }
        }
        Ok(nodes)
    }

    /// Descends without recursion, since the depths of nested filters would multiply.
    fn step(self, node: Node, step: &Step, found: &mut Vec<Node>) -> Result<(), Error> {
        self.choose(node, &step.selector, found)?;
        match step.descends {
            true => self.descend(node, |inner| self.choose(inner, &step.selector, found)),
            false => Ok(()),
        }
    }

    /// Visits the arrays and objects within a value, in the order of the text.
    ///
    /// # Errors
    /// When `visit` fails, or the budget is exhausted.
    pub fn descend(
        self,
        node: Node,
        mut visit: impl FnMut(Node) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut levels = vec![self.children(node)];
        while let Some(level) = levels.last_mut() {
            match level.find(|child| self.is_container(*child)) {
                Some(inner) => {
                    visit(inner)?;
                    levels.push(self.children(inner));
                }
                None => levels.truncate(levels.len() - 1),
            }
            self.budget.check()?;
        }
        Ok(())
    }

    fn is_container(self, node: Node) -> bool {
        matches!(self.type_of(node), Type::Array | Type::Object)
    }

    fn choose(self, node: Node, selector: &Selector, found: &mut Vec<Node>) -> Result<(), Error> {
        let mut add = |node: Option<Node>| {
            found.extend(node);
            self.budget.spend(0);
            if found.len() > MATCHES_MAX { Err(Error::TooComplex) } else { self.budget.check() }
        };
        let children = || self.children(node);
        match (selector, self.type_of(node)) {
            (Selector::Names(names), Type::Object) => names.iter().try_for_each(|name| {
                add(children().find(|member| self.quoted_name(*member) == name))
            }),
            (Selector::Indices(indices), Type::Array) => indices.iter().try_for_each(|&index| {
                let index = if index < 0 { index + children().count() as i64 } else { index };
                add(usize::try_from(index).ok().and_then(|index| children().nth(index)))
            }),
            (&Selector::Slice { start, end, step }, Type::Array) => {
                let len = if start.min(end) < 0 { children().count() } else { usize::MAX };
                let range = children().take(clamp(end, len)).skip(clamp(start, len));
                range.step_by(step).try_for_each(|element| add(Some(element)))?;
                add(None)
            }
            (Selector::All, _) => children().try_for_each(|child| add(Some(child))),
            (Selector::Filter(condition), Type::Array | Type::Object) => {
                children().try_for_each(|child| add(self.holds(condition, child)?.then_some(child)))
            }
            (Selector::Filter(condition), _) => add(self.holds(condition, node)?.then_some(node)),
            _ => add(None),
        }
    }

    fn holds(self, condition: &Condition, node: Node) -> Result<bool, Error> {
        self.budget.spend(0);
        self.budget.check()?;
        let has_result = |conditions: &[Condition], wanted: bool| {
            let mut results = conditions.iter().map(|it| self.holds(it, node));
            results.find(|result| *result != Ok(!wanted)).transpose().map(|it| it.is_some())
        };
        Ok(match condition {
            Condition::Any(conditions) => has_result(conditions, true)?,
            Condition::All(conditions) => !has_result(conditions, false)?,
            Condition::Exists(operand) => self.value(operand, node)?.is_some(),
            Condition::Compare(left, orders, right) => {
                let both = self.value(left, node)?.zip(self.value(right, node)?);
                orders.contains(&both.and_then(|(left, right)| order(left, right)))
            }
        })
    }

    /// The value of an operand. A path has one only if it matches exactly one.
    fn value(self, operand: &'a Operand, current: Node) -> Result<Option<Located<'a>>, Error> {
        let found = match operand {
            Operand::Current(steps) => self.follow(current, steps)?,
            Operand::Root(steps) => self.follow(self.root(), steps)?,
            Operand::Literal(value) => {
                let literal = Document { text: value.text(), ..self };
                return Ok(Some((literal, literal.root())));
            }
        };
        Ok(if let [node] = found[..] { Some((self, node)) } else { None })
    }
}

/// A value with the text that contains it.
type Located<'a> = (Document<'a>, Node);

/// Values of different types have no order, and arrays and objects can only be equal.
fn order((left, a): Located<'_>, (right, b): Located<'_>) -> Option<Ordering> {
    match (left.type_of(a), right.type_of(b)) {
        (Type::Integer | Type::Number, _) => left.number(a)?.compare(right.number(b)?),
        (Type::String, Type::String) => {
            left.budget.spend(left.text(a).len() + right.text(b).len());
            Some(left.string(a).cmp(&right.string(b)))
        }
        (Type::Boolean, Type::Boolean) => Some(left.text(a).cmp(right.text(b))),
        _ => left.equals(a, right, b).then_some(Ordering::Equal),
    }
}
