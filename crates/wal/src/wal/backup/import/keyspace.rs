//! Replays the commands on one database of an append-only file, with few of its keys in memory.
//!
//! A command on one key is only added to that key's journal, and runs when the value is needed. A
//! command on several keys needs their values. They are then *resident* in an engine, where further
//! commands on them run at once, until they are written back to the journal.
//!
//! The keys of the first commands become resident too, so a long file that keeps overwriting a few
//! keys needs almost no journal.

use super::database::{Clocks, Database};
use super::journal::{Change, Entry, Journal};
use super::producers::loses_producers;
use crate::limits::{
    IMPORT_RELOADS_MAX, IMPORT_RESIDENT_BYTES_MAX, IMPORT_RESIDENT_KEYS_MAX, IMPORT_UPKEEP_BYTES,
};
use crate::wal::backup::{Omissions, StoredKey, quoted};
use bytes::Bytes;
use crabcache_protocol::command::reply::Reply;
use crabcache_protocol::command::types::streams::PRODUCER_ID_TOO_LONG;
use crabcache_protocol::command::{Arg, Args, Metadata, Time, spec};
use std::collections::HashMap;
use std::io;

pub(super) struct Keyspace {
    journal: Journal,
    values: Database,
    /// The keys whose state is in `values`, even if they do not exist.
    resident: HashMap<Bytes, Entry>,
    /// Whether a command on one key still makes it resident.
    is_admitting: bool,
    /// The size of all changes so far, and of those that were read from the journal.
    added_bytes: u64,
    loaded_bytes: u64,
    pub(super) omissions: Omissions,
}

impl Keyspace {
    pub(super) fn new() -> Keyspace {
        let (journal, resident, omissions) = Default::default();
        let values = Database::new();
        Keyspace {
            journal,
            values,
            resident,
            is_admitting: true,
            added_bytes: 0,
            loaded_bytes: 0,
            omissions,
        }
    }

    /// Adds a change of one key.
    pub(super) fn add(&mut self, name: &Bytes, change: &Change, clocks: Clocks) -> io::Result<()> {
        self.added_bytes += change.size();
        if self.is_admitting && matches!(change, Change::Command(..)) {
            self.make_resident(name, clocks)?;
        }
        if self.resident.contains_key(name) {
            apply(&self.values, name, change, clocks, &mut self.omissions);
            return self.limit_memory(clocks);
        }
        let entry = self.journal.entry(name)?;
        self.journal.append(&entry, change)
    }

    /// Adds a command.
    pub(super) fn run(&mut self, words: &[Bytes], clocks: Clocks) -> io::Result<()> {
        let is = |name: &str| words[0].eq_ignore_ascii_case(name.as_bytes());
        if words.len() > 2 && (is("DEL") || is("UNLINK")) {
            let delete = |name: &Bytes| self.run(&[words[0].clone(), name.clone()], clocks);
            return words[1..].iter().try_for_each(delete);
        }
        let (names, change) = (keys_of(words), Change::Command(words.to_vec(), clocks.replay));
        if let [name] = names[..] {
            return self.add(name, &change, clocks);
        }
        names.iter().try_for_each(|name| self.make_resident(name, clocks))?;
        if is("SORT") && !names.is_empty() {
            for name in self.sort_inputs(words, clocks) {
                self.make_resident(&name, clocks)?;
            }
        }
        self.added_bytes += change.size();
        let subject = words.get(1).unwrap_or(&words[0]);
        apply(&self.values, subject, &change, clocks, &mut self.omissions);
        self.limit_memory(clocks)
    }

    /// The current value of a key.
    pub(super) fn get(&mut self, name: &Bytes, clocks: Clocks) -> io::Result<Option<Change>> {
        self.make_resident(name, clocks)?;
        let value = self.dump(name, clocks);
        self.limit_memory(clocks).map(|()| value)
    }

