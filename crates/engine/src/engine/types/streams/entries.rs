//! Replies with entries. Long ones are written in steps: what is left keeps the streams as they
//! were when the command was executed.

use crate::engine::types::reply::{is_lent, lend, reply_bytes};
use crate::limits::LONG_STEP_ELEMENTS_MAX;
use crate::limits::commands::REPLY_NUMBER_BYTES;
use crabcache_protocol::command::reply::ReplyWriter;
use std::collections::VecDeque;
use values::stream::{Entry, Id, Stream};

/// Where entries are taken from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The stream.
    Forward,
    /// The stream, the last entry first.
    Back,
    /// The pending entries of a consumer.
    Pending {
        /// Name of the group.
        group: Box<[u8]>,
        /// Name of the consumer.
        consumer: Box<[u8]>,
    },
    /// The entries of XREADGROUP with CLAIM.
    Claimed(VecDeque<Claimed>),
}

/// An entry that XREADGROUP with CLAIM returns. A new one has zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Claimed {
    pub(super) id: Id,
    /// Milliseconds since its previous delivery.
    pub(super) idle: u64,
    /// Number of its previous deliveries.
    pub(super) deliveries: u64,
}

/// Entries that a reply contains.
#[derive(Clone, Debug)]
pub(super) struct Selected {
    source: Source,
    from: Id,
    to: Id,
    left: u64,
}

impl Selected {
    /// The first entries between two IDs, at most `max`.
    pub(super) fn new(stream: &Stream, source: Source, (from, to): (Id, Id), max: u64) -> Selected {
        let left = match &source {
            Source::Forward | Source::Back => stream.count(from, to, max),
            Source::Pending { group, consumer } => stream.group(group).map_or(0, |group| {
                let places = usize::try_from(max).unwrap_or(usize::MAX);
                group.pending_of(consumer, from).take(places).count() as u64
            }),
            Source::Claimed(entries) => entries.len() as u64,
        };
        Selected { source, from, to, left }
    }

    /// How many are left.
    pub(super) fn len(&self) -> usize {
        self.left as usize
    }

    /// Writes entries until the step is long enough.
    fn write(&mut self, stream: &Stream, out: &mut dyn ReplyWriter) {
        let (mut done, mut last) = (0, None);
        let mut is_enough = |id, room| {
            last = Some(id);
            done += 1;
            done >= LONG_STEP_ELEMENTS_MAX as u64 || room == 0
        };
        let left = self.left as usize;
        match &mut self.source {
            Source::Forward => {
                for entry in stream.range(self.from, self.to).take(left) {
                    write_entry(stream, &entry, out);
                    if is_enough(entry.id, out.room()) {
                        break;
                    }
                }
            }
            Source::Back => {
                for entry in stream.range_back(self.from, self.to).take(left) {
                    write_entry(stream, &entry, out);
                    if is_enough(entry.id, out.room()) {
                        break;
                    }
                }
            }
            Source::Pending { group, consumer } => {
                let Some(group) = stream.group(group) else { return };
                for delivery in group.pending_of(consumer, self.from).take(left) {
                    match stream.get(delivery.id) {
                        Some(entry) => write_entry(stream, &entry, out),
                        None => {
                            out.array(2);
                            write_id(delivery.id, out);
                            out.null_array();
                        }
                    }
                    if is_enough(delivery.id, out.room()) {
                        break;
                    }
                }
            }
            Source::Claimed(entries) => {
                while let Some(claimed) = entries.pop_front() {
                    write_claimed(stream, claimed, out);
                    if is_enough(claimed.id, out.room()) {
                        break;
                    }
                }
            }
        }
        self.left -= done;
        match (last, &self.source) {
            (Some(id), Source::Back) => self.to = id.previous().unwrap_or(Id::MIN),
            (Some(id), _) => self.from = id.next().unwrap_or(Id::MAX),
            (None, _) => {}
        }
    }
}

/// The rest of a reply.
#[derive(Debug, Default)]
pub struct Entries {
    lists: VecDeque<List>,
}

