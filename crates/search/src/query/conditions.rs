//! Parses conditions on tags, numbers, points and missing fields.

use super::parse::{Context, Parser};
use super::{Query, TagPattern};
use crate::arguments::{bad, keyword};
use crate::error::{Error, check_limit, excerpt};
use crate::limits::LISTED_MAX;
use crate::scanner::unescape;
use crate::schema::FieldKind;
use crate::text;

/// One end of a numeric range.
#[derive(Clone, Copy)]
pub(crate) struct Bound {
    value: f64,
    is_exclusive: bool,
}

impl Bound {
    /// Reads a number, which a leading `(` excludes from the range.
    pub(crate) fn parse(word: &[u8]) -> Result<Bound, Error> {
        let excluded = word.strip_prefix(b"(");
        match text::number(excluded.unwrap_or(word)) {
            Some(value) => Ok(Bound { value, is_exclusive: excluded.is_some() }),
            None => {
                Err(Error::invalid(format!("Syntax error: `{}` is not a number", excerpt(word))))
            }
        }
    }
}

pub(crate) fn range(
    context: &Context<'_>,
    name: &[u8],
    low: Bound,
    high: Bound,
) -> Result<Query, Error> {
    let min = if low.is_exclusive { low.value.next_up() } else { low.value };
    let max = if high.is_exclusive { high.value.next_down() } else { high.value };
    let is_empty =
        min > max || (low.value == high.value && (low.is_exclusive || high.is_exclusive));
    let field = context.field(name, "NUMERIC")?.filter(|_| !is_empty);
    Ok(field.map_or(Query::Nothing, |field| Query::Numeric { field, min, max }))
}

/// The condition for a longitude, a latitude and a radius.
pub(crate) fn circle(
    context: &Context<'_>,
    name: &[u8],
    numbers: [Bound; 3],
    unit: &[u8],
) -> Result<Query, Error> {
    let [longitude, latitude, radius] = numbers.map(|number| number.value);
    let metres = match &*keyword(unit) {
        "M" => radius,
        "KM" => radius * 1000.0,
        "MI" => radius * 1609.34,
        "FT" => radius * 0.3048,
        _ => return Err(bad("a geo filter", "the unit must be m, km, mi or ft")),
    };
    if !text::is_point(longitude, latitude) || radius < 0.0 {
        return Err(bad("a geo filter", "the coordinates or the radius are out of range"));
    }
    let field = context.field(name, "GEO")?;
    Ok(field.map_or(Query::Nothing, |field| Query::Geo { field, longitude, latitude, metres }))
}

