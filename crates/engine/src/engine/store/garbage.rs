//! Memory that a store no longer needs. It is dropped without a lock, because returning many pages
//! takes long.

use super::Store;
use crate::engine::extents::Extents;
use bytes::Bytes;
use std::sync::Arc;

/// Values and tables to be dropped.
#[derive(Debug)]
pub struct Garbage {
    list: Vec<Bytes>,
    /// Size of the large values in it, in whole pages.
    big_bytes: u64,
    extents: Arc<Extents>,
}

impl Store {
    /// Returns everything removed since the last call, to be dropped without a lock.
    #[inline]
    pub fn take_garbage(&mut self) -> Option<Garbage> {
        self.take_settled_garbage().inspect(|_| self.is_unsettled = true)
    }

    /// Like [`Store::take_garbage`], for a caller that has just settled the shard's account.
    #[inline]
    pub(in crate::engine) fn take_settled_garbage(&mut self) -> Option<Garbage> {
        if self.garbage.is_empty() {
            return None;
        }
        let list = std::mem::take(&mut self.garbage);
        Some(Garbage { list, big_bytes: self.bigs.take_leaving(), extents: self.extents.clone() })
    }
}

impl Drop for Garbage {
    fn drop(&mut self) {
        self.list.clear();
        self.extents.freed(self.big_bytes);
    }
}
