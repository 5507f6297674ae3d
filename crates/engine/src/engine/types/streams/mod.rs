//! Commands on streams. IDs, times and owners of entries are decided here, and recorded as such.

mod claim;
mod delete;
mod entries;
mod groups;
mod info;
mod producers;
mod read;
mod trim;

pub(in crate::engine) use entries::Entries;
pub(super) use read::read;

use super::{Done, Refusal};
use crate::engine::execute::Target;
use crate::engine::listen::Names;
use crate::engine::repeats::TooManyRepeats;
use crate::engine::{Change, Full};
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::streams::{
    AddOp, CountersOp, NewId, RangeOp, References, TrimOp,
};
use crabcache_protocol::command::types::{StreamCommand, StreamOp};
use crabcache_protocol::command::{Args, Time};
use entries::{Selected, Source, write_id};
use std::borrow::Cow;
use values::stream::{Counters, Id, Keep, NewFields, Stream};
use values::{Edits, Kind, Large, View};

const EXHAUSTED: &str =
    "ERR The stream has exhausted the last possible ID, unable to add more items";
const NOT_LARGER: &str =
    "ERR The ID specified in XADD is equal or smaller than the target stream top item";

/// Executes `op` and writes its reply.
pub(super) fn execute(at: &mut Target<'_>, op: &StreamOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    let args = op.args;
    let done = match op.command {
        StreamCommand::Add => add(at, args, out),
        StreamCommand::Len => len(at, out),
        StreamCommand::Range => range(at, args, false, out),
        StreamCommand::RangeBack => range(at, args, true, out),
        StreamCommand::Delete => delete::delete(at, args, out),
        StreamCommand::DeleteWith => delete::delete_with(at, args, false, out),
        StreamCommand::AcknowledgeAndDelete => delete::delete_with(at, args, true, out),
        StreamCommand::Trim => trim::trim(at, args, out),
        StreamCommand::SetId => set_id(at, args, out),
        StreamCommand::Configure => producers::configure(at, args, out),
        StreamCommand::RecordMessage => producers::record(at, args, out),
        StreamCommand::Acknowledge => groups::acknowledge(at, args, out),
        StreamCommand::Pending => groups::pending(at, args, out),
        StreamCommand::Claim => claim::claim(at, args, out),
        StreamCommand::AutoClaim => claim::auto_claim(at, args, out),
        StreamCommand::CreateGroup => groups::create(at, args, out),
        StreamCommand::SetGroup => groups::set(at, args, out),
        StreamCommand::DropGroup => groups::destroy(at, args, out),
        StreamCommand::CreateConsumer => groups::create_consumer(at, args, out),
        StreamCommand::DropConsumer => groups::drop_consumer(at, args, out),
        StreamCommand::Info => info::stream(at, args, out),
        StreamCommand::InfoGroups => info::groups(at, out),
        StreamCommand::InfoConsumers => info::consumers(at, args, out),
    };
    finish(done, out)
}

/// Why a command failed. It has written nothing.
enum Failure {
    Refusal(Refusal),
    /// An error that names what it is about.
    Text(Cow<'static, str>),
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure::Refusal(refusal)
    }
}

impl From<Full> for Failure {
    fn from(full: Full) -> Failure {
        Failure::Refusal(full.into())
    }
}

impl From<TooManyRepeats> for Failure {
    fn from(error: TooManyRepeats) -> Failure {
        Failure::Refusal(error.into())
    }
}

impl From<Cow<'static, str>> for Failure {
    fn from(text: Cow<'static, str>) -> Failure {
        Failure::Text(text)
    }
}

impl From<&'static str> for Failure {
    fn from(text: &'static str) -> Failure {
        Failure::Text(text.into())
    }
}

type Outcome = Result<(), Failure>;

fn finish(done: Outcome, out: &mut dyn ReplyWriter) -> Done {
    match done {
        Ok(()) => Ok(()),
        Err(Failure::Refusal(refusal)) => Err(refusal),
        Err(Failure::Text(text)) => {
            out.error(&text);
            Ok(())
        }
    }
}

fn of(view: View<'_>) -> Option<&Stream> {
    view.as_large().and_then(Large::as_stream)
}

/// The stream, if the key exists, without counting an access.
fn look<'t>(at: &'t Target<'_>) -> Result<Option<&'t Stream>, Refusal> {
    Ok(of(at.look(Kind::Stream)?))
}

/// The stream, if the key exists, counting an access.
fn get<'t>(at: &'t mut Target<'_>) -> Result<Option<&'t Stream>, Refusal> {
    Ok(of(at.read(Kind::Stream)?))
}

fn add(at: &mut Target<'_>, args: Args<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    match AddOp::parse(args)? {
        (op, references, None) => append(at, (&op, references), |_, _| {}, out),
        (op, references, Some(option)) => producers::add(at, (&op, references), option, out),
    }
}

