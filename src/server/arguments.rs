//! Reserves the copies that commands about connections and the node make of their arguments.

use crate::limits::{NAME_COPIES, TEXT_COPIES, WORD_BYTES};
use crate::worker::Call;
use crabcache_engine::engine::{Charge, Engine, Full, MemoryClass};
use crabcache_engine::limits::WORKING_STEP_BYTES;
use crabcache_protocol::command::session::{ConnectionOp, MessageOp, SessionOp};

/// Reserves memory until the result is dropped. Short arguments need none.
pub(super) fn reserve(engine: &Engine, call: &Call<'_>) -> Result<Option<Charge>, Full> {
    let copies = match call.op {
        // These pass their payload on by reference, or count it themselves.
        SessionOp::Connection(ConnectionOp::Ping | ConnectionOp::Echo) | SessionOp::Run(_) => {
            return Ok(None);
        }
        // A transaction or script must not fail halfway for a message that it already holds.
        SessionOp::Message(MessageOp::Publish | MessageOp::SPublish) if !call.may_wait => {
            return Ok(None);
        }
        SessionOp::Message(MessageOp::Publish | MessageOp::SPublish) => 1,
        SessionOp::Message(_) | SessionOp::Script(_) | SessionOp::Function(_) => NAME_COPIES,
        _ => TEXT_COPIES,
    };
    let bytes = call.args.iter().map(|arg| copies * arg.len() + WORD_BYTES).sum();
    if bytes <= WORKING_STEP_BYTES {
        return Ok(None);
    }
    let mut charge = engine.charges().charge(MemoryClass::Working);
    engine.grow_charge(&mut charge, bytes, call.now).map(|()| Some(charge))
}
