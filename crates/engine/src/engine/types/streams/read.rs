//! XREAD and XREADGROUP.

use super::entries::{Claimed, Entries, Selected, Source, write_key};
use super::{Done, Failure, Outcome, finish, look, of, report_consumer};
use crate::engine::keys::Locked;
use crate::engine::repeats::TooManyRepeats;
use crate::engine::types::{Refusal, Rows, Waits};
use crate::limits::LONG_STEP_ELEMENTS_MAX;
use crate::limits::commands::DELIVERY_BYTES;
use crabcache_protocol::command::Time;
use crabcache_protocol::command::parse::quoted;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::SeveralStreams;
use crabcache_protocol::command::types::streams::{ReadOp, id};
use smallvec::SmallVec;
use std::collections::{HashMap, VecDeque};
use values::stream::{Delivery, Group, Id, Stream};
use values::{Edits, Kind};

/// Shortest interval at which a blocked CLAIM looks for entries that have become pending.
const CLAIM_RETRY_MS_MIN: u64 = 100;
const GREATER: &str = "ERR The > ID can be specified only when calling XREADGROUP using the GROUP \
     <group> <consumer> option.";

/// Which entries of a stream are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// Entries behind this ID; with a group, those that its consumer has not acknowledged.
    Behind(Id),
    /// Entries that no consumer of the group has received.
    New,
    /// CLAIM: pending entries that have been idle for so many milliseconds, and then new ones.
    IdleOrNew(u64),
}

/// Executes XREAD or XREADGROUP and writes the reply.
pub(in crate::engine::types) fn read(
    locked: &mut Locked<'_, '_>,
    op: &SeveralStreams<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    let ignores_others = op.is_again && !op.by_group;
    let done = ReadOp::parse(op.args, op.by_group)
        .map_err(Failure::Text)
        .and_then(|(op, claim)| read_all(locked, (&op, claim), ignores_others, out));
    finish(done, out)
}

