//! Bounds the memory of the bodies and replies of all connections together. When it runs out, the
//! connections that have held theirs longest are closed, so slow clients cannot lock others out.

use crate::http::OpenConnection;
use crate::limits::api::{
    BUFFER_GRACE_MS, BUFFER_PROTECTED_MS, BUFFER_RETRY_MS, BUFFER_WAIT_MS_MAX,
};
use bytes::Bytes;
use crabcache_common::clock;
use crabcache_engine::engine::Charge;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The bytes that connections have reserved.
pub(super) struct BufferPool {
    /// Returns the current limit, which follows `max_memory`.
    bytes_max: Box<dyn Fn() -> usize + Send + Sync>,
    /// A reservation counts only beyond this size.
    bytes_free: usize,
    holders: Mutex<Holders>,
}

#[derive(Debug)]
struct Holders {
    /// The oldest first.
    by_id: BTreeMap<u64, Holder>,
    last_id: u64,
    /// The bytes of all holders.
    charge: Charge,
}

#[derive(Debug)]
struct Holder {
    /// Until when its connection is not closed for others.
    protected_nanos: u64,
    bytes: usize,
    connection: Arc<OpenConnection>,
}

/// The bytes of one request or piece of a stream, which are released on drop.
pub(super) struct Reservation {
    pool: Arc<BufferPool>,
    connection: Arc<OpenConnection>,
    /// Its entry in the pool, once it counts.
    id: Option<u64>,
    bytes: usize,
}

impl BufferPool {
    pub(super) fn new(
        bytes_max: impl Fn() -> usize + Send + Sync + 'static,
        bytes_free: usize,
        charge: Charge,
    ) -> Arc<BufferPool> {
        let bytes_max = Box::new(bytes_max);
        let holders = Mutex::new(Holders { by_id: BTreeMap::new(), last_id: 0, charge });
        Arc::new(BufferPool { bytes_max, bytes_free, holders })
    }
}

impl Holders {
    /// Closes slow connections until the holder `own` can have more bytes, and returns whether it
    /// can. The oldest holder always can, so that the largest value can be served, and so that
    /// requests that have each got a part of their memory do not wait for each other.
    fn make_room(&mut self, own: Option<u64>, bytes: usize, bytes_max: usize) -> bool {
        // The oldest counts with at most half of the limit, which leaves room for others.
        while let Some((&id, oldest)) = self.by_id.first_key_value()
            && self.charge.bytes() - oldest.bytes.saturating_sub(bytes_max / 2) + bytes > bytes_max
            && Some(id) != own
        {
            if clock::monotonic_nanos() < oldest.protected_nanos {
                return false;
            }
            oldest.connection.ask_to_leave();
            self.remove(id);
        }
        true
    }

    fn remove(&mut self, id: u64) {
        let freed = self.by_id.remove(&id).map_or(0, |holder| holder.bytes);
        self.charge.set(self.charge.bytes() - freed);
    }
}

impl Reservation {
    pub(super) fn new(pool: Arc<BufferPool>, connection: Arc<OpenConnection>) -> Reservation {
        Reservation { pool, connection, id: None, bytes: 0 }
    }

    /// An empty reservation of the same connection.
    pub(super) fn in_pool(&self, pool: &Arc<BufferPool>) -> Reservation {
        Reservation::new(pool.clone(), self.connection.clone())
    }

    /// Reserves more bytes; false if they do not fit in time.
    pub(super) async fn grow(&mut self, bytes: usize) -> bool {
        if self.bytes + bytes <= self.pool.bytes_free {
            self.bytes += bytes;
            return true;
        }
        self.wait_for_room(bytes).await
    }

    /// Like [`Reservation::grow`], but also waits if this reservation is too small to count.
    pub(super) async fn wait_for_room(&mut self, bytes: usize) -> bool {
        for _ in 0..BUFFER_WAIT_MS_MAX / BUFFER_RETRY_MS {
            if self.try_grow(bytes) {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(BUFFER_RETRY_MS)).await;
        }
        false
    }

