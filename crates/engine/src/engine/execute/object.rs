//! TYPE, OBJECT and MEMORY USAGE, which inspect an item without counting an access.

use super::Target;
use super::number::parse_integer;
use crate::engine::{Item, Policy};
use crabcache_protocol::command::reply::ReplyWriter;
use values::{Kind, View};

/// Name of an item's type.
pub(in crate::engine) fn type_name(item: &Item<'_>) -> &'static str {
    item.value.elements().map_or("string", |view| view.kind().name())
}

/// Longest string with the encoding `embstr` in Redis.
const EMBEDDED_BYTES_MAX: usize = 44;

const NO_FREQUENCY: &str = "ERR An LFU maxmemory policy is not selected, access frequency not \
     tracked. Please note that when switching between policies at runtime LRU and LFU data will \
     take some time to adjust.";
const NO_IDLE_TIME: &str = "ERR An LFU maxmemory policy is selected, idle time not tracked. \
     Please note that when switching between policies at runtime LRU and LFU data will take some \
     time to adjust.";

/// TYPE.
pub(super) fn kind<W: ReplyWriter>(at: &Target<'_>, out: &mut W) {
    out.simple(at.peek().map_or("none", |item| type_name(&item)));
}

/// OBJECT ENCODING. For a value that was just set, it depends only on the bytes; after APPEND or
/// SETRANGE it is `raw`. That is remembered in memory only, so after a restart, and on other nodes,
/// the bytes decide again. One difference to Redis remains: integers stored by INCRBYFLOAT are
/// `int` here and `embstr` there.
pub(super) fn encoding<W: ReplyWriter>(at: &Target<'_>, out: &mut W) {
    let Some(item) = at.peek() else { return out.null() };
    if let Some(view) = item.value.elements() {
        return out.bulk(elements_encoding(view, at.is_edited()).as_bytes());
    }
    let value = item.value.bytes();
    let name = match value.len() {
        _ if at.is_edited() => "raw",
        _ if parse_integer(&value).is_some() => "int",
        0..=EMBEDDED_BYTES_MAX => "embstr",
        _ => "raw",
    };
    out.bulk(name.as_bytes());
}

/// The encoding that Redis would use with its default limits. A collection that has outgrown the
/// small one keeps the large one.
fn elements_encoding(view: View<'_>, has_outgrown: bool) -> &'static str {
    const VALUE_BYTES_MAX: usize = 64;
    let fits = |len_max: usize, value_max: usize| {
        !has_outgrown
            && view.len() <= len_max
            && view.iter().all(|element| element.len() <= value_max)
    };
    match view.kind() {
        Kind::List if fits(usize::MAX, 8192) => "listpack",
        Kind::List => "quicklist",
        Kind::Set if fits(512, 20) && view.iter().all(|m| parse_integer(m).is_some()) => "intset",
        Kind::Set if fits(128, VALUE_BYTES_MAX) => "listpack",
        Kind::Set => "hashtable",
        Kind::Sorted if fits(128, VALUE_BYTES_MAX + 8) => "listpack",
        Kind::Sorted => "skiplist",
        Kind::Hash if fits(512, 2 * VALUE_BYTES_MAX) => "listpack",
        Kind::Hash => "hashtable",
        Kind::Stream => "stream",
        Kind::Json | Kind::Bloom => "raw",
    }
}

/// OBJECT FREQ, if the policy counts accesses.
pub(super) fn freq<W: ReplyWriter>(at: &Target<'_>, out: &mut W) {
    if at.peek().is_none() {
        return out.null();
    }
    match at.store.policy() {
        Policy::CacheEntries | Policy::TinyLfu | Policy::AllKeysLfu | Policy::VolatileLfu => {
            out.integer(at.store.frequency(at.key).into());
        }
        Policy::NoEviction
        | Policy::AllKeysLru
        | Policy::AllKeysRandom
        | Policy::VolatileLru
        | Policy::VolatileRandom
        | Policy::VolatileTtl => out.error(NO_FREQUENCY),
    }
}

/// OBJECT IDLETIME in seconds, refused under the same policies as in Redis.
pub(super) fn idle_time<W: ReplyWriter>(at: &Target<'_>, out: &mut W) {
    if at.peek().is_none() {
        return out.null();
    }
    if at.store.policy().is_lfu() {
        return out.error(NO_IDLE_TIME);
    }
    let seconds = at.store.idle_ms(at.key, at.now) / 1000;
    out.integer(i64::try_from(seconds).unwrap_or(i64::MAX));
}

/// OBJECT REFCOUNT, which is always 1.
pub(super) fn ref_count<W: ReplyWriter>(at: &Target<'_>, out: &mut W) {
    match at.peek() {
        Some(_) => out.integer(1),
        None => out.null(),
    }
}

/// MEMORY USAGE.
pub(super) fn memory_usage<W: ReplyWriter>(at: &Target<'_>, out: &mut W) {
    match at.store.item_bytes(at.key, at.now) {
        Some(bytes) => out.integer(i64::try_from(bytes).unwrap_or(i64::MAX)),
        None => out.null(),
    }
}
