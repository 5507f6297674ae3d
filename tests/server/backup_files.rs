//! Where backups go and what they hold besides keys: pipes, `--keep`, permissions and the metric.

use crate::import::proxy::{Action, proxy};
use crabcache_wal::wal::backup::verify;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use testkit::import::{Connection, Run, start_node};
use testkit::nodes::Nodes;
use testkit::ports::free_port;
use testkit::replies::Reply;
use testkit::rest::Http;
use testkit::{Node, crabcache, dataset};

fn backup(address: &str, to: &Path, options: &str) -> Run {
    run(&format!("backup -a {address} --to {} {options}", to.display()))
}

pub(crate) fn run(line: &str) -> Run {
    Run::of(&line.split_whitespace().collect::<Vec<_>>())
}

/// Runs a script that must succeed.
#[track_caller]
pub(crate) fn shell(dir: &Path, script: &str) {
    let script = format!("crabcache() {{ '{}' \"$@\"; }}\n{script}", testkit::binary().display());
    let mut shell = std::process::Command::new("bash");
    shell.args(["-eo", "pipefail", "-c", &script]).current_dir(dir).env_clear().env("HOME", dir);
    let output = shell.env("PATH", testkit::variable("PATH").expect("a path")).output();
    assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{script}: {output:?}");
}

fn files(dir: &Path) -> BTreeSet<PathBuf> {
    fs::read_dir(dir).expect("a directory").flatten().map(|entry| entry.path()).collect()
}

pub(crate) fn mode(path: &Path) -> u32 {
    path.metadata().expect("a file").permissions().mode() & 0o777
}

fn loaded(node: Node) -> Node {
    node.until("loaded", |client| !matches!(client.run(&["DBSIZE"]), Reply::Error(_)));
    node
}

#[test]
fn piped_backup_restores_keys_and_functions_into_private_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let (file, data) = (dir.path().join("piped"), dir.path().join("data"));
    let (node, address, _) = start_node(&[]);
    dataset::write(&mut node.connect(), &[0, 5], 100);
    let mut command = crabcache(&["backup", "--to", "-", "-a", &address]);
    let full = File::options().write(true).open("/dev/full").expect("a device");
    let failed = command.current_dir(&dir).stdout(full).output().expect("it runs");
    assert!(String::from_utf8_lossy(&failed.stderr).contains("standard output: No space"));
    assert_eq!(failed.status.code(), Some(1));
    let piped = command.stdout(std::process::Stdio::piped()).output().expect("it runs");
    assert!(piped.status.success() && files(dir.path()).is_empty(), "{:?}", piped.stderr);
    fs::write(&file, piped.stdout).expect("space");

    run(&format!("restore --from {} --data-dir {}", file.display(), data.display()))
        .expect(0, &["200 items", "1 function libraries, 2 users", "piped --no-keys --users"]);
    let node = loaded(Node::start(&[&format!("data.dir={}", data.display()), "wal.policy=sync"]));
    let mut client = node.connect();
    assert_eq!(dataset::intact_keys(&mut client, 5, 100), 100);
    client.check(&["FCALL", "dataset_answer", "0"], ":42\r\n");
    assert_eq!(client.run(&["ACL", "USERS"]).array(), [Reply::bulk("default")]);
    client.check(&["SET", "a", "b"], "+OK\r\n");
    drop(node);
    let stored = ["wal", "snapshots"].iter().flat_map(|name| files(&data.join(name)));
    stored.chain([data.join("functions")]).for_each(|it| assert_eq!(mode(&it), 0o600, "{it:?}"));
}

#[test]
fn commands_share_their_connection_options() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_node, address, mut client) = start_node(&[]);
    client.run(["SET a b"]);
    let (file, empty) = (dir.path().join("file"), dir.path().join("empty"));
    fs::write(&empty, "\n").expect("space");
    let exported = |line: &str| {
        let words: Vec<_> = line.split(' ').collect();
        Run::with_environment(&words, &[("CRABCACHE_ADDRESS", &address)])
    };
    let (_source, source, _) = start_node(&[]);
    let migrate = format!("migrate --from {source}");
    for command in [
        "backup --replace --to FILE",
        "import FILE",
        "export --replace --rdb FILE",
        "bench -n 1 -c 1",
        &migrate,
    ] {
        let command = command.replace("FILE", &file.to_string_lossy());
        run(&format!("{command} -a {address}")).expect(0, &[]);
        let before = client.info("total_connections_received");
        exported(&command).expect(0, &[]);
        assert!(client.info("total_connections_received") > before, "{command}");
        let refused = exported(&format!("{command} --token-file {}", empty.display()));
        assert!(!refused.is_success() && refused.output.contains("the file is empty"), "{command}");
    }
    exported("bench -n 1 --flush").expect(2, &["needs --address"]);
}

