//! Checks the structure of the code: dependencies between modules, what pure modules may use, and
//! the size of files. docs/internals/architecture.md explains the rules. Clippy checks the length
//! of functions and the `SAFETY:` comments.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The crates of the server, which share one namespace of modules with `src/`.
const SERVER_CRATES: &[&str] =
    &["protocol", "engine", "replication", "common", "wal", "control", "tools"];

/// The server's modules, each with the modules it may use, which must be listed before it.
#[rustfmt::skip]
const DEPENDENCIES: &[(&str, &[&str])] = &[
    ("limits", &[]),
    ("logging", &[]),
    ("folder", &[]),
    ("free_memory", &[]),
    ("nonblocking", &[]),
    ("spare", &["limits"]),
    ("command", &["limits"]),
    ("clock", &["command"]),
    ("engine", &["command", "nonblocking", "limits"]),
    ("insight", &["engine", "command", "clock", "limits"]),
    ("acl", &["engine", "command", "limits"]),
    ("metrics", &["insight", "engine", "command", "limits"]),
    ("vitals", &["metrics", "limits"]),
    ("resp", &["command", "limits"]),
    ("memcached", &["resp", "command", "limits"]),
    ("messages", &["acl", "engine", "resp", "command", "limits"]),
    ("script", &["engine", "command", "clock", "folder", "limits"]),
    ("config", &["acl", "engine", "folder", "limits"]),
    ("audit", &["config", "clock", "limits"]),
    ("wal", &[
        "config", "engine", "command", "metrics", "clock", "folder", "free_memory", "logging",
        "limits",
    ]),
    ("guard", &["config", "clock", "limits"]),
    ("security", &["config", "clock", "folder", "logging"]),
    ("trace", &["security", "config", "clock", "limits"]),
    ("peer", &["engine", "security", "clock", "free_memory", "logging", "limits"]),
    ("control", &["peer", "security", "clock", "folder", "nonblocking", "logging", "limits"]),
    ("replication", &[
        "peer", "wal", "security", "config", "engine", "command", "clock", "nonblocking", "logging",
        "free_memory", "limits",
    ]),
    ("catalog", &["engine", "limits"]),
    ("dispatch", &[
        "trace", "acl", "audit", "wal", "config", "messages", "script", "engine", "resp", "command",
        "metrics", "clock", "nonblocking", "free_memory", "limits", "catalog",
    ]),
    ("forward", &[
        "trace", "acl", "dispatch", "peer", "engine", "resp", "command", "clock", "limits",
        "catalog",
    ]),
    ("worker", &[
        "insight", "trace", "acl", "audit", "dispatch", "wal", "security", "config", "messages",
        "script", "engine", "resp", "command", "metrics", "clock", "spare", "limits", "guard",
        "memcached", "peer", "free_memory", "forward",
    ]),
    ("messenger", &[
        "worker", "forward", "dispatch", "peer", "messages", "engine", "command", "vitals", "clock",
        "limits",
    ]),
    ("replicated", &["worker", "dispatch", "limits"]),
    ("standby", &[
        "worker", "dispatch", "replication", "wal", "security", "config", "engine", "resp",
        "command", "metrics", "clock", "limits",
    ]),
    ("server", &[
        "standby", "insight", "trace", "acl", "audit", "worker", "dispatch", "wal", "security",
        "config", "messages", "engine", "resp", "command", "vitals", "metrics", "clock", "limits",
        "guard", "catalog", "replicated",
    ]),
    ("http", &[
        "insight", "guard", "security", "wal", "engine", "vitals", "metrics", "spare",
        "nonblocking", "limits",
    ]),
    ("api", &[
        "trace", "acl", "messages", "http", "worker", "guard", "security", "config", "resp",
        "command", "clock", "spare", "limits", "engine",
    ]),
    ("node", &[
        "standby", "insight", "trace", "acl", "api", "control", "guard", "http", "server", "worker",
        "forward", "dispatch", "replication", "peer", "wal", "security", "config", "messages",
        "engine", "script", "resp", "command", "vitals", "metrics", "clock", "folder",
        "nonblocking", "free_memory", "limits", "catalog", "replicated", "messenger",
    ]),
    ("cli", &[
        "insight", "node", "engine", "command", "wal", "security", "config", "resp", "vitals",
        "clock", "folder", "limits",
    ]),
    ("main", &["cli", "worker"]),
];

