//! Redis's serialised values, as DUMP and RESTORE exchange them, RDB files and append-only
//! files, of Redis 5 to 8 and Valkey 7.2 to 9.
//!
//! Reading checks all that it relies on: lengths against the bytes that are there, order,
//! duplicates, and the memory that a value takes. The crate knows no command, clock or socket; a
//! file is anything that implements [`std::io::Read`].

mod aof;
mod bloom;
mod crc64;
mod dump;
mod dumper;
mod error;
mod file;
mod functions;
mod input;
mod json;
mod load;
mod lzf;
mod module;
mod packed;
mod part;
mod stream;
mod value;
mod write;

pub use aof::{parse_manifest, read_command};
pub use bloom::{Bloom, BloomLayer};
pub use crc64::Crc64;
pub use dump::{
    dump, dump_for, dump_with_edge_strings, has_field_deadlines, kind_of, load, load_parts,
    load_parts_or_measure, load_within, may_have_edge_strings, may_have_producers,
};
pub use dumper::{Dumper, Shape};
pub use error::Error;
pub use file::{Item, Reader, Writer};
pub use functions::{dump_functions, load_functions};
pub use part::{Part, Sink};
pub use value::{
    Consumer, Entry, Field, Group, Idempotence, Pending, Producer, Stream, StreamId, Value,
};
pub use write::{VERSION_DEADLINES, VERSION_PRODUCERS, VERSION_STREAM};

/// Memory that [`load`] lets a value take. A small payload can expand a thousandfold.
pub const VALUE_MEMORY_MAX: u64 = 4 << 30;

/// The type of JSON documents, as TYPE and [`kind_of`] name it.
pub const JSON_TYPE: &str = "ReJSON-RL";
/// The type of Bloom filters.
pub const BLOOM_TYPE: &str = "MBbloom--";
/// The types of modules that are read and written. Such a value is always one [`Part`].
pub const MODULE_TYPES: [&str; 2] = [JSON_TYPE, BLOOM_TYPE];

/// Latest version of the format that is read. Numbers from 80 on are Valkey's.
pub const VERSION_MAX: u16 = 99;

/// First version of the format that is Valkey's and not Redis's.
pub const VERSION_VALKEY: u16 = 80;
