//! MOVE and COPY with DB, whose two keys may be in different databases.

use super::{Locked, SAME_OBJECT, copy, rename_key};
use crate::engine::{Engine, Key};
use crabcache_protocol::command::TransferOp;
use crabcache_protocol::command::reply::ReplyWriter;

/// The source and the destination.
pub(super) fn keys<'k>(engine: &Engine, op: &TransferOp<'k>) -> [Key<'k>; 2] {
    [engine.key(op.from), engine.key_in(op.database, op.to)]
}

/// Executes the command on the keys of [`keys`].
pub(super) fn execute<W: ReplyWriter>(
    locked: &mut Locked<'_, '_>,
    op: &TransferOp<'_>,
    out: &mut W,
) {
    if !op.is_move {
        return copy(locked, op.replace, out);
    }
    if locked.are_same(0, 1) {
        return out.error(SAME_OBJECT);
    }
    if locked.at(0).peek().is_none() {
        return out.integer(0);
    }
    rename_key(locked, true, ["move_from", "move_to"], out);
}
