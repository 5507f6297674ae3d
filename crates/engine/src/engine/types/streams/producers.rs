//! Idempotent producers: the options IDMP and IDMPAUTO of XADD, XCFGSET and XIDMPRECORD.

use super::entries::write_id;
use super::{Outcome, append, look};
use crate::engine::execute::Target;
use crate::engine::types::{Done, Refusal};
use crate::limits::{
    PRODUCER_MESSAGES_FORGOTTEN_MAX, PRODUCER_MESSAGES_RECLAIMED_MAX, PRODUCER_RECLAIM_ROUNDS_MAX,
};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::streams::{
    self, AddOp, PRODUCER_ID_TOO_LONG, ProducerOption, References,
};
use crabcache_protocol::limits::PRODUCER_ID_BYTES_MAX;
use values::stream::{Id, Idempotence, Stream};
use values::{Edits, Kind};

/// XADD with IDMP or IDMPAUTO.
#[inline(never)]
pub(super) fn add(
    at: &mut Target<'_>,
    (op, references): (&AddOp<'_>, References),
    option: ProducerOption<'_>,
    out: &mut dyn ReplyWriter,
) -> Outcome {
    let (stream, now) = (look(at)?, at.now.0);
    let old = stream.map(Stream::idempotence).unwrap_or_default();
    let message = option.message_id(op.fields);
    let producers = stream.and_then(Stream::producers);
    let Some(id) = producers.and_then(|all| all.find(option.producer, &message, now)) else {
        let note =
            |id, edits: &mut Edits| remember(old, (option.producer, &message), id, now, edits);
        return append(at, (op, references), note, out);
    };
    // The count makes a duplicate a write. Its reply therefore waits for the disk and the replicas,
    // which may not have the original entry yet.
    let mut edits = Edits::new();
    edits.idempotence(&Idempotence { duplicates: old.duplicates.saturating_add(1), ..old });
    at.change_anyway(Kind::Stream, &edits)?;
    write_id(id, out);
    Ok(())
}

/// XCFGSET.
pub(super) fn configure(at: &mut Target<'_>, args: Args<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    let old = look(at)?.ok_or(errors::NO_SUCH_KEY)?.idempotence();
    let retention = streams::retention(args, old.retention)?;
    if retention != old.retention {
        let mut edits = Edits::new();
        edits.idempotence(&Idempotence { retention, ..old });
        at.change_anyway(Kind::Stream, &edits)?;
    }
    out.simple("OK");
    Ok(())
}

/// XIDMPRECORD.
pub(super) fn record(at: &mut Target<'_>, args: Args<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    let (producer, message, id) = (args.get(2), args.get(3), streams::id(args.get(4), 0)?);
    if producer.is_empty() {
        return Err("ERR producer ID must be non-empty".into());
    }
    if producer.len() > PRODUCER_ID_BYTES_MAX {
        return Err(PRODUCER_ID_TOO_LONG.into());
    }
    if message.is_empty() {
        return Err("ERR idempotent ID must be non-empty".into());
    }
    let stream = look(at)?.ok_or(errors::NO_SUCH_KEY)?;
    stream.get(id).ok_or("ERR No such message in stream")?;
    // An import runs with an earlier clock, and must accept a message again that had expired when
    // the entry was new.
    let now = at.now.0;
    match stream.producers().and_then(|all| all.find(producer, message, now.max(id.ms))) {
        Some(known) if known == id => {}
        Some(_) => {
            let text = "ERR IID already exists for this producer with a different stream ID";
            return Err(text.into());
        }
        None => {
            let mut edits = Edits::new();
            remember(stream.idempotence(), (producer, message), id, now, &mut edits);
            reclaiming(at, |at| at.change(Kind::Stream, &edits))?;
        }
    }
    out.simple("OK");
    Ok(())
}

/// Makes a change, and repeats it after freeing expired messages if there is no memory. Otherwise
/// only a change that succeeds would free them, and they could fill a node for ever.
#[inline]
pub(super) fn reclaiming(at: &mut Target<'_>, change: impl Fn(&mut Target<'_>) -> Done) -> Done {
    let mut rounds = 0..PRODUCER_RECLAIM_ROUNDS_MAX;
    loop {
        match change(at) {
            Err(Refusal::Full) if rounds.next().is_some() && forget_expired(at)? => {}
            done => return done,
        }
    }
}

/// Frees some expired messages, and returns whether there were any.
#[cold]
fn forget_expired(at: &mut Target<'_>) -> Result<bool, Refusal> {
    let (producers, now) = (look(at)?.and_then(Stream::producers), at.now.0);
    let Some(producers) = producers.filter(|all| all.has_expired(now)) else { return Ok(false) };
    let mut edits = Edits::new();
    edits.forget(producers.idempotence().retention.horizon(now), PRODUCER_MESSAGES_RECLAIMED_MAX);
    at.change_anyway(Kind::Stream, &edits)?;
    Ok(true)
}

/// Remembers and counts a message. Expired ones are freed here, faster than new ones arrive.
fn remember(
    old: Idempotence,
    (producer, message): (&[u8], &[u8]),
    id: Id,
    now: u64,
    edits: &mut Edits,
) {
    edits.forget(old.retention.horizon(now), PRODUCER_MESSAGES_FORGOTTEN_MAX);
    edits.remember(producer, message, id);
    edits.idempotence(&Idempotence { added: old.added.saturating_add(1), ..old });
}