/// Directories whose code takes time, randomness and bytes as arguments.
const PURE: &[&str] = &[
    "crates/engine/src/engine",
    "crates/protocol/src",
    "cluster/src",
    "crates/json/src",
    "crates/rdb/src",
    "crates/search/src",
    "crates/values/src",
];

/// Names that pure code must not use outside its tests.
const IMPURE: &[&str] = &[
    "tokio",
    "socket2",
    "std::net",
    "std::fs",
    "std::process",
    "std::env",
    "std::thread",
    "Instant",
    "SystemTime",
    "RandomState",
    "tracing",
];

/// Not counting the tests at the end of a file.
const FILE_LINES_MAX: usize = 600;
const LINE_CHARS_MAX: usize = 100;
const SERVER_IMPL_FILES_MAX: usize = 40;
const ARCHITECTURE_LINES_MAX: usize = 250;

/// A source file. `code` is `text` with comments and literals replaced by spaces.
struct Source {
    path: String,
    text: String,
    code: String,
}

impl Source {
    /// The path below `src/` if the file belongs to the server.
    fn server_path(&self) -> Option<&str> {
        let in_crate = |name| self.path.strip_prefix(&format!("crates/{name}/src/"));
        self.path.strip_prefix("src/").or_else(|| SERVER_CRATES.iter().find_map(in_crate))
    }

    /// The server's top-level module that contains the file.
    fn module(&self) -> Option<&str> {
        self.server_path()?.split('/').next()?.split('.').next()
    }

    /// The code before the test module, which comes last.
    fn code_without_tests(&self) -> &str {
        self.code.split("#[cfg(test)]\nmod ").next().unwrap_or_default()
    }

    /// How many `super::` lead out of the top-level module.
    fn depth(&self) -> usize {
        self.server_path().unwrap_or_default().trim_end_matches("/mod.rs").split('/').count()
    }
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn sources() -> &'static [Source] {
    static SOURCES: LazyLock<Vec<Source>> = LazyLock::new(read_sources);
    &SOURCES
}

fn read_sources() -> Vec<Source> {
    let mut paths = Vec::new();
    for directory in ["src", "cluster", "jepsen", "crates", "tests", "benches", "fuzz"] {
        collect(&root().join(directory), &mut paths);
    }
    paths.sort();
    assert!(paths.len() > 20, "source files not found");
    paths.into_iter().map(|path| read(&path)).collect()
}

fn collect(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() && !path.ends_with("target") {
            collect(&path, found);
        } else if path.extension().is_some_and(|end| end == "rs") {
            found.push(path);
        }
    }
}

fn read(path: &Path) -> Source {
    let text = fs::read_to_string(path).expect("a readable file");
    let path = path.strip_prefix(root()).expect("a file in the repository").display().to_string();
    let code = blank(&text);
    Source { path, text, code }
}

/// Fails with all findings at once.
fn report(findings: Vec<String>, rule: &str) {
    assert!(findings.is_empty(), "{rule}:\n  {}", findings.join("\n  "));
}

#[test]
fn dependencies_have_no_cycles() {
    for (i, (module, allowed)) in DEPENDENCIES.iter().enumerate() {
        for dependency in *allowed {
            let below = DEPENDENCIES[..i].iter().any(|(lower, _)| lower == dependency);
            assert!(below, "{module} depends on {dependency}, which must be listed before it");
        }
    }
}

#[test]
fn modules_use_only_listed_dependencies() {
    let mut findings = Vec::new();
    for source in sources() {
        let Some(module) = source.module().filter(|module| *module != "lib") else { continue };
        let Some((_, allowed)) = DEPENDENCIES.iter().find(|(name, _)| *name == module) else {
            findings.push(format!("{}: {module} is not in DEPENDENCIES", source.path));
            continue;
        };
        for used in modules_used(source) {
            if used != module && !allowed.contains(&used.as_str()) {
                findings.push(format!("{}: {module} may not use {used}", source.path));
            }
        }
    }
    report(findings, "modules use only their listed dependencies");
}

