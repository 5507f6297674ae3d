//! Commands that wait for elements: take some if there are any, or report that there are none.

use super::{Done, Refusal, lists, sorted, sorted_several};
use crate::engine::keys::Locked;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::{SeveralLists, Take, WaitOp};
use values::{Edits, Kind, member};

/// A command found nothing and has no reply yet. It is executed again when one of its keys has
/// changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    /// How long; 0: for ever.
    pub timeout_ms: u64,
    /// Arguments that have other values the next time, by their positions: `$` means the end of a
    /// stream at the first time.
    pub words: Vec<(usize, Vec<u8>)>,
}

/// Executes `op`. If there is nothing, it writes no reply.
pub(super) fn execute(locked: &mut Locked<'_, '_>, op: &WaitOp, out: &mut dyn ReplyWriter) -> Done {
    let kind = match op.take {
        Take::Value(_) | Take::Move(..) | Take::Values(..) => Kind::List,
        Take::Member(_) | Take::Members(..) => Kind::Sorted,
    };
    let sources = locked.len().min(op.take.sources_max());
    let Some(i) = first(locked, kind, sources, op.is_again)? else {
        locked.waits = Some(Waits { timeout_ms: op.timeout_ms, words: Vec::new() });
        return Ok(());
    };
    match op.take {
        Take::Move(from, to) => {
            lists::execute_several(locked, &SeveralLists::Move { from, to }, out)
        }
        Take::Values(end, count) => lists::pop_from(locked, i, end, Some(count), out),
        Take::Members(is_max, count) => sorted_several::pop_from(locked, i, is_max, count, out),
        Take::Value(end) => lists::pop_from(locked, i, end, None, out),
        Take::Member(is_max) => {
            let name = locked.name(i);
            let (mut at, mut edits) = (locked.at(i), Edits::new());
            let view = at.look(Kind::Sorted)?;
            let place = if is_max { view.len() - 1 } else { 0 };
            let member = member(view.get(place).unwrap_or_default());
            let _working = at.reserve(member.name.len())?;
            out.array(3);
            out.bulk(name);
            out.bulk(member.name);
            out.double(member.score);
            edits.cut(place as u64, 1);
            at.change_as(sorted::popped(is_max), Kind::Sorted, &edits)
        }
    }
}

/// The first key that has elements.
fn first(
    locked: &Locked<'_, '_>,
    kind: Kind,
    sources: usize,
    is_again: bool,
) -> Result<Option<usize>, Refusal> {
    for i in 0..sources {
        match locked.elements(i) {
            Some(Some(view)) if view.kind() == kind => return Ok(Some(i)),
            Some(_) if !is_again => return Err(Refusal::WrongType),
            Some(_) | None => {}
        }
    }
    Ok(None)
}