    /// Runs all remaining commands. Returns the number of keys, and of those that have not expired.
    pub(super) fn finish(&mut self, clocks: Clocks) -> io::Result<(u64, u64)> {
        self.unload_all(clocks)?;
        let (mut cursor, mut keys, mut live_keys) = (0, 0, 0);
        while let Some(entry) = self.journal.next_entry(&mut cursor)? {
            let mut value = self.journal.changes(&entry).next().transpose()?;
            if !(entry.has_one_change() && matches!(value, Some(Change::Value(..)))) {
                self.load(&entry, clocks)?;
                value = self.unload(&entry, clocks)?;
            }
            if let Some(Change::Value(_, deadline)) = value {
                keys += 1;
                live_keys += u64::from(is_live(deadline, clocks));
            }
        }
        Ok((keys, live_keys))
    }

    /// After [`Keyspace::finish`], iterates over the unexpired keys from a `cursor` of 0.
    pub(super) fn next_key(
        &self,
        database: u64,
        cursor: &mut u64,
        clocks: Clocks,
    ) -> io::Result<Option<StoredKey>> {
        while let Some(entry) = self.journal.next_entry(cursor)? {
            let value = self.journal.changes(&entry).next().transpose()?;
            if let Some(Change::Value(payload, deadline)) = value
                && is_live(deadline, clocks)
            {
                return Ok(Some(StoredKey {
                    database,
                    name: entry.name.into(),
                    deadline_ms: deadline.map(|time| time.0),
                    payload: Ok(payload.into()),
                    metadata: Metadata::NONE,
                }));
            }
        }
        Ok(None)
    }

    /// The keys that the BY and GET patterns of a SORT name. The sorted key must be resident.
    fn sort_inputs(&self, words: &[Bytes], clocks: Clocks) -> Vec<Bytes> {
        let list = [words[0].clone(), words[1].clone(), "BY".into(), "nosort".into()];
        let Ok(Reply::Array(elements)) = self.values.run(&list, clocks) else { return Vec::new() };
        let mut names = Vec::new();
        for pattern in &words[2..] {
            let Some(star) = memchr::memchr(b'*', pattern) else { continue };
            let (before, after) = (&pattern[..star], &pattern[star + 1..]);
            let field = after.windows(3).position(|bytes| bytes.starts_with(b"->"));
            let after = &after[..field.unwrap_or(after.len())];
            for element in &elements {
                if let Reply::Bulk(element) = element {
                    names.push([before, &element[..], after].concat().into());
                }
            }
        }
        names
    }

    fn make_resident(&mut self, name: &Bytes, clocks: Clocks) -> io::Result<()> {
        if !self.resident.contains_key(name) {
            let entry = self.journal.entry(name)?;
            self.load(&entry, clocks)?;
            self.resident.insert(name.clone(), entry);
        }
        Ok(())
    }

    /// Writes the resident keys back if they are too many. They stay if the same keys were loaded
    /// again and again, as for LMOVE between two large lists, which would take quadratic time.
    fn limit_memory(&mut self, clocks: Clocks) -> io::Result<()> {
        let (keys, bytes) = (self.resident.len(), self.values.live_bytes());
        // The other half is left for growth, so that the admitted keys can stay.
        self.is_admitting &=
            keys < IMPORT_RESIDENT_KEYS_MAX / 2 && bytes < IMPORT_RESIDENT_BYTES_MAX / 2;
        if self.loaded_bytes <= IMPORT_RELOADS_MAX * self.added_bytes
            && (keys > IMPORT_RESIDENT_KEYS_MAX || bytes > IMPORT_RESIDENT_BYTES_MAX)
        {
            self.unload_all(clocks)?;
        }
        Ok(())
    }

    fn unload_all(&mut self, clocks: Clocks) -> io::Result<()> {
        for entry in std::mem::take(&mut self.resident).values() {
            self.unload(entry, clocks)?;
        }
        self.values.clean_up(clocks.replay);
        Ok(())
    }

    fn load(&mut self, entry: &Entry, clocks: Clocks) -> io::Result<()> {
        for change in self.journal.changes(entry) {
            let change = change?;
            self.loaded_bytes += change.size();
            apply(&self.values, &entry.name, &change, clocks, &mut self.omissions);
        }
        Ok(())
    }

