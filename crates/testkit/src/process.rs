//! Finds the `crabcache` binary, and runs programs for the length of a test.

use crate::variable;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The `crabcache` binary that was built with this test, also if cargo did not start the test.
pub fn binary() -> PathBuf {
    let beside_packages = || build_directory().with_file_name("crabcache");
    variable("CARGO_BIN_EXE_crabcache").map_or_else(beside_packages, PathBuf::from)
}

/// The directory in which Cargo keeps what it has compiled for this test, in `PACKAGE/HASH/out`.
pub fn build_directory() -> PathBuf {
    let test = std::env::current_exe().expect("the test executable");
    test.ancestors().nth(4).expect("Cargo's build directory").into()
}

/// Keeps search queries from timing out on a busy machine.
pub(crate) const QUERY_TIMEOUT: (&str, &str) = ("CRABCACHE_TEST_QUERY_MS_DEFAULT", "60000");

/// A command that runs [`binary`] with these arguments and none of the caller's environment.
pub fn crabcache(words: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(words).env_clear().stdin(Stdio::null());
    // On a busy machine, a demo's nodes can need longer to join than a user would wait.
    command.env("CRABCACHE_TEST_DEMO_START_MS_MAX", "300000").envs([QUERY_TIMEOUT]);
    command
}

/// Compiles C source code to a shared library for `LD_PRELOAD`.
pub fn compile_library(source: &str, library: &Path) {
    let file = library.with_extension("c");
    std::fs::write(&file, source).expect("a file");
    let status =
        Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([library, &file]).status();
    assert!(status.expect("a C compiler").success());
}

/// Runs a test with another value for a timeout that the product reads through `clock::timeout_ms`.
/// The value applies to a whole process, so the test runs in one of its own.
pub fn with_timeout(name: &str, millis: u64, test: impl FnOnce()) {
    let name = format!("CRABCACHE_TEST_{name}");
    if variable(&name).is_some() {
        return test();
    }
    let mut command = Command::new(std::env::current_exe().expect("the test executable"));
    command.args(["--exact", &test_name()]).env(name, millis.to_string());
    let output = command.output().expect("the test runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains(" 1 passed;"), "{text}");
}

/// libtest names each thread after its test.
pub(crate) fn test_name() -> String {
    std::thread::current().name().unwrap_or("unnamed thread").to_owned()
}

/// Any program, which is killed when this is dropped.
pub struct Running(pub Child);

impl Running {
    /// Starts it, and discards its output.
    pub fn start(command: &mut Command) -> Running {
        Running(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it runs"))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// Lets this process open so many files if the system allows it, and returns its limit.
pub fn raise_descriptor_limit(wanted: u64) -> u64 {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the calls read and write only the struct they are given.
    unsafe {
        libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit);
        limit.rlim_cur = limit.rlim_cur.max(wanted.min(limit.rlim_max));
        libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit);
        libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit);
    }
    limit.rlim_cur
}