#[test]
fn password_hashes_are_saved_only_for_a_user_who_may_list_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let (file, kept) = (dir.path().join("file"), dir.path().join("kept"));
    let (_node, address, mut client) = start_node(&[]);
    let hash = "ab".repeat(32);
    client.run([format!("ACL SETUSER app on #{hash}")]);
    client.run(["ACL SETUSER saver on nopass +@observe +backup +function|dump ~*"]);
    let has_hash = || String::from_utf8_lossy(&fs::read(&file).expect("a file")).contains(&hash);
    backup(&address, &file, "--user saver")
        .expect(1, &["the users cannot be saved: NOPERM", "add --without users"])
        .expect_no("settings");
    assert!(files(dir.path()).is_empty());
    backup(&address, &file, "--user saver --without users").expect(0, &[]);
    assert!(!has_hash());
    backup(&address, &kept, "--user saver --keep 1").expect(1, &["acl|list", "--without"]);
    assert!(files(&kept).is_empty());
    backup(&address, &kept, "--user saver --keep 1 --without users").expect(0, &[]);
    client.run(["ACL SETUSER saver +acl|list"]);
    backup(&address, &file, "--user saver --replace").expect(0, &["3 users"]);
    assert!(has_hash() && mode(&file) == 0o600 && mode(&kept) == 0o700);
}

#[test]
fn missing_sections_give_exit_code_1_unless_they_are_named() {
    let dir = tempfile::tempdir().expect("a directory");
    let (file, (_node, address, mut client)) = (dir.path().join("file"), start_node(&[]));
    client.run(["SET a b", "ACL SETUSER keys on nopass +@observe +backup ~*"]);
    backup(&address, "-".as_ref(), "--user keys")
        .expect(1, &["function|dump", "acl|list", "add --without functions,users"])
        .expect_no("CRABBAK");
    backup(&address, &file, "--user keys --without functions,users").expect(0, &["1 items"]);

    let restore = |options: &str| run(&format!("restore --from {} {options}", file.display()));
    restore("--verify-only").expect(1, &["is intact", "add --without functions,users"]);
    restore("--verify-only --without users").expect(1, &["made without functions."]);
    restore("--verify-only --without functions,users").expect(0, &["is intact"]);
    let into = |name: &str| format!("--data-dir {}", dir.path().join(name).display());
    restore(&into("first")).expect(1, &["add --without functions", "a node can start"]);
    restore(&format!("{} --without functions", into("second"))).expect(0, &["1 items"]);
    let import = |options: &str| run(&format!("import {} -a {address} {options}", file.display()));
    import("--replace").expect(1, &["made without functions", "add --without functions"]);
    import("--without functions").expect(0, &[]);
    import("--match a").expect(0, &[]);
}

#[test]
fn indexes_of_redis_are_left_out_of_a_directory_only_on_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("appendonly.aof");
    let commands = [&["SET", "a", "b"][..], &["FT.CREATE", "books", "SCHEMA", "title", "TEXT"]];
    fs::write(&file, commands.map(testkit::resp).concat()).expect("space");
    let restore = |name: &str, options: &str| {
        let to = dir.path().join(name);
        run(&format!("restore --rdb {} --data-dir {} {options}", file.display(), to.display()))
    };
    restore("first", "").expect(1, &["'books'", "add --without indexes"]);
    restore("second", "--without indexes").expect(0, &["1 items"]);
}

