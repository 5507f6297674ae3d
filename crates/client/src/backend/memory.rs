//! A backend without a server, for applications' tests. Its client sees every change itself, so
//! it reports none.

use super::{Backend, Cursor, Op, Page, Value};
use crate::error::{CacheError, Result};
use crate::store::Local;
use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use std::sync::Arc;

pub(crate) struct Memory {
    local: Arc<Local>,
    /// Each value with the local time at which it expires.
    items: Mutex<Cache<Vec<u8>, (Bytes, u64), Size>>,
}

#[derive(Clone)]
struct Size;

impl Weighter<Vec<u8>, (Bytes, u64)> for Size {
    fn weight(&self, key: &Vec<u8>, (value, _): &(Bytes, u64)) -> u64 {
        (key.len() + value.len() + 128) as u64
    }
}

impl Memory {
    pub(crate) fn new(local: Arc<Local>, bytes_max: u64) -> Memory {
        Memory { local, items: Mutex::new(Cache::with_weighter(bytes_max, Size)) }
    }

    pub(crate) fn apply(&self, key: &[u8], op: Op<'_>) -> Result<Value> {
        let (mut items, now) = (self.items.lock(), self.local.clock.local_ms());
        let (current, deadline) = items.get(key).filter(|it| now < it.1).cloned().unzip();
        let after = |ttl_ms| if ttl_ms == 0 { u64::MAX } else { now + ttl_ms };
        let mut set =
            |value: &[u8], until| items.insert(key.into(), (Bytes::copy_from_slice(value), until));
        Ok(match op {
            Op::Add { value, ttl_ms } if current.is_none() => {
                set(value, after(ttl_ms));
                Value::Null
            }
            Op::Get { .. } | Op::Add { .. } => current.map_or(Value::Null, Value::Bytes),
            Op::Swap { old, .. } | Op::RemoveIf { old } if current.as_deref() != Some(old) => {
                Value::Null
            }
            Op::Set { value, ttl_ms } | Op::Swap { value, ttl_ms, .. } => {
                set(value, after(ttl_ms));
                Value::Bytes("OK".into())
            }
            Op::Remove | Op::RemoveIf { .. } => Value::Integer(items.remove(key).is_some().into()),
            Op::Increment { by, ttl_ms } => {
                let old = current.map_or(Some(0), |it| Value::Bytes(it).as_i64());
                let sum = old.and_then(|old| old.checked_add(by));
                let sum =
                    sum.ok_or_else(|| CacheError::of_reply("ERR increment would overflow"))?;
                set(sum.to_string().as_bytes(), deadline.unwrap_or(after(ttl_ms)));
                Value::Integer(sum)
            }
        })
    }
}

impl Backend for Memory {
    fn run<'a>(&'a self, key: &'a [u8], op: Op<'a>) -> BoxFuture<'a, Result<Value>> {
        Box::pin(ready(self.apply(key, op)))
    }

    fn scan<'a>(&'a self, prefix: &'a [u8], _: Cursor) -> BoxFuture<'a, Result<Page>> {
        let (items, now) = (self.items.lock(), self.local.clock.local_ms());
        let found = items.iter().filter(|(key, item)| key.starts_with(prefix) && now < item.1);
        Box::pin(ready(Ok((found.map(|(key, _)| key.clone().into()).collect(), None))))
    }
}