fn read_all(
    locked: &mut Locked<'_, '_>,
    (op, claim): (&ReadOp<'_>, Option<u64>),
    ignores_others: bool,
    out: &mut dyn ReplyWriter,
) -> Outcome {
    let mut starts = SmallVec::<_, 4>::new();
    for i in 0..locked.len() {
        match start(locked, (op, claim), i) {
            Err(Failure::Refusal(Refusal::WrongType)) if ignores_others => {}
            start => starts.push((i, start?)),
        }
    }
    check_repeated_keys(locked, out.repeated_bytes_max())?;
    let now = locked.at(0).now;
    let bytes = starts.iter().map(|&(i, from)| {
        stream(locked, i).ok().flatten().map_or(0, |stream| delivery_bytes(stream, op, from, now))
    });
    let _working = locked.reserve(bytes.sum())?;
    let mut lists = Vec::new();
    for (i, from) in starts {
        let selected = match op.group {
            Some(group) => deliver(locked, op, i, (group, from))?,
            None => stream(locked, i)?.and_then(|stream| select(stream, op, from)),
        };
        // A later key may be the same stream, and change the pending entries that were selected.
        let is_history = op.group.is_some() && matches!(from, Start::Behind(_));
        let snapshot = stream(locked, i)?.filter(|_| is_history && i + 1 < locked.len()).cloned();
        lists.extend(selected.map(|selected| (i, selected, snapshot)));
    }
    if let (true, Some(timeout_ms)) = (lists.is_empty(), op.block) {
        if let (Some((group, _)), Some(idle_min)) = (op.group, claim) {
            wake_when_claimable(locked, group, idle_min)?;
        }
        locked.waits = Some(Waits { timeout_ms, words: ends(locked, op)? });
        return Ok(());
    }
    write(locked, lists, out)
}

/// The memory that XREADGROUP needs to record what it delivers from a stream.
fn delivery_bytes(stream: &Stream, op: &ReadOp<'_>, from: Start, Time(now): Time) -> usize {
    let Some((name, consumer)) = op.group else { return 0 };
    let Some(group) = stream.group(name) else { return 0 };
    let most = if op.count == 0 { u64::MAX } else { op.count };
    let unread = || group.last().next().map_or(0, |id| stream.count(id, Id::MAX, most)) as usize;
    let mut idle = 0;
    let entries = match from {
        Start::IdleOrNew(idle_min) => {
            let pending = group.pending_from(Id::MIN);
            idle = pending.filter(|(one, _)| now.saturating_sub(one.time) >= idle_min).count();
            (idle + unread()).min(most as usize)
        }
        Start::New if op.no_ack => 0,
        _ if most <= LONG_STEP_ELEMENTS_MAX as u64 / 2 => most as usize,
        Start::New => unread(),
        Start::Behind(id) => group.pending_of(consumer, id).take(most as usize).count(),
    };
    // Several edits and the group itself have the names.
    entries * DELIVERY_BYTES + idle * 2 * size_of::<Delivery>() + 6 * (name.len() + consumer.len())
}

/// Refuses a command that names a stream so often that its reply, or its changes to pending
/// entries, could be many times as large as the stream. Naming it twice is always possible.
fn check_repeated_keys(locked: &Locked<'_, '_>, bytes_max: usize) -> Result<(), TooManyRepeats> {
    const FREE_OCCURRENCES: usize = 2;
    if locked.len() <= FREE_OCCURRENCES {
        return Ok(());
    }
    let (mut occurrences, mut left) = (HashMap::new(), bytes_max);
    for i in 0..locked.len() {
        let count = occurrences.entry(locked.name(i)).or_insert(0);
        *count += 1;
        if *count > FREE_OCCURRENCES
            && let Ok(Some(stream)) = stream(locked, i)
        {
            left = left.checked_sub(stream.bytes()).ok_or(TooManyRepeats)?;
        }
    }
    Ok(())
}

/// Makes a client that is about to block try again when a pending entry has been idle long enough.
fn wake_when_claimable(locked: &mut Locked<'_, '_>, group: &[u8], idle_min: u64) -> Done {
    for i in 0..locked.len() {
        let at = locked.at(i);
        let Some(stream) = look(&at)? else { continue };
        let pending = stream.group(group).into_iter().flat_map(|group| group.pending_from(Id::MIN));
        // An entry that another consumer receives from now on is due no earlier than this.
        let mut due = at.now.0.saturating_add(idle_min.max(CLAIM_RETRY_MS_MIN));
        for (delivery, _) in pending {
            let idle_at = delivery.time.saturating_add(idle_min);
            if idle_at < due && stream.get(delivery.id).is_some() {
                due = idle_at;
            }
        }
        at.store.report_claimable_at(at.key, Time(due));
    }
    Ok(())
}

/// The IDs to read behind the next time, where `$` or `+` asked for the end of a stream.
fn ends(locked: &Locked<'_, '_>, op: &ReadOp<'_>) -> Result<Vec<(usize, Vec<u8>)>, Refusal> {
    let mut words = Vec::new();
    for i in (0..locked.len()).filter(|i| matches!(op.ids.get(*i), b"$" | b"+")) {
        let last = stream(locked, i)?.map_or(Id::MIN, |stream| stream.counters().last);
        let (mut ms, mut seq) = (itoa::Buffer::new(), itoa::Buffer::new());
        let id = [ms.format(last.ms), "-", seq.format(last.seq)].concat();
        words.push((op.ids_at + i, id.into_bytes()));
    }
    Ok(words)
}

fn stream<'l>(locked: &'l Locked<'_, '_>, i: usize) -> Result<Option<&'l Stream>, Refusal> {
    match locked.elements(i) {
        None => Ok(None),
        Some(Some(view)) if view.kind() == Kind::Stream => Ok(of(view)),
        Some(_) => Err(Refusal::WrongType),
    }
}

