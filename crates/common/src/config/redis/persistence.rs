//! Translates `appendonly`, `appendfsync`, `save` and `dir`, which together decide what is on disk.

use super::translate::{Origin, Seen};
use super::{Directive, Severity};
use crate::config::{Config, ConfigError, Place, WalPolicy};
use std::path::Path;

/// The data directory if persistence is requested without one, in the working directory.
pub(in crate::config) const DATA_DIR: &str = "crabcache-data";

const YES_NO: &[(&str, bool)] = &[("yes", true), ("no", false)];
const FSYNC: &[(&str, WalPolicy)] =
    &[("always", WalPolicy::Sync), ("everysec", WalPolicy::Async), ("no", WalPolicy::Async)];

/// The names under which Redis keeps its data by default.
const REDIS_FILES: [&str; 3] = ["dump.rdb", "appendonlydir", "appendonly.aof"];

/// The policy that is at least as durable as the directives so far. `before` fills their gaps.
pub(super) fn policy(seen: &Seen, before: WalPolicy) -> Result<WalPolicy, ConfigError> {
    let appends = seen.get("appendonly").map(|it| it.choice(YES_NO)).transpose()?;
    let fsync = seen.get("appendfsync").map(|it| it.choice(FSYNC)).transpose()?;
    let saves = seen.get("save").map(has_save_points).transpose()?;
    let had_log = before != WalPolicy::None;
    Ok(match (appends.unwrap_or(had_log), saves) {
        (true, _) => fsync.unwrap_or(if had_log { before } else { WalPolicy::Async }),
        (false, Some(true)) => WalPolicy::Async,
        (false, _) => WalPolicy::None,
    })
}

fn has_save_points(save: &Directive) -> Result<bool, ConfigError> {
    let numbers = save.values()?;
    if numbers.len() % 2 == 1 || numbers.iter().any(|number| number.parse::<u64>().is_err()) {
        return Err(save.invalid("takes pairs of seconds and changes, such as 300 100, or \"\""));
    }
    Ok(!numbers.is_empty())
}

/// Chooses the data directory, and explains what differs from Redis.
pub(super) fn finish(
    config: &mut Config,
    seen: &Seen,
    origin: Origin,
    data_dir: &str,
) -> Result<(), ConfigError> {
    let appends = seen.get("appendonly").filter(|it| it.choice(YES_NO) == Ok(true));
    let saves = seen.get("save").filter(|it| has_save_points(it) == Ok(true));
    let Some(cause) = appends.or(saves).filter(|_| config.wal.policy != WalPolicy::None) else {
        return finish_without_log(config, seen);
    };
    // Line 0 stands for a default of Redis, which the user has not written.
    if let Some(save) = saves.filter(|it| !matches!(it.place, Place::File(_, 0))) {
        let text = "CrabCache has no save points; its write-ahead log keeps every write instead";
        save.note(config, Severity::Info, text);
    }
    let redis_dir = config.data.dir.clone();
    if redis_dir.as_os_str().is_empty() {
        cause.set(config, "data.dir", data_dir)?;
        let text = match (origin, std::path::absolute(data_dir)) {
            (Origin::CommandLine, Ok(dir)) => {
                format!("data is stored in {}; --dir chooses another directory", dir.display())
            }
            _ => format!("there is no dir, so data is stored in ./{data_dir}"),
        };
        cause.note(config, Severity::Info, &text);
    }
    if origin == Origin::File || has_redis_files(&redis_dir) {
        seen.get("dir").unwrap_or(cause).warn(config, NOT_LOADED);
    }
    Ok(())
}

const NOT_LOADED: &str = "a node does not load Redis's RDB or append-only files at its start; copy \
                          their data once with `crabcache import`";

const NO_SAVE_POINTS: &str = "unlike Redis, a node takes no periodic snapshots, so a crash loses \
                              the writes since its start; add --appendonly yes to keep them";

fn finish_without_log(config: &mut Config, seen: &Seen) -> Result<(), ConfigError> {
    if let Some(fsync) = seen.get("appendfsync").filter(|_| config.wal.policy == WalPolicy::None) {
        fsync.note(config, Severity::Info, "has no effect without appendonly yes");
    }
    let Some(dir) = seen.get("dir") else { return Ok(()) };
    if has_redis_files(&config.data.dir) {
        dir.warn(config, NOT_LOADED);
    }
    let has_no_log = config.wal.policy == WalPolicy::None && !config.cluster.enabled;
    if has_no_log && !seen.contains_key("save") && !config.data.dir.as_os_str().is_empty() {
        dir.warn(config, NO_SAVE_POINTS);
    }
    // With a directory, a node would save a snapshot when it stops.
    if has_no_log && seen.contains_key("save") && config.data.dir == Path::new(dir.value()?) {
        dir.set(config, "data.dir", "")?;
        dir.note(config, Severity::Info, "not used, because save and appendonly are off");
    }
    Ok(())
}

/// The warning for a node's first start in `dir`, if Redis has left its data there.
pub fn unloaded_data_warning(dir: &Path) -> Option<String> {
    has_redis_files(dir).then(|| format!("{} has data of Redis, but {NOT_LOADED}", dir.display()))
}

fn has_redis_files(dir: &Path) -> bool {
    REDIS_FILES.iter().any(|name| dir.join(name).exists())
}
