//! Tags. Each is a key with a random version, and an entry is valid while the versions that it
//! recorded are current. Invalidating a tag deletes its key, so eviction only causes misses.

use super::Store;
use crate::backend::{Op, Value};
use crate::clock::token;
use crate::error::Result;
use crate::limits::TAG_REREAD_MS;
use crate::removals::{Removal, Target};
use bytes::Bytes;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

impl Store {
    fn tag_key(&self, tag: u64) -> SmallVec<u8, 96> {
        let digits: [u8; 16] =
            std::array::from_fn(|i| b"0123456789abcdef"[(tag >> (60 - 4 * i)) as usize & 15]);
        let mut key = SmallVec::from(self.local.tag_prefix.as_bytes());
        key.extend(digits);
        key
    }

    pub(crate) fn tag_target(&self, tag: u64) -> Target {
        Target::Key(Bytes::copy_from_slice(&self.tag_key(tag)))
    }

    pub(crate) async fn invalidate_tag(&self, name: &str) -> Result<()> {
        let (target, all) =
            (self.tag_target(xxh3_64(name.as_bytes())), self.local.tag_prefix.clone());
        self.remove(Removal { target, wider: Target::Prefix(all.into()) }).await
    }

    /// Whether the near copies alone show that these versions are current.
    pub(crate) fn are_known_current(&self, tags: &[(u64, u64)], now_ms: u64) -> bool {
        tags.iter().all(|&(tag, version)| {
            self.local.tag_versions.get(&self.tag_key(tag), now_ms) == Some(version)
        })
    }

    /// A mismatch is confirmed with the server, since the entry may be newer than the near copy.
    pub(crate) async fn are_current(&self, tags: &[(u64, u64)], now_ms: u64) -> Result<bool> {
        for &(tag, version) in tags {
            if !self.are_known_current(&[(tag, version)], now_ms)
                && self.read_version(&self.tag_key(tag)).await? != Some(version)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn read_version(&self, key: &[u8]) -> Result<Option<u64>> {
        let (near, stamp) = (&self.local.tag_versions, self.local.tag_versions.stamp(key));
        let version = self.get(key, true).await?.map(|bytes| xxh3_64(&bytes));
        if let Some(version) = version.filter(|_| self.backend.tracks()) {
            near.insert(key, stamp, version, 0, self.local.clock.local_ms() + TAG_REREAD_MS);
        }
        Ok(version)
    }

    /// The tag with its version, which is created if necessary. Call it before reading the source.
    pub(crate) async fn record_tag(&self, tag: u64, ttl_ms: u64) -> Result<(u64, u64)> {
        let key = self.tag_key(tag);
        let known = match self.local.tag_versions.get(&key, self.local.clock.local_ms()) {
            None => self.read_version(&key).await?,
            known => known,
        };
        if let Some(version) = known {
            return Ok((tag, version));
        }
        let value = &token::<8>();
        Ok(match self.backend.run(&key, Op::Add { value, ttl_ms }).await? {
            Value::Bytes(earlier) => (tag, xxh3_64(&earlier)),
            _ => (tag, xxh3_64(value)),
        })
    }
}
