//! Reports the programs, libraries and privileges that a test needs and the machine lacks.

use crate::process::test_name;
use std::io::Write;
use std::process::Command;

/// Returns `is_present`. A test may skip work only if this function has returned false.
///
/// # Panics
/// If the prerequisite is missing and `CRABCACHE_REQUIRE_ALL` is 1.
#[track_caller]
pub fn require(what: &str, is_present: bool) -> bool {
    if !is_present {
        let is_required = variable("CRABCACHE_REQUIRE_ALL").is_some_and(|value| value == "1");
        assert!(!is_required, "this test needs {what}, and CRABCACHE_REQUIRE_ALL is set");
        // libtest would hide the output of `eprintln!` when the test passes.
        let line = format!("not run in full: {} needs {what}\n", test_name());
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
    is_present
}

/// Like [`require`], for the result of a search.
#[track_caller]
pub fn require_some<T>(what: &str, found: Option<T>) -> Option<T> {
    require(what, found.is_some());
    found
}

/// Like [`require`], for a program given by its name or path.
#[track_caller]
pub fn require_program(program: &str) -> bool {
    require(program, succeeds("sh", &["-c", "command -v \"$0\"", program]))
}

/// Requires a Python that has these comma-separated modules. Prefers `CRABCACHE_PYTHON`.
#[track_caller]
pub fn python(modules: &str) -> Option<String> {
    let system = ["python3", "/usr/bin/python3"].map(String::from);
    let mut programs = variable("CRABCACHE_PYTHON").into_iter().chain(system);
    let found = programs.find(|program| succeeds(program, &["-c", &format!("import {modules}")]));
    require_some(&format!("Python with {modules} (CRABCACHE_PYTHON)"), found)
}

/// The value of an environment variable, unless it is empty.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub(crate) fn succeeds(program: &str, arguments: &[&str]) -> bool {
    Command::new(program).args(arguments).output().is_ok_and(|output| output.status.success())
}
