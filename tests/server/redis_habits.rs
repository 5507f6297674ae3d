//! What a user of Redis types: its flags, its names in `--set`, its `redis.conf` and its ACL rules.

use std::fs;
use std::path::{Path, PathBuf};
use testkit::acl::{ask, call, ok};
use testkit::certificates::Pki;
use testkit::import::Run;
use testkit::ports::free_port;
use testkit::{Client, Node, binary, crabcache};

/// Starts a node in `dir` with these words, which are separated by blanks.
fn start(dir: &Path, words: &str) -> Node {
    let mut command = crabcache(&words.split(' ').collect::<Vec<_>>());
    command.args(["--set", "http.port=0", "--set", "wal.segment_bytes=1MiB"]).current_dir(dir);
    Node::start_as(command)
}

fn login(node: &Node, words: &[&str]) -> Client {
    let mut client = node.connect();
    client.check(words, "+OK\r\n");
    testkit::eventually("loaded data", || ask(&mut client, "EXISTS key").starts_with(':'));
    client
}

#[track_caller]
fn check_settings(client: &mut Client, expected: &[(&str, &str)]) {
    for (name, value) in expected {
        assert_eq!(call(client, &["CONFIG", "GET", name]), format!("[{name} {value}]"));
    }
}

fn check(words: &str) -> Run {
    Run::of(&format!("config check {words}").split(' ').collect::<Vec<_>>())
}

/// A directory with a `redis.conf`.
struct Conf(tempfile::TempDir);

impl Conf {
    fn new(text: impl AsRef<[u8]>) -> Conf {
        let conf = Conf(tempfile::tempdir().expect("a directory"));
        conf.write("redis.conf", text);
        conf
    }

    fn write(&self, name: &str, text: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        fs::write(&path, text).expect("a file");
        path
    }

    fn path(&self) -> String {
        self.0.path().join("redis.conf").display().to_string()
    }

    fn run(&self) -> Run {
        Run::of(&["config", "convert", &self.path()])
    }

    /// Converts it to `crabcache.toml`, and returns that file's settings and the report.
    fn convert(&self) -> (String, String) {
        let done = crabcache(&["config", "convert", &self.path()]).output().expect("it runs");
        let report = String::from_utf8_lossy(&done.stderr).into_owned();
        assert!(done.status.success(), "{report}");
        self.write("crabcache.toml", &done.stdout);
        let text = String::from_utf8_lossy(&done.stdout);
        let settings = text.lines().filter(|line| !line.starts_with('#'));
        (settings.flat_map(|line| [line, "\n"]).collect(), report)
    }
}

#[track_caller]
fn has_all(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(text.contains(part), "{part} is missing in:\n{text}"));
}

#[test]
fn flags_of_redis_start_a_node_that_keeps_its_data() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let words = format!("server --port {port} --maxmemory 1gb --requirepass x --appendonly yes");
    let mut node = start(dir.path(), &words);
    assert_eq!(node.address().port(), port);
    node.logged("crabcache-data; data.dir chooses another directory");
    assert!(ask(&mut node.connect(), "GET key").starts_with("-NOAUTH"));
    let mut client = login(&node, &["AUTH", "x"]);
    check_settings(&mut client, &[("maxmemory", "1073741824"), ("appendfsync", "everysec")]);
    ok(&mut client, "SET key value");
    node.signal("TERM");
    assert!(node.ended().success());

    let words = format!("-p {port} --requirepass=a=b --appendfsync always --set appendonly=yes");
    let node = start(dir.path(), &format!("{words} --set MaxMemory=64mb --maxmemory 1gb"));
    let mut client = login(&node, &["AUTH", "a=b"]);
    check_settings(&mut client, &[("maxmemory", "67108864"), ("wal.policy", "sync")]);
    assert_eq!(ask(&mut client, "GET key"), "value");
}

#[test]
fn flags_take_several_words_and_report_what_has_no_effect() {
    let conf = Conf::new("timeout 60\n");
    let words = "--set server.port=0 --user app on >pw ~* +@all -@admin --save 60 1 --hz 20 \
                 --daemonize yes --include redis.conf --dir data --unixsocketperm 770";
    let node = start(conf.0.path(), words);
    node.logged("--hz: has no equivalent");
    node.logged("--daemonize: not supported");
    assert!(ask(&mut login(&node, &["AUTH", "app", "pw"]), "ACL LIST").starts_with("-NOPERM"));
    let expected = [("timeout", "60"), ("wal.policy", "async"), ("unixsocketperm", "770")];
    check_settings(&mut node.connect(), &expected);
    assert!(conf.0.path().join("data/wal").is_dir());
}