#[test]
fn keep_deletes_only_its_own_old_backups() {
    let temporary = tempfile::tempdir().expect("a directory");
    let (dir, (_node, address, mut client)) = (temporary.path(), start_node(&[]));
    let add = |keep: usize| {
        let before = files(dir);
        backup(&address, dir, &format!("--keep {keep}")).expect(0, &[]);
        (&files(dir) - &before).pop_first().expect("a new file")
    };
    client.run(["SET a b"]);
    let first = add(2);
    let similar = |n: u8| dir.join(format!("crabcache-20200101T000000.000Z-0000000{n}.crab"));
    fs::copy(&first, similar(1)).expect("space");
    fs::write(similar(2), "notes").expect("space");
    symlink(similar(1), similar(3)).expect("a link");
    fs::create_dir(similar(4)).expect("a directory");
    backup(&address, &dir.join("manual.crab"), "").expect(0, &[]);
    let foreign = &files(dir) - &[first].into();
    let with = |own: &[PathBuf]| foreign.iter().chain(own).cloned().collect::<BTreeSet<_>>();
    let newest = [add(2), add(2)];
    assert_eq!(files(dir), with(&newest));

    let (_other, other, _) = start_node(&[]);
    let broken =
        proxy(&other, |line| match line.starts_with("BACKUP READ") && !line.ends_with(" 0") {
            true => Action::Reply("*0\r\n".into()),
            false => Action::Forward,
        });
    backup(&broken, dir, "--keep 1").expect(1, &["invalid backup"]);
    backup(&address, dir, "--keep 0").expect(2, &[]);
    backup(&address, dir, "").expect(2, &["add --keep"]);
    backup(&address, "-".as_ref(), "--keep 1").expect(2, &["needs a directory"]);
    backup(&address, &similar(2), "--keep 1").expect(1, &["needs a directory"]);
    assert_eq!(files(dir), with(&newest));

    let running = File::create(dir.join("crabcache-next.unfinished")).expect("a file");
    running.lock().expect("a lock");
    backup(&address, dir, "--keep 1").expect(1, &["another command is writing"]);
    running.unlock().expect("a lock");

    // The node has lost its keys, and the newest backup is damaged.
    client.run(["FLUSHALL"]);
    File::options().write(true).open(&newest[1]).and_then(|it| it.set_len(5000)).expect("a file");
    add(1);
    let expected = with(&[newest[0].clone(), add(1)]);
    assert_eq!(files(dir), expected);

    client.run(["SET a b"]);
    let [intact, damaged] = [add(2), add(2)];
    File::options().write(true).open(damaged).and_then(|it| it.set_len(5000)).expect("a file");
    backup(&address, dir, "--keep 2").expect(0, &["is damaged"]);
    assert!(intact.exists());
}

#[test]
fn retry_outlasts_temporary_errors_but_not_its_limit() {
    let temporary = tempfile::tempdir().expect("a directory");
    let (dir, (_node, address, mut client)) = (temporary.path(), start_node(&[]));
    client.run(["SET a b"]);
    let failing_once = |start: &'static str, action: Action| {
        let mut action = Some(action);
        proxy(&address, move |line| {
            action.take_if(|_| line.starts_with(start)).unwrap_or(Action::Forward)
        })
    };
    let error = |text: &str| Action::Reply(format!("-{text}\r\n"));
    let options = "--keep 1 --retry-for 10m";
    backup(&failing_once("", error("LOADING")), dir, "--keep 1").expect(1, &["LOADING"]);
    backup(&failing_once("", error("NOPERM")), dir, options).expect(1, &[]).expect_no("retrying");
    let closed = format!("127.0.0.1:{}", free_port());
    backup(&closed, dir, "--keep 1 --retry-for 1ms").expect(1, &["cannot reach"]);
    backup(&address, "-".as_ref(), "--retry-for 1s").expect(2, &["needs a file"]);
    assert!(files(dir).is_empty());
    for (start, action) in [("", error("LOADING")), ("BACKUP START", Action::Close)] {
        backup(&failing_once(start, action), dir, options).expect(0, &["retrying", "1 items"]);
        assert_eq!(files(dir).len(), 1);
    }
}

