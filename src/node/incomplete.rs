//! Records, in a file beside the data, which groups did not fit in memory when they were loaded. At
//! the next start nothing else would show that they hold less than their log position implies. An
//! entry is valid while its group stays at the same record, so any write ends it; a group without
//! writes requests one more resync at the next start. Knows only this file and the engine's flag
//! for incomplete groups.

use cluster::record::{Epoch, Seq};
use cluster::slot::Group;
use crabcache_common::folder;
use crabcache_engine::engine::Engine;
use std::fs;
use std::io;
use std::path::Path;

/// A group and the last record of its log.
type Entry = (Group, Epoch, Seq);

/// File in the data folder, with a line for each group: number, epoch and record.
const FILE: &str = "lacking";

/// Tells the engine which groups were incomplete at earlier starts, and saves them together with
/// new ones.
///
/// # Errors
/// The system's: it is not kept then.
pub(super) fn keep(folder: &Path, engine: &Engine) -> io::Result<()> {
    let stands = |group| {
        let (epoch, seq, _) = engine.log_position(group);
        (group, epoch, seq)
    };
    match read(folder) {
        Ok(known) => {
            let still = known.into_iter().filter(|entry| *entry == stands(entry.0));
            still.for_each(|(group, ..)| engine.set_incomplete(group));
        }
        Err(error) => {
            tracing::warn!(%error, "cannot read the list of incomplete groups");
            Group::with_pinned().for_each(|group| engine.set_incomplete(group));
        }
    }
    let incomplete = Group::with_pinned().filter(|group| engine.is_incomplete(*group));
    write(folder, &incomplete.map(stands).collect::<Vec<_>>())
}

/// Reads the saved entries, if there are any.
///
/// # Errors
/// The system's, and when it is no such file.
fn read(folder: &Path) -> io::Result<Vec<Entry>> {
    let text = match fs::read_to_string(folder.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        text => text?,
    };
    let entry = |line: &str| {
        let mut numbers = line.split(' ').map(str::parse::<u64>);
        let mut next = || numbers.next()?.ok();
        let group = u16::try_from(next()?).ok().and_then(Group::from_number)?;
        Some((group, Epoch(next()?), Seq(next()?)))
    };
    let entries: Option<Vec<Entry>> = text.lines().map(entry).collect();
    entries.ok_or_else(|| io::Error::other("invalid list of groups"))
}

/// Replaces the saved entries, durably.
///
/// # Errors
/// The system's; what was written last is there still.
fn write(folder: &Path, entries: &[Entry]) -> io::Result<()> {
    let path = folder.join(FILE);
    if entries.is_empty() && !path.exists() {
        return Ok(());
    }
    let line = |(group, epoch, seq): &Entry| format!("{} {} {}\n", group.number(), epoch.0, seq.0);
    folder::replace(&path, String::from_iter(entries.iter().map(line)).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::{FILE, keep, read, write};
    use cluster::record::{Epoch, GroupTime, Seq};
    use cluster::slot::Group;
    use crabcache_engine::engine::{Engine, EngineOptions};

    #[test]
    fn what_was_written_last_is_read() {
        let folder = tempfile::tempdir().expect("a folder");
        assert_eq!(read(folder.path()).expect("none"), []);
        write(folder.path(), &[]).expect("nothing to write");
        assert!(!folder.path().join(FILE).exists());
        let group = |number| Group::new(number).expect("a group");
        let entries = [(group(0), Epoch(1), Seq(7)), (group(1023), Epoch(3), Seq(u64::MAX))];
        write(folder.path(), &entries).expect("written");
        assert_eq!(read(folder.path()).expect("read"), entries);
        write(folder.path(), &[]).expect("written");
        assert_eq!(read(folder.path()).expect("read"), []);
        for bad in ["1040 1 1", "1 1", "1 1 x", "\0", "5 1 1\n\n"] {
            std::fs::write(folder.path().join(FILE), bad).expect("written");
            assert!(read(folder.path()).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn an_entry_holds_as_long_as_its_group_stands_there() {
        let folder = tempfile::tempdir().expect("a folder");
        let group = |number| Group::new(number).expect("a group");
        let start = |seqs: [u64; 2]| {
            let engine = Engine::new(&EngineOptions::default());
            engine.open_log();
            for (number, seq) in (1..).zip(seqs) {
                engine.set_log(group(number), Epoch(2), Seq(seq), GroupTime(0));
            }
            engine
        };
        let incomplete = |engine: &Engine| {
            keep(folder.path(), engine).expect("kept");
            [1, 2].map(|number| engine.is_incomplete(group(number)))
        };
        assert_eq!(incomplete(&start([5, 6])), [false, false]);
        let engine = start([5, 6]);
        engine.set_incomplete(group(1));
        engine.set_incomplete(group(2));
        assert_eq!(incomplete(&engine), [true, true]);
        // One of the groups is resynced.
        assert_eq!(incomplete(&start([5, 9])), [true, false]);
        assert_eq!(incomplete(&start([5, 6])), [true, false]);
        // This node leads the other.
        let engine = start([5, 6]);
        assert_eq!(incomplete(&engine), [true, false]);
        engine.become_primary(group(1), Epoch(3), crabcache_protocol::command::Time(1));
        assert!(!engine.is_incomplete(group(1)));
        // With an unreadable file, every group counts as incomplete.
        std::fs::write(folder.path().join(FILE), "x").expect("written");
        assert_eq!(incomplete(&start([5, 6])), [true, true]);
        assert_eq!(incomplete(&start([5, 6])), [true, true]);
    }
}
