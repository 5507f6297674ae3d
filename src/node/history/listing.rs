//! Remembers which files a data directory had, so that a refused node can remove those it added.

use crabcache_common::folder::CONTROL_FOLDER;
use crabcache_wal::wal::{intact, segment, snapshot};
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// What a starting node creates. The directory may also have files of the operator.
const CREATED: [&str; 4] = [CONTROL_FOLDER, segment::FOLDER, snapshot::FOLDER, "LOCK"];

pub(super) struct Listing {
    /// `None` if the directory could not be read.
    paths: Option<BTreeSet<PathBuf>>,
    intact: Option<u64>,
}

impl Listing {
    pub(super) fn of(dir: &Path) -> Listing {
        Listing { paths: list(dir).ok(), intact: intact::read(&dir.join(segment::FOLDER)) }
    }

    /// Does nothing if a snapshot or a repair has made the data depend on the new files.
    pub(super) fn remove_additions(&self, dir: &Path) -> io::Result<()> {
        let (Some(before), now) = (&self.paths, list(dir)?) else { return Ok(()) };
        let is = |path: &Path, ending: &str| path.extension().is_some_and(|it| it == ending);
        if before.difference(&now).any(|path| is(path, "wal") || is(path, "snap"))
            || now.difference(before).any(|path| is(path, "snap") || is(path, "damaged"))
        {
            return Ok(());
        }
        // In reverse order, an interruption leaves no gap in the log and no store without its mark.
        for path in now.iter().rev().filter(|path| !before.contains(*path)) {
            if path.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) }?;
        }
        self.intact.map_or(Ok(()), |run| intact::write(&dir.join(segment::FOLDER), run))
    }
}

fn list(dir: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let mut paths = BTreeSet::new();
    for path in CREATED.map(|name| dir.join(name)) {
        if !path.try_exists()? {
            continue;
        }
        if path.metadata()?.is_dir() {
            for entry in fs::read_dir(&path)? {
                paths.insert(entry?.path());
            }
        }
        paths.insert(path);
    }
    Ok(paths)
}