#[test]
fn backup_of_a_node_depends_on_what_its_status_shows() {
    let (dir, nodes) = (tempfile::tempdir().expect("a directory"), Nodes::start(1, &[]));
    nodes.until_well();
    let (file, address) = (dir.path().join("file"), format!("127.0.0.1:{}", nodes.port(1)));
    // The last reply is repeated.
    let with_options = |mut replies: Vec<String>, options: &str| {
        let from = proxy(&address, move |line| match line {
            "CRABCACHE STATUS" if replies.len() > 1 => Action::Reply(replies.remove(0)),
            "CRABCACHE STATUS" => Action::Reply(replies[0].clone()),
            _ => Action::Forward,
        });
        backup(&from, &file, &format!("--node --replace {options}"))
    };
    let with_replies = |replies| with_options(replies, "");
    let with_errors =
        |texts: &[&str]| with_replies(texts.iter().map(|text| format!("-{text}\r\n")).collect());
    with_errors(&["ERR no cluster", "LOADING"]).expect(0, &[]).expect_no("not checked");
    with_errors(&["NOPERM"]).expect(1, &["not checked", "+crabcache|status", "--allow-partial"]);
    with_options(vec!["-NOPERM\r\n".into()], "--allow-partial").expect(0, &["not checked"]);
    with_errors(&["LOADING"]).expect(1, &["LOADING"]);

    let standby = |copying: u16, copies: u16| {
        let mut status = nodes.status(1).expect("a status");
        let groups = serde_json::json!({"following": 1040 - copying, "copying": copying});
        status["standby"] = serde_json::json!({
            "role": "standby", "is_paired": true, "groups": groups, "copies": copies
        });
        format!("${}\r\n{status}\r\n", status.to_string().len())
    };
    with_replies(vec![standby(9, 0), standby(0, 0), standby(9, 0), standby(0, 0)])
        .expect(0, &[])
        .expect_no("standby");
    with_replies(vec![standby(0, 0), standby(9, 9), standby(0, 9)]).expect(1, &["copied groups"]);
}

#[test]
fn time_of_the_last_complete_backup_survives_a_restart() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let settings = [format!("data.dir={}/data", dir.path().display()), format!("http.port={port}")];
    let start = || loaded(Node::start(&settings.each_ref().map(String::as_str)));
    let metric = |name: &str| -> Option<u64> {
        let body = Http::connect(port).call("GET /metrics", &[], "").body;
        let prefix = format!("crabcache_backup_{name}_seconds ");
        String::from_utf8_lossy(&body).lines().find_map(|it| it.strip_prefix(&prefix)?.parse().ok())
    };
    let (node, file) = (start(), dir.path().join("file"));
    node.connect().run(&["ACL", "SETUSER", "keys", "on", "nopass", "+backup", "~*"]);
    backup(&node.address().to_string(), &file, "--user keys").expect(1, &["crabcache|status"]);
    assert_eq!(metric("age"), None);
    backup(&node.address().to_string(), &file, "--replace").expect(0, &[]);
    let time = metric("last_timestamp").expect("a time");
    assert!(time >= verify(&file, &mut |_| {}).expect("a backup").header.created_ms / 1000);
    drop(node);
    let _node = start();
    assert!(metric("last_timestamp") == Some(time) && metric("age").is_some());
}

#[test]
fn users_are_restored_only_on_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let (source, from, mut client) = start_node(&[]);
    dataset::write(&mut source.connect(), &[0], 10);
    client.run([
        "ACL SETUSER zoë on >a >b %R~a:* &news +get (~b:* +set) rate:500/s",
        "ACL SETUSER root on >secret ~* &* +@all",
        "AUTH root secret",
        "ACL SETUSER default off",
    ]);
    let users = |address: &str| {
        Connection::to(&format!("root:secret@{address}")).get::<Vec<String>>("ACL LIST")
    };
    let file = dir.path().join("file");
    backup(&format!("redis://root:secret@{from}"), &file, "").expect(0, &["4 users"]);

    let (_target, to, mut client) = start_node(&[]);
    client.run(["ACL SETUSER dataset on nopass +flushall rate:9/s"]);
    client.run(["ACL SETUSER root on nopass +@all -@admin ~*"]);
    let before: Vec<String> = client.get("ACL LIST");
    let import = |options: &str| run(&format!("import {} -a {to} {options}", file.display()));
    import("--settings").expect(2, &["has no settings"]);
    import("--no-keys").expect(2, &["--users"]);
    import("--users --dry-run").expect(0, &["users to change: 4"]);
    assert_eq!(client.get::<u8>("DBSIZE"), 0);
    shell(dir.path(), &format!("cat file | crabcache import - -a {to} --user root"));
    import("--users --user root").expect(1, &["user 'dataset': NOPERM"]);
    assert_eq!((client.get("DBSIZE"), client.get("FCALL dataset_answer 0")), (10_u8, 42_u8));
    assert_eq!(client.get::<Vec<String>>("ACL LIST"), before);
    // The command turns off the user under which it runs.
    import("--users").expect(0, &["users restored: 4"]);
    assert_eq!(users(&to), users(&from));

    shell(dir.path(), "cat file | crabcache restore --from - --data-dir data --acl-file acl");
    let acl = dir.path().join("acl");
    let node = Node::start(&[&format!("server.acl_file={}", acl.display())]);
    assert_eq!((users(&node.address().to_string()), mode(&acl)), (users(&from), 0o600));
    shell(dir.path(), "! crabcache restore --from file --data-dir more --acl-file acl");
    assert!(!dir.path().join("more").exists());
}

