//! Parses the operators and words of a query.
//!
//! In dialect 2, `-`, `~` and `@field:` apply to one operand, and `|` binds more weakly than a
//! sequence. In dialect 1, a run of plain words is one operand, and `|` binds more strongly than a
//! sequence. There, `~` applies to the rest of its group up to the next `~`, and `-` up to the next
//! `-` or `~`. Only dialect 2 has parameters.

use std::collections::BTreeMap;

use wildmatch::WildMatch;

use super::{Knn, Probe, Query, TagPattern, TermPattern, TextPattern};
use crate::arguments::{keyword, magnitude, unsupported};
use crate::error::{Error, check_limit, excerpt};
use crate::limits::{CONDITIONS_MAX, DEPTH_MAX, EDITS_MAX, PATTERN_CHARS_MAX, QUERY_BYTES_MAX};
use crate::scanner::{Scanner, unescape};
use crate::schema::{Definition, FieldId, FieldKind};
use crate::text::{self, Language, StopWords, is_word_byte};

/// The values of PARAMS by name.
pub(crate) type Parameters<'a> = BTreeMap<&'a [u8], &'a [u8]>;

/// The options of a request that affect the meaning of its query.
pub(crate) struct Context<'a> {
    pub definition: &'a Definition,
    pub parameters: Parameters<'a>,
    pub is_dialect_1: bool,
    pub verbatim: bool,
    pub language: Language,
    pub stop_words: &'a StopWords,
    pub in_fields: &'a [&'a [u8]],
}

pub(crate) struct ParsedQuery {
    pub query: Query,
    pub probes: Vec<Probe>,
    pub knn: Option<Knn>,
    /// An estimate of the memory that it takes.
    pub bytes: usize,
}

/// A part of a query, or `None` if it has only stop words and is left out.
type Parsed = Result<Option<Query>, Error>;

pub(super) struct Parser<'a> {
    pub context: &'a Context<'a>,
    pub scanner: Scanner<'a>,
    pub probes: Vec<Probe>,
    pub tags: usize,
    /// The fields in which words are currently searched.
    scope: Vec<FieldId>,
    /// The depth of the optional parts that are being read.
    optional: usize,
    /// Whether a stop word was left out that is not in such a part.
    lacks_condition: bool,
    depth: usize,
    conditions: usize,
    bytes: usize,
}

pub(crate) fn parse(text: &[u8], context: &Context<'_>) -> Result<ParsedQuery, Error> {
    let mut parser = Parser {
        context,
        scanner: Scanner::new(text),
        probes: Vec::new(),
        scope: (0..context.definition.fields.len()).filter(|&id| context.searches(id)).collect(),
        tags: 0,
        optional: 0,
        lacks_condition: false,
        depth: 0,
        conditions: 0,
        bytes: 0,
    };
    parser.count_bytes(text.len())?;
    let query = if parser.peek().is_some() { parser.group()? } else { Some(Query::Nothing) };
    let knn = parser.scanner.accept_pair("=>", "[").then(|| parser.knn()).transpose()?;
    parser.scanner.expect_end()?;
    let condition_bytes = 2 * size_of::<Query>() + size_of_val(&parser.scope[..]);
    // A word is kept with its stem, and lists that grow may be half empty.
    let bytes = 2 * (parser.bytes + parser.tags * size_of::<TagPattern>())
        + parser.conditions * condition_bytes
        + parser.probes.iter().map(|probe| size_of_val(&probe.vector[..])).sum::<usize>();
    // Optional stop words are no filter, but one for a stop word must not let everything pass.
    let is_unfiltered = knn.is_some() && !parser.lacks_condition;
    let query = query.unwrap_or(if is_unfiltered { Query::All } else { Query::Nothing });
    Ok(ParsedQuery { query, probes: parser.probes, knn, bytes })
}

impl<'a> Context<'a> {
    pub(crate) fn new(definition: &'a Definition) -> Context<'a> {
        Context {
            definition,
            parameters: Parameters::new(),
            is_dialect_1: true,
            verbatim: false,
            language: definition.language,
            stop_words: &definition.stop_words,
            in_fields: &[],
        }
    }

    fn searches(&self, id: FieldId) -> bool {
        let field = &self.definition.fields[id];
        matches!(field.kind, FieldKind::Text { .. })
            && !field.no_index
            && (self.in_fields.is_empty() || self.in_fields.contains(&&field.name[..]))
    }

    /// Finds the field of a condition, or `None` if the condition matches nothing. That is so with
    /// NOINDEX and, in dialect 1, for a field that is unknown or has another type.
    pub(super) fn field(&self, name: &[u8], kind: &str) -> Result<Option<FieldId>, Error> {
        match self.definition.find(name).map(|id| (id, &self.definition.fields[id])) {
            Some((id, field)) if field.kind.name() == kind => Ok((!field.no_index).then_some(id)),
            _ if self.is_dialect_1 => Ok(None),
            Some(_) => Err(Error::invalid(format!("`{}` is not a {kind} field", excerpt(name)))),
            None => Err(Error::invalid(format!("Unknown field `{}`", excerpt(name)))),
        }
    }
}

impl<'a> Parser<'a> {
    /// Skips spaces and the punctuation that only separates words.
    fn peek(&mut self) -> Option<u8> {
        loop {
            self.scanner.take_while(|b| b.is_ascii_control() || b" !#&+,./<>?^`".contains(&b));
            // Two apostrophes are the empty string.
            if self.scanner.rest.starts_with(b"''") || !self.scanner.accept("'") {
                return self.scanner.peek();
            }
        }
    }