impl Parser<'_> {
    /// Reads what follows `@name`, unless it is a search for words.
    pub(super) fn condition(&mut self, name: &[u8]) -> Result<Option<Query>, Error> {
        if self.scanner.accept_pair(":", "{") {
            let query = self.tags(name)?;
            return self.scanner.expect("}").map(|()| Some(query));
        }
        if self.scanner.accept_pair(":", "[") {
            let query = self.brackets(name)?;
            return self.scanner.expect("]").map(|()| Some(query));
        }
        let mut operators = ["==", "!=", "<=", ">=", "<", ">"].into_iter();
        let Some(operator) = operators.find(|operator| self.scanner.accept(operator)) else {
            return Ok(None);
        };
        let bound = Bound { is_exclusive: matches!(operator, "<" | ">"), ..self.bound()? };
        let including = |value| Bound { value, is_exclusive: false };
        let query = match operator {
            "<" | "<=" => range(self.context, name, including(f64::NEG_INFINITY), bound)?,
            ">" | ">=" => range(self.context, name, bound, including(f64::INFINITY))?,
            "==" => range(self.context, name, bound, bound)?,
            _ => Query::Not(Box::new(range(self.context, name, bound, bound)?)),
        };
        Ok(Some(query))
    }

    fn brackets(&mut self, name: &[u8]) -> Result<Query, Error> {
        let start = self.scanner;
        self.scanner.peek();
        match &*keyword(self.scanner.take_while(text::is_word_byte)) {
            "VECTOR_RANGE" => return self.vector_range(name),
            "WITHIN" | "CONTAINS" | "INTERSECTS" | "DISJOINT" => {
                return Err(Error::unsupported("GEOSHAPE"));
            }
            _ => self.scanner = start,
        }
        let first = self.bound()?;
        let second = if self.scanner.peek() == Some(b']') { first } else { self.bound()? };
        if self.scanner.peek() == Some(b']') {
            return range(self.context, name, first, second);
        }
        circle(self.context, name, [first, second, self.bound()?], self.value()?)
    }

    fn bound(&mut self) -> Result<Bound, Error> {
        let is_exclusive = self.scanner.accept("(");
        let sign = if !self.scanner.accept("+") && self.scanner.accept("-") { -1.0 } else { 1.0 };
        let bound = Bound::parse(match self.parameter()? {
            Some(value) => value,
            None => self.scanner.take_while(|b| b.is_ascii_alphanumeric() || b".+-".contains(&b)),
        })?;
        self.scanner.accept(",");
        Ok(Bound { value: sign * bound.value, is_exclusive: is_exclusive || bound.is_exclusive })
    }

    fn tags(&mut self, name: &[u8]) -> Result<Query, Error> {
        let field = self.context.field(name, "TAG")?;
        let kind = field.map(|id| &self.context.definition.fields[id].kind);
        let folds = matches!(kind, Some(FieldKind::Tag { case_sensitive: false, .. }));
        let mut any_of = Vec::new();
        while any_of.is_empty() || self.scanner.accept("|") {
            self.tags += 1;
            check_limit("the number of tags", self.tags, LISTED_MAX)?;
            if let Some(pattern) = self.wildcard(folds)? {
                self.count_conditions(1)?;
                any_of.push(TagPattern::Like(pattern));
                continue;
            }
            let follows_star = self.scanner.accept("*");
            let mut tag = self.tag()?;
            if folds {
                text::fold(&mut tag);
            }
            if tag.is_empty() {
                self.require_index_empty(field.as_slice())?;
            }
            any_of.push(if let Some(affix) = self.affix(follows_star, &tag)? {
                self.count_conditions(1)?;
                TagPattern::Like(affix)
            } else {
                TagPattern::Exact(tag)
            });
        }
        Ok(field.map_or(Query::Nothing, |field| Query::Tag { field, any_of }))
    }

    /// Punctuation without a meaning here needs no backslash, and words are joined by one space.
    fn tag(&mut self) -> Result<Vec<u8>, Error> {
        if let Some(text) = self.parameter()? {
            return Ok(unescape(text));
        }
        for quote in ["\"", "'"] {
            if let Some(text) = self.scanner.quoted(quote)? {
                return Ok(unescape(text));
            }
        }
        let belongs = |byte: u8| !byte.is_ascii_whitespace() && !b"{}|*\"$".contains(&byte);
        let mut tag = unescape(self.scanner.take_escaped(belongs));
        if tag.is_empty() {
            return Err(self.scanner.error());
        }
        while self.scanner.peek().is_some_and(belongs) {
            tag.push(b' ');
            tag.extend(unescape(self.scanner.take_escaped(belongs)));
        }
        Ok(tag)
    }

    /// Reads what follows `ismissing(`.
    pub(super) fn missing(&mut self) -> Result<Query, Error> {
        self.scanner.expect("@")?;
        let name = unescape(self.scanner.word()?);
        self.scanner.expect(")")?;
        let definition = self.context.definition;
        match definition.find(&name).map(|id| (id, &definition.fields[id])) {
            Some((id, field)) if field.index_missing && !field.no_index => Ok(Query::Missing(id)),
            _ => Err(Error::invalid(format!(
                "ismissing needs `{}` to be defined with 'INDEXMISSING'",
                excerpt(&name)
            ))),
        }
    }
}