/// Adds the entry of an XADD. Once the command is known to be valid, `note` may add changes for
/// its ID to the same record, or refuse it.
fn append(
    at: &mut Target<'_>,
    (op, references): (&AddOp<'_>, References),
    note: impl FnOnce(Id, &mut Edits),
    out: &mut dyn ReplyWriter,
) -> Outcome {
    let (last, block_len, len) = match look(at)? {
        None if !op.creates => {
            out.null();
            return Ok(());
        }
        None => (Id::MIN, 0, 0),
        Some(stream) => (stream.counters().last, stream.last_block_len(), stream.len()),
    };
    if last == Id::MAX {
        return Err(EXHAUSTED.into());
    }
    let id = new_id(op.id, last, at.now).filter(|id| *id > last).ok_or(NOT_LARGER)?;
    let (mut fields, mut edits) = (NewFields::default(), Edits::new());
    for i in (0..op.fields.len()).step_by(2) {
        fields.push(op.fields.get(i), op.fields.get(i + 1));
    }
    edits.entry(id, &fields.as_fields(), block_len >= at.store.stream_block_entries);
    note(id, &mut edits);
    let (mut names, mut trim): (Names, _) = (&["xadd"], op.trim);
    // The common case needs no second change.
    if let (
        Some(TrimOp { keep: Keep::Newest(keep), is_approximate: false, .. }),
        References::Keep,
    ) = (trim, references)
    {
        edits.trim(keep);
        trim = None;
        if len >= keep {
            names = &["xadd", "xtrim"];
        }
    }
    let _working = trim.map(|op| trim::reserve(at, &op, references)).transpose()?;
    producers::reclaiming(at, |at| at.change_as(names, Kind::Stream, &edits))?;
    if let Some(op) = trim {
        trim::trim_to(at, &op, references)?;
    }
    write_id(id, out);
    Ok(())
}

fn new_id(id: NewId, last: Id, Time(now): Time) -> Option<Id> {
    match id {
        NewId::Next if now > last.ms => Some(Id::new(now, 0)),
        NewId::Next => last.next(),
        NewId::In(ms) if ms == last.ms => Some(Id::new(ms, last.seq.checked_add(1)?)),
        NewId::In(ms) => Some(Id::new(ms, 0)),
        NewId::At(id) => Some(id),
    }
}

fn len(at: &mut Target<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    out.integer(get(at)?.map_or(0, Stream::len) as i64);
    Ok(())
}

fn range(at: &mut Target<'_>, args: Args<'_>, is_back: bool, out: &mut dyn ReplyWriter) -> Outcome {
    let op = RangeOp::parse(args, is_back)?;
    let Some(stream) = get(at)? else {
        out.array(0);
        return Ok(());
    };
    if op.count == Some(0) {
        out.null_array();
        return Ok(());
    }
    let source = if is_back { Source::Back } else { Source::Forward };
    let selected = Selected::new(stream, source, (op.from, op.to), op.count.unwrap_or(u64::MAX));
    out.array(selected.len());
    let rest = Entries::begin(stream, selected, out);
    at.store.rest = rest.map(|rest| Box::new(super::Rows::Entries(rest)));
    Ok(())
}

/// The IDs for which `is_there` is true, once each.
fn unique(mut ids: Vec<Id>, is_there: impl Fn(Id) -> bool) -> Vec<Id> {
    ids.sort_unstable();
    ids.dedup();
    ids.retain(|id| is_there(*id));
    ids
}

/// Changes that free memory do not wait for room.
fn change_if_any(at: &mut Target<'_>, ids: &[Id], edit: impl FnOnce(&mut Edits)) -> Outcome {
    if !ids.is_empty() {
        let mut edits = Edits::new();
        edit(&mut edits);
        at.change_anyway(Kind::Stream, &edits)?;
    }
    Ok(())
}

/// Reports that a command creates the consumer that it names.
fn report_consumer(at: &Target<'_>, is_new: bool) {
    if is_new {
        at.store.tell(at.key.bytes, Change::Consumer);
    }
}

fn set_id(at: &mut Target<'_>, args: Args<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    let op = CountersOp::parse(args)?;
    let stream = look(at)?.ok_or(errors::NO_SUCH_KEY)?;
    let old = stream.counters();
    if op.last < old.deleted {
        let text = "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id";
        return Err(text.into());
    }
    if stream.last_id().is_some_and(|id| op.last < id) {
        let text = "ERR The ID specified in XSETID is smaller than the target stream top item";
        return Err(text.into());
    }
    if op.added.is_some_and(|added| added < stream.len()) {
        let text = "ERR The entries_added specified in XSETID is smaller than the target stream \
             length";
        return Err(text.into());
    }
    let counters = Counters {
        last: op.last,
        deleted: op.deleted.filter(|id| *id != Id::MIN).unwrap_or(old.deleted),
        added: op.added.unwrap_or(old.added),
    };
    let mut edits = Edits::new();
    edits.counters(&counters);
    at.change(Kind::Stream, &edits)?;
    out.simple("OK");
    Ok(())
}