    pub(super) fn count_conditions(&mut self, more: usize) -> Result<(), Error> {
        self.conditions += more;
        check_limit("the number of words and conditions", self.conditions, CONDITIONS_MAX)
    }

    fn count_bytes(&mut self, more: usize) -> Result<(), Error> {
        self.bytes += more;
        check_limit("the size of the query in bytes", self.bytes, QUERY_BYTES_MAX)
    }

    /// Reads `$name`, if that follows, and returns its value.
    pub(super) fn parameter(&mut self) -> Result<Option<&'a [u8]>, Error> {
        if !self.scanner.accept("$") {
            return Ok(None);
        }
        if self.context.is_dialect_1 {
            return Err(Error::invalid("Syntax error: parameters require DIALECT 2"));
        }
        let name = self.scanner.word()?;
        let Some(&value) = self.context.parameters.get(name) else {
            return Err(Error::invalid(format!("No such parameter `{}`", excerpt(name))));
        };
        self.count_bytes(value.len())?;
        Ok(Some(value))
    }

    /// Reads a parameter, a number or a word.
    pub(super) fn value(&mut self) -> Result<&'a [u8], Error> {
        match self.parameter()?.or_else(|| self.scanner.number()) {
            Some(value) => Ok(value),
            None => self.scanner.word(),
        }
    }

    fn group(&mut self) -> Parsed {
        if self.context.is_dialect_1 {
            self.sequence_until(b"")
        } else {
            self.alternatives(|parser| {
                parser.join(Self::operand, |it| it.continues(b""), Query::And)
            })
        }
    }

    /// Reads a sequence of dialect 1, which ends before one of these operators.
    fn sequence_until(&mut self, operators: &[u8]) -> Parsed {
        let part = |parser: &mut Self| parser.alternatives(Self::operand);
        self.join(part, |parser| parser.continues(operators), Query::And)
    }

    fn continues(&mut self, operators: &[u8]) -> bool {
        let is_end = |byte| b")|=".contains(&byte) || operators.contains(&byte);
        self.peek().is_some_and(|byte| !is_end(byte) || self.is_at_term())
    }

    fn alternatives(&mut self, part: fn(&mut Self) -> Parsed) -> Parsed {
        self.join(part, |parser| parser.peek().is_some() && parser.scanner.accept("|"), Query::Or)
    }

    fn join(
        &mut self,
        part: fn(&mut Self) -> Parsed,
        continues: impl Fn(&mut Self) -> bool,
        combine: fn(Vec<Query>) -> Query,
    ) -> Parsed {
        let first = part(self)?;
        if !continues(self) {
            return Ok(first);
        }
        let mut parts = Vec::from_iter(first);
        loop {
            parts.extend(part(self)?);
            if !continues(self) {
                return Ok(if parts.len() > 1 { Some(combine(parts)) } else { parts.pop() });
            }
        }
    }

    fn nested(&mut self, part: fn(&mut Self) -> Parsed) -> Parsed {
        self.depth += 1;
        check_limit("the nesting of the query", self.depth, DEPTH_MAX)?;
        let query = part(self);
        self.depth -= 1;
        query
    }

    fn operand(&mut self) -> Parsed {
        let query = if !self.is_at_term() {
            self.count_conditions(1)?;
            self.compound()?
        } else if self.context.is_dialect_1 && self.is_at_plain_word() {
            self.join(Self::term, Self::is_at_plain_word, Query::And)?
        } else {
            self.term()?
        };
        let probe = match query {
            Some(Query::VectorRange { probe, .. }) => Some(probe),
            _ => None,
        };
        Ok(match self.attributes(probe)? {
            Some(weight) => query.map(|query| Query::Weight(weight, Box::new(query))),
            None => query,
        })
    }

    fn compound(&mut self) -> Parsed {
        let [excluded, optional]: [fn(&mut Self) -> Parsed; 2] = match self.context.is_dialect_1 {
            true => [|parser| parser.sequence_until(b"-~"), |parser| parser.sequence_until(b"~")],
            false => [Self::operand; 2],
        };
        if self.scanner.accept("-") {
            Ok(self.nested(excluded)?.map(|query| Query::Not(Box::new(query))))
        } else if self.scanner.accept("~") {
            self.optional += 1;
            let query = self.nested(optional)?;
            self.optional -= 1;
            Ok(query.map(|query| Query::Optional(Box::new(query))))
        } else if self.scanner.accept("(") {
            let query = self.nested(Self::group)?;
            self.scanner.expect(")").map(|()| query)
        } else if self.scanner.accept("@") {
            self.field_condition()
        } else if self.scanner.accept_pair("ismissing", "(") {
            self.missing().map(Some)
        } else if let Some(text) = self.scanner.quoted("\"")? {
            self.phrase(text)
        } else if self.scanner.accept("''") {
            self.phrase(b"")
        } else if self.scanner.accept("*") {
            self.refuse_inner_star().map(|()| Some(Query::All))
        } else if self.scanner.peek() == Some(b'%') {
            self.fuzzy().map(Some)
        } else {
            Err(self.scanner.error())
        }
    }

    /// Reads `=>{$name: value; ...}`, if that follows, and returns the weight in it.
    pub(super) fn attributes(&mut self, probe: Option<usize>) -> Result<Option<f64>, Error> {
        let mut weight = None;
        if !self.scanner.accept_pair("=>", "{") {
            return Ok(None);
        }
        while self.scanner.accept("$") {
            let name = self.scanner.word()?;
            self.scanner.expect(":")?;
            let value = self.value()?;
            match (&*keyword(name), probe) {
                ("WEIGHT", _) => weight = Some(magnitude(value, "$weight")?),
                ("INORDER" | "PHONETIC", _) if keyword(value) == "FALSE" => {}
                (_, Some(probe)) => self.vector_attribute(probe, name, value)?,
                _ => return Err(unsupported("the query attribute", name)),
            }
            self.scanner.accept(";");
        }
        self.scanner.expect("}").map(|()| weight)
    }

    /// Reads what follows an `@`.
    fn field_condition(&mut self) -> Parsed {
        let mut name = unescape(self.scanner.word()?);
        if let Some(query) = self.condition(&name)? {
            return Ok(Some(query));
        }
        let mut scope = Vec::new();
        loop {
            let field = self.context.field(&name, "TEXT")?;
            scope.extend(field.filter(|id| self.context.searches(*id) && !scope.contains(id)));
            if !self.scanner.accept("|") {
                break;
            }
            self.count_conditions(1)?;
            name = unescape(self.scanner.word()?);
        }
        self.scanner.expect(":")?;
        let outer = std::mem::replace(&mut self.scope, scope);
        let query = if self.context.is_dialect_1 {
            self.nested(|parser| parser.alternatives(Self::operand))
        } else {
            self.nested(Self::operand)
        };
        self.scope = outer;
        match query? {
            Some(Query::All) => Err(self.scanner.error()),
            query => Ok(query),
        }
    }

    fn is_at_term(&mut self) -> bool {
        let first = self.peek();
        let mut ahead = self.scanner;
        match first {
            Some(b'-') => ahead.number().is_some(),
            Some(b'*') => ahead.rest.get(1).copied().is_some_and(begins_term),
            _ => first.is_some_and(begins_term) && !ahead.accept_pair("ismissing", "("),
        }
    }

    /// Whether a term follows that is no pattern.
    fn is_at_plain_word(&mut self) -> bool {
        if !self.is_at_term() {
            return false;
        }
        let mut ahead = self.scanner;
        !ahead.accept("w'")
            && (ahead.number().is_some() || ahead.word().is_ok())
            && !ahead.accept_adjacent("*")
    }

    /// Fails if text follows the `*` that was just read.
    fn refuse_inner_star(&self) -> Result<(), Error> {
        match self.scanner.rest.first() {
            Some(&byte) if begins_term(byte) || byte == b'"' => {
                Err(Error::unsupported("a `*` inside a word without w'…', or before a phrase,"))
            }
            _ => Ok(()),
        }
    }

    /// Reads the `*` that may follow a term or a tag. Returns `None` if neither side has one.
    pub(super) fn affix(
        &mut self,
        follows_star: bool,
        text: &[u8],
    ) -> Result<Option<TermPattern>, Error> {
        if !self.scanner.accept_adjacent("*") {
            return Ok(follows_star.then(|| TermPattern::Suffix(text.to_vec())));
        }
        self.refuse_inner_star()?;
        let affix = if follows_star { TermPattern::Infix } else { TermPattern::Prefix };
        Ok(Some(affix(text.to_vec())))
    }

    /// Reads `w'pattern'`, if that follows.
    pub(super) fn wildcard(&mut self, folds: bool) -> Result<Option<TermPattern>, Error> {
        if !self.scanner.accept("w'") {
            return Ok(None);
        }
        let text = self.parameter()?.unwrap_or_else(|| self.scanner.take_escaped(|it| it != b'\''));
        self.scanner.expect("'")?;
        let letters = pattern_text(unescape(text), folds)?;
        Ok(Some(TermPattern::Wildcard(WildMatch::new(&letters))))
    }

    /// Reads a word between one, two or three pairs of `%`.
    fn fuzzy(&mut self) -> Result<Query, Error> {
        let edits = self.scanner.take_while(|byte| byte == b'%').len();
        check_limit("the number of edits of a fuzzy term", edits, EDITS_MAX)?;
        let letters = pattern_text(unescape(self.value()?), true)?.chars().collect();
        self.scanner.expect(&"%".repeat(edits))?;
        Ok(self.in_scope(TextPattern::Like(TermPattern::Fuzzy(letters, edits))))
    }

    fn term(&mut self) -> Parsed {
        self.count_conditions(1)?;
        if let Some(pattern) = self.wildcard(true)? {
            return Ok(Some(self.in_scope(TextPattern::Like(pattern.for_words()))));
        }
        let follows_star = self.scanner.accept("*");
        let is_parameter = self.scanner.peek() == Some(b'$');
        let mut word = unescape(self.value()?);
        text::fold(&mut word);
        let (mut parts, mut all) = (text::parts(&word), Vec::new());
        self.count_conditions(parts.len().saturating_sub(1))?;
        // A `*` belongs to the part that it touches.
        if follows_star && parts.len() > 1 {
            let suffix = TermPattern::Suffix(parts.remove(0));
            all.push(self.in_scope(TextPattern::Like(suffix)));
        }
        let last = parts.last().unwrap_or(&word);
        if let Some(pattern) = self.affix(follows_star && all.is_empty(), last)? {
            all.push(self.in_scope(TextPattern::Like(pattern)));
            parts.pop();
        } else if word.is_empty() {
            return self.phrase(b"");
        }
        for term in parts.into_iter().filter(|it| !self.context.stop_words.contains(it)) {
            let stem = || text::stem(&term, self.context.language).into_owned();
            let stem = (!self.context.verbatim).then(stem);
            all.push(self.in_scope(TextPattern::Word { term, stem }));
        }
        self.lacks_condition |= all.is_empty() && self.optional == 0;
        Ok(match all.len() {
            // A user's input must not remove the filter that it is a part of.
            0 => is_parameter.then_some(Query::Nothing),
            1 => all.pop(),
            _ => Some(Query::And(all)),
        })
    }

    fn phrase(&mut self, text: &[u8]) -> Parsed {
        if self.scanner.accept_adjacent("*") {
            return Err(Error::unsupported("a phrase as a prefix"));
        }
        let mut terms = Vec::new();
        if text.is_empty() && !self.scope.is_empty() {
            self.require_index_empty(&self.scope)?;
            terms.push(Vec::new());
        }
        text::words(text, self.context.stop_words, |term| {
            if terms.len() <= CONDITIONS_MAX {
                terms.push(term.into_owned());
            }
        });
        self.count_conditions(terms.len())?;
        // A quoted stop word is not left out, since a filter for that value would then match all.
        Ok(Some(match terms.len() {
            0 => Query::Nothing,
            1 => self.in_scope(TextPattern::Word { term: terms.remove(0), stem: None }),
            _ => self.in_scope(TextPattern::Phrase(terms)),
        }))
    }

    pub(super) fn require_index_empty(&self, fields: &[FieldId]) -> Result<(), Error> {
        if fields.iter().any(|&id| self.context.definition.fields[id].index_empty) {
            return Ok(());
        }
        Err(Error::invalid("Use `INDEXEMPTY` in field creation to search for empty strings"))
    }

    fn in_scope(&self, pattern: TextPattern) -> Query {
        if self.scope.is_empty() {
            return Query::Nothing;
        }
        Query::Text { fields: self.scope.clone(), pattern }
    }
}

fn begins_term(byte: u8) -> bool {
    is_word_byte(byte) || matches!(byte, b'$' | b'\\')
}

/// The text of a fuzzy or wildcard term.
fn pattern_text(mut text: Vec<u8>, folds: bool) -> Result<String, Error> {
    if folds {
        text::fold(&mut text);
    }
    let text = String::from_utf8(text).map_err(|_| Error::invalid("a pattern must be UTF-8"))?;
    check_limit("the length of a pattern", text.chars().count(), PATTERN_CHARS_MAX).map(|()| text)
}
