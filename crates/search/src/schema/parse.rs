//! Parses FT.CREATE and FT.ALTER. Stored definitions are read by the same code, so whatever it has
//! accepted once must stay valid.

use xxhash_rust::xxh3::xxh3_64;

use super::{Definition, Element, Field, FieldKind, Graph, Metric, Source, VectorField};
use crate::arguments::{Arguments, bad, count, is, keyword, magnitude, unknown, unsupported};
use crate::error::{Error, check_limit, excerpt};
use crate::limits::{DEFINITION_BYTES_MAX, DIMENSIONS_MAX, FIELDS_MAX};
use crate::text::{Language, StopWords, fold};

const TYPES: [&str; 5] = ["TEXT", "TAG", "NUMERIC", "GEO", "VECTOR"];
const METRICS: [Metric; 3] = [Metric::Cosine, Metric::InnerProduct, Metric::L2];
const ELEMENTS: [Element; 6] = [
    Element::Float16,
    Element::BFloat16,
    Element::Float32,
    Element::Float64,
    Element::Int8,
    Element::Uint8,
];

impl Definition {
    /// Parses the arguments of FT.CREATE, of which the first is the name.
    ///
    /// # Errors
    /// When they are invalid, exceed a limit, or ask for a feature that is not supported.
    pub fn parse(args: &[&[u8]]) -> Result<Definition, Error> {
        Definition::read(args)?.sealed()
    }

    /// Applies the arguments of FT.ALTER that follow the name.
    ///
    /// # Errors
    /// As for [`Definition::parse`].
    pub fn altered(&self, args: &[&[u8]]) -> Result<Definition, Error> {
        let mut args = limited(args)?;
        if args.accept("SKIPINITIALSCAN") {
            return Err(Error::unsupported("SKIPINITIALSCAN"));
        }
        if !(args.accept("SCHEMA") && args.accept("ADD")) {
            return Err(bad("FT.ALTER", "expected SCHEMA ADD"));
        }
        self.clone().with_fields(args)?.sealed()
    }

    /// Checks that the definition can be stored and read again, and computes its fingerprint.
    fn sealed(mut self) -> Result<Definition, Error> {
        let bytes = self.to_bytes();
        check_size(bytes.len())?;
        let words = super::canonical::split(&bytes).ok_or(Error::Damaged)?;
        if !Definition::read(&words).is_ok_and(|again| again.to_bytes() == bytes) {
            return Err(bad("SCHEMA", "a field's name cannot be distinguished from a keyword"));
        }
        self.fingerprint = xxh3_64(&bytes);
        Ok(self)
    }

    fn read(args: &[&[u8]]) -> Result<Definition, Error> {
        let mut args = limited(args)?;
        let mut definition = Definition {
            name: args.value("FT.CREATE")?.to_vec(),
            source: Source::Hash,
            prefixes: Vec::new(),
            fields: Vec::new(),
            stop_words: StopWords::Default,
            language: Language::English,
            score: 1.0,
            fingerprint: 0,
        };
        while !args.accept("SCHEMA") {
            definition.read_option(&mut args)?;
        }
        if definition.prefixes.is_empty() {
            definition.prefixes.push(Vec::new());
        }
        definition.with_fields(args)
    }

    fn read_option(&mut self, args: &mut Arguments<'_>) -> Result<(), Error> {
        let word = args.next().ok_or_else(|| bad("FT.CREATE", "expected SCHEMA"))?;
        let owned = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect::<Vec<_>>();
        let option = &*keyword(word);
        match option {
            "ON" if args.accept("HASH") => self.source = Source::Hash,
            "ON" if args.accept("JSON") => self.source = Source::Json,
            "ON" => return Err(bad(option, "expected HASH or JSON")),
            "PREFIX" => self.prefixes = owned(args.list(option)?),
            "LANGUAGE" => self.language = args.language()?,
            "SCORE" => {
                self.score = magnitude(args.value(option)?, option)?;
                if self.score > 1.0 {
                    return Err(bad(option, "expected a number from 0 to 1"));
                }
            }
            "STOPWORDS" => {
                let mut words = owned(args.list(option)?);
                words.iter_mut().for_each(fold);
                words.sort();
                words.dedup();
                self.stop_words = StopWords::Custom(words);
            }
            // These cannot change a result.
            "MAXTEXTFIELDS" | "NOHL" => {}
            "FILTER" | "LANGUAGE_FIELD" | "SCORE_FIELD" | "PAYLOAD_FIELD" | "TEMPORARY"
            | "NOOFFSETS" | "NOFIELDS" | "NOFREQS" | "SKIPINITIALSCAN" | "INDEXALL" => {
                return Err(Error::unsupported(option));
            }
            _ => return Err(unknown(word)),
        }
        Ok(())
    }

    fn with_fields(mut self, mut args: Arguments<'_>) -> Result<Definition, Error> {
        loop {
            let field = field(&mut args, self.source)?;
            if self.find(&field.name).is_some() {
                let name = excerpt(&field.name);
                return Err(Error::invalid(format!("Duplicate field in schema - {name}")));
            }
            self.fields.push(field);
            check_limit("the number of fields", self.fields.len(), FIELDS_MAX)?;
            if args.0.is_empty() {
                return Ok(self);
            }
        }
    }
}

fn check_size(bytes: usize) -> Result<(), Error> {
    check_limit("the size of the definition in bytes", bytes, DEFINITION_BYTES_MAX)
}

