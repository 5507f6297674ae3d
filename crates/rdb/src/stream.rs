//! Streams. Entries stand in listpacks of up to a hundred; each begins with the names of its first
//! entry's fields, and ids count from that entry's. Groups and their consumers follow.

use crate::Error;
use crate::input::{ELEMENT_BYTES, Input};
use crate::load::repeat;
use crate::packed::{EdgeForm, Element, Listpack, ListpackWriter};
use crate::part::{Part, Sink, has_duplicates};
use crate::value::{Consumer, Entry, Group, Idempotence, Pending, Producer, Stream, StreamId};
use crate::write::{put_number, put_string};
use std::borrow::Cow;
use std::io::Read;

/// Marks of an entry: it was deleted; its fields have the names of the listpack's first entry.
const DELETED: i64 = 1;
const SAME_NAMES: i64 = 2;

/// Bounds of a listpack that is written, those of Redis: its entries, and its bytes before the
/// last entry.
const PACK_ENTRIES_MAX: usize = 100;
const PACK_BYTES_MAX: usize = 4096;

/// The largest settings for idempotent producers that Redis accepts.
const REMEMBERED_SECONDS_MAX: u64 = 86_400;
const REMEMBERED_MESSAGES_MAX: u64 = 10_000;

const BAD_ENTRY: Error = Error::Data("a stream's entry is corrupt");

/// Reads a stream of type `number`. Later types know more of it: 19 ids and numbers of the past, 21
/// when consumers were active, 26 what producers sent, 27 entries that consumers released.
pub(crate) fn read<R: Read>(
    input: &mut Input<R>,
    number: u8,
    sink: &mut Sink<'_>,
) -> Result<(), Error> {
    let mut entries = Extent::default();
    repeat(input, |input| {
        let (first_id, pack) = (input.string()?, input.string()?);
        let fields_max = input.memory_left() / (2 * ELEMENT_BYTES);
        input.tolerate(read_pack(&first_id, &pack, fields_max, &mut entries, sink))
    })?;
    // Some servers have stated a wrong length, so the entries are counted instead.
    let _length = input.number()?;
    let mut stream = Stream {
        last_id: read_id(input)?,
        first_id: entries.first.unwrap_or_default(),
        entries_added: entries.count,
        ..Stream::default()
    };
    if entries.last > Some(stream.last_id) {
        input.note_defect(Error::Data("a stream has an entry after its last ID"));
    }
    if number >= 19 {
        let _first_id = read_id(input)?;
        stream.max_deleted_id = read_id(input)?;
        stream.entries_added = input.number()?.max(entries.count);
    }
    for _ in 0..input.number()? {
        let group = read_group(input, number, &stream)?;
        stream.groups.push(group);
    }
    if has_duplicates(stream.groups.iter().map(|group| &group.name)) {
        input.note_defect(Error::Data("a stream has two groups with the same name"));
    }
    if number >= 26 {
        stream.idempotence = read_idempotence(input)?;
    }
    sink(Part::StreamEnd(stream))
}

/// The entries read so far.
#[derive(Default)]
struct Extent {
    count: u64,
    first: Option<StreamId>,
    last: Option<StreamId>,
}

fn read_id<R: Read>(input: &mut Input<R>) -> Result<StreamId, Error> {
    Ok(StreamId { ms: input.number()?, seq: input.number()? })
}

fn read_raw_id<R: Read>(input: &mut Input<R>) -> Result<StreamId, Error> {
    let mut half = || Ok::<_, Error>(u64::from_be_bytes(input.array()?));
    Ok(StreamId { ms: half()?, seq: half()? })
}

/// Elements of a listpack one by one.
struct Words<'a> {
    pack: Listpack<'a>,
    /// Most fields of an entry that fit the memory limit.
    fields_max: u64,
}

