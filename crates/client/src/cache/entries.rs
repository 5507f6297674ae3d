//! Reads, encodes and decodes the entries of one cache, and keeps their near copies.

use super::Format;
use super::builder::Options;
use super::entry::Attributes;
use super::loads::Loads;
use crate::codec::Codec;
use crate::envelope::{self, Header, Tags};
use crate::error::{CacheError, Result};
use crate::events::Event;
use crate::key::{Key, KeyWriter};
use crate::latency::Latencies;
use crate::limits::{KEY_BYTES_MAX, TAG_REREAD_MS, VALUE_BYTES_MAX};
use crate::near_cache::NearCache;
use crate::policy::{Age, Policy};
use crate::removals::{Removal, Target};
use crate::stats::{Counter, Counters};
use crate::store::{LocalCache, Store};
use bytes::Bytes;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// What the clones of a cache share.
pub(super) struct Entries<V> {
    pub(super) store: Arc<Store>,
    pub(super) options: Options,
    pub(super) policy: Policy,
    pub(super) stats: Counters,
    pub(super) latencies: Latencies,
    pub(super) loads: Loads<V>,
    /// The start of its keys, with the final colon.
    pub(super) namespace: String,
    /// The tag that all its entries have.
    tag: u64,
    /// Removing this clears the cache.
    pub(super) everything: Target,
    codec: Box<dyn Codec<V>>,
    near: Option<NearCache<Arc<NearEntry<V>>>>,
    /// Never with a near cache, whose invalidations come from the primary.
    reads_replicas: bool,
}

struct NearEntry<V> {
    value: V,
    load_ms: u32,
    tags: Tags,
    /// The [`Entries::epoch`] in which its tags were last found current.
    checked: AtomicU64,
}

/// What a key holds.
pub(super) enum Found<V> {
    Fresh(V),
    /// A value that may be served, but that one caller should reload.
    Aging {
        value: V,
        stored: Bytes,
        is_stale: bool,
    },
    /// Nothing, or these unusable bytes, with the error if they cannot be decoded.
    Missing(Option<Bytes>, Option<CacheError>),
    /// Someone is loading or writing it.
    Leased,
    Failed(CacheError),
}

/// A value as it is stored.
pub(super) struct Encoded {
    pub(super) bytes: Vec<u8>,
    /// 0 if it is not to be stored.
    pub(super) ttl_ms: u64,
    pub(super) payload_len: usize,
}

