//! Finds the values of an indexed field in a hash or a JSON document.

use std::borrow::Cow;

use json::{Budget, Document, Node, Type};
use smallvec::SmallVec;

use super::limits::ENTRIES_MAX;
use crate::schema::{Field, FieldKind};

/// Read access to a stored hash.
pub trait HashFields {
    /// The value of a field.
    fn get(&self, name: &[u8]) -> Option<&[u8]>;
    /// Visits the name and the value of every field.
    fn for_each(&self, visit: &mut dyn FnMut(&[u8], &[u8]));
}

/// The value of a key.
#[derive(Clone, Copy)]
pub enum Content<'a> {
    /// A hash.
    Hash(&'a dyn HashFields),
    /// The normalised text of a JSON document.
    Json(&'a [u8]),
}

/// A value does not fit the type of its field, so the document is left out of the index.
pub(crate) struct InvalidValue;

/// What a document has for a field.
pub(crate) struct Values<'a> {
    pub all: SmallVec<Cow<'a, [u8]>, 2>,
    /// The JSON that a row has for the field, unless that is a string or a number.
    pub unusual: Option<&'a [u8]>,
}

impl<'a> Content<'a> {
    /// Returns `None` if the field is missing. A null or an empty array is present without values.
    /// Of more values than a document may have, only the first surplus one is returned.
    pub(crate) fn indexed_values(
        self,
        field: &Field,
        budget: &'a Budget,
    ) -> Result<Option<Values<'a>>, InvalidValue> {
        let text = match self {
            Content::Json(text) => text,
            Content::Hash(hash) => {
                let one = |value: &'a [u8]| Values { all: [value.into()].into(), unusual: None };
                return Ok(hash.get(&field.identifier).map(one));
            }
        };
        let document = Document::new(text, budget);
        let path = field.path.as_ref().ok_or(InvalidValue)?;
        let nodes = document.select(path).map_err(|_| InvalidValue)?;
        let mut values = SmallVec::new();
        let mut add = |node| {
            if values.len() <= ENTRIES_MAX {
                values.extend(scalar(document, node, &field.kind)?);
            }
            Ok(())
        };
        nodes.try_for_each(|node| match (document.text(node), &field.kind) {
            ([b'[', b'-' | b'0'..=b'9', ..], FieldKind::Vector(_)) => add(node),
            ([b'[', ..], _) => document.children(node).try_for_each(&mut add),
            _ => add(node),
        })?;
        let is_unusual = |node: &Node| {
            !matches!(document.type_of(*node), Type::String | Type::Integer | Type::Number)
        };
        let unusual = nodes.first().filter(is_unusual).map(|node| document.text(node));
        Ok((!nodes.is_empty()).then_some(Values { all: values, unusual }))
    }
}

fn scalar<'a>(
    document: Document<'a>,
    node: Node,
    kind: &FieldKind,
) -> Result<Option<Cow<'a, [u8]>>, InvalidValue> {
    match (document.type_of(node), kind) {
        (Type::Null, _) => Ok(None),
        (Type::String, FieldKind::Text { .. } | FieldKind::Tag { .. } | FieldKind::Geo) => {
            Ok(Some(document.string(node)))
        }
        (Type::Boolean, FieldKind::Tag { .. })
        | (Type::Integer | Type::Number, FieldKind::Numeric)
        | (Type::Array, FieldKind::Vector(_)) => Ok(Some(document.text(node).into())),
        _ => Err(InvalidValue),
    }
}
