//! ACL LOG: the latest denied commands and failed logins, with repetitions merged.

use crate::limits::acl::{LOG_MERGED_MAX, LOG_MERGED_MS};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Where a denied command came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Context {
    /// Directly from the client.
    TopLevel,
    /// From a transaction.
    Multi,
    /// From a script or function.
    Lua,
}

impl Context {
    /// Its name in ACL LOG.
    pub fn name(self) -> &'static str {
        match self {
            Context::TopLevel => "toplevel",
            Context::Multi => "multi",
            Context::Lua => "lua",
        }
    }
}

/// One or more equal denials.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogEntry {
    /// Its number, from 0.
    pub id: u64,
    /// How many denials it stands for.
    pub count: u64,
    /// `command`, `key`, `channel`, `database` or `auth`.
    pub reason: String,
    /// Where the command came from.
    pub context: Context,
    /// What was denied.
    pub object: String,
    /// The user, or the name that a failed login gave.
    pub user: String,
    /// The latest client, as in CLIENT LIST.
    pub client: String,
    /// The first denial, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The latest denial.
    pub updated_ms: u64,
}

/// The entries of ACL LOG.
#[derive(Debug, Default)]
pub struct DenialLog(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    newest_first: VecDeque<LogEntry>,
    next_id: u64,
    len_max: usize,
}

impl DenialLog {
    /// Adds a denial. The log assigns its ID.
    pub fn add(&self, mut new: LogEntry) {
        let log = &mut *self.0.lock();
        let is_same = |old: &LogEntry| {
            (&old.reason, old.context, &old.object, &old.user)
                == (&new.reason, new.context, &new.object, &new.user)
                && new.updated_ms.abs_diff(old.updated_ms) <= LOG_MERGED_MS
        };
        let same = log.newest_first.iter().take(LOG_MERGED_MAX).position(is_same);
        match same.and_then(|at| log.newest_first.remove(at)) {
            Some(old) => {
                (new.id, new.count, new.created_ms) = (old.id, old.count + 1, old.created_ms);
            }
            None => {
                new.id = log.next_id;
                log.next_id += 1;
            }
        }
        log.newest_first.push_front(new);
        log.newest_first.truncate(log.len_max);
    }

    /// The latest entries, newest first.
    pub fn latest(&self, count: usize) -> Vec<LogEntry> {
        self.0.lock().newest_first.iter().take(count).cloned().collect()
    }

    /// The entries of scripts, newest first, unless `reset` removes them.
    pub fn of_scripts(&self, reset: bool) -> Vec<LogEntry> {
        let entries = &mut self.0.lock().newest_first;
        entries.retain(|entry| !reset || entry.context != Context::Lua);
        entries.iter().filter(|entry| entry.context == Context::Lua).cloned().collect()
    }

    /// Removes all entries.
    pub fn clear(&self) {
        self.0.lock().newest_first.clear();
    }

    /// Sets the largest number of entries. As in Redis, it applies from the next denial.
    pub fn set_len_max(&self, len_max: usize) {
        self.0.lock().len_max = len_max;
    }
}
