//! Users on a single node: logins, revocation, and where users are stored.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use testkit::acl::{as_user, ask, call, next, ok};
use testkit::{Client, Node, binary, crabcache, eventually};

const NO_KEY: &str = "-NOPERM No permissions to access a key";

fn with_app(rules: &str) -> (Node, Client, Client) {
    let node = Node::start(&[]);
    let mut admin = node.connect();
    ok(&mut admin, &format!("ACL SETUSER app on >pw {rules}"));
    let app = as_user(node.connect(), "app");
    (node, admin, app)
}

#[test]
fn passwords_rotate_and_show_their_last_use() {
    let (node, mut admin, mut app) = with_app("+ping");
    ok(&mut admin, "ACL SETUSER app >new");
    let user = ask(&mut admin, "ACL GETUSER app");
    assert!(user.contains("passwords-last-used [:1") && user.ends_with(" :0]]"), "{user}");
    ok(&mut admin, "ACL SETUSER app <pw");
    assert_eq!(ask(&mut app, "PING"), "+PONG");
    assert!(ask(&mut node.connect(), "AUTH app pw").starts_with("-WRONGPASS"));
    ok(&mut node.connect(), "AUTH app new");
    assert!(ask(&mut admin, "CLIENT LIST USER app").contains("user=app"));
}

#[test]
fn the_read_only_user_of_the_manual_can_read_but_not_write() {
    let page = include_str!("../../docs/security/users.md");
    let (_, example) = page.split_once("ACL SETUSER reader on '>SECRET'").unwrap();
    let rules = example.split_once("```").unwrap().0.replace(['\'', '\\'], "");
    let (_node, mut admin, mut reader) =
        with_app(&Vec::from_iter(rules.split_whitespace()).join(" "));
    ok(&mut admin, "SET app:greeting hello");
    assert_eq!(ask(&mut reader, "GET app:greeting"), "hello");
    for command in
        ["PING", "HELLO 3", "COMMAND", "CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES"]
    {
        ok(&mut admin, &format!("ACL DRYRUN app {command}"));
    }
    for command in ["GET other", "DEL app:greeting", "FLUSHALL", "KEYS *", "CLIENT PAUSE 1"] {
        assert!(ask(&mut reader, command).starts_with("-NOPERM"), "{command}");
    }
}

#[test]
fn an_invalid_rule_changes_nothing() {
    let (_node, mut admin, _) = with_app("~a +get");
    let before = ask(&mut admin, "ACL LIST");
    assert_eq!(
        ask(&mut admin, "ACL SETUSER app +set +@nothing"),
        "-ERR Error in ACL SETUSER modifier '+@nothing': Unknown command or category name in ACL"
    );
    assert_eq!(ask(&mut admin, "ACL LIST"), before);
}

#[test]
fn requirepass_and_tokens_are_both_passwords_of_default() {
    let node = Node::start(&["server.tokens=token", "server.requirepass=first"]);
    let accepts = |password: &str| call(&mut node.connect(), &["AUTH", password]) == "+OK";
    let mut admin = node.connect();
    ok(&mut admin, "AUTH first");
    ok(&mut admin, "CONFIG SET requirepass second");
    assert_eq!(["token", "first", "second"].map(accepts), [true, false, true]);
    assert_eq!(ask(&mut admin, "CONFIG GET requirepass"), "[requirepass ]");
    assert_eq!(call(&mut admin, &["CONFIG", "SET", "requirepass", ""]), "+OK");
    assert_eq!(["token", "second"].map(accepts), [true, false]);
    assert!(ask(&mut node.connect(), "PING").starts_with("-NOAUTH"));
}

#[test]
fn denials_are_logged_once_and_counted() {
    let (_node, mut admin, mut app) = with_app("~a +get +ping");
    app.send("GET b\r\nPING\r\nGET b\r\nSET a 1\r\n");
    let replies = [(); 4].map(|()| next(&mut app));
    assert_eq!(replies[..3], [NO_KEY, "+PONG", NO_KEY]);
    assert_eq!(replies[3], "-NOPERM User app has no permissions to run the 'set' command");
    let log = ask(&mut admin, "ACL LOG");
    assert!(log.starts_with("[[count :1 reason command context toplevel object set username app"));
    assert!(log.contains("[count :2 reason key context toplevel object b username app"), "{log}");
    let info = ask(&mut admin, "INFO stats");
    assert!(
        info.contains("acl_access_denied_cmd:1\r") && info.contains("acl_access_denied_key:2\r")
    );
}

