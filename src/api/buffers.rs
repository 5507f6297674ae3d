//! Bounds the memory of the bodies and replies of all requests together.

use crate::limits::api::{BUFFER_BYTES_FREE, BUFFER_BYTES_MAX};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The bytes that requests have reserved. Only the API's thread uses it.
#[derive(Debug, Default)]
pub(super) struct BufferPool(AtomicUsize);

/// The bytes of one request, which are released on drop.
#[derive(Debug)]
pub(super) struct Reservation {
    pool: Arc<BufferPool>,
    bytes: usize,
}

impl Reservation {
    pub(super) fn new(pool: Arc<BufferPool>) -> Reservation {
        Reservation { pool, bytes: 0 }
    }

    fn counted(&self) -> usize {
        self.bytes.saturating_sub(BUFFER_BYTES_FREE)
    }

    /// Reserves more bytes, and returns whether they fit. A single request always fits, so that the
    /// largest value can be served.
    #[must_use]
    pub(super) fn grow(&mut self, bytes: usize) -> bool {
        let before = self.counted();
        self.bytes += bytes;
        let added = self.counted() - before;
        if added == 0 {
            return true;
        }
        let total = self.pool.0.fetch_add(added, Ordering::Relaxed) + added;
        total <= BUFFER_BYTES_MAX || total == self.counted()
    }

    /// Moves the reservation into a response's body, which keeps its size reserved until the client
    /// has received it.
    pub(super) fn attach(&mut self, body: Bytes) -> Bytes {
        if body.len() <= BUFFER_BYTES_FREE {
            return body;
        }
        let mut reservation = std::mem::replace(self, Reservation::new(self.pool.clone()));
        // The body exists already. An excess refuses later requests.
        let _ = reservation.grow(body.len().saturating_sub(reservation.bytes));
        Bytes::from_owner(Reserved { body, _reservation: reservation })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.pool.0.fetch_sub(self.counted(), Ordering::Relaxed);
    }
}

struct Reserved {
    body: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, BUFFER_BYTES_FREE, BUFFER_BYTES_MAX, BufferPool, Reservation};

    #[test]
    fn large_requests_exclude_each_other_but_not_small_ones() {
        let pool = Arc::new(BufferPool::default());
        let fits = |bytes| Reservation::new(pool.clone()).grow(bytes);
        let mut large = Reservation::new(pool.clone());
        assert!(large.grow(2 * BUFFER_BYTES_MAX));
        let body = large.attach(vec![0; 2 * BUFFER_BYTES_FREE].into());
        drop(large);
        assert!(fits(BUFFER_BYTES_FREE) && !fits(BUFFER_BYTES_FREE + 1));
        drop(body);
        assert!(fits(BUFFER_BYTES_MAX));
    }
}
