//! Reserves the copies that commands about connections and the node make of their arguments,
//! and foresees the refusal of any command for such copies.

use crate::limits::{NAME_COPIES, TEXT_COPIES, WORD_BYTES};
use crate::worker::Call;
use crabcache_engine::engine::{Charge, Engine, Full, MemoryClass};
use crabcache_engine::limits::WORKING_STEP_BYTES;
use crabcache_protocol::command::session::{ConnectionOp, MessageOp, SessionOp};
use crabcache_protocol::command::{Args, spec};

/// How often a command copies its arguments; `None` if it needs no reservation.
fn copies(op: SessionOp, may_wait: bool) -> Option<usize> {
    match op {
        // These pass their payload on by reference, or count it themselves.
        SessionOp::Connection(ConnectionOp::Ping | ConnectionOp::Echo) | SessionOp::Run(_) => None,
        // A transaction or script must not fail halfway for a message that it already holds.
        SessionOp::Message(MessageOp::Publish | MessageOp::SPublish) => may_wait.then_some(1),
        SessionOp::Message(_) | SessionOp::Script(_) | SessionOp::Function(_) => Some(NAME_COPIES),
        _ => Some(TEXT_COPIES),
    }
}

/// Whether a command that begins with `args` is sure to be refused for the copies of its long
/// arguments, so that the `coming` one should not evict. The earlier ones have `arrived` bytes.
/// `engine` is the handle of the connection's database.
pub(super) fn is_hopeless(engine: &Engine, args: Args<'_>, arrived: u64, coming: u64) -> bool {
    let mut words = args.iter();
    let Some(spec) = words.next().and_then(spec::lookup) else { return false };
    let spec = words.next().and_then(|word| spec::subcommand(spec, word)).unwrap_or(spec);
    match spec.session_op().and_then(|op| copies(op, false)) {
        Some(copies) => engine.is_hopeless(copies as u64 * (arrived + coming), coming),
        None if !engine.is_hopeless_on_collection(spec, arrived, coming) => false,
        None => {
            // Another primary may have more memory.
            let key = usize::try_from(spec.first_key()).ok().and_then(|at| args.iter().nth(at));
            key.is_some_and(|key| engine.try_serves(engine.key(key).group()) == Some(true))
        }
    }
}

/// Reserves memory until the result is dropped. Short arguments need none.
pub(crate) fn reserve(engine: &Engine, call: &Call<'_>) -> Result<Option<Charge>, Full> {
    let Some(copies) = copies(call.op, call.may_wait) else { return Ok(None) };
    let bytes = call.args.iter().map(|arg| copies * arg.len() + WORD_BYTES).sum();
    if bytes <= WORKING_STEP_BYTES {
        return Ok(None);
    }
    let mut charge = engine.charges().charge(MemoryClass::Working);
    engine.grow_charge(&mut charge, bytes, call.now).map(|()| Some(charge))
}