#[test]
fn a_transaction_is_refused_whole_after_a_revocation() {
    let (_node, mut admin, mut app) = with_app("~* +@all");
    ok(&mut app, "MULTI");
    assert_eq!([ask(&mut app, "SET a 1"), ask(&mut app, "INCR b")], ["+QUEUED"; 2]);
    ok(&mut admin, "ACL SETUSER app -incr");
    assert!(
        ask(&mut app, "EXEC").starts_with("-EXECABORT Transaction discarded because of: NOPERM")
    );
    assert_eq!(ask(&mut admin, "DBSIZE"), ":0");
}

#[test]
fn revocation_reaches_idle_connections() {
    let (node, mut admin, mut blocked) = with_app("~* &a &b +@all");
    let [mut lost, mut kept, mut monitor] = [(); 3].map(|()| as_user(node.connect(), "app"));
    blocked.send_command(&["BLPOP", "jobs", "0"]);
    eventually("a blocked client", || {
        ask(&mut admin, "INFO clients").contains("blocked_clients:1")
    });
    ask(&mut lost, "SUBSCRIBE a");
    ask(&mut kept, "SUBSCRIBE b");
    ok(&mut monitor, "MONITOR");
    ok(&mut admin, "ACL SETUSER app resetkeys resetchannels &b -monitor");
    assert_eq!(next(&mut blocked), NO_KEY);
    lost.expect_end();
    monitor.rest();
    assert_eq!(ask(&mut admin, "PUBLISH b 1"), ":1");
    assert_eq!(next(&mut kept), "[message b 1]");
    assert_eq!(ask(&mut blocked, "ACL DELUSER app"), ":1");
    blocked.expect_end();
    kept.expect_end();
}

#[test]
fn observers_see_no_arguments_or_secrets() {
    let (_node, mut admin, mut observer) = with_app("+@observe");
    ok(&mut admin, "CONFIG SET slowlog-log-slower-than 0");
    ok(&mut admin, "SET name value");
    ok(&mut admin, "ACL SETUSER other >hunter2");
    let (all, shown) = (ask(&mut admin, "SLOWLOG GET"), ask(&mut observer, "SLOWLOG GET"));
    assert!(all.contains("[SET name value]") && !all.contains("hunter2"), "{all}");
    assert!(shown.contains("[SET (redacted)]") && !shown.contains("name"), "{shown}");
    assert!(ask(&mut observer, "CONFIG SET maxclients 5").starts_with("-NOPERM"));
}

#[cfg(feature = "scripts")]
#[test]
fn scripts_can_ask_for_permissions() {
    let (_node, _, mut app) = with_app("~a +get +eval");
    let mut check = |words: &str| {
        let script = ["EVAL", "return redis.acl_check_cmd(unpack(ARGV))", "0"];
        call(&mut app, &script.into_iter().chain(words.split(' ')).collect::<Vec<_>>())
    };
    assert_eq!(["GET a", "GET b", "SET a 1"].map(&mut check), [":1", "$-1", "$-1"]);
    assert!(check("NOTHING").contains("Invalid command passed to redis.acl_check_cmd()"));
}

#[test]
fn the_acl_file_is_saved_and_loaded() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("users.acl");
    fs::write(&path, "\u{feff}# ours\r\nuser app on >pw +ping\r\n").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    let setting = format!("server.acl_file={}", path.display());
    let node = Node::start(&[&setting]);
    let (mut admin, mut app) = (node.connect(), as_user(node.connect(), "app"));
    ok(&mut admin, "ACL SETUSER second on >pw");
    ok(&mut admin, "ACL SAVE");
    assert!(!fs::read_to_string(&path).unwrap().contains(">pw"));
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
    as_user(Node::start(&[&setting]).connect(), "second");

    fs::write(&path, "user second on >pw\nuser third +nothing\n").unwrap();
    assert!(ask(&mut admin, "ACL LOAD").contains("users.acl:2: Error in ACL SETUSER modifier"));
    assert_eq!(ask(&mut app, "PING"), "+PONG");
    fs::write(&path, "user second on >pw\n").unwrap();
    ok(&mut admin, "ACL LOAD");
    app.expect_end();
    assert_eq!(ask(&mut admin, "ACL USERS"), "[default second]");
}

