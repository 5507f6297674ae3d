//! Reads the values that a request needs from a document.

use std::cell::Cell;

use json::{Budget, Document, Path, Type};

use super::{Operation, Order, Request};
use crate::error::{Error, check_limit};
use crate::limits::{COLUMNS_MAX, COPIES_MAX, NAME_BYTES_MAX};
use crate::partial::Row;
use crate::pipeline::Stage;
use crate::schema::{Definition, FieldId, FieldKind, Source};
use crate::value::Value;
use crate::{Content, text};

/// From here on, not every integer is an `f64`.
const EXACT_INTEGER_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// The parts of a document that become its row.
#[derive(Debug, Default)]
pub(super) struct Projection {
    pub names: Vec<Vec<u8>>,
    /// One for each name.
    pub origins: Vec<Origin>,
    /// Whether the whole document follows the columns.
    pub everything: bool,
    /// The order of SORTBY in FT.SEARCH, which with KNN is not the order of selection.
    pub sort: Option<Order>,
}

/// Where the value of a column comes from.
#[derive(Debug)]
pub(crate) enum Origin {
    Key,
    Score,
    Distance(usize),
    Field(FieldId),
    /// The field in lower case.
    Folded(FieldId),
    /// A number for the steps to use, while replies have the stored text.
    Compared(FieldId),
    /// The tags that the index has for the field.
    Tags(FieldId),
    /// A field of the hash that need not be in the schema.
    Member(Vec<u8>),
    Path(Path),
    /// The value is missing, unless the pipeline computes it.
    Nothing,
}

impl Origin {
    pub(super) fn field(&self) -> Option<FieldId> {
        match *self {
            Origin::Field(id) | Origin::Folded(id) | Origin::Compared(id) | Origin::Tags(id) => {
                Some(id)
            }
            _ => None,
        }
    }
}

impl Projection {
    pub(super) fn find(&self, name: &[u8]) -> Option<usize> {
        self.names.iter().position(|other| other == name)
    }

    /// Returns the column with this name, after adding it if it is new.
    pub(super) fn add(&mut self, name: &[u8], origin: Origin) -> Result<usize, Error> {
        if let Some(column) = self.find(name) {
            return Ok(column);
        }
        check_limit("the length of a property's name", name.len(), NAME_BYTES_MAX)?;
        check_columns(self.names.len() + 1)?;
        let copies = self.origins.iter().filter(|other| match (other, &origin) {
            (Origin::Field(a), Origin::Field(b)) => a == b,
            (Origin::Member(a), Origin::Member(b)) => a == b,
            _ => false,
        });
        check_limit("the number of aliases of a field", copies.count() + 1, COPIES_MAX)?;
        self.names.push(name.to_vec());
        self.origins.push(origin);
        Ok(self.names.len() - 1)
    }
}

pub(super) fn check_columns(count: usize) -> Result<(), Error> {
    check_limit("the number of properties", count, COLUMNS_MAX)
}

impl Request {
    pub(super) fn find_distance(&self, name: &[u8]) -> Option<usize> {
        self.probes.iter().position(|probe| probe.name.as_deref() == Some(name))
    }

    /// Whether the final rows are documents, with more than their keys.
    pub(crate) fn returns_content(&self) -> bool {
        let Projection { everything, origins, .. } = &self.projection;
        (*everything || origins.iter().any(|origin| !matches!(origin, Origin::Key)))
            && !self.output.stages.iter().any(|stage| matches!(stage, Stage::Group { .. }))
    }

    /// The origins of the columns, unless rows also have the whole document.
    pub(crate) fn only_columns(&self) -> Option<&[Origin]> {
        (!self.projection.everything).then_some(&self.projection.origins)
    }

    /// Converts the columns that enter the stages in lower case. The node that runs the first stage
    /// does this, so that all rows are alike during an upgrade.
    pub(crate) fn fold_columns(&self, row: &mut Row) {
        for (origin, value) in self.projection.origins.iter().zip(&mut row.columns) {
            if let (Origin::Folded(_), Value::Text(text)) = (origin, value) {
                text::fold(text);
            }
        }
    }