impl<'a> Words<'a> {
    fn next(&mut self) -> Result<Element<'a>, Error> {
        self.pack.next().unwrap_or(Err(BAD_ENTRY))
    }

    fn integer(&mut self) -> Result<i64, Error> {
        match self.next()? {
            Element::Integer(number) => Ok(number),
            Element::Bytes(_) => Err(BAD_ENTRY),
        }
    }

    fn count(&mut self) -> Result<u64, Error> {
        u64::try_from(self.integer()?).map_err(|_| BAD_ENTRY)
    }

    /// The strings of `fields` fields, `each` for one.
    fn strings(&mut self, fields: u64, each: u64) -> Result<Vec<Cow<'a, [u8]>>, Error> {
        let count = fields.min(self.fields_max) * each;
        let strings = (0..count).map(|_| self.next().map(Element::into_bytes));
        let strings = strings.collect::<Result<_, _>>()?;
        if fields > self.fields_max { Err(Error::TooLarge) } else { Ok(strings) }
    }
}

/// Passes on the entries of a listpack that were not deleted.
fn read_pack(
    first_id: &[u8],
    pack: &[u8],
    fields_max: u64,
    entries: &mut Extent,
    sink: &mut Sink<'_>,
) -> Result<(), Error> {
    let (ms, seq) = first_id.split_first_chunk::<8>().ok_or(BAD_ENTRY)?;
    let seq = u64::from_be_bytes(seq.try_into().map_err(|_| BAD_ENTRY)?);
    let ms = u64::from_be_bytes(*ms);
    let mut words = Words { pack: Listpack::new(pack)?, fields_max };
    let count = words.count()?.saturating_add(words.count()?);
    let names = words.count().and_then(|fields| words.strings(fields, 1))?;
    if words.integer()? != 0 {
        return Err(BAD_ENTRY);
    }
    for _ in 0..count {
        let marks = words.integer()?;
        let id = StreamId {
            ms: ms.wrapping_add_signed(words.integer()?),
            seq: seq.wrapping_add_signed(words.integer()?),
        };
        let has_names = marks & SAME_NAMES == 0;
        let strings = match has_names {
            true => words.count().and_then(|fields| words.strings(fields, 2))?,
            false => words.strings(names.len() as u64, 1)?,
        };
        // For reading backwards, an entry ends with its number of elements.
        let elements = 3 + u64::from(has_names) + strings.len() as u64;
        if strings.is_empty() || words.count()? != elements {
            return Err(BAD_ENTRY);
        }
        if marks & DELETED != 0 {
            continue;
        }
        if entries.last >= Some(id) {
            return Err(Error::Data("a stream's entries are out of order"));
        }
        let first = entries.first.or(Some(id));
        *entries = Extent { count: entries.count + 1, first, last: Some(id) };
        let fields: Vec<(&[u8], &[u8])> = match has_names {
            true => strings.chunks(2).map(|pair| (&*pair[0], &*pair[1])).collect(),
            false => names.iter().zip(&strings).map(|(name, value)| (&**name, &**value)).collect(),
        };
        sink(Part::Entry(id, &fields))?;
    }
    if words.pack.next().is_some() { Err(BAD_ENTRY) } else { Ok(()) }
}

fn read_group<R: Read>(input: &mut Input<R>, number: u8, stream: &Stream) -> Result<Group, Error> {
    let mut group = Group { name: input.string()?, last_id: read_id(input)?, ..Group::default() };
    group.entries_read = if number >= 19 {
        Some(input.number()?).filter(|read| i64::try_from(*read).is_ok())
    } else {
        read_up_to(stream, group.last_id)
    };
    for _ in 0..input.number()? {
        group.pending.push(Pending {
            id: read_raw_id(input)?,
            delivered_ms: input.time_ms()?,
            deliveries: input.number()?,
        });
    }
    group.pending.sort_by_key(|pending| pending.id);
    if group.pending.windows(2).any(|pair| pair[0].id == pair[1].id) {
        input.note_defect(Error::Data("a group has a duplicate pending entry"));
    }
    let mut owned = vec![false; group.pending.len()];
    for _ in 0..input.number()? {
        let consumer = read_consumer(input, number, &group.pending, &mut owned)?;
        group.consumers.push(consumer);
    }
    if has_duplicates(group.consumers.iter().map(|consumer| &consumer.name)) {
        input.note_defect(Error::Data("a group has two consumers with the same name"));
    }
    if number >= 27 {
        let released = read_owned(input, &group.pending, &mut owned)?;
        adopt(&mut group, released);
    }
    if owned.contains(&false) {
        input.note_defect(Error::Data("a pending entry belongs to no consumer"));
    }
    Ok(group)
}