impl<V: Clone + Send + Sync + 'static> Entries<V> {
    pub(super) fn new(
        store: Arc<Store>,
        codec: Box<dyn Codec<V>>,
        options: Options,
        policy: Policy,
    ) -> Arc<Entries<V>> {
        let namespace = format!("{}{}:", store.local.prefix, options.name);
        let tag = own_tag(&options.name);
        let everything = match options.format {
            Format::Envelope => store.tag_target(tag),
            Format::Plain => Target::Prefix(namespace.clone().into()),
        };
        let near = (options.near_entries > 0).then(|| NearCache::new(options.near_entries));
        let (stats, loads) = (Counters::new(&options.name), Loads::new(&options));
        let entries = Arc::new(Entries {
            latencies: Latencies::new(&options.name),
            reads_replicas: near.is_none() && store.backend.reads_replicas(),
            store,
            options,
            policy,
            stats,
            loads,
            namespace,
            tag,
            everything,
            codec,
            near,
        });
        entries.store.local.register(entries.namespace.clone(), Arc::downgrade(&entries) as _);
        entries
    }

    #[inline]
    pub(super) fn key(&self, key: &(impl Display + ?Sized)) -> Key {
        Key::from(KeyWriter::new().format(&self.namespace, key))
    }

    /// A key that belongs to `key`, and that no key of any cache can equal.
    pub(super) fn companion(&self, key: &[u8], kind: &str) -> Bytes {
        let (name, rest) = key.split_at(self.namespace.len() - 1);
        [name, b"~", kind.as_bytes(), rest].concat().into()
    }

    pub(super) fn removal(&self, key: &Bytes) -> Removal {
        Removal { target: Target::Key(key.clone()), wider: self.everything.clone() }
    }

    pub(super) fn is_plain(&self) -> bool {
        self.options.format == Format::Plain
    }

    #[inline]
    pub(super) fn now_ms(&self) -> u64 {
        self.store.local.clock.local_ms()
    }

    pub(super) fn report(&self, error: &CacheError) {
        self.stats.errors.add(1);
        self.store
            .local
            .hooks
            .emit(Event::Error { cache: self.options.name.clone(), error: error.clone() });
    }

    /// The tags that every new entry begins with.
    pub(super) async fn own_tags(&self) -> Result<Tags> {
        Ok(match self.is_plain() {
            true => Tags::new(),
            false => Tags::from([self.store.record_tag(self.tag, 0).await?]),
        })
    }

    /// Grows whenever the tags of near entries have to be checked again.
    #[inline]
    fn epoch(&self, now_ms: u64) -> u64 {
        self.store.local.tag_epoch() + now_ms / TAG_REREAD_MS
    }

    #[inline]
    fn count_hit(&self, kind: &Counter, load_ms: u32) {
        kind.add(1);
        if load_ms > 0 {
            self.stats.saved_ms.add(load_ms.into());
        }
    }

    /// The hot path: a fresh value that needs no request.
    #[inline]
    pub(super) fn near_hit(&self, key: &[u8]) -> Option<V> {
        let entry = self.near_entry(key)?;
        self.count_hit(&self.stats.near_hits, entry.load_ms);
        Some(entry.value.clone())
    }

    /// Whether a read would return a value. It counts as neither hit nor miss.
    pub(super) async fn contains(&self, key: &[u8]) -> bool {
        if self.near_entry(key).is_some() {
            return true;
        }
        match self.look_again(key).await {
            Found::Fresh(_) | Found::Aging { is_stale: false, .. } => true,
            Found::Failed(error) => {
                self.report(&error);
                self.loads.fallback_value(key, self.now_ms()).is_some()
            }
            _ => false,
        }
    }

    #[inline]
    fn near_entry(&self, key: &[u8]) -> Option<Arc<NearEntry<V>>> {
        let (near, now_ms) = (self.near.as_ref()?, self.now_ms());
        let (entry, epoch) = (near.get(key, now_ms)?, self.epoch(now_ms));
        if entry.checked.load(Relaxed) != epoch {
            self.store.are_known_current(&entry.tags, now_ms).then_some(())?;
            entry.checked.store(epoch, Relaxed);
        }
        Some(entry)
    }

    /// Reads from the server, and counts and reports the result.
    pub(super) async fn look_up(&self, key: &[u8]) -> Found<V> {
        let _timer = self.latencies.get.start();
        if self.reads_replicas
            && let Some(value) = Box::pin(self.replica_hit(key)).await
        {
            return Found::Fresh(value);
        }
        let (found, load_ms) =
            self.fetch(key).await.unwrap_or_else(|error| (Found::Failed(error), 0));
        match &found {
            Found::Aging { is_stale: true, .. } => self.stats.stale_hits.add(1),
            Found::Fresh(_) | Found::Aging { .. } => {
                self.count_hit(&self.stats.remote_hits, load_ms)
            }
            _ => self.stats.misses.add(1),
        }
        if let Found::Failed(error) | Found::Missing(_, Some(error)) = &found {
            self.report(error);
        }
        found
    }

    /// A fresh value from a replica. Anything else may lead to a load, which the primary decides.
    async fn replica_hit(&self, key: &[u8]) -> Option<V> {
        check_key(key).ok()?;
        let stored = self.store.get_from_replica(key).await?;
        self.stats.bytes_read.add(stored.len() as u64);
        let (header, value, _) = self.decode(&stored).ok()?;
        self.store.are_current(&header.tags, self.now_ms()).await.ok()?.then_some(())?;
        let Age::Fresh(_) = self.age(&header, &value, self.now_ms()) else { return None };
        self.stats.replica_hits.add(1);
        self.count_hit(&self.stats.remote_hits, header.load_ms);
        Some(value)
    }

    /// Like [`Entries::look_up`], for a call that has been counted.
    pub(super) async fn look_again(&self, key: &[u8]) -> Found<V> {
        self.fetch(key).await.map_or_else(Found::Failed, |(found, _)| found)
    }

    /// Also returns how long the value took to load.
    async fn fetch(&self, key: &[u8]) -> Result<(Found<V>, u32)> {
        check_key(key)?;
        let (store, near) = (&self.store, self.near.as_ref().map(|near| (near, near.stamp(key))));
        let stored = match store.get(key, near.is_some()).await {
            Ok(None) => return Ok((Found::Missing(None, None), 0)),
            Ok(Some(bytes)) if !self.is_plain() && envelope::is_lease(&bytes) => {
                return Ok((Found::Leased, 0));
            }
            Ok(Some(bytes)) => bytes,
            Err(error) if error.has_code("WRONGTYPE") => {
                return Err(self.undecodable("the key is not a string"));
            }
            Err(error) => return Err(error),
        };
        self.stats.bytes_read.add(stored.len() as u64);
        let (header, value, len) = match self.decode(&stored) {
            Ok(decoded) => decoded,
            Err(reason) => {
                return Ok((Found::Missing(Some(stored), Some(self.undecodable(reason))), 0));
            }
        };
        let now_ms = self.now_ms();
        let checked = self.epoch(now_ms).into();
        let age = self.age(&header, &value, now_ms);
        let Header { load_ms, tags, .. } = header;
        let is_current = store.are_known_current(&tags, now_ms)
            || Box::pin(store.are_current(&tags, now_ms)).await?;
        let found = match if is_current { age } else { Age::Expired } {
            Age::Expired => Found::Missing(Some(stored), None),
            Age::Due | Age::Stale => Found::Aging { value, stored, is_stale: age == Age::Stale },
            Age::Fresh(left_ms) => {
                if let Some((near, stamp)) = near
                    && let Some(ms) =
                        self.options.near_ttl_ms.or(store.backend.tracks().then_some(left_ms))
                {
                    let entry =
                        Arc::new(NearEntry { value: value.clone(), load_ms, tags, checked });
                    let evictions = near.insert(key, stamp, entry, len, now_ms + ms.min(left_ms));
                    self.stats.near_evictions.add(evictions);
                }
                Found::Fresh(value)
            }
        };
        Ok((found, load_ms))
    }

    #[inline]
    fn age(&self, header: &Header, value: &V, now_ms: u64) -> Age {
        let now = self.store.local.clock.server_ms(now_ms);
        if header.has_own_ttl {
            return Age::exact(header.fresh_until_ms, now);
        }
        self.policy_of(value).age(header.fresh_until_ms, header.load_ms, now, fastrand::f64())
    }

    fn policy_of(&self, value: &V) -> Policy {
        if self.codec.is_negative(value) { self.policy.negative() } else { self.policy }
    }

    fn undecodable(&self, reason: &'static str) -> CacheError {
        CacheError::Decode { cache: self.options.name.clone(), reason }
    }

    /// Also returns the length of the payload.
    pub(super) fn decode(&self, stored: &[u8]) -> Result<(Header, V, usize), &'static str> {
        let codec = self.codec.id();
        let (header, payload) = match self.is_plain() {
            true => {
                (Header { codec, fresh_until_ms: u64::MAX, ..Header::default() }, stored.into())
            }
            false => envelope::decode(stored).ok_or("it has an unknown format")?,
        };
        if (header.codec, header.version) != (codec, self.options.version) {
            return Err("it has another codec or version");
        }
        let value = self.codec.decode(&payload).map_err(|_| "it has another type")?;
        Ok((header, value, payload.len()))
    }

    pub(super) fn encode(
        &self,
        value: &V,
        attributes: Attributes,
        load_ms: u64,
    ) -> Result<Encoded> {
        let Attributes { tags, ttl_ms: own_ttl_ms } = attributes;
        let invalid = |what| CacheError::Config(format!("cache {:?}: {what}", self.options.name));
        let mut bytes = self
            .codec
            .encode(value)
            .map_err(|_| invalid("its codec cannot serialize this value"))?;
        let payload_len = bytes.len();
        CacheError::check_size("the value's size in bytes", payload_len, VALUE_BYTES_MAX)?;
        let (fresh_ms, ttl_ms) = match own_ttl_ms {
            Some(ms) => (ms, ms),
            None => self.policy_of(value).lifetimes(fastrand::f64()),
        };
        if !self.is_plain() {
            let header = Header {
                codec: self.codec.id(),
                version: self.options.version,
                fresh_until_ms: self.store.local.clock.server_ms(self.now_ms()) + fresh_ms,
                has_own_ttl: own_ttl_ms.is_some(),
                load_ms: load_ms.try_into().unwrap_or(u32::MAX),
                tags,
            };
            bytes = envelope::encode(&header, &bytes, self.options.compresses);
        } else if !tags.is_empty() {
            return Err(invalid("Format::Plain cannot store tags"));
        }
        Ok(Encoded { bytes, ttl_ms, payload_len })
    }
}

/// The tag that all entries of a cache have. The seed keeps it apart from the application's tags.
pub(super) fn own_tag(cache: &str) -> u64 {
    xxh3_64_with_seed(cache.as_bytes(), 1)
}

pub(super) fn check_key(key: &[u8]) -> Result<()> {
    CacheError::check_size("the key's size in bytes", key.len(), KEY_BYTES_MAX)
}

impl<V: Clone + Send + Sync> LocalCache for Entries<V> {
    fn invalidate(&self, key: Option<&[u8]>) {
        self.near.iter().for_each(|near| near.invalidate(key));
        self.loads.fallback.iter().for_each(|fallback| fallback.invalidate(key));
    }

    fn discard_loads(&self, key: Option<&[u8]>) {
        self.loads.discard(key);
    }

    fn counters(&self) -> &Counters {
        &self.stats
    }
}
