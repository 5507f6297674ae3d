//! Why a document was left out of an index.

use crate::error::excerpt;
use crate::schema::{Definition, FieldId, FieldKind, Source};

/// The first field of a document that could not be indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    pub(super) field: FieldId,
    /// Whether the document exceeds a limit. Otherwise the value does not fit the field's type.
    pub(super) is_too_large: bool,
}

impl Failure {
    /// The reason as a sentence, which names the field but does not quote its value.
    pub fn explain(self, definition: &Definition) -> String {
        let field = &definition.fields[self.field];
        let name = excerpt(&field.name);
        let expected = match (&field.kind, definition.source()) {
            _ if self.is_too_large => {
                return format!("the document exceeds the limits of an index at field `{name}`");
            }
            (FieldKind::Text { .. }, _) => "a string".into(),
            (FieldKind::Tag { .. }, _) => "a string or a boolean".into(),
            (FieldKind::Numeric, _) => "a number".into(),
            (FieldKind::Geo, _) => "a longitude and a latitude".into(),
            (FieldKind::Vector(it), Source::Json) => {
                format!("an array of {} numbers of type {}", it.dimensions, it.element.name())
            }
            (FieldKind::Vector(it), Source::Hash) => {
                let (dimensions, bytes) = (it.dimensions, it.dimensions * it.element.bytes());
                format!("{dimensions} numbers of type {} in {bytes} bytes", it.element.name())
            }
        };
        format!("field `{name}` must be {expected}")
    }
}