fn read_consumer<R: Read>(
    input: &mut Input<R>,
    number: u8,
    pending: &[Pending],
    owned: &mut [bool],
) -> Result<Consumer, Error> {
    let name = input.string()?;
    let seen_ms = input.time_ms()?;
    let active_ms = if number >= 21 {
        u64::try_from(i64::from_le_bytes(input.array()?)).ok()
    } else {
        Some(seen_ms)
    };
    Ok(Consumer { name, seen_ms, active_ms, pending: read_owned(input, pending, owned)? })
}

/// Ids of pending entries that nobody has yet.
fn read_owned<R: Read>(
    input: &mut Input<R>,
    pending: &[Pending],
    owned: &mut [bool],
) -> Result<Vec<StreamId>, Error> {
    let mut ids = Vec::new();
    for _ in 0..input.number()? {
        let id = read_raw_id(input)?;
        let place = pending.binary_search_by_key(&id, |pending| pending.id).ok();
        match place.map(|place| &mut owned[place]) {
            Some(owned @ false) => *owned = true,
            _ => input.note_defect(Error::Data("a consumer has an entry that is not pending")),
        }
        ids.push(id);
    }
    ids.sort_unstable();
    Ok(ids)
}

/// Gives entries that consumers released to the first consumer, or to one without a name. Others
/// can claim them from there.
fn adopt(group: &mut Group, released: Vec<StreamId>) {
    if released.is_empty() {
        return;
    }
    if group.consumers.is_empty() {
        group.consumers.push(Consumer::default());
    }
    let pending = &mut group.consumers[0].pending;
    pending.extend(released);
    pending.sort_unstable();
}

/// How many entries of a stream without a past a group has read, as Redis estimates it.
fn read_up_to(stream: &Stream, id: StreamId) -> Option<u64> {
    if stream.entries_added == 0 || id == stream.last_id {
        return Some(stream.entries_added);
    }
    match id.cmp(&stream.first_id) {
        std::cmp::Ordering::Less => Some(0),
        std::cmp::Ordering::Equal => Some(1),
        std::cmp::Ordering::Greater => None,
    }
}

fn read_idempotence<R: Read>(input: &mut Input<R>) -> Result<Idempotence, Error> {
    let (seconds, messages_max, mut producers) = (input.number()?, input.number()?, Vec::new());
    if !(1..=REMEMBERED_SECONDS_MAX).contains(&seconds)
        || !(1..=REMEMBERED_MESSAGES_MAX).contains(&messages_max)
    {
        input.note_defect(Error::Data("a stream has invalid IDMP settings"));
    }
    for _ in 0..input.number()? {
        let (name, mut messages) = (input.string()?, Vec::new());
        for _ in 0..input.number()? {
            messages.push((input.string()?, read_id(input)?));
        }
        // Redis also writes a producer whose messages have all expired.
        if !messages.is_empty() {
            producers.push(Producer { name, messages });
        }
    }
    let (added, duplicates) = (input.number()?, input.number()?);
    Ok(Idempotence { seconds, messages_max, producers, added, duplicates })
}

fn put_idempotence(out: &mut Vec<u8>, idempotence: &Idempotence) {
    put_number(out, idempotence.seconds);
    put_number(out, idempotence.messages_max);
    put_number(out, idempotence.producers.len() as u64);
    for producer in &idempotence.producers {
        put_string(out, &producer.name);
        put_number(out, producer.messages.len() as u64);
        for (message, id) in &producer.messages {
            put_string(out, message);
            put_id(out, *id);
        }
    }
    put_number(out, idempotence.added);
    put_number(out, idempotence.duplicates);
}

