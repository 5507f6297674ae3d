//! The message with which a node refuses a damaged data directory.

use crate::limits;
use cluster::slot::GROUPS_WITH_PINNED;
use crabcache_wal::wal::recovery::{self, Outcome};
use std::path::Path;

/// Describes the damage and what to do.
pub(super) fn told_damage(folder: &Path, found: &Outcome) -> String {
    let at = |path: &Path, offset: u64| format!("{} at byte {offset}", path.display());
    let mut places: Vec<String> =
        found.damages.iter().map(|damage| at(&damage.path, damage.offset)).collect();
    if places.is_empty() {
        // All existing files can be read; what is missing shows only in single groups.
        let corrupt = found.corrupt.iter().map(|bad| {
            let (group, why) = (recovery::group_name(bad.group), bad.why.name());
            format!("{group}: {why}, {}", at(&bad.path, bad.offset))
        });
        let unsaved = found.unsaved.iter();
        let unsaved =
            unsaved.map(|group| format!("{}: snapshot missing", recovery::group_name(*group)));
        places = corrupt.chain(unsaved).collect();
    }
    let corrupt = found.corrupt.len() + found.unsaved.len();
    let more = places.len().saturating_sub(limits::RECOVERY_DAMAGES_TOLD_MAX);
    places.truncate(limits::RECOVERY_DAMAGES_TOLD_MAX);
    let more = if more > 0 { format!(" and {more} more locations") } else { String::new() };
    let folder = folder.display();
    format!(
        "it is damaged ({}{more}; {corrupt} of {GROUPS_WITH_PINNED} groups may have lost data). \
         Nothing was changed. To continue: back up the directory, review the output of \
         `crabcache wal verify --data-dir {folder}` and \
         `crabcache wal repair --data-dir {folder} --force --dry-run`, \
         then run `crabcache wal repair --data-dir {folder} --force`. The repair keeps each \
         group's data up to the damage and drops the rest, so that the node can start. \
         Alternatively, `crabcache restore` restores a backup to an empty directory",
        places.join(", ")
    )
}
