//! Copies the elements of a list, set, sorted set or hash, one piece at a time.

use super::staging::Staging;
use super::{CHANGED, Kind, LargeCopy};
use crate::cli::client::Reply;
use crate::cli::migrate::budget::Window;
use crate::cli::migrate::outcome::{KeyError, Outcome};
use crate::cli::migrate::server::Side;
use crate::cli::migrate::source::scan_page;
use crate::limits::operators::MIGRATE_BUDGET_BYTES_MAX;
use crabcache_common::clock;

/// Time allowed for the checks that follow the last piece.
const FINAL_CHECKS_MS: u64 = 1000;

pub(super) fn copy_list(
    copy: &mut LargeCopy<'_>,
    length: u64,
    staging: &mut Staging,
) -> Result<(), KeyError> {
    let (mut window, mut next) = (Window::new(copy.budget, copy.size, length), 0);
    let name = staging.name.clone();
    while next < length {
        let range = [next, next + window.elements() - 1];
        let [start, end] = range.map(|index| index.to_string().into_bytes());
        let piece = copy.source.require(&[b"LRANGE", copy.key, &start, &end])?.into_bulks()?;
        if piece.is_empty() {
            return Err(KeyError::Inconsistent(CHANGED));
        }
        staging.write(&mut copy.writer.target, &commands(b"RPUSH", &name, &piece, 1))?;
        copy.count_piece(&mut window, piece.chunks(1));
        next += piece.len() as u64;
    }
    Ok(())
}

/// Copies a set, sorted set or hash, and returns whether a field may have expired meanwhile.
pub(super) fn copy_members(
    copy: &mut LargeCopy<'_>,
    kind: Kind,
    length: u64,
    staging: &mut Staging,
) -> Result<bool, KeyError> {
    let (scan, add, stride): (&[u8], &[u8], _) = match kind {
        Kind::Set => (b"SSCAN", b"SADD", 1),
        Kind::SortedSet => (b"ZSCAN", b"ZADD", 2),
        _ => (b"HSCAN", b"HSET", 2),
    };
    let (mut window, name) = (Window::new(copy.budget, copy.size, length), staging.name.clone());
    let (mut cursor, mut may_have_ttls) = (b"0".to_vec(), kind == Kind::Hash);
    let (began, mut shortest_ttl_ms) = (clock::monotonic_nanos(), u64::MAX);
    loop {
        let count = window.elements().to_string();
        let reply = copy.source.require(&[scan, copy.key, &cursor, b"COUNT", count.as_bytes()])?;
        let (next, mut piece) = scan_page(reply)?;
        copy.count_piece(&mut window, piece.chunks(stride));
        if kind == Kind::SortedSet {
            // ZADD takes the score first.
            piece.as_chunks_mut::<2>().0.iter_mut().for_each(|pair| pair.swap(0, 1));
        }
        let mut ttls = Vec::new();
        if may_have_ttls && !piece.is_empty() {
            let found = field_ttls(copy, &piece, &mut shortest_ttl_ms)?;
            may_have_ttls = found.is_some();
            ttls = found.unwrap_or_default();
            copy.has_field_ttls |= !ttls.is_empty();
        }
        let mut writes = commands(add, &name, &piece, stride);
        writes.extend(ttls.iter().map(|(field, ttl)| {
            vec![b"HPEXPIRE".as_slice(), &name, ttl.as_bytes(), b"FIELDS", b"1", field]
        }));
        staging.write(&mut copy.writer.target, &writes)?;
        if next == b"0" {
            let passed_ms = clock::monotonic_nanos().saturating_sub(began) / 1_000_000;
            return Ok(shortest_ttl_ms <= passed_ms + FINAL_CHECKS_MS);
        }
        cursor = next;
    }
}

/// Fields of a hash, each with its remaining milliseconds.
type FieldTtls<'a> = Vec<(&'a [u8], String)>;

/// The TTLs among a piece of a hash; `None` if the source is too old to have any.
fn field_ttls<'a>(
    copy: &mut LargeCopy<'_>,
    piece: &'a [Vec<u8>],
    shortest_ms: &mut u64,
) -> Result<Option<FieldTtls<'a>>, KeyError> {
    let fields: Vec<&[u8]> = piece.iter().step_by(2).map(Vec::as_slice).collect();
    let count = fields.len().to_string();
    let words = [&[b"HPTTL", copy.key, b"FIELDS", count.as_bytes()], fields.as_slice()].concat();
    let replies = match copy.source.call(&words)? {
        Reply::Error(text) if text.starts_with("ERR unknown command") => return Ok(None),
        reply => Outcome::check(Side::Source, reply)?.into_array()?,
    };
    let mut ttls = Vec::new();
    for (field, reply) in fields.into_iter().zip(replies) {
        match reply.into_integer()? {
            -1 => {}
            // A TTL of 0 deletes a field that has just expired or been deleted.
            ..0 => ttls.push((field, "0".to_owned())),
            ttl_ms => {
                *shortest_ms = ttl_ms.unsigned_abs().min(*shortest_ms);
                ttls.push((field, ttl_ms.to_string()));
            }
        }
    }
    Ok(Some(ttls))
}

/// Commands of bounded size that add elements of `stride` strings each to `key`.
fn commands<'a>(
    command: &'a [u8],
    key: &'a [u8],
    strings: &'a [Vec<u8>],
    stride: usize,
) -> Vec<Vec<&'a [u8]>> {
    let (mut commands, mut bytes) = (Vec::<Vec<&[u8]>>::new(), 0);
    for element in strings.chunks(stride) {
        let size: usize = element.iter().map(Vec::len).sum();
        bytes += size;
        let words = element.iter().map(Vec::as_slice);
        match commands.last_mut() {
            Some(last) if bytes as u64 <= MIGRATE_BUDGET_BYTES_MAX => last.extend(words),
            _ => {
                commands.push([command, key].into_iter().chain(words).collect());
                bytes = size;
            }
        }
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::commands;

    #[test]
    fn large_elements_get_commands_of_their_own() {
        let strings = [1, 1, 1, 1, 1, 5 << 20, 1, 1].map(|length| vec![b'x'; length]);
        let lengths: Vec<_> = commands(b"HSET", b"key", &strings, 2).iter().map(Vec::len).collect();
        assert_eq!(lengths, [6, 4, 4]);
    }
}
