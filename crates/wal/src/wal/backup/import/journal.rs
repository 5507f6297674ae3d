//! Keeps a list of changes for each key, in temporary files.

use super::spill::{SpillBuffer, SpillMap};
use bytes::{Buf, BufMut, Bytes};
use crabcache_protocol::command::Time;
use std::hash::{BuildHasher, RandomState};
use std::io;

/// Stands for no offset, and for no expiry time.
const NONE: u64 = u64::MAX;
/// The length of a number in the files.
const NUMBER: u64 = 8;

/// A step towards the value of a key.
pub(super) enum Change {
    /// A DUMP payload and its expiry time.
    Value(Bytes, Option<Time>),
    /// A command on this key alone, and the time at which to run it.
    Command(Vec<Bytes>, Time),
}

#[derive(Default)]
pub(super) struct Journal {
    /// The offset of each key by the hash of its name. After a collision, a key has the next hash.
    index: SpillMap,
    hasher: RandomState,
    /// For each key, the offsets of its first and last change, and its name.
    keys: SpillBuffer,
    /// For each change, the offset of the next one, and its encoding.
    changes: SpillBuffer,
}

/// A key of the journal, until it is changed.
pub(super) struct Entry {
    pub(super) name: Bytes,
    offset: u64,
    first: u64,
    last: u64,
}

impl Entry {
    pub(super) fn has_one_change(&self) -> bool {
        self.first == self.last && self.first != NONE
    }
}

impl Journal {
    /// Finds a key, or adds it without changes.
    pub(super) fn entry(&mut self, name: &Bytes) -> io::Result<Entry> {
        let mut hash = self.hasher.hash_one(name);
        while let Some(offset) = self.index.get(hash)? {
            let entry = self.entry_at(offset)?;
            if entry.name == name {
                return Ok(entry);
            }
            hash = hash.wrapping_add(1);
        }
        let offset = append_record(&mut self.keys, &[NONE; 2], name)?;
        self.index.set(hash, Some(offset))?;
        Ok(Entry { name: name.clone(), offset, first: NONE, last: NONE })
    }

    /// Iterates over the keys, from a `cursor` of 0.
    pub(super) fn next_entry(&self, cursor: &mut u64) -> io::Result<Option<Entry>> {
        if *cursor == self.keys.len() {
            return Ok(None);
        }
        let entry = self.entry_at(*cursor)?;
        *cursor += 3 * NUMBER + entry.name.len() as u64;
        Ok(Some(entry))
    }

    /// The changes of a key in order.
    pub(super) fn changes(&self, entry: &Entry) -> impl Iterator<Item = io::Result<Change>> {
        let mut next = entry.first;
        std::iter::from_fn(move || {
            let offset = Some(std::mem::replace(&mut next, NONE)).filter(|it| *it != NONE)?;
            Some(read_record(&self.changes, offset).map(|([following, _], bytes)| {
                next = following;
                Change::decode(bytes)
            }))
        })
    }

    pub(super) fn append(&mut self, entry: &Entry, change: &Change) -> io::Result<()> {
        if entry.first == NONE {
            return self.replace(entry, Some(change));
        }
        let offset = self.store(change)?.to_le_bytes();
        self.changes.write(entry.last, &offset)?;
        self.keys.write(entry.offset + NUMBER, &offset)
    }

    /// Replaces all changes of a key.
    pub(super) fn replace(&mut self, entry: &Entry, change: Option<&Change>) -> io::Result<()> {
        let offset = change.map_or(Ok(NONE), |change| self.store(change))?;
        self.keys.write(entry.offset, [offset.to_le_bytes(); 2].as_flattened())
    }

    fn store(&mut self, change: &Change) -> io::Result<u64> {
        append_record(&mut self.changes, &[NONE], &change.encode())
    }

    fn entry_at(&self, offset: u64) -> io::Result<Entry> {
        let ([first, last, _], name) = read_record(&self.keys, offset)?;
        Ok(Entry { name, offset, first, last })
    }
}

/// Appends numbers, the length of `bytes`, and these. Returns the record's offset.
fn append_record(buffer: &mut SpillBuffer, numbers: &[u64], bytes: &[u8]) -> io::Result<u64> {
    let (offset, mut record) = (buffer.len(), Vec::new());
    numbers.iter().for_each(|number| record.put_u64_le(*number));
    record.put_u64_le(bytes.len() as u64);
    record.put_slice(bytes);
    buffer.write(offset, &record).map(|()| offset)
}

/// The numbers of a record, including the length, and its bytes.
fn read_record<const N: usize>(buffer: &SpillBuffer, offset: u64) -> io::Result<([u64; N], Bytes)> {
    let mut head = [[0; NUMBER as usize]; N];
    buffer.read(offset, head.as_flattened_mut())?;
    let numbers = head.map(u64::from_le_bytes);
    let mut bytes = vec![0; numbers[N - 1] as usize];
    buffer.read(offset + N as u64 * NUMBER, &mut bytes)?;
    Ok((numbers, bytes.into()))
}

impl Change {
    /// The bytes of its payload or words.
    pub(super) fn size(&self) -> u64 {
        self.words().iter().map(|word| word.len() as u64).sum()
    }

    fn words(&self) -> &[Bytes] {
        match self {
            Change::Value(payload, _) => std::slice::from_ref(payload),
            Change::Command(words, _) => words,
        }
    }

    fn encode(&self) -> Vec<u8> {
        let (is_value, time) = match self {
            Change::Value(_, deadline) => (true, deadline.unwrap_or(Time(NONE))),
            Change::Command(_, time) => (false, *time),
        };
        let mut bytes = vec![u8::from(is_value)];
        bytes.put_u64_le(time.0);
        for word in self.words() {
            bytes.put_u64_le(word.len() as u64);
            bytes.put_slice(word);
        }
        bytes
    }

    fn decode(mut bytes: Bytes) -> Change {
        let (is_value, time, mut words) = (bytes.get_u8() == 1, bytes.get_u64_le(), Vec::new());
        while !bytes.is_empty() {
            let length = bytes.get_u64_le();
            words.push(bytes.split_to(length as usize));
        }
        match is_value {
            true => Change::Value(words.remove(0), (time != NONE).then_some(Time(time))),
            false => Change::Command(words, Time(time)),
        }
    }
}
