//! Finds the commit that `crabcache --version` shows.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

const COMMIT_CHARS: usize = 8;

fn main() {
    println!("cargo::rerun-if-env-changed=CRABCACHE_COMMIT");
    let given = env::var("CRABCACHE_COMMIT").ok().filter(|commit| !commit.is_empty());
    let suffix = match given.or_else(commit_of_package).or_else(commit_of_checkout) {
        Some(commit) => format!(" ({commit:.COMMIT_CHARS$})"),
        None => String::new(),
    };
    println!("cargo::rustc-env=CRABCACHE_VERSION={}{suffix}", env!("CARGO_PKG_VERSION"));
}

/// Reads the commit that `cargo package` recorded.
fn commit_of_package() -> Option<String> {
    let info = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(info.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

fn commit_of_checkout() -> Option<String> {
    // Sources that were copied into another repository must not show that repository's commit.
    if !Path::new(".git").exists() {
        return None;
    }
    // A checkout changes the first file, and a commit the second.
    let files = rev_parse(&["--git-path", "HEAD", "--git-path", "logs/HEAD"])?;
    for file in files.lines().filter(|file| Path::new(file).exists()) {
        println!("cargo::rerun-if-changed={file}");
    }
    rev_parse(&["HEAD"])
}

fn rev_parse(args: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