/// Writes a stream as type `number`: 15, 19, 21 or 26.
pub(crate) fn put(out: &mut Vec<u8>, stream: &Stream, number: u8, form: EdgeForm) {
    let mut packs = 0;
    let mut written = Vec::new();
    let mut rest = stream.entries.as_slice();
    while let [first, ..] = rest {
        let (pack, entries) = pack_of(rest, form);
        put_raw_id_string(&mut written, first.id);
        put_number(&mut written, pack.len() as u64);
        written.extend_from_slice(&pack);
        rest = &rest[entries..];
        packs += 1;
    }
    put_number(out, packs);
    out.extend_from_slice(&written);
    put_number(out, stream.entries.len() as u64);
    put_id(out, stream.last_id);
    if number >= 19 {
        put_id(out, stream.first_id);
        put_id(out, stream.max_deleted_id);
        put_number(out, stream.entries_added);
    }
    put_number(out, stream.groups.len() as u64);
    stream.groups.iter().for_each(|group| put_group(out, group, number));
    if number >= 26 {
        put_idempotence(out, &stream.idempotence);
    }
}

/// A listpack of the first entries, and how many they are.
fn pack_of(entries: &[Entry], form: EdgeForm) -> (Vec<u8>, usize) {
    let first = &entries[0];
    let mut written = ListpackWriter::new(form);
    let mut count = 0;
    for entry in entries {
        if count == PACK_ENTRIES_MAX || count > 0 && written.len() >= PACK_BYTES_MAX {
            break;
        }
        count += 1;
        put_entry(&mut written, entry, first);
    }
    let mut pack = ListpackWriter::new(form);
    pack.integer(count as i64);
    pack.integer(0);
    pack.integer(first.fields.len() as i64);
    first.fields.iter().for_each(|(name, _)| pack.string(name));
    pack.integer(0);
    pack.append(&written);
    (pack.finish(), count)
}

fn names(entry: &Entry) -> impl Iterator<Item = &Vec<u8>> {
    entry.fields.iter().map(|(name, _)| name)
}

fn put_entry(pack: &mut ListpackWriter, entry: &Entry, first: &Entry) {
    let same = names(entry).eq(names(first));
    pack.integer(if same { SAME_NAMES } else { 0 });
    pack.integer(entry.id.ms.wrapping_sub(first.id.ms) as i64);
    pack.integer(entry.id.seq.wrapping_sub(first.id.seq) as i64);
    if !same {
        pack.integer(entry.fields.len() as i64);
    }
    for (name, value) in &entry.fields {
        if !same {
            pack.string(name);
        }
        pack.string(value);
    }
    let fields = entry.fields.len() as i64;
    pack.integer(if same { 3 + fields } else { 4 + 2 * fields });
}

fn put_id(out: &mut Vec<u8>, id: StreamId) {
    put_number(out, id.ms);
    put_number(out, id.seq);
}

fn put_raw_id(out: &mut Vec<u8>, id: StreamId) {
    out.extend_from_slice(&id.ms.to_be_bytes());
    out.extend_from_slice(&id.seq.to_be_bytes());
}

fn put_raw_id_string(out: &mut Vec<u8>, id: StreamId) {
    put_number(out, 16);
    put_raw_id(out, id);
}

fn put_group(out: &mut Vec<u8>, group: &Group, number: u8) {
    put_string(out, &group.name);
    put_id(out, group.last_id);
    if number >= 19 {
        put_number(out, group.entries_read.unwrap_or(u64::MAX));
    }
    put_number(out, group.pending.len() as u64);
    for pending in &group.pending {
        put_raw_id(out, pending.id);
        out.extend_from_slice(&pending.delivered_ms.to_le_bytes());
        put_number(out, pending.deliveries);
    }
    put_number(out, group.consumers.len() as u64);
    for consumer in &group.consumers {
        put_string(out, &consumer.name);
        out.extend_from_slice(&consumer.seen_ms.to_le_bytes());
        if number >= 21 {
            out.extend_from_slice(&consumer.active_ms.unwrap_or(u64::MAX).to_le_bytes());
        }
        put_number(out, consumer.pending.len() as u64);
        consumer.pending.iter().for_each(|id| put_raw_id(out, *id));
    }
}
