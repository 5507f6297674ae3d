//! The right to load a key and store the result, which one process has at a time.
//!
//! A missing key gets a lease as its value. An aging value stays readable, so its lease is a second
//! key. Either way the result is stored only if the key is unchanged, so that any write or removal
//! in between discards it.

use super::entries::{Entries, Found};
use super::entry::Attributes;
use crate::backend::{Op, Value};
use crate::clock::{millis, token};
use crate::envelope::{self, Tags};
use crate::error::{CacheError, Result};
use crate::limits::LEASE_MS;
use crate::near_cache::Stamp;
use crate::removals::{Removal, Target};
use crate::store::{RemovalGuard, Store, in_batches};
use bytes::Bytes;

#[expect(clippy::large_enum_variant, reason = "a lease is the usual case")]
pub(super) enum Ticket<'a> {
    Leased(Lease<'a>),
    /// The format has no leases.
    Unconditional,
    /// The server cannot be used. The stamp is that of the fallback.
    Local(Option<Stamp>),
}

pub(super) struct Lease<'a> {
    key: Bytes,
    token: Bytes,
    /// The value to replace, if the lease is a second key.
    replaces: Option<Bytes>,
    tags: Tags,
    guard: RemovalGuard<'a>,
}

impl<'a> Ticket<'a> {
    /// `None` if someone else has it.
    pub(super) async fn take<V: Clone + Send + Sync + 'static>(
        entries: &'a Entries<V>,
        key: &[u8],
        found: &Found<V>,
    ) -> Option<Ticket<'a>> {
        let taken = match found {
            Found::Fresh(_) | Found::Leased => return None,
            Found::Failed(error) => return Some(Ticket::after(error, entries, key)),
            _ if entries.is_plain() => return Some(Ticket::Unconditional),
            Found::Missing(old, _) => {
                Lease::take(entries, Bytes::copy_from_slice(key), old.as_deref(), None).await
            }
            Found::Aging { stored, .. } => {
                Lease::take(entries, entries.companion(key, "lease"), None, Some(stored.clone()))
                    .await
            }
        };
        let lease = match taken.inspect_err(|error| entries.report(error)) {
            Ok(lease) => lease?,
            Err(error) => return Some(Ticket::after(&error, entries, key)),
        };
        // Another process may have finished its refresh since the value was read.
        if lease.replaces.is_some()
            && entries.store.get(key, false).await.is_ok_and(|now| now != lease.replaces)
        {
            lease.release(&entries.store).await;
            return None;
        }
        Some(Ticket::Leased(lease))
    }

    fn after<V: Clone + Send + Sync + 'static>(
        error: &CacheError,
        entries: &Entries<V>,
        key: &[u8],
    ) -> Ticket<'a> {
        if matches!(error, CacheError::TooLarge { .. } | CacheError::Decode { .. }) {
            return Ticket::Local(None);
        }
        entries.loads.note_outage(entries.now_ms());
        Ticket::Local(entries.loads.fallback.as_ref().map(|fallback| fallback.stamp(key)))
    }

    /// Stores a loaded value. Returns whether the server has accepted or rejected it.
    pub(super) async fn store<V: Clone + Send + Sync + 'static>(
        self,
        entries: &Entries<V>,
        key: &[u8],
        (value, load_ms): (&V, u64),
        attributes: Result<Attributes>,
    ) -> bool {
        let own = if let Ticket::Leased(lease) = &self { &lease.tags[..] } else { &[] };
        let encoded = attributes.and_then(|mut attributes| {
            attributes.tags.insert_from_slice_copy(0, own);
            entries.encode(value, attributes, load_ms)
        });
        let Some(encoded) =
            encoded.inspect_err(|error| entries.report(error)).ok().filter(|it| it.ttl_ms > 0)
        else {
            self.remove_old(entries, key).await;
            return false;
        };
        let ttl_ms = encoded.ttl_ms;
        let op = match &self {
            Ticket::Leased(Lease { token, replaces, .. }) => {
                Op::Swap { old: replaces.as_ref().unwrap_or(token), value: &encoded.bytes, ttl_ms }
            }
            Ticket::Unconditional => Op::Set { value: &encoded.bytes, ttl_ms },
            Ticket::Local(stamp) => {
                if let Some((fallback, stamp)) = entries.loads.fallback.as_ref().zip(*stamp) {
                    let until_ms = entries.now_ms() + entries.options.fallback_ttl_ms.min(ttl_ms);
                    fallback.insert(key, stamp, value.clone(), encoded.payload_len, until_ms);
                }
                return false;
            }
        };
        let _timer = entries.latencies.set.start();
        let reply = entries.store.backend.run(key, op).await;
        entries.store.local.invalidate(key);
        match &reply {
            Ok(Value::Null) => entries.stats.rejected_stores.add(1),
            Ok(_) => entries.stats.count_set(&encoded.bytes),
            Err(error) => entries.report(error),
        }
        match self {
            Ticket::Leased(lease) if reply.is_ok() && lease.replaces.is_none() => {
                lease.guard.disarm()
            }
            // The guard cleans up, without making the caller wait for a failing server again.
            _ if reply.is_err() => {}
            ticket => ticket.release(&entries.store).await,
        }
        reply.is_ok()
    }

    /// Ends a load that has nothing to store, and so has outdated the value it was to replace.
    pub(super) async fn remove_old<V: Clone + Send + Sync + 'static>(
        self,
        entries: &Entries<V>,
        key: &[u8],
    ) {
        if let Ticket::Leased(Lease { replaces: Some(old), .. }) = &self {
            let _ = entries
                .store
                .backend
                .run(key, Op::RemoveIf { old })
                .await
                .inspect_err(|error| entries.report(error));
            entries.store.local.invalidate(key);
        }
        self.release(&entries.store).await;
    }

    pub(super) async fn release(self, store: &Store) {
        if let Ticket::Leased(lease) = self {
            lease.release(store).await;
        }
    }
}

