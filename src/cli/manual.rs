//! Generates shell completions and man pages from the definition of the command line.

use super::Cli;
use clap::CommandFactory;
use clap_complete::Shell;
use crabcache_tools::cli::{fail, say};
use std::fs;
use std::path::Path;
use std::process::ExitCode;

pub(super) fn completions(shell: Shell) -> ExitCode {
    // The generator panics if it cannot write, as to a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "crabcache", &mut script);
    say(String::from_utf8_lossy(&script).trim_end());
    ExitCode::SUCCESS
}

pub(super) fn pages(dir: &Path) -> ExitCode {
    match fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::command(), dir)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&format!("{}: {error}", dir.display())),
    }
}