    fn try_grow(&mut self, bytes: usize) -> bool {
        let pool = self.pool.clone();
        let mut holders = pool.holders.lock();
        let fits = holders.make_room(self.id, bytes, (pool.bytes_max)());
        if fits {
            self.set(&mut holders, self.bytes + bytes);
        } else if let Some(own) = self.id.and_then(|id| holders.by_id.get_mut(&id)) {
            // Waiting for other requests does not make a client slow.
            let grace_nanos = clock::monotonic_nanos() + BUFFER_GRACE_MS * 1_000_000;
            own.protected_nanos = own.protected_nanos.max(grace_nanos);
        }
        fits
    }

    fn set(&mut self, holders: &mut Holders, bytes: usize) {
        self.bytes = bytes;
        if bytes <= self.pool.bytes_free {
            return;
        }
        holders.last_id += 1;
        let holder =
            holders.by_id.entry(*self.id.get_or_insert(holders.last_id)).or_insert_with(|| {
                Holder {
                    protected_nanos: clock::monotonic_nanos() + BUFFER_PROTECTED_MS * 1_000_000,
                    bytes: 0,
                    connection: self.connection.clone(),
                }
            });
        let counted = bytes - self.pool.bytes_free;
        holders.charge.add(counted - std::mem::replace(&mut holder.bytes, counted));
    }

    /// Moves the reservation into a response's body, which keeps its size reserved until the client
    /// has received it. The body exists already, so an excess only delays later requests.
    pub(super) fn attach(&mut self, body: Bytes) -> Bytes {
        if body.len() <= self.pool.bytes_free {
            return body;
        }
        let _reservation = self.take(self.bytes.max(body.len()));
        Bytes::from_owner(Reserved { body, _reservation })
    }

    /// Like [`Reservation::attach`], for a body that is made from the reserved bytes while it is
    /// sent. The pieces that exist at one time take at most `piece_bytes`.
    pub(super) fn attach_pieces<I: Iterator<Item = Bytes>>(
        &mut self,
        pieces: I,
        piece_bytes: usize,
    ) -> impl Iterator<Item = Bytes> + use<I> {
        let shared = self.take(self.bytes + piece_bytes);
        pieces.map(move |body| Bytes::from_owner(Reserved { body, _reservation: shared.clone() }))
    }

    /// Raises the reservation to `bytes` whatever the limit, and leaves an empty one in its place.
    fn take(&mut self, bytes: usize) -> Arc<Reservation> {
        let mut taken = std::mem::replace(self, self.in_pool(&self.pool));
        taken.set(&mut self.pool.holders.lock(), bytes);
        Arc::new(taken)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.pool.holders.lock().remove(id);
        }
    }
}

struct Reserved {
    body: Bytes,
    _reservation: Arc<Reservation>,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, BufferPool, Reservation};
    use crate::http::OpenConnections;
    use crabcache_engine::engine::{Charges, MemoryClass};
    use futures_util::FutureExt;

    fn pool(bytes_free: usize) -> Arc<BufferPool> {
        let charge = Arc::<Charges>::default().charge(MemoryClass::Transfers);
        BufferPool::new(|| 1000, bytes_free, charge)
    }

    #[test]
    fn holders_do_not_wait_for_each_other() {
        let (pool, open) = (pool(0), Arc::new(OpenConnections::default()));
        let [mut old, mut young] =
            [(); 2].map(|()| Reservation::new(pool.clone(), open.take().0.clone()));
        assert!(old.try_grow(500) && young.try_grow(400));
        assert!(old.try_grow(5000) && young.try_grow(100));
        let id = young.id.unwrap();
        pool.holders.lock().by_id.get_mut(&id).unwrap().protected_nanos = 0;
        assert!(!young.try_grow(1));
        assert!(pool.holders.lock().by_id[&id].protected_nanos > 0);
    }

    #[tokio::test]
    async fn the_oldest_holder_makes_way() {
        let (pool, open) = (pool(10), Arc::new(OpenConnections::default()));
        let [mut old, mut young, mut new] =
            [(); 3].map(|()| Reservation::new(pool.clone(), open.take().0.clone()));
        let is_closed = |it: &Reservation| it.connection.left().now_or_never().is_some();
        assert!(old.grow(5000).await, "a single request always fits");
        let bodies = [old.attach(vec![0; 20].into()), young.attach(vec![0; 20].into())];
        assert!(new.grow(10).await && !is_closed(&old));
        assert!(new.grow(500).await && is_closed(&old) && !is_closed(&young));
        drop((bodies, new));
        assert_eq!(pool.holders.lock().charge.bytes(), 0);
    }
}
