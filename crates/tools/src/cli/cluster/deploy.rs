//! Gets a node's files to its host: through the operator's program, or by printing what to copy.

use super::{CallResult, refuse, shell_path};
use clap::Args;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The option of all commands that write to the directories of nodes.
#[derive(Args, Clone, Debug)]
pub(super) struct Deploy {
    /// Run `PROGRAM NODE_DIR` to install each changed directory on its host, such as the deploy.sh
    /// that `init --systemd` has written.
    #[arg(long, value_name = "PROGRAM")]
    deploy: Option<PathBuf>,
}

impl Deploy {
    pub(super) fn is_set(&self) -> bool {
        self.deploy.is_some()
    }

    /// Runs the program, if there is one, for each directory. One dead host does not keep the
    /// others from getting their files. There is no timeout, since it may ask for a password.
    pub(super) fn run(&self, dirs: impl IntoIterator<Item = impl AsRef<Path>>) -> CallResult {
        let Some(program) = &self.deploy else { return Ok(()) };
        let mut failures = Vec::new();
        for dir in dirs {
            let dir = dir.as_ref();
            // Standard output may have to stay JSON.
            let reason = match Command::new(program).arg(dir).stdout(std::io::stderr()).status() {
                Ok(status) if status.success() => continue,
                Ok(status) => status.to_string(),
                Err(error) => error.to_string(),
            };
            failures.push(format!(
                "`{} {}` failed ({reason})",
                shell_path(program),
                shell_path(dir)
            ));
        }
        match failures.is_empty() {
            true => Ok(()),
            false => refuse(failures.join("; ") + ". Fix that, and run the same command again"),
        }
    }

    /// A line that asks the operator to copy these files, unless the program does that.
    pub(super) fn reminder(&self, files: &str) -> String {
        match self.is_set() {
            true => String::new(),
            false => format!("copy {files} to each node, unless it reads that directory itself\n"),
        }
    }
}

/// The command that copies a directory to the operator's home directory on a host.
pub(super) fn scp(dir: &Path, host: &str) -> String {
    let to = if host.contains(':') { format!("'[{host}]:'") } else { format!("{host}:") };
    format!("scp -rp {} {to}", shell_path(dir))
}
