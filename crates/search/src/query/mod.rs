//! The tree of a query. Its fields have the right types, and its parameters are substituted.

mod conditions;
mod parse;
mod pattern;
#[cfg(test)]
mod tests;
mod vectors;

pub(crate) use conditions::{Bound, circle, range};
pub(crate) use parse::{Context, Parameters, parse};
pub(crate) use pattern::TermPattern;

use crate::schema::FieldId;

/// A condition on a document.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Query {
    All,
    Nothing,
    And(Vec<Query>),
    Or(Vec<Query>),
    Not(Box<Query>),
    /// Matches every document, and adds to the score of those that match the inner query.
    Optional(Box<Query>),
    /// Multiplies the score.
    Weight(f64, Box<Query>),
    /// The pattern occurs in one of these TEXT fields.
    Text {
        fields: Vec<FieldId>,
        pattern: TextPattern,
    },
    /// The field has one of these tags.
    Tag {
        field: FieldId,
        any_of: Vec<TagPattern>,
    },
    /// The field has a number in this range, which includes both ends.
    Numeric {
        field: FieldId,
        min: f64,
        max: f64,
    },
    /// The field has a point in this circle.
    Geo {
        field: FieldId,
        longitude: f64,
        latitude: f64,
        metres: f64,
    },
    /// The document lacks the field, which has INDEXMISSING.
    Missing(FieldId),
    /// The distance from the request's probe with this number is at most `radius`.
    VectorRange {
        probe: usize,
        radius: f64,
    },
    /// The key is one of these, which are sorted and distinct.
    Keys(Vec<Vec<u8>>),
}

impl Query {
    /// Whether some matches are more relevant than others, as opposed to passing a filter.
    pub(crate) fn is_ranked(&self) -> bool {
        match self {
            Query::Text { .. } | Query::Optional(_) | Query::Weight(..) => true,
            Query::And(parts) | Query::Or(parts) => parts.iter().any(Query::is_ranked),
            _ => false,
        }
    }

    /// The last field of the schema that a condition refers to, apart from vectors.
    pub(crate) fn last_field(&self) -> Option<FieldId> {
        match self {
            Query::And(parts) | Query::Or(parts) => {
                parts.iter().filter_map(Query::last_field).max()
            }
            Query::Not(inner) | Query::Optional(inner) | Query::Weight(_, inner) => {
                inner.last_field()
            }
            Query::Text { fields, .. } => fields.iter().copied().max(),
            Query::Tag { field, .. }
            | Query::Numeric { field, .. }
            | Query::Geo { field, .. }
            | Query::Missing(field) => Some(*field),
            Query::All | Query::Nothing | Query::VectorRange { .. } | Query::Keys(_) => None,
        }
    }
}

/// Terms in the form that [`crate::text::words`] produces.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum TextPattern {
    /// The term itself or, in fields that are stemmed, any term with this stem.
    Word {
        term: Vec<u8>,
        stem: Option<Vec<u8>>,
    },
    Like(TermPattern),
    /// Two or more consecutive terms. Stop words have no position.
    Phrase(Vec<Vec<u8>>),
}

/// A tag in the form that [`crate::text::tags`] produces.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum TagPattern {
    Exact(Vec<u8>),
    Like(TermPattern),
}

/// A vector from which a query measures distances.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Probe {
    pub field: FieldId,
    /// The elements, which are finite and as many as the field has dimensions.
    pub vector: Vec<f64>,
    /// The name under which results have the distance.
    pub name: Option<Vec<u8>>,
    /// The EF_RUNTIME of an approximate search, or `None` if the search must be exact.
    pub effort: Option<usize>,
}

/// Restricts the results to the `k` matches that are nearest to a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Knn {
    pub probe: usize,
    pub k: usize,
}