/// Where to read the `i`-th stream.
fn start(
    locked: &Locked<'_, '_>,
    (op, claim): (&ReadOp<'_>, Option<u64>),
    i: usize,
) -> Result<Start, Failure> {
    let stream = stream(locked, i)?;
    if let Some((group, _)) = op.group
        && stream.and_then(|stream| stream.group(group)).is_none()
    {
        let (key, group) = (String::from_utf8_lossy(locked.name(i)), quoted(group));
        let text = format!(
            "NOGROUP No such key '{key}' or consumer group '{group}' in XREADGROUP with GROUP \
             option"
        );
        return Err(Failure::Text(text.into()));
    }
    let end = stream.map_or(Id::MIN, |stream| stream.counters().last);
    match (op.ids.get(i), op.group) {
        (&[id @ (b'$' | b'+')], Some(_)) => Err(meaningless_for_group(id.into())),
        (b"$", None) => Ok(Start::Behind(end)),
        (b"+", None) => Ok(Start::Behind(
            stream.and_then(Stream::last_id).and_then(Id::previous).unwrap_or(end),
        )),
        (b">", Some(_)) => Ok(claim.map_or(Start::New, Start::IdleOrNew)),
        (b">", None) => Err(GREATER.into()),
        (text, _) => Ok(Start::Behind(id(text, 0)?)),
    }
}

fn meaningless_for_group(id: char) -> Failure {
    let text = format!(
        "ERR The {id} ID is meaningless in the context of XREADGROUP: you want to read the \
         history of this consumer by specifying a proper ID, or use the > ID to get new messages. \
         The {id} ID would just return an empty result set."
    );
    Failure::Text(text.into())
}

/// Entries for XREAD, if there are any.
fn select(stream: &Stream, op: &ReadOp<'_>, from: Start) -> Option<Selected> {
    let Start::Behind(id) = from else { return None };
    let count = if op.count == 0 { u64::MAX } else { op.count };
    let selected = Selected::new(stream, Source::Forward, (id.next()?, Id::MAX), count);
    (selected.len() > 0).then_some(selected)
}

/// Reads for a consumer, and records what it has received. `None` if there is nothing new.
fn deliver(
    locked: &mut Locked<'_, '_>,
    op: &ReadOp<'_>,
    i: usize,
    ((group_name, consumer), from): ((&[u8], &[u8]), Start),
) -> Result<Option<Selected>, Failure> {
    let mut at = locked.at(i);
    let now = at.now.0;
    let Some(stream) = look(&at)? else { return Ok(None) };
    let Some(group) = stream.group(group_name) else { return Ok(None) };
    let count = if op.count == 0 { u64::MAX } else { op.count };
    let mut read = GroupRead {
        stream,
        group,
        group_name,
        now,
        no_ack: op.no_ack,
        edits: Edits::new(),
        deliveries: Vec::new(),
    };
    let selected = match from {
        Start::New => read.new_entries(count, |_| {}),
        Start::IdleOrNew(idle_min) => read.idle_and_new_entries(idle_min, count),
        Start::Behind(id) => read.history(consumer, id, count),
    };
    let GroupRead { mut edits, deliveries, .. } = read;
    let (known, is_history) = (group.consumer(consumer), matches!(from, Start::Behind(_)));
    let is_active = !is_history && !deliveries.is_empty();
    let active = if is_active { Some(now) } else { known.and_then(|known| known.active) };
    edits.consumer(group_name, consumer, now, active);
    if !deliveries.is_empty() {
        edits.deliver(group_name, consumer, deliveries.into_iter());
    }
    report_consumer(&at, known.is_none());
    at.change_anyway(Kind::Stream, &edits)?;
    Ok((selected.len() > 0 || is_history).then_some(selected))
}

/// Selects the entries of one stream for XREADGROUP, and collects the changes of the group.
struct GroupRead<'a> {
    stream: &'a Stream,
    group: &'a Group,
    group_name: &'a [u8],
    now: u64,
    no_ack: bool,
    edits: Edits,
    /// Entries that are pending for the consumer afterwards.
    deliveries: Vec<Delivery>,
}

