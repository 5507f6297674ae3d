//! The audit log of a single node.

use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;
use testkit::acl::{as_user, ask, call, ok};
use testkit::{Node, eventually};

fn start(sets: &[&str]) -> (Node, PathBuf, TempDir) {
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("audit.log");
    let file = format!("guard.audit_file={}", path.display());
    (Node::start(&[&[&file[..]], sets].concat()), path, folder)
}

fn entries(path: &Path) -> Vec<Value> {
    let text = fs::read_to_string(path).expect("the audit file");
    let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    complete.map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// Each entry as `user via command: outcome`.
fn lines(path: &Path) -> Vec<String> {
    let line = |entry: &Value| {
        let [user, via, command, outcome] =
            ["user", "via", "command", "outcome"].map(|name| entry[name].as_str().unwrap_or("-"));
        format!("{user} {via} {command}: {outcome}")
    };
    entries(path).iter().map(line).collect()
}

fn total(path: &Path, kind: &str) -> u64 {
    let of_kind = entries(path).into_iter().filter(|entry| entry["kind"] == kind);
    of_kind.map(|entry| entry["count"].as_u64().expect("a count")).sum()
}

#[test]
fn changes_are_written_with_their_outcome_before_the_reply() {
    let (node, path, _folder) = start(&[]);
    let mut admin = node.connect();
    ok(&mut admin, "SET a 1");
    ask(&mut admin, "CONFIG GET maxclients");
    ok(&mut admin, "CONFIG SET maxclients 100");
    let refusal = ask(&mut admin, "CLIENT KILL 127.0.0.1:1");
    ok(&mut admin, "FLUSHDB");
    ok(&mut admin, "MULTI");
    ask(&mut admin, "FLUSHALL");
    ask(&mut admin, "SLOWLOG RESET");
    assert_eq!(lines(&path).len(), 3, "queued commands have not run");
    assert_eq!(ask(&mut admin, "EXEC"), "[+OK +OK]");
    assert_eq!(call(&mut admin, &["EVAL", "return redis.call('flushall')", "0"]), "+OK");
    assert_eq!(
        lines(&path),
        [
            "default resp CONFIG SET maxclients 100: ok",
            &format!("default resp CLIENT KILL 127.0.0.1:1: {}", &refusal[1..]),
            "default resp FLUSHDB: ok",
            "default transaction FLUSHALL: ok",
            "default transaction SLOWLOG RESET: ok",
            "default script FLUSHALL: ok",
        ]
    );
    let flush = &entries(&path)[2];
    assert_eq!(flush["address"], admin.stream().local_addr().unwrap().to_string());
    assert_eq!(flush["object"], "database 0");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn later_replies_and_the_shutdown_are_recorded() {
    let data = tempfile::tempdir().unwrap();
    let (mut node, path, _folder) = start(&[&format!("data.dir={}", data.path().display())]);
    node.until("the node has loaded", |client| ask(client, "SET a 1") == "+OK");
    let mut admin = node.connect();
    ok(&mut admin, "SAVE");
    assert_eq!(lines(&path), ["default resp SAVE: ok"]);
    admin.send_command(&["SHUTDOWN", "SAVE"]);
    assert!(node.ended().success());
    assert_eq!(lines(&path)[1..], ["default resp SHUTDOWN SAVE: ok"]);
}

#[test]
fn logins_and_denials_are_recorded_without_secrets() {
    let (node, path, _folder) = start(&[]);
    let (mut admin, mut app) = (node.connect(), node.connect());
    ok(&mut admin, "ACL SETUSER app on >secret1 ~a +get +hello");
    assert!(ask(&mut admin, "ACL SETUSER app secret2").starts_with("-ERR"));
    ask(&mut app, "AUTH app secret3");
    ask(&mut app, "AUTH secret1 app");
    ask(&mut app, "HELLO 2 AUTH app secret1");
    ask(&mut app, "GET b");
    ask(&mut app, "FLUSHALL");
    eventually("all entries", || lines(&path).len() == 7);
    let wrong = "WRONGPASS invalid username-password pair or user is disabled.";
    assert_eq!(
        lines(&path),
        [
            "default resp ACL SETUSER app on (redacted) ~a +get +hello: ok",
            "default resp ACL SETUSER app (redacted): ERR (redacted)",
            &format!("app resp AUTH: {wrong}"),
            &format!("(unknown) resp AUTH: {wrong}"),
            "app resp HELLO: ok",
            "app resp GET: NOPERM No permissions to access a key",
            "app resp FLUSHALL: NOPERM User app has no permissions to run the 'flushall' command",
        ]
    );
    assert_eq!(entries(&path)[5]["object"], "b");
    assert!(!fs::read_to_string(&path).unwrap().contains("secret"));
}

#[test]
fn repeated_logins_are_merged_and_floods_are_counted() {
    let (mut node, path, _folder) = start(&["server.users=app on >pw ~a +get"]);
    (0..49).for_each(|_| drop(as_user(node.connect(), "app")));
    let mut app = as_user(node.connect(), "app");
    app.send((0..2000).map(|i| format!("GET b{i}\r\n")).collect::<String>());
    app.skip(2000);
    node.signal("TERM");
    node.ended();
    assert_eq!(lines(&path).iter().filter(|line| line.contains("AUTH")).count(), 2);
    assert_eq!(total(&path, "login"), 50);
    assert_eq!(total(&path, "denial") + total(&path, "dropped"), 2000);
    assert!(total(&path, "dropped") > 0);
}

#[test]
fn the_level_is_live_and_its_changes_are_recorded() {
    let (node, path, _folder) = start(&["guard.audit=off"]);
    let mut admin = node.connect();
    for line in [
        "FLUSHALL",
        "CONFIG SET guard.audit all",
        "ACL LIST",
        "PING",
        "CONFIG SET guard.audit off",
        "FLUSHALL",
    ] {
        ask(&mut admin, line);
    }
    let expected = ["CONFIG SET guard.audit all", "ACL LIST", "CONFIG SET guard.audit off"];
    assert_eq!(lines(&path), expected.map(|command| format!("default resp {command}: ok")));
}

#[test]
fn the_file_can_be_rotated_and_replaced() {
    let (node, path, folder) = start(&[]);
    let (mut admin, rotated) = (node.connect(), folder.path().join("audit.log.1"));
    ok(&mut admin, "FLUSHALL");
    fs::rename(&path, &rotated).unwrap();
    ok(&mut admin, "FLUSHDB");
    assert_eq!(lines(&rotated), ["default resp FLUSHALL: ok"]);
    assert_eq!(call(&mut admin, &["CONFIG", "SET", "guard.audit_file", ""]), "+OK");
    let last = "default resp CONFIG SET guard.audit_file \"\": ok";
    assert_eq!(lines(&path), ["default resp FLUSHDB: ok", last]);
    ok(&mut admin, "FLUSHALL");
    node.logged(r#""via":"resp","command":"FLUSHALL","outcome":"ok""#);
}

#[test]
fn an_unusable_file_is_refused_and_changes_nothing() {
    let (node, path, folder) = start(&[]);
    let mut admin = node.connect();
    fs::write(folder.path().join("other.log"), "text\n").unwrap();
    for (name, reason) in [
        ("missing/audit.log", "No such file or directory"),
        ("other.log", "something other than an audit log"),
        ("profile.sh", "must end in .log"),
    ] {
        let file = folder.path().join(name).display().to_string();
        let reply = ask(&mut admin, &format!("CONFIG SET guard.audit off guard.audit_file {file}"));
        assert!(reply.contains("'guard.audit_file'") && reply.contains(reason), "{reply}");
    }
    assert_eq!(ask(&mut admin, "CONFIG GET guard.audit"), "[guard.audit changes]");
    assert_eq!(lines(&path).len(), 3);

    let file = format!("guard.audit_file={}/missing/audit.log", folder.path().display());
    let mut command = Command::new(env!("CARGO_BIN_EXE_crabcache"));
    command.args([
        "server",
        "--set",
        "data.dir=",
        "--set",
        "server.port=0",
        "--set",
        "http.port=0",
        "--set",
        &file,
    ]);
    let output = command.output().unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("guard.audit_file: cannot open"));
}
