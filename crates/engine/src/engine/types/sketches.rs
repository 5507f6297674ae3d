//! PFADD, PFCOUNT and PFMERGE.

use super::sketch::{Invalid, Sketch, add_dense, add_sparse, check, is_dense};
use super::{Done, Refusal};
use crate::engine::execute::Target;
use crate::engine::keys::Locked;
use crabcache_protocol::command::Value;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::{SketchAdd, SketchesOp};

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
    let is_new = item.is_none();
    let old = item.map(|item| item.value.string().ok_or(Refusal::WrongType)).transpose()?;
    let old = old.as_deref();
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
        at.put_similar(&bytes)?;
    }
    out.integer(is_changed.into());
    Ok(())
}

/// PFCOUNT and PFMERGE.
pub(super) fn execute_several(
    locked: &mut Locked<'_, '_>,
    op: SketchesOp,
    out: &mut dyn ReplyWriter,
) -> Done {
    if op == SketchesOp::Count && locked.len() == 1 {
        let Target { store, key, now, .. } = locked.at(0);
        let count = store.count_once::<Refusal>(key, now, |item| {
            Ok(Sketch::read(&item.value.string().ok_or(Refusal::WrongType)?)?.count())
        })?;
        out.integer(count.unwrap_or(0) as i64);
        return Ok(());
    }
    let mut union = Sketch::default();
    for i in 0..locked.len() {
        let value = locked.string(i).ok_or(Refusal::WrongType)?;
        if locked.elements(i).is_some() {
            union.merge(&value.bytes())?;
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
