//! JSON documents as compact, normalised text. A path is evaluated by skipping over the text, and
//! an edit replaces ranges of it, so no tree is ever built. The crate does no I/O or locking.
//!
//! Only [`Value::parse`] checks text. Everything else expects its result, and gives meaningless
//! answers for other bytes, but neither panics nor loops.
//!
//! Memory that grows with a document, a value or a result is reserved through the [`Budget`] before
//! it is allocated. Matches are visited instead of collected, and a large result is measured before
//! it is built, so a path or an edit that is refused has needed almost none.

mod budget;
mod document;
mod edit;
mod format;
mod limits;
mod matches;
mod members;
mod normalise;
mod number;
mod path;
mod patterns;
mod seek;
mod select;
mod sizes;
mod text;

pub use budget::Budget;
pub use document::{Children, Document, Node, Type};
pub use edit::{Editor, Splices};
pub use format::Style;
pub use matches::Matches;
pub use normalise::{Value, put_string};
pub use number::{Arithmetic, Number};
pub use path::Path;
pub use text::Text;

/// Why a document, a path or an edit is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text is not JSON. This describes the mistake and its position.
    #[error("{0}")]
    Syntax(String),
    /// The path has a mistake at this offset.
    #[error("invalid JSON path at offset {0}")]
    Path(usize),
    /// The path uses this feature.
    #[error("{0} is not supported in JSON paths")]
    Unsupported(&'static str),
    /// The path is too long, matches too many values or takes too much work.
    #[error("the path is too complex")]
    TooComplex,
    /// The result would be nested too deeply.
    #[error("recursion limit exceeded")]
    TooDeep,
    /// The result would exceed the size that the caller allows.
    #[error("the document would exceed the maximum value size")]
    TooLarge,
    /// A [`Text`] would exceed the length that the caller allows.
    #[error("the result is too long")]
    TooLong,
    /// The memory that the command needs could not be reserved.
    #[error("not enough memory")]
    OutOfMemory,
    /// A value cannot be created, because the path may match several.
    #[error("wrong static path")]
    NotStatic,
    /// A value cannot be created, because the path ends with an index.
    #[error("array index out of range")]
    NoElement,
    /// An insertion is beyond the ends of its array.
    #[error("index out of bounds")]
    OutOfBounds,
    /// The result of a calculation is not finite.
    #[error("result is not a number")]
    NotFinite,
    /// The result of a calculation with integers needs more than 64 bits.
    #[error("numeric overflow")]
    Overflow,
}