#[derive(Debug)]
struct List {
    /// Name of the key, if it is still to be written with the number of entries.
    key: Option<Box<[u8]>>,
    stream: Stream,
    selected: Selected,
}

impl Entries {
    /// Writes entries behind a header that the caller has written, and returns what is left.
    pub(super) fn begin(
        stream: &Stream,
        mut selected: Selected,
        out: &mut dyn ReplyWriter,
    ) -> Option<Entries> {
        selected.write(stream, out);
        (selected.left > 0).then(|| {
            let list = List { key: None, stream: stream.clone(), selected };
            Entries { lists: VecDeque::from([list]) }
        })
    }

    /// Adds the entries of another key, for which there was no room.
    pub(super) fn push(&mut self, key: &[u8], stream: &Stream, selected: Selected) {
        self.lists.push_back(List { key: Some(key.into()), stream: stream.clone(), selected });
    }

    /// Writes more of the reply, and returns whether there is still more.
    pub(in crate::engine::types) fn write(&mut self, out: &mut dyn ReplyWriter) -> bool {
        let Some(list) = self.lists.front_mut() else { return false };
        if let Some(key) = list.key.take() {
            write_key(&key, &list.selected, out);
        }
        list.selected.write(&list.stream, out);
        if list.selected.left == 0 {
            self.lists.pop_front();
        }
        !self.lists.is_empty()
    }
}

/// Writes the name of a key and the header of its entries.
pub(super) fn write_key(key: &[u8], selected: &Selected, out: &mut dyn ReplyWriter) {
    out.keyed_pair();
    out.bulk(key);
    out.array(selected.len());
}

/// What an entry takes in a reply.
pub(super) fn entry_bytes(entry: &Entry<'_>) -> usize {
    REPLY_NUMBER_BYTES + reply_bytes(entry.fields.iter().flat_map(<[_; 2]>::from), 0)
}

pub(super) fn write_entry(stream: &Stream, entry: &Entry<'_>, out: &mut dyn ReplyWriter) {
    out.array(2);
    write_id(entry.id, out);
    write_fields(stream, entry, out);
}

fn write_claimed(stream: &Stream, claimed: Claimed, out: &mut dyn ReplyWriter) {
    out.array(4);
    write_id(claimed.id, out);
    match stream.get(claimed.id) {
        Some(entry) => write_fields(stream, &entry, out),
        None => out.null_array(),
    }
    out.integer(claimed.idle as i64);
    out.integer(claimed.deliveries as i64);
}

fn write_fields(stream: &Stream, entry: &Entry<'_>, out: &mut dyn ReplyWriter) {
    out.array(2 * entry.fields.len());
    let id = entry.id;
    for (i, (name, value)) in entry.fields.iter().enumerate() {
        out.bulk(name);
        if is_lent(value, out) {
            out.bulk_shared(&lend(stream.clone(), move |stream| {
                stream.get(id).and_then(|it| it.fields.iter().nth(i)).map_or(&[], |it| it.1)
            }));
        } else {
            out.bulk(value);
        }
    }
}

/// Writes entries that are there, or only their IDs.
pub(super) fn write_found(
    stream: Option<&Stream>,
    ids: &[Id],
    just_id: bool,
    out: &mut dyn ReplyWriter,
) {
    let Some(stream) = stream else { return out.array(0) };
    let entries: Vec<Entry<'_>> = ids.iter().filter_map(|id| stream.get(*id)).collect();
    out.array(entries.len());
    for entry in entries {
        if just_id { write_id(entry.id, out) } else { write_entry(stream, &entry, out) }
    }
}

pub(super) fn write_id(id: Id, out: &mut dyn ReplyWriter) {
    const LONGEST: usize = 41;
    let (mut ms, mut seq) = (itoa::Buffer::new(), itoa::Buffer::new());
    let (ms, seq) = (ms.format(id.ms).as_bytes(), seq.format(id.seq).as_bytes());
    let mut text = [b'-'; LONGEST];
    text[..ms.len()].copy_from_slice(ms);
    let end = ms.len() + 1 + seq.len();
    text[ms.len() + 1..end].copy_from_slice(seq);
    out.bulk(&text[..end]);
}
