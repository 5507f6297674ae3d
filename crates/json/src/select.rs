//! Evaluates paths. Each match is passed on as soon as it is found, so the search stores none.

use crate::document::clamp;
use crate::path::{Condition, Operand, Selector, Step};
use crate::patterns::Patterns;
use crate::{Document, Error, Node, Path, Type};
use std::borrow::Cow;
use std::cell::RefCell;
use std::cmp::Ordering;

type Visit<'v> = dyn FnMut(Node) -> Result<(), Error> + 'v;

impl Document<'_> {
    /// Visits the values that a path matches.
    pub(crate) fn search(self, path: &Path, visit: &mut Visit<'_>) -> Result<(), Error> {
        let mut search = Search::new(self);
        for steps in &path.roots {
            search.roots.push(search.only(self.root(), steps)?);
        }
        search.follow(self.root(), &path.steps, visit)
    }

    /// The value at the end of steps that are single names and indices.
    pub(crate) fn find(self, steps: &[Step]) -> Result<Option<Node>, Error> {
        Search::new(self).only(self.root(), steps)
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
        matches!(self.text(node), [b'[' | b'{', .., _])
    }
}

/// The evaluation of one path.
struct Search<'a> {
    document: Document<'a>,
    /// The values of [`Path::roots`], which are the same for every element that a filter tests.
    roots: Vec<Option<Node>>,
    patterns: RefCell<Patterns>,
}

impl<'a> Search<'a> {
    fn new(document: Document<'a>) -> Search<'a> {
        Search { document, roots: Vec::new(), patterns: RefCell::default() }
    }

    /// Each recursion enters an array, an object or a filter, whose depths are limited.
    fn follow(&self, node: Node, steps: &[Step], visit: &mut Visit<'_>) -> Result<(), Error> {
        let Some((step, rest)) = steps.split_first() else { return visit(node) };
        if !self.document.is_container(node) {
            // A filter tests a scalar itself, and nothing else selects one.
            for step in steps {
                match &step.selector {
                    Selector::Filter(condition) if self.holds(condition, node)? => {}
                    _ => return Ok(()),
                }
            }
            return visit(node);
        }
        let mut choose = |parent| self.choose(parent, &step.selector, rest, visit);
        choose(node)?;
        if step.descends { self.document.descend(node, choose) } else { Ok(()) }
    }

    /// Follows `rest` from each child of an array or object that the selector chooses.
    fn choose(
        &self,
        node: Node,
        selector: &Selector,
        rest: &[Step],
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let document = self.document;
        let mut add = |child: Option<Node>| {
            document.budget.spend(0);
            document.budget.check()?;
            child.map_or(Ok(()), |child| self.follow(child, rest, visit))
        };
        let children = || document.children(node);
        match (selector, document.type_of(node)) {
            (Selector::Names(names), Type::Object) => names.iter().try_for_each(|name| {
                add(children().find(|member| document.quoted_name(*member) == name))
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
            (Selector::Filter(condition), _) => {
                children().try_for_each(|child| add(self.holds(condition, child)?.then_some(child)))
            }
            _ => add(None),
        }
    }

    fn holds(&self, condition: &Condition, node: Node) -> Result<bool, Error> {
        self.document.budget.spend(0);
        self.document.budget.check()?;
        let has_result = |conditions: &[Condition], wanted: bool| {
            let mut results = conditions.iter().map(|it| self.holds(it, node));
            results.find(|result| *result != Ok(!wanted)).transpose().map(|it| it.is_some())
        };
        Ok(match condition {
            Condition::Any(conditions) => has_result(conditions, true)?,
            Condition::All(conditions) => !has_result(conditions, false)?,
            Condition::Exists(operand) => self.value(operand, node)?.is_some(),
            Condition::Matches(text, pattern) => {
                let both = string(self.value(text, node)?).zip(string(self.value(pattern, node)?));
                let Some((text, pattern)) = both else { return Ok(false) };
                self.patterns.borrow_mut().is_match(&pattern, &text, self.document.budget)?
            }
            Condition::Compare(left, orders, right) => {
                let both = self.value(left, node)?.zip(self.value(right, node)?);
                orders.contains(&both.and_then(|(left, right)| order(left, right)))
            }
        })
    }

    /// The value of an operand.
    fn value(&self, operand: &'a Operand, current: Node) -> Result<Option<Located<'a>>, Error> {
        let found = match operand {
            Operand::Current(steps) => self.only(current, steps)?,
            Operand::Root(index) => self.roots[*index],
            Operand::Literal(value) => {
                let literal = Document::within(value.text(), self.document.budget);
                return Ok(Some((literal, literal.root())));
            }
        };
        Ok(found.map(|node| (self.document, node)))
    }

    /// The value that steps match, if there is exactly one.
    fn only(&self, from: Node, steps: &[Step]) -> Result<Option<Node>, Error> {
        let (mut found, mut count) = (None, 0_usize);
        self.follow(from, steps, &mut |node| {
            (found, count) = (Some(node), count + 1);
            Ok(())
        })?;
        Ok(found.filter(|_| count == 1))
    }
}

/// A value with the text that contains it.
type Located<'a> = (Document<'a>, Node);

/// Values of different types have no order, and arrays and objects can only be equal.
fn order((left, a): Located<'_>, (right, b): Located<'_>) -> Option<Ordering> {
    match (left.type_of(a), right.type_of(b)) {
        (Type::Integer | Type::Number, _) => left.number(a)?.compare(right.number(b)?),
        (Type::String, Type::String) => Some(left.compare_strings(a, right, b)),
        (Type::Boolean, Type::Boolean) => Some(left.text(a).cmp(right.text(b))),
        _ => left.equals(a, right, b).then_some(Ordering::Equal),
    }
}

fn string(found: Option<Located<'_>>) -> Option<Cow<'_, [u8]>> {
    let (within, node) = found?;
    (within.type_of(node) == Type::String).then(|| within.string(node))
}
