//! Reserves the memory that Luau's compiler takes for a source, outside of any runtime's limit.

use super::{Edit, payload};
use crabcache_common::clock;
use crabcache_engine::engine::{Charge, Engine, MemoryClass};
use scripts::SOURCE_BYTES_MAX;
use std::sync::{Arc, OnceLock, Weak};

/// The syntax tree and the compiler's tables take up to this much for each token, as measured.
const BYTES_PER_TOKEN: usize = 144;
/// A source is translated and masked, and its strings are copied into the tree and the bytecode.
const SOURCE_COPIES: usize = 6;
/// A restored library is decoded, and then kept as source and as bytecode.
const RESTORED_COPIES: usize = 3;

const NO_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'. Compiling this \
    source needs more memory than the node can free for it: shorten it, or raise \
    memory.max_memory.";

/// The node whose memory the compiler uses. Without one, nothing is reserved.
#[derive(Debug, Default)]
pub(super) struct CompilerMemory(OnceLock<Weak<Engine>>);

impl CompilerMemory {
    pub(super) fn count_in(&self, engine: &Arc<Engine>) {
        self.0.get_or_init(|| Arc::downgrade(engine));
    }

    /// Reserves memory until the result is dropped. The error is the text of a reply.
    pub(super) fn for_source(&self, source: &[u8]) -> Result<Option<Charge>, String> {
        self.reserve(needed_bytes(source))
    }

    fn reserve(&self, bytes: usize) -> Result<Option<Charge>, String> {
        let Some(engine) = self.0.get().and_then(Weak::upgrade) else { return Ok(None) };
        let mut charge = engine.charges().charge(MemoryClass::Working);
        engine.grow_charge(&mut charge, bytes, clock::now()).or(Err(NO_MEMORY))?;
        Ok(Some(charge))
    }

    /// Like [`CompilerMemory::for_source`], for the libraries that an edit loads.
    pub(super) fn for_edit(&self, edit: &Edit) -> Result<Option<Charge>, String> {
        match edit {
            Edit::Load { source, .. } => self.for_source(source),
            Edit::Repeatable(edit) => self.for_edit(edit),
            Edit::Restore(payload, _) => self.reserve(restored_bytes(&payload::sources(payload)?)),
            Edit::Delete(_) | Edit::Flush => Ok(None),
        }
    }
}

/// An upper bound, in which each word and each punctuation mark counts as a token.
fn needed_bytes(source: &[u8]) -> usize {
    if source.len() > SOURCE_BYTES_MAX {
        return 0;
    }
    let pieces = source.chunk_by(|a, b| a.is_ascii_alphabetic() && b.is_ascii_alphanumeric());
    let tokens = pieces.filter(|piece| piece[0].is_ascii_graphic()).count();
    tokens * BYTES_PER_TOKEN + source.len() * SOURCE_COPIES
}

/// What restoring these libraries takes. They are compiled one at a time.
fn restored_bytes(sources: &[Vec<u8>]) -> usize {
    let largest = sources.iter().map(|source| needed_bytes(source)).max().unwrap_or(0);
    largest + RESTORED_COPIES * sources.iter().map(Vec::len).sum::<usize>()
}