impl GroupRead<'_> {
    /// Selects entries that the group has not received, and calls `visit` for each.
    fn new_entries(&mut self, count: u64, mut visit: impl FnMut(Id)) -> Selected {
        let (mut last, mut read) = (self.group.last(), self.group.read());
        let selected = self.select(Source::Forward, last, count);
        for entry in self.stream.range(last.next().unwrap_or(Id::MAX), Id::MAX).take(selected.len())
        {
            (last, read) = (entry.id, self.stream.read_after((last, read), entry.id));
            visit(entry.id);
            if !self.no_ack {
                self.deliveries.push(Delivery { id: entry.id, time: self.now, count: 1 });
            }
        }
        if selected.len() > 0 {
            self.edits.group(self.group_name, last, read);
        }
        selected
    }

    /// Claims the entries that have been idle the longest, and fills up with new ones.
    fn idle_and_new_entries(&mut self, idle_min: u64, count: u64) -> Selected {
        let (stream, now) = (self.stream, self.now);
        let pending = self.group.pending_from(Id::MIN).map(|(delivery, _)| delivery);
        let mut idle: Vec<_> =
            pending.filter(|one| now.saturating_sub(one.time) >= idle_min).collect();
        idle.sort_by_key(|one| one.time);
        let existing = idle.into_iter().filter(|one| stream.get(one.id).is_some());
        let mut entries = VecDeque::new();
        for one in existing.take(usize::try_from(count).unwrap_or(usize::MAX)) {
            let idle = now.saturating_sub(one.time);
            entries.push_back(Claimed { id: one.id, idle, deliveries: one.count });
            self.deliver_again(one);
        }
        let left = count - entries.len() as u64;
        self.new_entries(left, |id| entries.push_back(Claimed { id, idle: 0, deliveries: 0 }));
        Selected::new(stream, Source::Claimed(entries), (Id::MIN, Id::MAX), count)
    }

    /// Selects the pending entries of a consumer behind an ID.
    fn history(&mut self, consumer: &[u8], behind: Id, count: u64) -> Selected {
        let (stream, group) = (self.stream, self.group);
        let source = Source::Pending { group: self.group_name.into(), consumer: consumer.into() };
        let selected = self.select(source, behind, count);
        let pending = group.pending_of(consumer, behind.next().unwrap_or(Id::MAX));
        let existing = pending.take(selected.len()).filter(|one| stream.get(one.id).is_some());
        existing.for_each(|one| self.deliver_again(one));
        selected
    }

    fn deliver_again(&mut self, old: Delivery) {
        self.deliveries.push(Delivery {
            time: self.now,
            count: old.count.saturating_add(1),
            ..old
        });
    }

    fn select(&self, source: Source, behind: Id, count: u64) -> Selected {
        match behind.next() {
            Some(first) => Selected::new(self.stream, source, (first, Id::MAX), count),
            None => Selected::new(self.stream, source, (Id::MAX, Id::MIN), 0),
        }
    }
}

/// Writes the entries by stream, or no array if there are none.
fn write(
    locked: &mut Locked<'_, '_>,
    lists: Vec<(usize, Selected, Option<Stream>)>,
    out: &mut dyn ReplyWriter,
) -> Outcome {
    if lists.is_empty() {
        out.null_array();
        return Ok(());
    }
    out.keyed(lists.len());
    let mut rest: Option<Entries> = None;
    for (i, selected, snapshot) in lists {
        let Some(stream) = snapshot.as_ref().or(stream(locked, i)?) else { continue };
        match &mut rest {
            Some(rest) => rest.push(locked.name(i), stream, selected),
            None => {
                write_key(locked.name(i), &selected, out);
                rest = Entries::begin(stream, selected, out);
            }
        }
    }
    locked.at(0).store.rest = rest.map(|rest| Box::new(Rows::Entries(rest)));
    Ok(())
}