    /// Each copy of a field's text in a row.
    pub(crate) fn texts_of<'a>(&self, id: FieldId, row: &'a mut Row) -> Vec<&'a mut Vec<u8>> {
        let identifier = &self.definition.fields[id].identifier;
        let is_own = |origin: &Origin| match origin {
            Origin::Member(name) => name == identifier,
            _ => origin.field() == Some(id),
        };
        let columns = self.projection.origins.iter().zip(&mut row.columns);
        let columns = columns.filter_map(|(origin, value)| match value {
            Value::Text(text) if is_own(origin) => Some(text),
            _ => None,
        });
        let is_hash = self.definition.source() == Source::Hash;
        let content = row.content.iter_mut().filter(|(name, _)| is_hash && name == identifier);
        columns.chain(content.map(|(_, text)| text)).collect()
    }

    /// Resolves a name in RETURN or LOAD.
    pub(super) fn origin(&self, name: &[u8]) -> Result<Origin, Error> {
        let known = self.definition.find(name).map(Origin::Field);
        if let Some(origin) = known.or_else(|| self.find_distance(name).map(Origin::Distance)) {
            return Ok(origin);
        }
        Ok(match self.definition.source() {
            _ if name == b"__key" => Origin::Key,
            _ if name == b"__score" && self.operation == Operation::Hybrid => Origin::Score,
            Source::Hash => Origin::Member(name.to_vec()),
            Source::Json if name.starts_with(b"$") => Origin::Path(Path::parse(name)?),
            Source::Json => Origin::Nothing,
        })
    }

    /// Adds a column for each distance whose name is wanted.
    pub(super) fn add_distances(&mut self, is_wanted: impl Fn(&[u8]) -> bool) -> Result<(), Error> {
        for (number, probe) in self.probes.iter().enumerate() {
            if let Some(name) = probe.name.as_deref().filter(|name| is_wanted(name)) {
                self.projection.add(name, Origin::Distance(number))?;
            }
        }
        Ok(())
    }

    /// Loads the row of a match, given its distance from each probe. It fails before it has copied
    /// more than `bytes_max` of the document.
    pub(crate) fn row(
        &self,
        key: &[u8],
        score: f64,
        distances: &[Option<f64>],
        content: Content<'_>,
        bytes_max: usize,
    ) -> Result<Row, Error> {
        let distance = |probe: usize| distances.get(probe).copied().flatten();
        let distance_value = |probe| distance(probe).map_or(Value::Missing, Value::Number);
        let form = if self.operation == Operation::Search { Form::Printed } else { Form::Typed };
        let reader = Reader::new(content, form, bytes_max);
        let mut columns = Vec::with_capacity(self.projection.origins.len());
        for origin in &self.projection.origins {
            columns.push(match origin {
                Origin::Key => Value::Text(key.to_vec()),
                Origin::Score => Value::Number(score),
                Origin::Distance(probe) => distance_value(*probe),
                Origin::Field(id) | Origin::Folded(id) | Origin::Compared(id) => {
                    reader.field(&self.definition, *id)?
                }
                Origin::Member(name) => reader.member(name, false)?,
                Origin::Path(path) => reader.path(path)?,
                Origin::Tags(_) | Origin::Nothing => Value::Missing,
            });
        }
        let other_content = self.other_content(&reader)?;
        Ok(Row {
            key: key.to_vec(),
            score,
            distance: self.knn.and_then(|knn| distance(knn.probe)).unwrap_or_default(),
            sort: match self.projection.sort {
                Some(Order::Field { field, .. }) => {
                    self.sort_value(field, content, reader.bytes_left.get())?
                }
                Some(Order::Distance { probe, .. }) => distance_value(probe),
                _ => Value::Null,
            },
            columns,
            content: other_content,
        })
    }

    /// The whole document if it is wanted, apart from what a column of the same name replaces.
    fn other_content(&self, reader: &Reader<'_>) -> Result<Vec<Pair>, Error> {
        let (mut pairs, mut outcome) = (Vec::new(), Ok(()));
        let mut add = |name: &[u8], value: &[u8]| {
            let column = self.projection.find(name).map(|at| &self.projection.origins[at]);
            if outcome.is_ok() && matches!(column, None | Some(Origin::Compared(_))) {
                let taken = reader.take(size_of::<Pair>() + name.len() + value.len());
                outcome = taken.map(|()| pairs.push((name.to_vec(), value.to_vec())));
            }
        };
        match reader.content {
            _ if !self.projection.everything => {}
            Content::Hash(hash) => hash.for_each(&mut add),
            Content::Json(text) => add(b"$", text),
        }
        pairs.shrink_to_fit();
        outcome.map(|()| pairs)
    }

    /// The value by which FT.SEARCH sorts a document: the first one that the field has. It fails
    /// only if that is longer than `bytes_max`.
    pub(crate) fn sort_value(
        &self,
        id: FieldId,
        content: Content<'_>,
        bytes_max: usize,
    ) -> Result<Value, Error> {
        let field = &self.definition.fields[id];
        match Reader::new(content, Form::Sorted, bytes_max).field(&self.definition, id) {
            Ok(Value::Text(mut text)) if field.is_folded() => {
                text::fold(&mut text);
                Ok(Value::Text(text))
            }
            Err(Error::OutOfMemory) => Err(Error::OutOfMemory),
            value => Ok(value.map_or(Value::Null, Value::or_null)),
        }
    }
}

