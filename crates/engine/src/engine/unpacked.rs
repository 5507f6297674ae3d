//! Keeps the compressed strings that one command needs at the same time, each of them once.

use super::{Full, ItemValue, Working};
use elsa::FrozenMap;

/// What a string takes here beside its bytes.
const ENTRY_BYTES: usize = 128;

/// Decompressed strings by their address in the store.
#[derive(Default)]
pub(super) struct Unpacked(FrozenMap<usize, Vec<u8>>);

impl Unpacked {
    /// The bytes of a string, for as long as its shard is locked; none for a collection.
    ///
    /// # Errors
    /// [`Full`] if `working` cannot reserve the memory for them.
    pub(super) fn bytes<'a>(
        &'a self,
        value: ItemValue<'a>,
        working: &mut Working,
    ) -> Result<&'a [u8], Full> {
        let compressed = match value {
            ItemValue::Inline(bytes) => return Ok(bytes),
            ItemValue::Shared(bytes) => return Ok(bytes),
            ItemValue::Elements(_) => return Ok(&[]),
            ItemValue::Compressed(compressed) => compressed,
        };
        if let Some(bytes) = self.0.get(&value.address()) {
            return Ok(bytes);
        }
        working.add(compressed.len() + ENTRY_BYTES)?;
        Ok(self.0.insert(value.address(), compressed.unpack()))
    }
}