#[test]
fn errors_name_the_flag_and_no_secret() {
    for (words, error) in [
        ("--maxmemory much", "--maxmemory: maxmemory is \"much\""),
        ("-p 70000", "--port: server.port is \"70000\""),
        ("--appendonly maybe", "--appendonly: appendonly is \"maybe\", expected one of yes, no"),
        ("--requirepass --port 1", "--requirepass: requirepass needs a value"),
        ("--requirepass my hunter2", "--requirepass: requirepass takes one value"),
        ("--requirepas hunter2", "--requirepas: unknown option; did you mean --requirepass?"),
        ("--user app on >my hunter2", "--user: user is invalid: Word 1 after the password"),
        ("--replicaof 127.0.0.1 1", "--replicaof: replicaof is not supported"),
        ("--cluster-enabled yes", "`crabcache cluster init`"),
        ("--port 0", "--set server.port=0"),
        ("--tls-port 1", "--tls-auth-clients no"),
        ("--set requirepass hunter2", "--set requirepass: expected section.key=value"),
        ("--set apendonly=yes", "did you mean appendonly?"),
        ("--set nothing.similar=1", "`crabcache config defaults` lists all settings"),
    ] {
        check(words).expect(2, &[error]).expect_no("hunter2");
    }
    Run::of(&["server", "--help"]).expect(0, &["-p, --port", "--maxmemory", "--appendonly"]);
}

#[test]
fn flags_that_protect_less_than_in_redis_get_a_warning() {
    let (words, remedy) = ("--user app +@ALL -KEYS", "-backup -crabcache");
    check(words).expect(0, &["WARNING: --user: app is denied commands", remedy]);
    check(&format!("{words} {remedy}")).expect(0, &[]).expect_no("WARNING");
    check("--dir /no/data --maxmemory 1gb").expect(0, &[]).expect_no("WARNING");
}

#[test]
fn config_check_refuses_two_listeners_on_one_port() {
    let with = |setting: &str| {
        Run::of(&["config", "check", "--port", "4711", "--requirepass", "secret", "--set", setting])
    };
    for (setting, named) in [
        ("server.listeners=extra 127.0.0.1:4711", "127.0.0.1:4711 (server.listeners)"),
        ("server.listeners=extra 0.0.0.0:4711", "0.0.0.0:4711 (server.listeners)"),
        ("server.listeners=one 127.0.0.1:4712, two 127.0.0.1:4712", ":4712 (server.listeners)"),
        ("http.port=4711", "(server.port) and 127.0.0.1:4711 (http.port)"),
        ("api.port=4711", "(server.port) and 127.0.0.1:4711 (api.port)"),
    ] {
        with(setting).expect(1, &[named, "use the same port"]);
    }
    for setting in [
        "server.listeners=extra 127.0.0.2:4711",
        "server.listeners=one 127.0.0.1:0, two 127.0.0.1:0",
        // These ports are opened only in a cluster, or only if they are free.
        "server.forward_port=4711",
        "server.listeners=extra 127.0.0.1:9090",
    ] {
        with(setting).expect(0, &["is valid"]);
    }
}

#[test]
fn a_file_of_redis_leads_to_the_convert_command() {
    let conf = Conf::new("# Redis\nrequirepass hunter2==\n");
    let path = conf.path();
    for words in [&[&*path][..], &["server", &path], &["--config", &path]] {
        let command = format!("crabcache config convert {path}");
        Run::of(words).expect(2, &[&command]).expect_no("hunter2");
    }
}

#[test]
fn defaults_are_a_valid_file_and_check_refuses_what_a_node_would() {
    let defaults = Run::of(&["config", "defaults"]).expect(0, &[]).output;
    assert_eq!(defaults, include_str!("../../config/crabcache.toml"));
    let conf = Conf::new("");
    let file = conf.write("crabcache.toml", defaults);
    check(&format!("--config {}", file.display())).expect(0, &["valid"]);
    check("--bind 0.0.0.0").expect(1, &["refusing to listen on 0.0.0.0", "--requirepass"]);
    let tls = "--tls-port 1 --tls-auth-clients no --tls-cert-file /no/a --tls-key-file /no/b";
    check(tls).expect(1, &["cannot start TLS"]);
}