    /// Moves the value of a key from the engine to the journal, and returns it.
    fn unload(&mut self, entry: &Entry, clocks: Clocks) -> io::Result<Option<Change>> {
        let value = self.dump(&entry.name, clocks);
        self.values.run(&["DEL".into(), entry.name.clone()], clocks).map_err(io::Error::other)?;
        if value.as_ref().is_some_and(|value| value.size() >= IMPORT_UPKEEP_BYTES) {
            self.values.clean_up(clocks.replay);
        }
        self.journal.replace(entry, value.as_ref()).map(|()| value)
    }

    fn dump(&mut self, name: &[u8], clocks: Clocks) -> Option<Change> {
        let StoredKey { payload, deadline_ms, .. } = self.values.read(0, name, clocks)?;
        let payload = payload.inspect_err(|reason| self.omissions.add(name, "key", reason)).ok()?;
        Some(Change::Value(payload.into(), deadline_ms.map(Time)))
    }
}

fn is_live(deadline: Option<Time>, clocks: Clocks) -> bool {
    deadline.is_none_or(|deadline| deadline > clocks.now)
}

/// Applies a change of the key `name`, or notes why that failed.
fn apply(values: &Database, name: &[u8], change: &Change, clocks: Clocks, failed: &mut Omissions) {
    match change {
        Change::Value(payload, deadline) => {
            if let Err(reason) = values.try_restore(name, payload, *deadline, Clocks::EARLY.replay)
            {
                failed.add(name, &rdb::kind_of(payload), &reason);
            } else if loses_producers(payload, clocks.now.0) {
                failed.add(name, "IDMP IDs", PRODUCER_ID_TOO_LONG);
            }
        }
        Change::Command(words, replay) => {
            // A source with a shorter `stream-idmp-duration` may have accepted a message again that
            // is still remembered here. Its entry is restored all the same.
            if let Err(reason) = values.run(words, Clocks { replay: *replay, ..clocks })
                && (!words[0].eq_ignore_ascii_case(b"XIDMPRECORD")
                    || reason == PRODUCER_ID_TOO_LONG)
            {
                let command = quoted(&words[0].to_ascii_uppercase());
                failed.add(name, &format!("command {}", command.trim_matches('\'')), &reason);
            }
        }
    }
}

fn keys_of(words: &[Bytes]) -> Vec<&Bytes> {
    let positions = key_positions(words).unwrap_or_default();
    positions.into_iter().filter_map(|at| words.get(at)).collect()
}

