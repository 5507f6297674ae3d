//! The definition of an index: which keys it covers, and its fields.

mod canonical;
mod parse;
#[cfg(test)]
mod tests;

use crate::Error;
use crate::error::excerpt;
use crate::text::{Language, StopWords};

/// The type of the keys that an index covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Hashes.
    Hash,
    /// JSON documents.
    Json,
}

/// The definition of an index, as given by FT.CREATE.
#[derive(Clone, Debug)]
pub struct Definition {
    name: Vec<u8>,
    source: Source,
    prefixes: Vec<Vec<u8>>,
    pub(crate) fields: Vec<Field>,
    pub(crate) stop_words: StopWords,
    /// Selects the stemmer of documents, and by default of queries.
    pub(crate) language: Language,
    /// The factor of every document's score, from 0 to 1.
    pub(crate) score: f64,
    fingerprint: u64,
}

/// A position in [`Definition::fields`].
pub(crate) type FieldId = usize;

#[derive(Clone, Debug)]
pub(crate) struct Field {
    /// The field of the hash, or the text of the JSON path.
    pub identifier: Vec<u8>,
    /// The parsed identifier, in an index of JSON documents.
    pub path: Option<json::Path>,
    /// The name that queries use.
    pub name: Vec<u8>,
    pub kind: FieldKind,
    /// The field can be returned and sorted by, but no condition refers to it.
    pub no_index: bool,
    pub index_missing: bool,
    /// An empty text or tag is indexed as the empty term.
    pub index_empty: bool,
    /// Every field can be sorted by. See [`Field::is_folded`].
    pub sortable: bool,
    pub unf: bool,
    /// Only reported by FT.INFO.
    pub suffix_trie: bool,
}

impl Field {
    /// Whether sorting ignores its case.
    pub(crate) fn is_folded(&self) -> bool {
        self.sortable
            && !self.unf
            && !matches!(self.kind, FieldKind::Tag { case_sensitive: true, .. })
    }

    /// Whether its words or tags are indexed.
    pub(crate) fn has_terms(&self) -> bool {
        !self.no_index && matches!(self.kind, FieldKind::Text { .. } | FieldKind::Tag { .. })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FieldKind {
    Text { weight: f64, stem: bool },
    Tag { separator: Option<u8>, case_sensitive: bool },
    Numeric,
    Geo,
    Vector(VectorField),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct VectorField {
    pub element: Element,
    pub dimensions: usize,
    pub metric: Metric,
    pub graph: Option<Graph>,
}

impl VectorField {
    /// Whether a search for the nearest vectors may miss some.
    pub(crate) fn is_approximate(&self) -> bool {
        self.graph.is_some() && crate::vector::SIGN_DIMENSIONS.contains(&self.dimensions)
    }
}

/// The parameters of a field that was declared as HNSW. No graph is built, so only FT.INFO uses
/// them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Graph {
    pub m: usize,
    pub ef_construction: usize,
}

/// The type of a vector's elements, which are little-endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Element {
    Float16,
    BFloat16,
    Float32,
    Float64,
    Int8,
    Uint8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metric {
    /// One minus the cosine.
    Cosine,
    /// One minus the inner product.
    InnerProduct,
    /// The square of the Euclidean distance.
    L2,
}

impl Definition {
    /// The name of the index.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Whether its text is stemmed in another language than English, which is the default.
    pub fn has_language(&self) -> bool {
        self.language != Language::English
    }

    /// The type of the indexed keys.
    pub fn source(&self) -> Source {
        self.source
    }

    /// The prefixes of the indexed keys. There is at least one, which may be empty.
    pub fn prefixes(&self) -> &[Vec<u8>] {
        &self.prefixes
    }

    /// Whether a key has one of the prefixes.
    pub fn matches_key(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// A hash of [`Definition::to_bytes`], which is equal on all nodes.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// Whether it has all that `older` has, and further fields at the end, as after FT.ALTER.
    pub fn extends(&self, older: &Definition) -> bool {
        let Some(fields) = self.fields.get(..older.fields.len()) else { return false };
        self.fields.len() > fields.len()
            && Definition { fields: fields.to_vec(), ..self.clone() }.to_bytes() == older.to_bytes()
    }

    /// The number of its fields.
    pub fn field_count(&self) -> usize {
        self.fields.len()
    }

    pub(crate) fn find(&self, name: &[u8]) -> Option<FieldId> {
        self.fields.iter().position(|field| field.name == name)
    }

    /// Finds a field by which results are sorted, grouped or computed.
    pub(crate) fn property(&self, name: &[u8]) -> Result<FieldId, Error> {
        self.find(name).ok_or_else(|| {
            Error::invalid(format!("Property `{}` not loaded nor in schema", excerpt(name)))
        })
    }
}

impl PartialEq for Definition {
    fn eq(&self, other: &Definition) -> bool {
        self.fingerprint == other.fingerprint && self.to_bytes() == other.to_bytes()
    }
}

impl Source {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Source::Hash => "HASH",
            Source::Json => "JSON",
        }
    }
}

impl Field {
    /// The keywords without a value that the field was declared with.
    pub(crate) fn flags(&self) -> Vec<&'static str> {
        let flags = [
            ("CASESENSITIVE", matches!(self.kind, FieldKind::Tag { case_sensitive: true, .. })),
            ("SORTABLE", self.sortable),
            ("UNF", self.unf),
            ("NOSTEM", matches!(self.kind, FieldKind::Text { stem: false, .. })),
            ("NOINDEX", self.no_index),
            ("WITHSUFFIXTRIE", self.suffix_trie),
            ("INDEXEMPTY", self.index_empty),
            ("INDEXMISSING", self.index_missing),
        ];
        flags.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect()
    }
}

impl FieldKind {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            FieldKind::Text { .. } => "TEXT",
            FieldKind::Tag { .. } => "TAG",
            FieldKind::Numeric => "NUMERIC",
            FieldKind::Geo => "GEO",
            FieldKind::Vector(_) => "VECTOR",
        }
    }
}

impl Element {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Element::Float16 => "FLOAT16",
            Element::BFloat16 => "BFLOAT16",
            Element::Float32 => "FLOAT32",
            Element::Float64 => "FLOAT64",
            Element::Int8 => "INT8",
            Element::Uint8 => "UINT8",
        }
    }

    /// The size of one element.
    pub(crate) fn bytes(self) -> usize {
        match self {
            Element::Int8 | Element::Uint8 => 1,
            Element::Float16 | Element::BFloat16 => 2,
            Element::Float32 => 4,
            Element::Float64 => 8,
        }
    }
}

impl Metric {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Metric::Cosine => "COSINE",
            Metric::InnerProduct => "IP",
            Metric::L2 => "L2",
        }
    }
}
