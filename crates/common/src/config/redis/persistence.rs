//! Translates `appendonly`, `appendfsync`, `save` and `dir`, which together decide what is on disk.

use super::translate::{Origin, Seen};
use super::{Directive, Severity};
use crate::config::{Config, ConfigError, Place, WalPolicy};
use std::path::{Path, PathBuf};

const YES_NO: &[(&str, bool)] = &[("yes", true), ("no", false)];
const FSYNC: &[(&str, WalPolicy)] =
    &[("always", WalPolicy::Sync), ("everysec", WalPolicy::Async), ("no", WalPolicy::Async)];

/// The names under which Redis keeps its data by default, in the order in which it prefers them.
const REDIS_FILES: [&str; 3] = ["appendonlydir", "appendonly.aof", "dump.rdb"];

/// The policy that is at least as durable as the directives so far. `before` fills their gaps.
pub(super) fn policy(seen: &Seen, before: Option<WalPolicy>) -> Result<WalPolicy, ConfigError> {
    let appends = seen.get("appendonly").map(|it| it.choice(YES_NO)).transpose()?;
    let fsync = seen.get("appendfsync").map(|it| it.choice(FSYNC)).transpose()?;
    let saves = seen.get("save").map(has_save_points).transpose()?;
    let has_log = before.map(|policy| policy != WalPolicy::None);
    Ok(match (appends.or(has_log), saves) {
        (Some(true), _) | (None, None | Some(true)) => {
            fsync.or(before.filter(|_| has_log == Some(true))).unwrap_or(WalPolicy::Async)
        }
        // Without a `save`, Redis has its default save points.
        (Some(false), Some(true)) => WalPolicy::Async,
        (Some(false), None) if before.is_none() => WalPolicy::Async,
        (Some(false), None) | (_, Some(false)) => WalPolicy::None,
    })
}

fn has_save_points(save: &Directive) -> Result<bool, ConfigError> {
    let numbers = save.values()?;
    if numbers.len() % 2 == 1 || numbers.iter().any(|number| number.parse::<u64>().is_err()) {
        return Err(save.invalid("takes pairs of seconds and changes, such as 300 100, or \"\""));
    }
    Ok(!numbers.is_empty())
}

/// Makes the data directory and the log agree, and explains what differs from Redis.
pub(super) fn finish(
    config: &mut Config,
    seen: &Seen,
    origin: Origin,
    default_dir: &Path,
) -> Result<(), ConfigError> {
    let appends = seen.get("appendonly").filter(|it| it.choice(YES_NO) == Ok(true));
    let saves = seen.get("save").filter(|it| has_save_points(it) == Ok(true));
    let Some(cause) = appends.or(saves).filter(|_| config.wal.policy != WalPolicy::None) else {
        return finish_unrequested(config, seen);
    };
    // Line 0 stands for a default of Redis, which the user has not written.
    if let Some(save) = saves.filter(|it| !matches!(it.place, Place::File(_, 0))) {
        let text = "CrabCache has no save points; its write-ahead log keeps every write instead";
        save.note(config, Severity::Info, text);
    }
    if config.data.dir.as_os_str().is_empty() {
        config.data.dir = default_dir.to_owned();
        config.given.keys.remove("data.dir");
    }
    if origin == Origin::File {
        let text = "a node does not load Redis's RDB or append-only files at its start; copy their \
                    data once with `crabcache restore` or `crabcache import`";
        seen.get("dir").unwrap_or(cause).warn(config, text);
    }
    Ok(())
}

/// Like [`finish`], if no directive asks for persistence.
fn finish_unrequested(config: &mut Config, seen: &Seen) -> Result<(), ConfigError> {
    let has_directive = ["appendonly", "appendfsync"].iter().any(|name| seen.contains_key(*name));
    if config.data.dir.as_os_str().is_empty() && (has_directive || !config.given.has("wal.policy"))
    {
        config.wal.policy = WalPolicy::None;
    }
    if config.wal.policy != WalPolicy::None {
        return Ok(());
    }
    if let Some(fsync) = seen.get("appendfsync") {
        fsync.note(config, Severity::Info, "has no effect without appendonly yes");
    }
    // With a directory, a node would save a snapshot when it stops.
    let Some(save) = seen.get("save") else { return Ok(()) };
    match seen.get("dir") {
        Some(dir) if !config.cluster.enabled && config.data.dir == Path::new(dir.value()?) => {
            dir.note(config, Severity::Info, "not used, because save and appendonly are off");
            dir.set(config, "data.dir", "")
        }
        _ if !config.given.has("data.dir") => save.set(config, "data.dir", ""),
        _ => Ok(()),
    }
}

/// The file or directory from which Redis would load its data in `dir`, if there is one.
pub fn redis_data_in(dir: &Path) -> Option<PathBuf> {
    REDIS_FILES.iter().map(|name| dir.join(name)).find(|path| path.exists())
}
