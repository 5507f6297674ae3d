//! Search over hashes and JSON documents. The caller provides locking, I/O and the time.
//!
//! A [`Definition`] describes an index, and each shard keeps an [`Index`] of its own documents.
//! Every node parses the same [`Request`], and an [`Execution`] turns it into that node's
//! [`Partial`] result. The client's node runs a [`Merge`] of those and writes the [`Results`].

mod arguments;
mod error;
mod execution;
mod index;
mod limits;
mod partial;
mod pipeline;
mod query;
mod request;
mod results;
mod rows;
mod scanner;
mod schema;
mod text;
mod value;
mod vector;

pub use error::Error;
pub use execution::{Execution, Shard};
pub use index::{Content, Failure, HashFields, Index, IndexCursor};
pub use limits::KEYS_PER_NODE_MAX;
pub use partial::{LastFailure, Partial, PartialDecoder};
pub use pipeline::Merge;
pub use request::{CursorOptions, Operation, Part, Request};
pub use results::{CursorCounts, Results, Writer};
pub use schema::{Definition, Source};