#[test]
fn a_converted_file_starts_a_node_with_the_same_protection() {
    let conf = Conf::new(
        "\u{feff}# Cache\r\nBIND 127.0.0.1 -::1\r\nmaxmemory 1mb\r\n  MaxMemory \"100MB\"\r\n\
         requirepass \"a \\\"b\\\"\\x21#\"\r\ninclude conf.d/*.conf\r\nappendonly YES\r\n\
         rename-command FLUSHALL \"\"\r\nrename-command KEYS hunter2\r\nhz 10\r\n",
    );
    conf.write("conf.d/1.conf", b"# K\xf6ln\ntimeout 1\nappendfsync always\n");
    conf.write("conf.d/2.conf", "timeout 90\nuser app on '>it\\'s me' ~a:* +get (~* +keys +set)");
    let (_, report) = conf.convert();
    has_all(&report, &["WARNING", "-flushall -keys", "::1 is left out", "no equivalent: hz"]);
    assert!(!report.contains("hunter2"), "{report}");
    let node = start(conf.0.path(), "--config crabcache.toml --set server.port=0");
    assert!(ask(&mut node.connect(), "GET key").starts_with("-NOAUTH"));
    let mut client = login(&node, &["AUTH", "a \"b\"!#"]);
    let memory = [("maxmemory", "104857600"), ("maxmemory-policy", "noeviction")];
    check_settings(&mut client, &memory);
    check_settings(&mut client, &[("timeout", "90"), ("appendfsync", "always")]);
    assert!(ask(&mut client, "FLUSHALL").starts_with("-NOPERM"));
    client.check(&["AUTH", "app", "it's me"], "+OK\r\n");
    ok(&mut client, "SET key value");
    assert!(ask(&mut client, "KEYS *").starts_with("-NOPERM"));
}

#[test]
fn defaults_of_redis_are_written_out() {
    let (toml, report) = Conf::new("").convert();
    has_all(&toml, &["port = 6379", "\"127.0.0.1\"", "\"noeviction\"", "max_memory = \"none\""]);
    assert!(!toml.contains("[data]") && !toml.contains("policy = \"none\""), "{toml}");
    has_all(&report, &["no directives", "protected mode", "crabcache import"]);
    let (toml, _) = Conf::new("requirepass x\nsave 60 1\nsave \"\"\ndir /var/lib/redis").convert();
    has_all(&toml, &["bind = \"0.0.0.0\"", "dir = \"\"", "policy = \"none\""]);
    let (toml, _) = Conf::new("bind 127.0.0.1 ::1\nport 7\ndir /r\nunixsocket s.sock").convert();
    has_all(&toml, &["[\"bind2 [::1]:7\"]", "unix_socket = \"/r/s.sock\""]);
}

#[test]
fn tls_only_stays_tls_only_and_requires_client_certificates() {
    let (pki, port) = (Pki::new(), free_port());
    pki.issue("app", 2100);
    let [cert, key, ca] = ["server.crt", "server.key", "ca.crt"].map(|file| pki.path(file));
    let conf = Conf::new(format!(
        "bind 127.0.0.1\nport 0\ntls-port {port}\ntls-cert-file {cert}\ntls-key-file {key}\n\
         tls-ca-cert-file {ca}\nsave \"\"\n"
    ));
    has_all(&conf.convert().0, &["enable_on = [\"main\"]", "clients = \"required\""]);
    let node = start(conf.0.path(), "--config crabcache.toml");
    assert_eq!(node.address().port(), port);
    pki.connect(port, Some("app")).check(&["PING"], "+PONG\r\n");
}

#[test]
fn lost_security_or_durability_gets_a_warning_without_secrets() {
    let lines = [
        "replicaof 10.0.0.1 6379",
        "masterauth hunter2",
        "min-replicas-to-write 1",
        "cluster-enabled yes",
        "tls-protocols TLSv1.3",
        "tls-key-file-pass hunter2",
        "unixsocketgroup redis",
        "enable-debug-command no",
        "aof-load-truncated no",
        "loadmodule /m.so hunter2",
        "requirepas hunter2",
        "hunter2",
        "include none/*.conf",
        "port 0",
        "rename-command CONFIG \"\"",
    ];
    let conf = Conf::new(format!("{}\naclfile /no/users.acl\nunixsocket /s\n", lines.join("\n")));
    let (_, report) = conf.convert();
    for number in 1..=lines.len() {
        has_all(&report, &[&format!("WARNING: {}:{number}: ", conf.path())]);
    }
    has_all(&report, &["did you mean requirepass?", "NOT applied", "will not start"]);
    conf.run().expect_no("hunter2");
}

