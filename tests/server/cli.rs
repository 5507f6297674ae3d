//! The binary from outside: what it prints and how it ends when it is not to run a node.

use std::process::{Command, Output};
use testkit::ports;

fn crabcache(args: &[&str], env: &[(&str, &str)]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_crabcache"))
        .args(args)
        .env_clear()
        .envs(env.iter().copied())
        .output()
        .expect("the binary runs")
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn it_says_what_it_is_and_what_it_can_do() {
    let version = crabcache(&["--version"], &[]);
    let text = String::from_utf8_lossy(&version.stdout).into_owned();
    assert_eq!(text.trim_end(), concat!("crabcache ", env!("CRABCACHE_VERSION")));
    // The packages take the second word as their version.
    assert_eq!(text.split_whitespace().nth(1), Some(env!("CARGO_PKG_VERSION")));
    let is_checkout = std::fs::exists(concat!(env!("CARGO_MANIFEST_DIR"), "/.git")).unwrap();
    assert!(!is_checkout || text.ends_with(")\n"), "no commit in {text}");
    let help = crabcache(&["--help"], &[]);
    let text = String::from_utf8_lossy(&help.stdout).into_owned();
    for word in ["server", "bench", "healthcheck", "insight", "--config", "--set"] {
        assert!(text.contains(word), "{word} is missing in:\n{text}");
    }
}

#[test]
fn a_wrong_setting_stops_the_start() {
    let output = crabcache(&["--set", "server.prot=1"], &[]);
    assert_eq!(output.status.code(), Some(2));
    let told =
        "crabcache: --set server.prot: unknown setting server.prot; did you mean server.port?\n";
    assert_eq!(stderr(&output), told);
    let output = crabcache(&["server"], &[("CRABCACHE_MEMORY__SHARDS", "many")]);
    assert_eq!(output.status.code(), Some(2));
    let told = "crabcache: environment variable CRABCACHE_MEMORY__SHARDS: ";
    assert!(stderr(&output).starts_with(told), "{}", stderr(&output));
    assert_eq!(crabcache(&["--no-such-option"], &[]).status.code(), Some(2));
}

#[test]
fn nobody_home_is_not_healthy() {
    let port = ports::free_port();
    let output = crabcache(&["healthcheck", "--set", &format!("http.port={port}")], &[]);
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("no response from http://127.0.0.1:"), "{}", stderr(&output));
    let output = crabcache(&["healthcheck", "--set", "http.port=0"], &[]);
    assert_eq!(output.status.code(), Some(1));
}