/// The top-level modules that a file names with `crate::` or an unindented `use super::`.
fn modules_used(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    let crates = SERVER_CRATES.iter().map(|name| format!("crabcache_{name}::"));
    for prefix in crates.chain(["crate::".into(), "crabcache::".into()]) {
        for (at, _) in source.code.match_indices(&prefix) {
            heads(&source.code[at + prefix.len()..], &mut found);
        }
    }
    let out = "super::".repeat(source.depth());
    for line in source.code.lines() {
        let path = line.strip_prefix("pub ").unwrap_or(line).strip_prefix("use ");
        if let Some(rest) = path.and_then(|path| path.strip_prefix(out.as_str())) {
            heads(rest, &mut found);
        }
    }
    found.sort();
    found.dedup();
    found.retain(|name| DEPENDENCIES.iter().any(|(module, _)| module == name));
    found
}

/// Collects the first segments of a path: `a` for `a::b`, `a` and `c` for `{a::b, c::{d, e}}`.
fn heads(path: &str, found: &mut Vec<String>) {
    let Some(group) = path.strip_prefix('{') else {
        found.push(path.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect());
        return;
    };
    let mut depth = 0;
    let mut start = 0;
    for (i, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            ',' | '}' if depth == 0 => {
                heads(group[start..i].trim_start(), found);
                start = i + 1;
                if c == '}' {
                    return;
                }
            }
            _ => {}
        }
    }
}

#[test]
fn pure_modules_do_no_io() {
    let mut findings = Vec::new();
    for source in sources() {
        if PURE.iter().any(|directory| source.path.starts_with(directory)) {
            let code = source.code_without_tests();
            let mentioned = IMPURE.iter().filter(|word| mentions(code, word));
            findings.extend(mentioned.map(|word| format!("{}: mentions {word}", source.path)));
        }
    }
    report(findings, "pure modules take time, randomness and bytes as arguments");
}

/// Whether `code` contains `word` as a whole word.
fn mentions(code: &str, word: &str) -> bool {
    let joins = |c: char| c.is_alphanumeric() || c == '_';
    code.match_indices(word)
        .any(|(at, _)| !code[..at].ends_with(joins) && !code[at + word.len()..].starts_with(joins))
}

/// The engine's methods that execute a command, and the usual receivers of `execute` and `run`.
const EXECUTING_CALLS: &[&str] = &[
    ".execute_as(",
    ".execute_for(",
    ".execute_within(",
    ".begin_within(",
    ".run_on_key(",
    ".transact_on(",
    ".transact_planned(",
    "engine.execute(",
    "engine.begin(",
    "engine.go_on(",
    "engine.watch(",
    "locked.execute(",
    "shard.execute(",
    "guard.execute(",
    "transaction.run(",
];

/// Code outside `dispatch` that executes commands which no client has sent: the dashboard describes
/// a key, and `restore` fills an engine that serves no clients.
const OWN_COMMANDS: &[&str] = &["src/server/board/key.rs", "crates/wal/src/wal/backup/"];

#[test]
fn only_dispatch_executes_client_commands() {
    let mut findings = Vec::new();
    for source in sources() {
        let is_exempt = matches!(source.module(), None | Some("engine" | "dispatch"))
            || source.path.ends_with("tests.rs")
            || OWN_COMMANDS.iter().any(|path| source.path.starts_with(path));
        let code: String = source.code_without_tests().split_whitespace().collect();
        let calls = EXECUTING_CALLS.iter().filter(|call| !is_exempt && code.contains(**call));
        findings.extend(calls.map(|call| format!("{}: {call}", source.path)));
    }
    report(findings, "client commands reach the engine only through `dispatch`");
}

#[test]
fn pure_crates_depend_on_no_runtime() {
    let names = ["tokio", "openraft", "quinn", "socket2", "libc", "rand", "getrandom", "tracing"];
    let mut findings = Vec::new();
    for directory in PURE.iter().filter_map(|path| path.strip_suffix("/src")) {
        let path = root().join(directory).join("Cargo.toml");
        let manifest = fs::read_to_string(path).expect("a manifest");
        let keys: Vec<_> = manifest.lines().filter_map(|l| l.split([' ', '.']).next()).collect();
        let found = names.iter().filter(|name| keys.contains(name));
        findings.extend(found.map(|name| format!("{directory}: {name}")));
    }
    report(findings, "pure crates depend on no runtime");
}