/// The positions of the keys among the words of a command; `None` if the command is unknown.
pub fn key_positions(words: &[Bytes]) -> Option<Vec<usize>> {
    let list: Vec<_> = words.iter().cloned().map(Arg::Shared).collect();
    let mut found = spec::lookup(words.first()?)?;
    if !found.subcommands().is_empty() {
        found = spec::subcommand(found, words.get(1)?)?;
    }
    Some(found.key_positions(Args::new(&[], &list)).collect())
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Clocks, Database, IMPORT_RELOADS_MAX, IMPORT_RESIDENT_BYTES_MAX};
    use super::{IMPORT_RESIDENT_KEYS_MAX, Keyspace, Reply, StoredKey, Time};

    fn words(line: &str) -> Vec<Bytes> {
        line.split(' ').map(|word| word.to_owned().into()).collect()
    }

    #[test]
    fn result_equals_that_of_running_each_command_at_once() {
        let (mut keyspace, model, mut clocks) = (Keyspace::new(), Database::new(), Clocks::EARLY);
        for i in 1..400 {
            clocks.replay = Time(clocks.replay.0 + 10_000);
            let (a, b, soon) = (i % 13, i * 7 % 11, clocks.replay.0 + 200_000);
            let lines = format!(
                "INCR n{a}|PEXPIREAT n{a} {soon}|SET brief{i} 1 PXAT {soon}|RPUSH l{a} {a} {b}|\
                 LMOVE l{a} l{b} LEFT RIGHT|HINCRBY h{a} f {i}|HPEXPIREAT h{a} {soon} FIELDS 1 f|\
                 SORT l{a} BY n* GET h*->f STORE sorted{i}|MSET m{a} {i} o{b} {i}|DEL m{b} o{a}|\
                 SET new {i}|RENAME new r{a}|ZADD z{a} {i} {b}|ZUNIONSTORE u{b} 2 z{a} z{b}|\
                 XADD x{a} {i} f 1|XGROUP CREATE x{a} g{i} 0|INCR c{a}|PEXPIREAT c{a} {soon}|\
                 HINCRBY f{a} f 1|HPEXPIREAT f{a} {soon} FIELDS 1 f|GEOADD g{a} 1 1 {b}|\
                 GEORADIUS g{a} 1 1 9 km STOREDIST d{b}|SORT l{b} STORE store|\
                 GEORADIUS g{a} 1 1 9 km STORE unused STORE near{b}|APPEND t{a} {i}|\
                 BITOP XOR t{b} t{a} t{b}|COPY z{a} y{b} REPLACE|MSETEX 2 e{a} 1 v{b} 2 PXAT {soon}"
            );
            for command in lines.split('|').map(words) {
                model.run(&command, clocks).unwrap();
                keyspace.run(&command, clocks).unwrap();
            }
            if i % 5 == 0 {
                keyspace.is_admitting = false;
                keyspace.unload_all(clocks).unwrap();
            }
        }
        let Ok(Reply::Array(names)) = model.run(&words("KEYS *"), clocks) else { panic!("a list") };
        // Values that were unloaded before their TTL ended are left out by the present time.
        clocks.now = clocks.replay;
        assert_eq!(keyspace.finish(clocks).unwrap().1, names.len() as u64);
        let content = |key: StoredKey| (rdb::load(&key.payload.unwrap()).unwrap(), key.deadline_ms);
        let mut cursor = 0;
        while let Some(key) = keyspace.next_key(0, &mut cursor, clocks).unwrap() {
            assert_eq!(content(model.read(0, &key.name, clocks).unwrap()), content(key));
        }
    }

    #[test]
    fn overwrites_of_the_first_keys_need_no_journal() {
        let (mut keyspace, count) = (Keyspace::new(), IMPORT_RESIDENT_KEYS_MAX + 1);
        for i in (0..count).chain(0..1000) {
            keyspace.run(&words(&format!("SET {i} 1")), Clocks::EARLY).unwrap();
        }
        for (i, changes) in [(0, 0), (999, 0), (count - 1, 1)] {
            let entry = keyspace.journal.entry(&i.to_string().into()).unwrap();
            assert_eq!(keyspace.journal.changes(&entry).count(), changes);
        }
        assert_eq!(keyspace.finish(Clocks::EARLY).unwrap().0, count as u64);
    }

    #[test]
    fn renamed_keys_do_not_stay_in_memory() {
        let (mut keyspace, count) = (Keyspace::new(), 2 * IMPORT_RESIDENT_KEYS_MAX as u64);
        for line in (0..count).flat_map(|i| ["SET new 1".into(), format!("RENAME new {i}")]) {
            keyspace.run(&words(&line), Clocks::EARLY).unwrap();
            assert!(keyspace.resident.len() <= IMPORT_RESIDENT_KEYS_MAX);
        }
        assert_eq!(keyspace.finish(Clocks::EARLY).unwrap(), (count, count));
    }

    #[test]
    fn large_list_is_not_loaded_for_each_move() {
        let (mut keyspace, push) = (Keyspace::new(), words(&format!("RPUSH a {:09000}", 0)));
        for _ in 0..IMPORT_RESIDENT_BYTES_MAX / 8000 {
            keyspace.run(&push, Clocks::EARLY).unwrap();
        }
        (0..1000).for_each(|_| keyspace.run(&words("RPOPLPUSH a b"), Clocks::EARLY).unwrap());
        assert!(keyspace.loaded_bytes <= (IMPORT_RELOADS_MAX + 2) * keyspace.added_bytes);
    }
}
