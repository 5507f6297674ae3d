//! Parses KNN and VECTOR_RANGE.

use super::parse::{Context, Parser};
use super::{Knn, Probe, Query};
use crate::arguments::{bad, count, is, keyword, magnitude, unsupported};
use crate::error::{Error, check_limit, excerpt};
use crate::limits::{PROBES_MAX, ROWS_MAX};
use crate::scanner::unescape;
use crate::schema::{FieldKind, Source};
use crate::vector;

impl Context<'_> {
    /// Checks a vector against the field with this name.
    pub(crate) fn probe(&self, name: &[u8], blob: &[u8]) -> Result<Probe, Error> {
        let fields = &self.definition.fields;
        let found = self.field(name, "VECTOR")?.map(|id| (id, &fields[id].kind));
        let Some((field, FieldKind::Vector(options))) = found else {
            return Err(Error::invalid(format!("`{}` is not indexed", excerpt(name))));
        };
        let (given, expected) = (blob.len(), options.dimensions * options.element.bytes());
        if given != expected {
            return Err(Error::invalid(format!(
                "the query vector has {given} bytes, but the field's vectors have {expected}"
            )));
        }
        let vector = vector::decode(options, Source::Hash, blob)
            .ok_or_else(|| Error::invalid("the query vector has an element that is not finite"))?;
        Ok(Probe { field, vector, name: None, effort: options.is_approximate().then_some(0) })
    }
}

impl Parser<'_> {
    /// Reads what follows `=>[`.
    pub(super) fn knn(&mut self) -> Result<Knn, Error> {
        let start = self.scanner;
        if !is(self.scanner.word()?, "KNN") {
            return Err(start.error());
        }
        let k = count(self.value()?, "KNN")?;
        check_limit("the number of neighbours", k, ROWS_MAX)?;
        self.scanner.expect("@")?;
        let field = unescape(self.scanner.word()?);
        let probe = self.probe(&field)?;
        while !self.scanner.accept("]") {
            let (name, value) = (self.scanner.word()?, self.value()?);
            self.vector_attribute(probe, name, value)?;
        }
        if self.attributes(Some(probe))?.is_some() {
            return Err(Error::unsupported("a weight on KNN"));
        }
        if self.probes[probe].name.is_none() {
            self.name_distance(probe, [b"__", &field[..], b"_score"].concat())?;
        }
        Ok(Knn { probe, k })
    }

    /// Reads the radius and the vector that follow VECTOR_RANGE.
    pub(super) fn vector_range(&mut self, field: &[u8]) -> Result<Query, Error> {
        let radius = magnitude(self.value()?, "VECTOR_RANGE")?;
        Ok(Query::VectorRange { probe: self.probe(field)?, radius })
    }

    fn probe(&mut self, name: &[u8]) -> Result<usize, Error> {
        check_limit("the number of vectors in the query", self.probes.len() + 1, PROBES_MAX)?;
        let blob = self.parameter()?.ok_or_else(|| self.scanner.error())?;
        self.probes.push(self.context.probe(name, blob)?);
        Ok(self.probes.len() - 1)
    }

    /// The attributes that tune a graph or batches are only checked.
    pub(super) fn vector_attribute(
        &mut self,
        probe: usize,
        name: &[u8],
        value: &[u8],
    ) -> Result<(), Error> {
        let option = &*keyword(name);
        match option {
            "AS" | "YIELD_DISTANCE_AS" => self.name_distance(probe, unescape(value)),
            "EF_RUNTIME" => {
                let (effort, given) = (&mut self.probes[probe].effort, count(value, option)?);
                *effort = effort.map(|_| given);
                Ok(())
            }
            "BATCH_SIZE" => count(value, option).map(drop),
            "EPSILON" | "SHARD_K_RATIO" => magnitude(value, option).map(drop),
            "HYBRID_POLICY" if is(value, "BATCHES") => Ok(()),
            "HYBRID_POLICY" if is(value, "ADHOC_BF") => {
                self.probes[probe].effort = None;
                Ok(())
            }
            "HYBRID_POLICY" => Err(bad(option, "expected BATCHES or ADHOC_BF")),
            _ => Err(unsupported("the vector attribute", name)),
        }
    }

    fn name_distance(&mut self, probe: usize, name: Vec<u8>) -> Result<(), Error> {
        if self.context.definition.find(&name).is_some()
            || self.probes.iter().any(|other| other.name.as_ref() == Some(&name))
        {
            return Err(Error::invalid(format!("Property `{}` already exists", excerpt(&name))));
        }
        self.probes[probe].name = Some(name);
        Ok(())
    }
}
