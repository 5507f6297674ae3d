//! PFADD, PFCOUNT and PFMERGE.

use super::sketch::{Invalid, Sketch, add_dense, add_sparse, check, is_dense};
use super::{Done, Refusal};
use crate::command::Value;
use crate::command::reply::ReplyWriter;
use crate::command::types::{SketchAdd, SketchesOp};
use crate::engine::execute::Target;
use crate::engine::keys::Locked;
use crate::limits::SKETCH_COUNTS_KEPT;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

impl From<Invalid> for Refusal {
    fn from(invalid: Invalid) -> Refusal {
        Refusal::Other(match invalid {
            Invalid::Kind => "WRONGTYPE Key is not a valid HyperLogLog string value.",
            Invalid::Data => "INVALIDOBJ Corrupted HLL object detected",
        })
    }
}

/// Most elements that are added to runs one by one; more are faster with all registers at hand.
const SPARSE_ELEMENTS_MAX: usize = 8;

/// PFADD: 1 if the estimate may have changed.
pub(super) fn add(
    at: &mut Target<'_>,
    SketchAdd(elements): SketchAdd<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    let item = at.peek();
    let (is_new, deadline) = (item.is_none(), item.and_then(|item| item.deadline));
    let old = item.map(|item| item.value.string().ok_or(Refusal::WrongType)).transpose()?;
    old.map(check).transpose()?;
    if let Some(dense) = old.filter(|bytes| is_dense(bytes)) {
        let changed = add_dense(dense, elements.iter());
        if !changed.is_empty() {
            at.patch(changed.iter().map(|(at, byte)| (*at, std::slice::from_ref(byte))))?;
        }
        out.integer((!changed.is_empty()).into());
        return Ok(());
    }
    let mut bytes = old.map_or_else(|| Sketch::default().write(), <[u8]>::to_vec);
    let mut is_changed = is_new;
    let add = |element| add_sparse(&mut bytes, element).map(|changed| is_changed |= changed);
    if elements.len() > SPARSE_ELEMENTS_MAX || elements.iter().try_for_each(add).is_none() {
        let mut sketch = Sketch::read(&bytes)?;
        elements.iter().for_each(|element| is_changed |= sketch.add(element));
        bytes = sketch.write();
    }
    if is_changed {
        at.put_as(Value::Slice(&bytes), deadline, true)?;
    }
    out.integer(is_changed.into());
    Ok(())
}

/// The count of a HyperLogLog whose bytes have this hash. Redis stores the count in the value,
/// which would make PFCOUNT a write. Remembering it by the contents needs no invalidation.
fn count_once(hash: u64, bytes: &[u8]) -> Result<u64, Invalid> {
    /// A count, and the same XORed with its hash, so that a half-written entry matches nothing.
    static COUNTS: [[AtomicU64; 2]; SKETCH_COUNTS_KEPT] =
        [const { [const { AtomicU64::new(0) }; 2] }; SKETCH_COUNTS_KEPT];
    let [count, tagged] = &COUNTS[hash as usize % SKETCH_COUNTS_KEPT];
    let known = count.load(Relaxed);
    if tagged.load(Relaxed) ^ known == hash {
        return Ok(known);
    }
    let new = Sketch::read(bytes)?.count();
    count.store(new, Relaxed);
    tagged.store(new ^ hash, Relaxed);
    Ok(new)
}

/// PFCOUNT and PFMERGE.
pub(super) fn execute_several(
    locked: &mut Locked<'_, '_>,
    op: SketchesOp,
    out: &mut dyn ReplyWriter,
) -> Done {
    if op == SketchesOp::Count && locked.len() == 1 && locked.elements(0).is_some() {
        let bytes = locked.string(0).ok_or(Refusal::WrongType)?;
        check(bytes)?;
        out.integer(count_once(locked.hash(bytes), bytes)? as i64);
        return Ok(());
    }
    let mut union = Sketch::default();
    for i in 0..locked.len() {
        let bytes = locked.string(i).ok_or(Refusal::WrongType)?;
        if locked.elements(i).is_some() {
            union.merge(bytes)?;
        }
    }
    if op == SketchesOp::Count {
        out.integer(union.count() as i64);
        return Ok(());
    }
    let mut to = locked.at(0);
    let deadline = to.peek().and_then(|item| item.deadline);
    to.put_as(Value::Slice(&union.write()), deadline, true)?;
    out.simple("OK");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{SKETCH_COUNTS_KEPT, Sketch, count_once};

    #[test]
    fn a_count_is_remembered_until_another_one_takes_its_place() {
        let mut sketch = Sketch::default();
        let [one, two] = [b"a", b"b"].map(|element| (sketch.add(element), sketch.write()).1);
        let (hash, neighbour) = (0xfeed_0000_0001, 0xfeed_0000_0001 + SKETCH_COUNTS_KEPT as u64);
        assert!(count_once(hash, &one[..one.len() - 1]).is_err());
        let counts = [(hash, &one), (hash, &two), (neighbour, &two), (hash, &one)];
        assert_eq!(counts.map(|(hash, bytes)| count_once(hash, bytes)), [1, 1, 2, 1].map(Ok));
    }
}