impl<'a> Lease<'a> {
    /// Puts a lease into `key`, if that still holds `old`.
    async fn take<V: Clone + Send + Sync + 'static>(
        entries: &'a Entries<V>,
        key: Bytes,
        old: Option<&[u8]>,
        replaces: Option<Bytes>,
    ) -> Result<Option<Lease<'a>>> {
        let (store, tags) = (&entries.store, entries.own_tags().await?);
        if store.local.pending_removal(&key).is_some() {
            // Reading removes the lease that a cancelled refresh has left.
            store.get(&key, false).await?;
        }
        let (token, ttl_ms) = (Bytes::from(envelope::lease(token())), LEASE_MS);
        let guard = store.guard(Removal {
            target: Target::Lease(key.clone(), token.clone()),
            ..entries.removal(&key)
        });
        let is_taken = match old {
            Some(old) => store
                .backend
                .run(&key, Op::Swap { old, value: &token, ttl_ms })
                .await
                .map(|reply| reply != Value::Null),
            // A retry finds the lease of the first attempt.
            None => store
                .backend
                .run(&key, Op::Add { value: &token, ttl_ms })
                .await
                .map(|held| held.as_bytes().is_none_or(|held| *held == token)),
        };
        match is_taken {
            Ok(true) => return Ok(Some(Lease { key, token, replaces, tags, guard })),
            Err(CacheError::Uncertain { .. }) => drop(guard),
            _ => guard.disarm(),
        }
        is_taken.map(|_| None)
    }

    async fn release(self, store: &Store) {
        if store.backend.run(&self.key, Op::RemoveIf { old: &self.token }).await.is_ok() {
            self.guard.disarm();
        }
    }
}

/// Renews the leases until `load` ends. One that cannot be renewed only loses its store.
pub(super) async fn renewing<T>(
    store: &Store,
    tickets: &[Ticket<'_>],
    load: impl Future<Output = T>,
) -> T {
    let renew = async {
        loop {
            tokio::time::sleep(millis(LEASE_MS / 3)).await;
            let mut renewals = Vec::new();
            for ticket in tickets {
                if let Ticket::Leased(Lease { key, token, .. }) = ticket {
                    renewals.push(
                        store
                            .backend
                            .run(key, Op::Swap { old: token, value: token, ttl_ms: LEASE_MS }),
                    );
                }
            }
            in_batches(renewals).await;
        }
    };
    tokio::select! {
        biased;
        loaded = load => loaded,
        never = renew => never,
    }
}
