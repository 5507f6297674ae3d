//! Iterates over keys, node by node.

use crate::backend::{Backend, Cursor};
use crate::error::Result;
use bytes::Bytes;
use std::sync::Arc;

/// Keys in no particular order. A key may appear twice, and one that moves to another node during
/// the scan may be missing.
#[must_use]
pub struct Scan {
    backend: Arc<dyn Backend>,
    prefix: Vec<u8>,
    /// Bytes at the start of each key that are not returned.
    hidden: usize,
    page: Vec<Bytes>,
    cursor: Option<Cursor>,
}

impl Scan {
    pub(crate) fn new(backend: Arc<dyn Backend>, prefix: &[u8], hidden: usize) -> Scan {
        Scan {
            backend,
            prefix: prefix.into(),
            hidden,
            page: Vec::new(),
            cursor: Some(Cursor::default()),
        }
    }

    /// The next key. After an error, another call continues at the same position.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        while self.page.is_empty()
            && let Some(cursor) = self.cursor.clone()
        {
            (self.page, self.cursor) = self.backend.scan(&self.prefix, cursor).await?;
        }
        Ok(self.page.pop().map(|key| key.slice(self.hidden.min(key.len())..)))
    }
}