#[test]
fn invalid_files_are_refused_with_their_line() {
    for (text, error) in [
        ("\nrequirepass \"hunter2", "redis.conf:2: this line has unbalanced quotes"),
        ("requirepass\u{a0}hunter2", "redis.conf:1: column 12 has the non-ASCII character"),
        ("maxmemory 1gb # cache", "a comment needs a line of its own"),
        ("save 60", "save takes pairs"),
        ("bind cache.example", "expected an IP address"),
        ("include missing.conf", "missing.conf, which does not exist"),
        ("include *.conf", "include itself"),
        ("user a on\nuser a off", "redis.conf:2: user is invalid: Duplicate user"),
        ("user a on \"~x +@all\"", "has a blank"),
        ("<html>", "this is not a redis.conf"),
    ] {
        Conf::new(text).run().expect(2, &[error]).expect_no("hunter2");
    }
    let conf = Conf::new("include part\n".repeat(300));
    conf.write("part", "");
    conf.run().expect(2, &["the limit of 256 files"]);
}

#[test]
fn mistyped_variables_get_a_warning_and_others_do_not() {
    for (name, meant) in [
        ("MAXMEMORY", "MEMORY__MAX_MEMORY"),
        ("SERVER_REQUIREPASS", "SERVER__REQUIREPASS"),
        ("SERVER_REQUIREPAS", "SERVER__REQUIREPASS"),
        ("PORT", "SERVER__PORT"),
        ("PASSWORD_app", "PASSWORD__app"),
    ] {
        Run::with_environment(&["config", "check"], &[(&format!("CRABCACHE_{name}"), "hunter2")])
            .expect(0, &[&format!("CRABCACHE_{name}: ignored; did you mean CRABCACHE_{meant}?")])
            .expect_no("hunter2");
    }
    let others = "ADDRESS USER TOKEN TLS CACERT CERT KEY SERVER_CERT SNI URL FROM_PASSWORD NAME \
                  IN_CONTAINER SERVICE_HOST SERVICE_PORT SERVICE_PORT_HTTP PORT_7001_TCP_PORT \
                  ENV_CRABCACHE_SERVER__PORT";
    let mut command = crabcache(&["config", "check"]);
    command.envs(others.split(' ').map(|name| (format!("CRABCACHE_{name}"), "1")));
    command.envs(["CRABCACHE_PORT", "CRABCACHE_HTTP_PORT"].map(|it| (it, "tcp://10.0.0.1:7001")));
    let done = command.output().unwrap();
    assert_eq!((done.status.code(), &*String::from_utf8_lossy(&done.stderr)), (Some(0), ""));
}

#[test]
fn a_password_in_a_variable_ends_before_its_line_break() {
    let mut command = std::process::Command::new("/usr/bin/env");
    command.args(["CRABCACHE_SERVER__REQUIREPASS= pw\r\n", "CRABCACHE_MAXMEMORY=1gb"]);
    command.arg(binary());
    let node = Node::run(command, None, &[]);
    node.logged("did you mean CRABCACHE_MEMORY__MAX_MEMORY?");
    node.connect().check(&["AUTH", " pw"], "+OK\r\n");
    Run::with_environment(&["config", "check"], &[("CRABCACHE_SERVER__REQUIREPASS", "\n")])
        .expect(2, &["the password is only a line break"]);
}

#[test]
fn rules_may_name_commands_that_only_redis_has() {
    let node = Node::start(&["server.users=replica on >pw +psync +replconf +ping"]);
    let mut client = node.connect();
    let rules = "+@all -slaveof -module|load -@array +arcount -cf.add -set";
    ok(&mut client, &format!("ACL SETUSER app on ~* {rules}"));
    has_all(&ask(&mut client, "ACL LIST"), &[rules, "-@all +psync +replconf +ping"]);
    assert_eq!(ask(&mut client, "ACL DRYRUN app GET key"), "+OK");
    for line in ["app PUT key value", "replica GET key"] {
        has_all(&ask(&mut client, &format!("ACL DRYRUN {line}")), &["no permissions"]);
    }
    ok(&mut client, "ACL SETUSER app +put -set");
    assert_eq!(ask(&mut client, "ACL DRYRUN app PUT key value"), "+OK");
    for rule in ["+psink", "-@arrays", "+client|nothing", "-nothing.get"] {
        has_all(&ask(&mut client, &format!("ACL SETUSER app {rule}")), &["Unknown command"]);
    }
}

#[test]
fn values_that_only_redis_has_become_the_nearest_ones() {
    let conf = Conf::new("maxmemory-policy allkeys-lrm\nnotify-keyspace-events Exoc\n");
    let (settings, report) = conf.convert();
    has_all(&settings, &["\"allkeys-lru\"", "keyspace_events = \"xE\""]);
    has_all(&report, &["\"allkeys-lrm\" is not supported", "\"Ex\" is used"]);
    assert!(!report.contains("save points"), "{report}");
}
