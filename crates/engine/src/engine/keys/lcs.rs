//! LCS: the longest common subsequence of two values. They are copied under the locks, and compared
//! without.

use super::{Held, Locked, When};
use crate::engine::{Engine, ItemValue, Unserved};
use crate::limits::LCS_CELLS_MAX;
use crabcache_protocol::command::LcsOp;
use crabcache_protocol::command::reply::ReplyWriter;

const TOO_LARGE: &str =
    "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len";
const NOT_STRINGS: &str = "ERR The specified keys must contain string values";
const LEN_AND_IDX: &str = "ERR If you want both the length and indexes, please just use IDX.";

/// Executes LCS and writes its reply.
pub(super) fn lcs<W: ReplyWriter>(
    engine: &Engine,
    op: &LcsOp<'_>,
    when: When,
    out: &mut W,
) -> Result<(), Unserved> {
    let values = read(&mut Locked::new(engine, [op.a, op.b].into_iter(), when)?, op);
    write(values, op, out);
    Ok(())
}

/// The same under locks that stay.
pub(super) fn lcs_locked<W: ReplyWriter>(locked: &mut Locked<'_, '_>, op: &LcsOp<'_>, out: &mut W) {
    write(read(locked, op), op, out);
}

fn write<W: ReplyWriter>(values: Result<(Held, Held), &str>, op: &LcsOp<'_>, out: &mut W) {
    match values {
        Ok((a, b)) => compare(a.bytes(), b.bytes(), op, out),
        Err(text) => out.error(text),
    }
}

fn compare<W: ReplyWriter>(a: &[u8], b: &[u8], op: &LcsOp<'_>, out: &mut W) {
    let table = Table::new(a, b);
    if op.len {
        return out.integer(i64::from(table.len));
    }
    let matches = table.matches(a, b);
    if op.idx {
        return write_matches(&matches, table.len, op, out);
    }
    let mut common = Vec::with_capacity(table.len as usize);
    for m in matches.iter().rev() {
        common.extend_from_slice(&a[m.a..m.a + m.len]);
    }
    out.bulk(&common);
}

/// Returns the two values, or the error to reply. A missing key counts as empty.
fn read(locked: &mut Locked<'_, '_>, op: &LcsOp<'_>) -> Result<(Held, Held), &'static str> {
    let len = |i| locked.string(i).map(ItemValue::string_len).ok_or(NOT_STRINGS);
    let cells = (len(0)? + 1).saturating_mul(len(1)? + 1);
    if op.len && op.idx {
        return Err(LEN_AND_IDX);
    }
    if cells > LCS_CELLS_MAX {
        return Err(TOO_LARGE);
    }
    let mut held = |i| match locked.at(i).get() {
        Some(item) => Held::of(item.value),
        None => Held::small(|_| ()),
    };
    Ok((held(0), held(1)))
}

/// A sequence of bytes that both values contain.
#[derive(Debug, PartialEq, Eq)]
struct Match {
    a: usize,
    b: usize,
    len: usize,
}

/// The way back through the lengths of the common subsequences of all prefixes. Only one bit is
/// stored for each: whether the way continues in `a`.
struct Table {
    len: u32,
    columns: usize,
    back_in_a: Vec<u64>,
}

// A length is at most that of the shorter value.
const _: () = assert!(LCS_CELLS_MAX.isqrt() <= u16::MAX as usize);

impl Table {
    fn new(a: &[u8], b: &[u8]) -> Table {
        let columns = if a.is_empty() { 0 } else { b.len() };
        let mut back_in_a = vec![0u64; (a.len() * columns).div_ceil(64)];
        let mut row = vec![0u16; columns + 1];
        for (i, &x) in a.iter().enumerate() {
            // The lengths diagonally before this cell, and to its left.
            let (mut diagonal, mut left) = (0, 0);
            for (j, &y) in b.iter().enumerate() {
                let up = row[j + 1];
                left = if x == y { diagonal + 1 } else { up.max(left) };
                // As in Redis, continue in `a` only if that is strictly better. `left` is already
                // the length of this cell, so compare with the neighbour kept in the row.
                if x != y && up > row[j] {
                    let cell = i * columns + j;
                    back_in_a[cell / 64] |= 1 << (cell % 64);
                }
                diagonal = up;
                row[j + 1] = left;
            }
        }
        Table { len: row[columns].into(), columns, back_in_a }
    }

    /// The common sequences, the last one first, in the order in which Redis finds them.
    fn matches(&self, a: &[u8], b: &[u8]) -> Vec<Match> {
        let mut found: Vec<Match> = Vec::new();
        let (mut i, mut j) = (a.len(), b.len());
        while i > 0 && j > 0 {
            if a[i - 1] == b[j - 1] {
                (i, j) = (i - 1, j - 1);
                match found.last_mut() {
                    Some(run) if (run.a, run.b) == (i + 1, j + 1) => {
                        (run.a, run.b, run.len) = (i, j, run.len + 1);
                    }
                    _ => found.push(Match { a: i, b: j, len: 1 }),
                }
                continue;
            }
            let cell = (i - 1) * self.columns + j - 1;
            if self.back_in_a[cell / 64] >> (cell % 64) & 1 == 1 {
                i -= 1;
            } else {
                j -= 1;
            }
        }
        found
    }
}

fn write_matches<W: ReplyWriter>(matches: &[Match], len: u32, op: &LcsOp<'_>, out: &mut W) {
    let shown = || matches.iter().filter(|m| m.len as u64 >= op.min_match_len);
    out.map(2);
    out.bulk(b"matches");
    out.array(shown().count());
    for m in shown() {
        out.array(2 + usize::from(op.with_match_len));
        for start in [m.a, m.b] {
            out.array(2);
            out.integer(start as i64);
            out.integer((start + m.len - 1) as i64);
        }
        if op.with_match_len {
            out.integer(m.len as i64);
        }
    }
    out.bulk(b"len");
    out.integer(i64::from(len));
}

#[cfg(test)]
mod tests {
    use super::{Match, Table};

    #[test]
    fn the_example_of_redis() {
        let (a, b) = (b"ohmytext", b"mynewtext");
        let table = Table::new(a, b);
        assert_eq!(table.len, 6);
        let runs = [Match { a: 4, b: 5, len: 4 }, Match { a: 2, b: 0, len: 2 }];
        assert_eq!(table.matches(a, b), runs);
    }

    #[test]
    fn nothing_in_common() {
        for (a, b) in [("", ""), ("a", ""), ("", "b"), ("a", "b")] {
            let table = Table::new(a.as_bytes(), b.as_bytes());
            assert_eq!(table.len, 0);
            assert!(table.matches(a.as_bytes(), b.as_bytes()).is_empty());
        }
    }
}