#[test]
fn replication_driver_has_no_runtime_or_clock() {
    let in_driver = |source: &&Source| source.path.starts_with("crates/replication/src");
    let mut findings = Vec::new();
    for source in sources().iter().filter(in_driver) {
        let words = IMPURE.iter().filter(|word| **word != "tracing");
        let mentioned = words.filter(|word| mentions(source.code_without_tests(), word));
        findings.extend(mentioned.map(|word| format!("{}: mentions {word}", source.path)));
    }
    report(findings, "the driver gets threads, sockets and time from its host");
}

#[test]
fn packages_and_images_are_portable() {
    let read = |path: &str| fs::read_to_string(root().join(path)).expect("a file");
    let mut findings = Vec::new();
    let crates = fs::read_dir(root().join("crates")).expect("a directory").flatten();
    let crates = crates.map(|entry| format!("crates/{}/Cargo.toml", entry.file_name().display()));
    let others = ["Cargo.toml", "cluster/Cargo.toml", "jepsen/Cargo.toml"].map(str::to_owned);
    for path in crates.chain(others) {
        // A published package has no dev-dependencies.
        let text = read(&path).replace("\n[dev-dependencies]", "\0").replace("\n[", "\0[");
        let kept = text.split('\0').filter(|section| section.starts_with('['));
        let lines = kept.flat_map(str::lines).filter(|line| line.contains("{ path = "));
        let unnamed = lines.filter(|line| !line.contains("version = "));
        findings.extend(unnamed.map(|line| format!("{path}: {line}")));
    }
    for path in ["docker/Dockerfile", "docker/build.sh"] {
        if read(path).contains("x86_64-") {
            findings.push(format!("{path}: builds for one architecture only"));
        }
    }
    report(findings, "path dependencies have versions, and images build on any architecture");
}

#[test]
fn release_profile_names_every_server_crate() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("a manifest");
    let (_, rest) = manifest.split_once("[profile.release.package]").expect("the profile");
    let profile = rest.split("\n[").next().unwrap_or_default();
    let packages = SERVER_CRATES.iter().map(|name| format!("crabcache-{name}"));
    let missing = packages.filter(|package| !profile.contains(package));
    report(missing.collect(), "packages that the release profile omits are barely optimised");
}

#[test]
fn jepsen_is_a_black_box() {
    let manifest = fs::read_to_string(root().join("jepsen/Cargo.toml")).expect("a manifest");
    assert!(!manifest.contains("\ncrabcache ="), "jepsen sees nodes only from outside");
}

#[test]
fn every_file_has_a_module_comment() {
    let silent = sources().iter().filter(|s| !s.text.starts_with("//! "));
    report(silent.map(|s| s.path.clone()).collect(), "a file opens with a `//!` sentence");
}

#[test]
fn files_and_lines_are_short() {
    let mut findings = Vec::new();
    for source in sources().iter().filter(|s| !s.text.starts_with("//! Generated by")) {
        let lines = source.code_without_tests().lines().count();
        if lines > FILE_LINES_MAX {
            findings.push(format!("{}: {lines} lines", source.path));
        }
        for (i, line) in source.text.lines().enumerate() {
            let chars = line.chars().count();
            if chars > LINE_CHARS_MAX {
                findings.push(format!("{}:{}: {chars} characters", source.path, i + 1));
            }
        }
    }
    report(
        findings,
        "files have at most 600 lines before their tests, lines at most 100 characters",
    );
}

#[test]
fn server_methods_are_in_few_files() {
    let has_impl = |s: &&Source| s.path.starts_with("src/") && mentions(&s.code, "impl Server");
    let files = sources().iter().filter(has_impl).count();
    assert!(
        files <= SERVER_IMPL_FILES_MAX,
        "{files} files have `impl Server`: use free functions or another type"
    );
}