#[test]
fn acl_files_of_other_programs_are_read() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "# ours\ruser app on >pw +ping\ruser second off").unwrap();
    let node = Node::start(&[&format!("server.acl_file={}", file.path().display())]);
    let mut admin = node.connect();
    fs::write(&file, "# pasted\r\nuser\u{a0}third on\r\n").unwrap();
    assert!(ask(&mut admin, "ACL LOAD").contains(":2: column 5 has the non-ASCII character"));
    assert_eq!(ask(&mut admin, "ACL USERS"), "[app default second]");

    // As ACL SAVE of Redis 8 writes them.
    let saved = "user blank off sanitize-payload resetchannels -@all\n\
        user default on nopass sanitize-payload ~* &* +@all\n\
        user reader on nopass skip-sanitize-payload %R~ro:* resetchannels &news:* -@all +select|0 \
        +config|get (~x:* resetchannels -@all +get)\n";
    fs::write(&file, saved).unwrap();
    ok(&mut admin, "ACL LOAD");
    assert_eq!(ask(&mut admin, "ACL USERS"), "[blank default reader]");
    ok(&mut admin, "ACL DRYRUN reader GET x:1");
}

#[test]
fn config_rewrite_stores_users_and_the_password() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.toml");
    fs::write(&path, "[server]\nrequirepass = \"old\"\nusers = [\"app on >pw db=1,2\"]\n").unwrap();
    let node = Node::start_from(Some(&path), &[]);
    let mut admin = node.connect();
    ok(&mut admin, "AUTH old");
    ok(&mut admin, "CONFIG SET requirepass new");
    ok(&mut admin, "ACL SETUSER app ~\"quoted\\*");
    ok(&mut admin, "CONFIG REWRITE");
    let again = Node::start_from(Some(&path), &[]);
    let mut second = again.connect();
    assert!(ask(&mut second, "AUTH old").starts_with("-WRONGPASS"));
    ok(&mut second, "AUTH new");
    assert_eq!(ask(&mut second, "ACL LIST"), ask(&mut admin, "ACL LIST"));
}

#[test]
fn an_invalid_user_stops_the_start_without_showing_its_password() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_crabcache"));
    command.args(["server", "--set", "server.users=[\"a on\", \"b on >hunter2 +nothing\"]"]);
    let output = command.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && !error.contains("hunter2"), "{error}");
    assert!(error.contains("in entry 2: Error in ACL SETUSER modifier '+nothing'"), "{error}");
}

#[test]
fn the_default_user_can_be_reset_after_a_lockout() {
    let sets = ["server.users=default off", "server.tokens=token"];
    assert!(ask(&mut Node::start(&sets).connect(), "AUTH token").starts_with("-WRONGPASS"));
    let node = Node::start(&[&sets[..], &["server.reset_default_user=true"]].concat());
    let mut admin = node.connect();
    assert!(ask(&mut admin, "PING").starts_with("-NOAUTH"));
    ok(&mut admin, "AUTH token");
    ok(&mut admin, "ACL SETUSER default on +@all");
}

#[test]
fn a_client_that_has_deleted_its_own_user_is_no_longer_listed() {
    let node = Node::start(&["server.users=doomed on >pw +@all"]);
    let (mut admin, mut client) = (node.connect(), as_user(node.connect(), "doomed"));
    ok(&mut client, "CLIENT SETNAME doomed");
    assert_eq!(ask(&mut client, "ACL DELUSER doomed"), ":1");
    client.expect_end();
    assert!(!ask(&mut admin, "CLIENT LIST").contains("doomed"));
}

fn accepted(node: &Node) -> [bool; 2] {
    ["old", "new"].map(|password| call(&mut node.connect(), &["AUTH", password]) == "+OK")
}