#[test]
fn server_that_is_too_old_is_neither_backed_up_nor_copied() {
    let dir = tempfile::tempdir().expect("a directory");
    let ((_node, address, _), file) = (start_node(&[]), dir.path().join("file"));
    let old = proxy(&address, |line| match line {
        "HELLO 2" => Action::Reply("*2\r\n+crabcache_version\r\n+0.1.0\r\n".into()),
        "INFO" => Action::bulk("crabcache_version:0.1.0\r\n"),
        _ => Action::Forward,
    });
    for command in [
        format!("backup -a {old} --to {}", file.display()),
        format!("export -a {old} --rdb {}", file.display()),
        format!("migrate --from {old} --to {address}"),
    ] {
        run(&command).expect(1, &["runs CrabCache 0.1.0", "binary of the server's release"]);
    }
    assert!(files(dir.path()).is_empty());
}

#[test]
fn backup_of_format_6_is_read() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-6/backup.crab");
    let settings = verify(file.as_ref(), &mut |_| {}).expect("a backup").appendix.settings;
    assert_eq!(settings.expect("settings")["linger"], "7s");
    let (_node, address, mut client) = start_node(&[]);
    Run::of(&["import", file, "-a", &address, "--settings"])
        .expect(1, &["not belong to a cluster"]);
    Run::of(&["import", file, "-a", &address, "--users"]).expect(0, &["imported: 1 keys"]);
    client.run(["AUTH app secret"]);
    assert_eq!(
        (client.get("GET greeting"), client.get("FCALL answer 0")),
        ("hello".to_owned(), 42_u8)
    );
}

#[test]
fn documented_upload_and_export_work() {
    if !testkit::require_program("rclone") {
        return;
    }
    let (dir, (_node, address, mut client)) =
        (tempfile::tempdir().expect("a directory"), start_node(&[]));
    client.run(["SET a b"]);
    backup(&address, &dir.path().join("monday.crab"), "").expect(0, &[]);
    for heading in ["## Scheduled backups", "## Exporting to Redis or Valkey"] {
        let (_, section) =
            include_str!("../../docs/operate/backups.md").split_once(heading).expect(heading);
        let block =
            section.split("```").nth(1).and_then(|it| it.strip_prefix("sh")).expect("a block");
        let script = block.replace("127.0.0.1:7001", &address);
        shell(dir.path(), &format!("export RCLONE_CONFIG_REMOTE_TYPE=local{script}"));
    }
    let uploaded = files(&dir.path().join("crabcache")).pop_first().expect("a file");
    assert_eq!(verify(&uploaded, &mut |_| {}).expect("a backup").items, 1);
}

#[test]
fn outage_is_waited_for_and_not_blamed_on_permissions() {
    let nodes = Nodes::start(1, &[]);
    let file = nodes.folder(1).join("file");
    // A second attempt connects to the node's own address.
    let address = proxy(&format!("127.0.0.1:{}", nodes.port(1)), |line| match line {
        "CRABCACHE SETTINGS" => Action::Reply("-CLUSTERDOWN no majority\r\n".into()),
        _ => Action::Forward,
    });
    backup(&address, &file, "--node").expect(1, &["--without settings"]).expect_no("Allow");
    backup(&address, &file, "--node --without settings").expect(0, &[]);
    for option in ["", "--cluster"] {
        backup(&address, &file, &format!("--replace {option}")).expect(0, &["cluster settings"]);
    }
    for option in ["--cluster", "--keep 1"] {
        backup(&address, &file, &format!("--node {option}")).expect(2, &["cannot be used with"]);
    }
}