#[test]
fn no_glob_imports_of_own_modules() {
    let mut findings = Vec::new();
    for source in sources() {
        for (i, line) in source.code_without_tests().lines().enumerate() {
            let line = line.trim_start().trim_start_matches("pub ");
            let ours = ["crate::", "super::", "self::", "crabcache::", "cluster::"];
            let import = line.strip_prefix("use ").unwrap_or_default();
            if import.ends_with("::*;") && ours.iter().any(|start| import.starts_with(start)) {
                findings.push(format!("{}:{}: {line}", source.path, i + 1));
            }
        }
    }
    report(findings, "names are imported one by one");
}

#[test]
fn tests_do_not_sleep_and_are_not_ignored() {
    let mut findings = Vec::new();
    for source in sources() {
        for word in ["#[ignore", "#[should_panic", "thread::sleep"] {
            if source.code.contains(word) {
                findings.push(format!("{}: {word}", source.path));
            }
        }
    }
    report(findings, "tests wait for conditions, always run, and assert their results");
}

#[test]
fn architecture_page_is_short_and_describes_every_module() {
    let text = fs::read_to_string(root().join("docs/internals/architecture.md")).expect("the page");
    assert!(
        text.lines().count() <= ARCHITECTURE_LINES_MAX,
        "docs/internals/architecture.md is too long"
    );
    let missing =
        DEPENDENCIES.iter().filter(|(module, _)| !text.contains(&format!("**`{module}`**")));
    report(
        missing.map(|(module, _)| (*module).to_owned()).collect(),
        "every module has a paragraph",
    );
}

/// Replaces comments, strings and character literals with spaces, so that words in them do not
/// count. Line numbers are kept.
fn blank(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let skipped = skipped(rest, out.chars().next_back());
        let (keep, hide) = if skipped > 0 { (0, skipped) } else { (first.len_utf8(), 0) };
        out.push_str(&rest[..keep]);
        out.extend(rest[..hide].chars().map(|c| if c == '\n' { '\n' } else { ' ' }));
        rest = &rest[keep + hide..];
    }
    out
}

/// How many bytes at the start of `rest` are a comment, a string or a character; 0 when none.
fn skipped(rest: &str, before: Option<char>) -> usize {
    let until = |end: &str, from: usize| {
        rest[from..].find(end).map_or(rest.len(), |at| from + at + end.len())
    };
    if rest.starts_with("//") {
        return rest.find('\n').unwrap_or(rest.len());
    }
    if rest.starts_with("/*") {
        return until("*/", 2);
    }
    if rest.starts_with('"') {
        return quoted(rest, '"');
    }
    let in_word = before.is_some_and(|c| c.is_alphanumeric() && c != 'b' || c == '_');
    if !in_word && (rest.starts_with("r\"") || rest.starts_with("r#")) {
        let hashes = rest[1..].chars().take_while(|c| *c == '#').count();
        if rest[1 + hashes..].starts_with('"') {
            return until(&format!("\"{}", "#".repeat(hashes)), hashes + 2);
        }
    }
    if rest.starts_with('\'') {
        let body: Vec<char> = rest.chars().skip(1).take(2).collect();
        let character = matches!(body[..], ['\\', _] | [_, '\'']);
        return if character { quoted(rest, '\'') } else { 0 };
    }
    0
}

fn quoted(rest: &str, quote: char) -> usize {
    let mut escaped = false;
    for (at, c) in rest.char_indices().skip(1) {
        if !escaped && c == quote {
            return at + c.len_utf8();
        }
        escaped = !escaped && c == '\\';
    }
    rest.len()
}

#[test]
fn scanner_ignores_comments_and_strings() {
    let text = "use crate::{a::b, c::{d, e}}; // crate::x\nlet s = \"crate::y \\\" \"; 'z' '\\''";
    let text = format!("{text} r#\"crate::w\"# &'a str crate::v");
    let source = Source { path: "src/a/mod.rs".into(), code: blank(&text), text };
    let mut found = Vec::new();
    for (at, _) in source.code.match_indices("crate::") {
        heads(&source.code[at + 7..], &mut found);
    }
    assert_eq!(found, ["a", "c", "v"]);
    assert!(mentions(&source.code, "str") && !mentions(&source.code, "st"));
}