/// The name and the value of a part of a document.
type Pair = (Vec<u8>, Vec<u8>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// Numbers become text that loses none of their digits.
    Printed,
    /// Numbers are ready for calculations.
    Typed,
    /// Like `Typed`, but an array stands for its first element.
    Sorted,
}

struct Reader<'a> {
    content: Content<'a>,
    form: Form,
    budget: Budget,
    copied_bytes: Cell<usize>,
    /// The memory that further copies may take.
    bytes_left: Cell<usize>,
}

impl<'a> Reader<'a> {
    fn new(content: Content<'a>, form: Form, bytes_max: usize) -> Reader<'a> {
        let budget = Budget::default();
        if let Content::Json(text) = content {
            budget.grant(text.len());
        }
        Reader {
            content,
            form,
            budget,
            copied_bytes: Cell::new(0),
            bytes_left: Cell::new(bytes_max),
        }
    }

    /// Counts a copy before it is made.
    fn take(&self, bytes: usize) -> Result<(), Error> {
        let left = self.bytes_left.get().checked_sub(bytes).ok_or(Error::OutOfMemory)?;
        self.bytes_left.set(left);
        Ok(())
    }

    fn field(&self, definition: &Definition, id: FieldId) -> Result<Value, Error> {
        let field = &definition.fields[id];
        match &field.path {
            Some(path) => self.path(path),
            None => self.member(&field.identifier, field.kind == FieldKind::Numeric),
        }
    }

    fn member(&self, name: &[u8], is_numeric: bool) -> Result<Value, Error> {
        let Content::Hash(hash) = self.content else { return Ok(Value::Missing) };
        let Some(text) = hash.get(name) else { return Ok(Value::Missing) };
        self.take(text.len())?;
        Ok(if is_numeric { self.number(text) } else { Value::Text(text.to_vec()) })
    }

    fn path(&self, path: &Path) -> Result<Value, Error> {
        let Content::Json(text) = self.content else { return Ok(Value::Missing) };
        let document = Document::within(text, &self.budget);
        let is_value = |&node: &json::Node| document.type_of(node) != Type::Null;
        let first =
            document.select(path)?.find_map(|node| match (self.form, document.type_of(node)) {
                (Form::Sorted, Type::Array) => document.children(node).find(is_value),
                (Form::Sorted, Type::Null) => None,
                _ => Some(node),
            });
        let Some(node) = first else { return Ok(Value::Missing) };
        self.copied_bytes.update(|bytes| bytes + document.text(node).len());
        let copies = self.copied_bytes.get().div_ceil(text.len().max(1));
        check_limit("the number of copies of a document in its row", copies, COPIES_MAX)?;
        let text = document.text(node);
        self.take(text.len())?;
        Ok(match document.type_of(node) {
            Type::Null => Value::Null,
            Type::Boolean => (text == b"true").into(),
            Type::Integer | Type::Number => self.number(text),
            Type::String => Value::Text(document.string(node).into_owned()),
            Type::Array | Type::Object => Value::Text(text.to_vec()),
        })
    }

    fn number(&self, text: &[u8]) -> Value {
        match text::number(text) {
            Some(number) if self.form != Form::Printed => Value::Number(number),
            Some(number) if number.abs() < EXACT_INTEGER_MAX && !text.contains(&b'e') => {
                Value::Text(number.to_string().into_bytes())
            }
            _ => Value::Text(text.to_vec()),
        }
    }
}