#[test]
fn a_stored_password_takes_precedence_over_requirepass() {
    for store in ["ACL SAVE", "CONFIG REWRITE"] {
        let [config, users] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
        if store == "ACL SAVE" {
            fs::write(&config, format!("[server]\nacl_file = {:?}\n", users.path())).unwrap();
        }
        let start = || Node::start_from(Some(config.path()), &["server.requirepass=old"]);
        let node = start();
        let mut admin = node.connect();
        ok(&mut admin, "AUTH old");
        ok(&mut admin, "ACL SETUSER default >new <old");
        ok(&mut admin, store);
        assert_eq!(accepted(&start()), [false, true], "{store}");
        ok(&mut admin, "ACL SETUSER default nopass");
        assert!(ask(&mut admin, store).contains("server.requirepass gives"), "{store}");
    }
}

#[test]
fn config_rewrite_reports_a_password_that_it_cannot_store() {
    let [config, users] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
    let with_file = format!("server.acl_file={}", users.path().display());
    for (setting, advice) in [("server.users=app on", "overrides"), (&with_file, "ACL SAVE")] {
        let node = Node::start_from(Some(config.path()), &[setting]);
        let mut admin = node.connect();
        ok(&mut admin, "CONFIG SET requirepass new");
        assert!(ask(&mut admin, "CONFIG REWRITE").contains(advice), "{setting}");
        if setting == with_file {
            ok(&mut admin, "ACL SAVE");
            ok(&mut admin, "CONFIG REWRITE");
            assert_eq!(accepted(&Node::start(&[setting])), [false, true]);
        }
    }
}

#[test]
fn a_password_variable_is_one_password_for_the_node_and_the_tools() {
    for password in ["abcdefghijklmnop,qr", "correct horse", "[\"qr\"]", "a nopass >qr"] {
        let mut command = Command::new("/usr/bin/env");
        let variable = |user| format!("CRABCACHE_PASSWORD__{user}={password}\n");
        command.args(["default", "app"].map(variable)).arg(binary());
        let node = Node::run(command, None, &["server.users=app on +ping"]);
        for user in ["default", "app"] {
            assert_eq!(call(&mut node.connect(), &["AUTH", user, password]), "+OK");
            assert!(call(&mut node.connect(), &["AUTH", user, "qr"]).starts_with("-WRONGPASS"));
        }
        let directory = tempfile::tempdir().unwrap();
        let mut backup = crabcache(&["backup", "--address", &node.address().to_string(), "--to"]);
        backup.arg(directory.path().join("backup")).env("CRABCACHE_TOKEN", format!("{password}\n"));
        let output = backup.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

#[test]
fn one_secret_can_be_both_a_password_and_a_list_of_tokens() {
    let mut command = Command::new("/usr/bin/env");
    command.args(["CRABCACHE_PASSWORD__default=old,new", "CRABCACHE_SERVER__TOKENS=old,new"]);
    command.arg(binary());
    let node = Node::run(command, None, &[]);
    for password in ["old", "new", "old,new"] {
        assert_eq!(call(&mut node.connect(), &["AUTH", password]), "+OK");
    }
}

#[test]
fn wait_can_be_allowed_without_the_other_blocking_commands() {
    let node = Node::start(&["server.users=app on >pw ~* +@all -@blocking"]);
    let mut client = as_user(node.connect(), "app");
    assert!(ask(&mut client, "WAIT 0 0").starts_with("-NOPERM"));
    ok(&mut node.connect(), "ACL SETUSER app +wait +waitaof");
    assert_eq!(ask(&mut client, "WAIT 0 0"), ":0");
    assert!(ask(&mut client, "BLPOP list 1").starts_with("-NOPERM"));
}

#[test]
fn invalid_password_variables_are_refused_without_quoting_them() {
    for (variable, value, reason) in [
        ("CRABCACHE_PASSWORD__default", "\n", "the password is empty"),
        ("CRABCACHE_PASSWORD__nobody", "horse", "no user named \"nobody\""),
        ("CRABCACHE_SERVER__USERS", "app on >correct horse", "Word 1 after the password"),
        ("CRABCACHE_SERVER__USERS", "app >sit on (horse ~*", "Word 2 after the password"),
    ] {
        let output = crabcache(&["server"]).env(variable, value).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains(reason) && !error.contains("horse"), "{error}");
    }
}
