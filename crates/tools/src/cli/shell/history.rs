//! The file with the commands of earlier prompts, one per line. Without a usable file, the prompt
//! works all the same.

use crate::limits::{SHELL_HISTORY_LINE_BYTES_MAX, SHELL_HISTORY_LINES_MAX};
use crabcache_common::folder::private_file;
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

pub(super) struct HistoryFile(PathBuf);

impl HistoryFile {
    /// The file in the home directory, if there is one.
    pub(super) fn in_home() -> Option<HistoryFile> {
        let home = std::env::var_os("HOME").filter(|home| !home.is_empty())?;
        Some(HistoryFile(PathBuf::from(home).join(".crabcache_history")))
    }

    /// Returns the latest lines, and cuts a file that has grown too long.
    pub(super) fn load(&self) -> Vec<String> {
        let bytes = fs::read(&self.0).unwrap_or_default();
        let mut lines: Vec<_> = String::from_utf8_lossy(&bytes).lines().map(String::from).collect();
        let surplus = lines.len().saturating_sub(SHELL_HISTORY_LINES_MAX);
        lines.drain(..surplus);
        if surplus >= SHELL_HISTORY_LINES_MAX {
            let text = lines.join("\n") + "\n";
            let _ = private_file().open(&self.0).and_then(|mut it| it.write_all(text.as_bytes()));
        }
        lines
    }

    /// Appends a line with one write, so that several prompts can share the file.
    pub(super) fn append(&self, line: &str) -> io::Result<()> {
        if line.len() > SHELL_HISTORY_LINE_BYTES_MAX {
            return Ok(());
        }
        let mut file = private_file().truncate(false).append(true).open(&self.0)?;
        // The path may be a link to /dev/null.
        let metadata = file.metadata()?;
        if metadata.is_file() && metadata.permissions().mode() & 0o077 != 0 {
            file.set_permissions(Permissions::from_mode(0o600))?;
        }
        file.write_all(format!("{line}\n").as_bytes())
    }
}