fn limited<'a>(args: &'a [&'a [u8]]) -> Result<Arguments<'a>, Error> {
    check_size(args.iter().map(|word| word.len() + 1).sum())?;
    Ok(Arguments(args))
}

fn field(args: &mut Arguments<'_>, source: Source) -> Result<Field, Error> {
    let identifier = args.value("SCHEMA")?;
    let name = args.alias()?.unwrap_or(identifier);
    let kind = match &*keyword(args.next().unwrap_or_default()) {
        "TEXT" => FieldKind::Text { weight: 1.0, stem: true },
        "TAG" => {
            let separator = (source == Source::Hash).then_some(b',');
            FieldKind::Tag { separator, case_sensitive: false }
        }
        "NUMERIC" => FieldKind::Numeric,
        "GEO" => FieldKind::Geo,
        "VECTOR" => FieldKind::Vector(vector(args)?),
        "GEOSHAPE" => return Err(Error::unsupported("GEOSHAPE")),
        _ => {
            let name = excerpt(name);
            return Err(Error::invalid(format!("Invalid field type for field `{name}`")));
        }
    };
    let mut field = Field {
        identifier: identifier.to_vec(),
        path: (source == Source::Json).then(|| json::Path::parse(identifier)).transpose()?,
        name: name.to_vec(),
        kind,
        no_index: false,
        index_missing: false,
        index_empty: false,
        sortable: false,
        unf: false,
        suffix_trie: false,
    };
    while !begins_aliased_field(args.0) && field_option(args, &mut field)? {}
    // Redis implies UNF for these fields, and reports it.
    let keeps_case = source == Source::Json
        || matches!(field.kind, FieldKind::Numeric | FieldKind::Tag { case_sensitive: true, .. });
    field.unf |= field.sortable && keeps_case;
    Ok(field)
}

/// With an alias, a field may be named like an option of the previous one, such as `weight`.
fn begins_aliased_field(args: &[&[u8]]) -> bool {
    matches!(args, [_, word, _, kind, ..] if is(word, "AS") && TYPES.contains(&&*keyword(kind)))
}

/// Reads one option of a field, and returns whether there was one.
fn field_option(args: &mut Arguments<'_>, field: &mut Field) -> Result<bool, Error> {
    let mut rest = Arguments(args.0);
    let option = &*keyword(rest.next().unwrap_or_default());
    let has_terms = matches!(field.kind, FieldKind::Text { .. } | FieldKind::Tag { .. });
    match (option, &mut field.kind) {
        ("NOSTEM", FieldKind::Text { stem, .. }) => *stem = false,
        ("WEIGHT", FieldKind::Text { weight, .. }) => {
            *weight = magnitude(rest.value(option)?, option)?;
        }
        ("PHONETIC", FieldKind::Text { .. }) => return Err(Error::unsupported(option)),
        ("SEPARATOR", FieldKind::Tag { separator, .. }) => match rest.value(option)? {
            [byte] => *separator = Some(*byte),
            _ => return Err(bad(option, "expected a single character")),
        },
        ("CASESENSITIVE", FieldKind::Tag { case_sensitive, .. }) => *case_sensitive = true,
        ("WITHSUFFIXTRIE", _) if has_terms => field.suffix_trie = true,
        ("INDEXEMPTY", _) if has_terms => field.index_empty = true,
        ("INDEXMISSING", _) => field.index_missing = true,
        ("SORTABLE", _) => field.sortable = true,
        ("UNF", _) => field.unf = true,
        ("NOINDEX", _) => field.no_index = true,
        _ => return Ok(false),
    }
    *args = rest;
    Ok(true)
}

fn vector(args: &mut Arguments<'_>) -> Result<VectorField, Error> {
    let algorithm = args.value("VECTOR")?;
    let mut graph = match &*keyword(algorithm) {
        "FLAT" => None,
        "HNSW" => Some(Graph { m: 16, ef_construction: 200 }),
        _ => return Err(unsupported("VECTOR", algorithm)),
    };
    let (mut element, mut dimensions, mut metric) = (None, 0, None);
    let mut args = Arguments(args.list("VECTOR")?);
    while let Some(word) = args.next() {
        let (option, value) = (&*keyword(word), args.value("VECTOR")?);
        match (option, &mut graph) {
            ("TYPE", _) => {
                let found = ELEMENTS.into_iter().find(|element| is(value, element.name()));
                element = Some(found.ok_or_else(|| unsupported(option, value))?);
            }
            ("DISTANCE_METRIC", _) => {
                let found = METRICS.into_iter().find(|metric| is(value, metric.name()));
                metric = Some(found.ok_or_else(|| unsupported(option, value))?);
            }
            ("DIM", _) => dimensions = count(value, option)?,
            ("M", Some(graph)) => graph.m = count(value, option)?,
            ("EF_CONSTRUCTION", Some(graph)) => graph.ef_construction = count(value, option)?,
            ("INITIAL_CAP" | "BLOCK_SIZE", _) | ("EF_RUNTIME" | "EPSILON", Some(_)) => {
                magnitude(value, option)?;
            }
            _ => return Err(unknown(word)),
        }
    }
    check_limit("the number of dimensions", dimensions, DIMENSIONS_MAX)?;
    match (element, dimensions, metric) {
        (Some(element), 1.., Some(metric)) => {
            Ok(VectorField { element, dimensions, metric, graph })
        }
        _ => Err(bad("VECTOR", "TYPE, DISTANCE_METRIC and a positive DIM are required")),
    }
}
