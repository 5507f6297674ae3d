//! `crabcache cli` with one node or a scripted server: arguments, standard input and the prompt.

use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpListener;
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use testkit::certificates::Pki;
use testkit::ports::free_port;
use testkit::{Node, Running, crabcache, eventually, within_patience};

/// The exit code, standard output and standard error.
type Outcome = (i32, String, String);

fn cli(address: impl ToString, words: &[&str]) -> Command {
    let mut command = crabcache(&[&["cli"], words].concat());
    command.env("CRABCACHE_ADDRESS", address.to_string());
    command
}

fn feed(command: &mut Command, input: &str) -> Outcome {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(input.as_bytes()).expect("a writable file");
    let done = command.stdin(file.reopen().expect("a file")).output().expect("it runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (done.status.code().expect("an exit code"), text(&done.stdout), text(&done.stderr))
}

/// The output of a run that succeeds.
#[track_caller]
fn printed(command: &mut Command, input: &str) -> String {
    let (code, out, err) = feed(command, input);
    assert_eq!(code, 0, "{err}");
    out
}

#[test]
fn arguments_are_one_command() {
    let node = Node::start(&[]);
    let run = |words: &[&str]| printed(&mut cli(node.address(), words), "");
    assert_eq!(run(&["rpush", "list", "-a", "--help", "--", "-1", "", "a b"]), "6\n");
    assert_eq!(run(&["lrange", "list", "0", "-1"]), "-a\n--help\n--\n-1\n\na b\n");
    assert_eq!(run(&["get", "missing"]), "\n");
    let (address, port) = (node.address().to_string(), node.address().port().to_string());
    assert_eq!(run(&["-h", "127.0.0.1", "-p", &port, "-c", "-n", "2", "set", "k", "two"]), "OK\n");
    assert_eq!(run(&["-u", &format!("redis://{address}/2"), "get", "k"]), "two\n");
    assert_eq!(run(&["-a", &address, "exists", "k"]), "0\n");

    let binary = std::ffi::OsStr::from_bytes(b"\xff\x1b");
    let done = cli(&address, &["echo"]).arg(binary).output().unwrap();
    assert_eq!(done.stdout, b"\xff\x1b\n");
    let (code, out, err) = feed(&mut cli(&address, &["get", "list"]), "");
    assert!(code == 1 && out.is_empty() && err.starts_with("WRONGTYPE"), "{err}");
    assert_eq!(run(&["shutdown"]), "");
}

#[test]
fn lines_of_input_are_commands() {
    let node = Node::start(&[]);
    let run = |input: &str| feed(&mut cli(node.address(), &[]), input);
    let input = "set 'a b' \"x\\ty\"\r\n\nget \"a b\"\nunsubscribe a b\necho HTTP/1.1";
    let out = "OK\nx\ty\nunsubscribe\na\n0\nunsubscribe\nb\n0\nHTTP/1.1\n";
    assert_eq!(run(input), (0, out.into(), String::new()));
    let (code, out, err) = run("nonsense\nping\n");
    assert!(code == 1 && out == "PONG\n" && err.contains("unknown command"), "{err}");
    assert_eq!(run("multi\nincr 'a b'\nexec\n").0, 1);
    let (code, _, err) = run("multi\nset k 1\nset k \"2\nexec\n");
    assert!(code == 1 && err.contains("line 3: unbalanced quotes"), "{err}");
    assert_eq!(node.connect().number(&["EXISTS", "k"]), 0);
    assert!(run("del x\rget y\r").2.contains("the lines end with CR"));
    assert!(run("client reply off\n").2.contains("not supported"));

    let large = "0123456789".repeat(100_000);
    assert!(run(&format!("set k {large}\nget k\n")).1 == format!("OK\n{large}\n"));
    let lines = large.replace('0', "\n");
    assert_eq!(printed(&mut cli(node.address(), &["-x", "set", "k"]), &lines), "OK\n");
    assert!(printed(&mut cli(node.address(), &["get", "k"]), "") == lines + "\n");
}

#[test]
fn readable_output_has_types_and_no_control_characters() {
    let node = Node::start(&[]);
    let run = |words: &[&str], input: &str| printed(&mut cli(node.address(), words), input);
    let input = r#"hset h f "\x1b[2J\xff\n\"'"
        multi
        hgetall h
        get none
        keys none
        exec"#;
    let out = r#"(integer) 1
OK
QUEUED
QUEUED
QUEUED
1) 1) "f"
   2) "\x1b[2J\xff\n\"'"
2) (nil)
3) (empty array)
"#;
    assert_eq!(run(&["--no-raw"], input), out);
    let input = "hset h f v\nhgetall h\nzincrby z 1.5 m\nsadd s m\nsmembers s\nget none";
    let out = "(integer) 0\n1# \"f\" => \"v\"\n(double) 1.5\n(integer) 1\n1~ \"m\"\n(nil)\n";
    assert_eq!(run(&["--no-raw", "-3"], input), out);
    assert!(run(&["--no-raw", "info", "server"], "").starts_with("# Server\n"));
    let out = run(&["--no-raw"], "hello 3\ncommand docs\nclient tracking on\nget k\nset k 1\nping");
    assert!(out.contains("\"proto\" => (integer) 3") && out.contains("PONG\n"));
    let (_, out, _) = feed(&mut cli(node.address(), &["--no-raw", "\x1b[2J"]), "");
    assert!(out.starts_with("(error) ERR") && !out.contains('\x1b'), "{out:?}");
}

#[test]
fn scan_lists_the_keys_that_pipe_has_loaded() {
    let node = Node::start(&[]);
    let pipe = |input: &str| feed(&mut cli(node.address(), &["--pipe"]), input);
    let set = |number| format!("*3\r\n$3\r\nSET\r\n$6\r\nk{number:05}\r\n$2\r\n\r\n\r\n");
    let (code, out, _) = pipe(&((0..20_000).map(set).collect::<String>() + "\nset 'a b' 1"));
    assert!(code == 0 && out.ends_with("server.\nerrors: 0, replies: 20001\n"), "{out}");
    let scan = |words: &[&str]| printed(cli(node.address(), &["--scan"]).args(words), "");
    assert_eq!(scan(&[]).lines().count(), 20_001);
    assert_eq!(scan(&["--pattern", "a*", "--count", "500", "--json"]), "\"a b\"\n");

    let (code, out, err) = pipe("incr k00000\nping\n");
    assert!(code == 1 && out.ends_with("errors: 1, replies: 2\n") && err.starts_with("ERR"));
    for (input, reason) in [
        ("*2\r\n$4\r\nINCR\r\n$1\r\n", "the input ends"),
        ("*1\r\n:1\r\nincr n\n", "invalid RESP"),
        ("subscribe a b\nincr n\n", "--pipe needs one reply"),
    ] {
        let (code, out, err) = pipe(&format!("incr n\n{input}"));
        assert!(code == 1 && err.contains(&format!("command 2: {reason}")), "{err}");
        assert_eq!(out, "errors: 0, replies: 1\n");
    }
    node.connect().check(&["GET", "n"], "$1\r\n3\r\n");
}

#[test]
fn pipe_fails_if_the_input_ends_within_a_transaction() {
    let node = Node::start(&[]);
    let input = "multi\nincr n\nexec\nmulti\nincr n\n";
    let (code, _, err) = feed(&mut cli(node.address(), &["--pipe"]), input);
    assert!(code == 1 && err.contains("ends without EXEC"), "{err}");
    node.connect().check(&["GET", "n"], "$1\r\n1\r\n");
}

#[test]
fn commands_repeat_and_stop_at_errors_on_request() {
    let node = Node::start(&[]);
    let run = |words: &[&str], input| feed(&mut cli(node.address(), words), input);
    assert_eq!(run(&["-r", "3", "-i", "0.001", "incr", "n"], "").1, "1\n2\n3\n");
    assert_eq!(run(&["-r", "2", "nonsense"], "").2.lines().count(), 2);
    let (code, _, err) = run(&["-e", "-r", "-1", "nonsense"], "");
    assert_eq!((code, err.lines().count()), (1, 1));
    let (code, out, _) = run(&["-e"], "incr n\nnonsense\nincr n\n");
    assert_eq!((code, &*out), (1, "4\n"));
    assert_eq!(run(&["dbsize"], ""), (0, "1\n".into(), String::new()));
    for wrong in [
        &["-r", "2"][..],
        &["-i", "nan", "ping"],
        &["--scan", "ping"],
        &["--pattern", "a*", "flushdb"],
    ] {
        assert_eq!(run(wrong, "").0, 2, "{wrong:?}");
    }
}

#[cfg(feature = "scripts")]
#[test]
fn eval_separates_keys_from_arguments_at_a_comma() {
    let (node, file) = (Node::start(&[]), tempfile::NamedTempFile::new().unwrap());
    fs::write(&file, "return {KEYS, ARGV}").unwrap();
    let eval = |words: &[&str]| {
        printed(cli(node.address(), &["--json", "--eval"]).arg(file.path()).args(words), "")
    };
    assert_eq!(eval(&[]), "[[],[]]\n");
    assert_eq!(eval(&["a", "b"]), "[[\"a\",\"b\"],[]]\n");
    assert_eq!(eval(&["a", ",", "-1", ","]), "[[\"a\"],[\"-1\",\",\"]]\n");
    let (code, _, err) = feed(&mut cli(node.address(), &["--eval", "missing.lua"]), "");
    assert!(code == 1 && err.contains("cannot read missing.lua"), "{err}");
}

#[test]
fn json_has_one_valid_line_for_each_reply() {
    let node = Node::start(&[]);
    let input = r#"hset h "f\n" "é\xff"
        hgetall h
        zadd z 1.5 a inf b
        zmscore z a b c
        multi
        incr h
        exec"#;
    let out = r#"1
{"f\n":"é\\xff"}
2
[1.5,"inf",null]
"OK"
"QUEUED"
[{"error":"WRONGTYPE Operation against a key holding the wrong kind of value"}]
"#;
    assert_eq!(feed(&mut cli(node.address(), &["--json"]), input), (1, out.into(), String::new()));
    let resp2 = printed(&mut cli(node.address(), &["--json", "-2", "zscore", "z", "a"]), "");
    assert_eq!(resp2, "\"1.5\"\n");
}

#[test]
fn other_options_of_redis_cli_name_their_alternative() {
    for (option, advice) in
        [("--bigkeys", "insight"), ("--pass=hunter2", "--askpass"), ("-4", "-h")]
    {
        let (code, _, err) = feed(&mut cli(free_port(), &[option]), "");
        assert!(code == 2 && err.contains("is not supported") && err.contains(advice), "{err}");
        assert!(!err.contains("hunter2"), "{err}");
    }
}

#[test]
fn askpass_reads_a_password_without_showing_it() {
    let node = Node::start(&["server.tokens=hunter2"]);
    let run = |input| feed(&mut cli(node.address(), &["--askpass"]), input);
    assert_eq!(run("hunter2\r\nincr n\n"), (0, "1\n".into(), String::new()));
    assert_eq!((run("wrong\nincr n\n").0, run("").0), (1, 2));

    let mut terminal =
        Terminal::run(cli(node.address(), &["--askpass", "incr", "n"]), "Password: ");
    terminal.master.write_all(b"hunter2\r").unwrap();
    let before = terminal.expect("(integer) 2");
    assert_eq!(before, "\r\n");
    let mut terminal = Terminal::run(cli(node.address(), &["--askpass"]), "Password: ");
    assert!(!terminal.echoes());
    terminal.press("\x03", "interrupted");
    assert!(terminal.echoes());
}

#[test]
fn password_after_dash_a_is_neither_printed_nor_used() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let port = address.port().to_string();
    for password in ["hunter2", "-hunter2", "/hunter2", &port, &format!("hunter2@{address}")] {
        for more in [&["ping"][..], &["-p", &port, "ping"]] {
            let (code, out, err) = feed(cli(address, &["-a", password]).args(more), "");
            assert!(code == 2 && err.contains("CRABCACHE_TOKEN"), "{err}");
            assert!(out.is_empty() && !err.contains(password), "{err}");
        }
    }
    let (code, _, err) = feed(&mut cli(address, &["--pass", "hunter2", "ping"]), "");
    assert!(code == 2 && !err.contains("hunter2"), "{err}");
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn login_works_over_tls_and_a_unix_socket() {
    let (pki, port) = (Pki::new(), free_port());
    let (socket, file) = (pki.path("socket"), pki.path("token"));
    let own = [format!("tls.port={port}"), format!("server.unix_socket={socket}")];
    let sets = [&pki.settings()[..], &own, &["server.tokens=secret".into()]].concat();
    let node = Node::start(&sets.iter().map(String::as_str).collect::<Vec<_>>());
    let (code, _, err) = feed(&mut cli(node.address(), &["get", "k"]), "");
    assert!(code == 1 && err.contains("NOAUTH") && err.contains("--token-file"), "{err}");

    // A line break at the end is no part of a secret, in a variable as in a file.
    pki.write("token", "secret\r\n");
    let mut over_tls =
        cli(format!("rediss://127.0.0.1:{port}"), &["--cacert", &pki.path("ca.crt")]);
    let large = "x".repeat(300_000);
    let out = printed(over_tls.env("CRABCACHE_TOKEN", "secret\n"), &format!("echo {large}\nping"));
    assert!(out == large + "\nPONG\n");
    assert_eq!(printed(&mut cli(&socket, &["--token-file", &file, "ping"]), ""), "PONG\n");
    let mut by_option = cli(node.address(), &["-s", "socket", "--token-file", &file]);
    let out = printed(by_option.current_dir(pki.path("")), "client info");
    assert!(out.contains(&socket), "{out}");
    let backup = ["backup", "-a", &socket, "--token-file", &file, "--to", &pki.path("backup")];
    printed(&mut crabcache(&backup), "");
    assert_eq!(feed(&mut cli(port, &["shutdown"]), "").0, 1);
}

/// A server that answers each command with `reply(command, own port)`, or closes the connection if
/// that is empty. It reports each command.
fn scripted(
    reply: impl Fn(&str, u16) -> String + Clone + Send + 'static,
) -> (u16, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let (sender, commands) = mpsc::channel();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let (reply, sender) = (reply.clone(), sender.clone());
            let mut lines = BufReader::new(stream.try_clone().expect("a descriptor"))
                .lines()
                .map_while(Result::ok);
            thread::spawn(move || {
                while let Some(head) = lines.next() {
                    let count: usize = head[1..].parse().expect("a count");
                    let words: Vec<_> = (0..count).filter_map(|_| lines.nth(1)).collect();
                    let command = words.join(" ");
                    let text = reply(&command, port);
                    sender.send(command).expect("the test is running");
                    if text.is_empty() || write!(stream, "{text}\r\n").is_err() {
                        return;
                    }
                }
            });
        }
    });
    (port, commands)
}

#[test]
fn redirects_keep_the_state_and_are_bounded() {
    let (second, seen) = scripted(|_, _| "+OK".into());
    let (first, seen_first) = scripted(move |command, own| match command {
        "get ask" => format!("-ASK 1 :{second}"),
        "get moved" => format!("-MOVED 1 127.0.0.1:{second}"),
        "get loop" => format!("-MOVED 1 127.0.0.1:{own}"),
        "incr lost" => String::new(),
        _ => "+OK".into(),
    });
    printed(&mut cli(first, &[]), "hello 3 setname auth auth app pw\nselect 2\nget ask");
    let commands: Vec<_> = seen.try_iter().collect();
    assert_eq!(commands, ["PING", "AUTH app pw", "SELECT 2", "HELLO 3", "ASKING", "get ask"]);
    printed(&mut cli(first, &["-n", "1", "-3"]), "reset\nget moved\nping");
    assert_eq!(seen.try_iter().collect::<Vec<_>>(), ["get moved", "ping"]);

    for input in ["multi\nget moved\nexec", "watch k\nget moved"] {
        let (code, _, err) = feed(&mut cli(first, &[]), input);
        assert!(code == 1 && err.contains("a transaction cannot move"), "{err}");
    }
    assert_eq!(seen.try_iter().count(), 0);
    let (code, _, err) = feed(&mut cli(first, &["get", "loop"]), "");
    assert!(code == 1 && err.contains("too many redirects"), "{err}");
    assert_eq!(seen_first.try_iter().filter(|command| command == "get loop").count(), 17);

    let (code, _, err) = feed(&mut cli(first, &[]), "incr lost\nping");
    assert!(code == 1 && err.contains("may or may not have been executed"), "{err}");
    assert_eq!(seen_first.try_iter().collect::<Vec<_>>(), ["incr lost"]);
}

/// A node of a cluster that requires a login, and lets only `admin` run CLIENT ROUTING.
fn cluster_node_with_login() -> (u16, mpsc::Receiver<String>) {
    let login = Arc::new(Mutex::new(String::new()));
    scripted(move |command, _| {
        let mut user = login.lock().expect("a lock");
        if let Some(name) = command.strip_prefix("auth ") {
            name.clone_into(&mut user);
        }
        match (command, user.as_str()) {
            (_, "") => "-NOAUTH Authentication required.",
            ("CLIENT ROUTING FORWARD", "reader pw") => "-NOPERM no permissions",
            ("HELLO", _) => "*2\r\n$4\r\nmode\r\n$7\r\ncluster",
            _ => "+OK",
        }
        .to_owned()
    })
}

#[test]
fn forwarding_starts_after_a_login_or_stops_the_input() {
    for option in ["--whole-cluster", "--pipe"] {
        let (port, seen) = cluster_node_with_login();
        printed(&mut cli(port, &[option]), "auth admin pw\nflushall\n");
        let commands: Vec<_> = seen.try_iter().skip(2).collect();
        assert_eq!(commands, ["auth admin pw", "CLIENT ROUTING FORWARD", "flushall"]);

        let (port, seen) = cluster_node_with_login();
        let (code, _, err) = feed(&mut cli(port, &[option]), "auth reader pw\nflushall\n");
        assert!(code == 1 && err.contains("forwarding port"), "{err}");
        assert!(seen.try_iter().all(|command| command != "flushall"));
    }
}

#[test]
fn messages_are_streamed_into_a_pipe() {
    let node = Node::start(&[]);
    let long = "x".repeat(100_000);
    for words in [&["subscribe", "news"][..], &["-3", "psubscribe", "n*"], &["monitor"]] {
        let mut child = Running(cli(node.address(), words).stdout(Stdio::piped()).spawn().unwrap());
        let mut lines = BufReader::new(child.0.stdout.take().unwrap()).lines().map(Result::unwrap);
        assert!(lines.any(|line| line == "1" || line == "OK"));
        for message in [long.as_str(), "last"] {
            node.connect().number(&["PUBLISH", "news", message]);
        }
        assert!(lines.any(|line| line.contains("last")), "{words:?}");
    }
}

/// The prompt, on a pseudo-terminal.
struct Terminal {
    master: File,
    child: Running,
    /// Output that no expectation has consumed.
    unread: String,
}

impl Terminal {
    fn start(node: &Node, home: Option<&Path>) -> Terminal {
        let mut command = cli(node.address(), &[]);
        command.envs(home.map(|home| ("HOME", home)));
        Terminal::run(command, "> ")
    }

    /// Starts a command and waits for its prompt.
    fn run(mut command: Command, prompt: &str) -> Terminal {
        let mut options = OpenOptions::new();
        options.read(true).write(true).custom_flags(libc::O_NOCTTY | libc::O_NONBLOCK);
        let master = options.open("/dev/ptmx").expect("a terminal");
        // SAFETY: The calls take no pointers, and the last returns a new descriptor.
        let slave = unsafe {
            assert_eq!(libc::unlockpt(master.as_raw_fd()), 0);
            let flags = libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC;
            let descriptor = libc::ioctl(master.as_raw_fd(), libc::TIOCGPTPEER, flags);
            assert!(descriptor >= 0);
            File::from_raw_fd(descriptor)
        };
        command
            .env("TERM", "xterm")
            .stdin(slave.try_clone().expect("a descriptor"))
            .stdout(slave.try_clone().expect("a descriptor"))
            .stderr(slave);
        // SAFETY: Both calls may be used between fork and exec.
        unsafe {
            command.pre_exec(|| {
                match libc::setsid() < 0 || libc::ioctl(0, libc::TIOCSCTTY, 0) < 0 {
                    true => Err(std::io::Error::last_os_error()),
                    false => Ok(()),
                }
            });
        }
        let child = Running(command.spawn().expect("it runs"));
        let mut terminal = Terminal { master, child, unread: String::new() };
        terminal.expect(prompt);
        terminal
    }

    fn echoes(&self) -> bool {
        // SAFETY: The structure consists of integers, and the pointer refers to a local value.
        unsafe {
            let mut settings: libc::termios = std::mem::zeroed();
            assert_eq!(libc::tcgetattr(self.master.as_raw_fd(), &raw mut settings), 0);
            settings.c_lflag & libc::ECHO != 0
        }
    }

    /// Waits for a text, and returns the output before it.
    #[track_caller]
    fn expect(&mut self, text: &str) -> String {
        let is_shown = within_patience(|| {
            let mut bytes = Vec::new();
            let _ = self.master.read_to_end(&mut bytes);
            self.unread += &String::from_utf8_lossy(&bytes);
            self.unread.contains(text)
        });
        assert!(is_shown, "no {text:?} in {:?}", self.unread);
        let shown = std::mem::take(&mut self.unread);
        let (before, after) = shown.split_once(text).expect("the text");
        self.unread = after.to_owned();
        before.to_owned()
    }

    #[track_caller]
    fn press(&mut self, keys: &str, shown: &str) {
        self.master.write_all(keys.as_bytes()).expect("an open terminal");
        self.expect(shown);
    }

    /// Enters a line, and waits for the reply and the next prompt.
    #[track_caller]
    fn enter(&mut self, keys: &str, reply: &str) {
        self.press(&format!("{keys}\r"), reply);
        self.expect("> ");
    }

    fn leave(mut self) {
        self.master.write_all(b"\x04").expect("an open terminal");
        assert!(self.child.0.wait().expect("it ends").success());
    }
}

#[test]
fn prompt_completes_and_remembers_commands_without_secrets() {
    let (node, home) = (Node::start(&[]), tempfile::tempdir().unwrap());
    let mut terminal = Terminal::start(&node, Some(home.path()));
    terminal.press("incrbyf\t", "key increment");
    terminal.enter("n 1.5", "\"1.5\"");
    terminal.enter("CLIENT GETN\t", "(nil)");
    terminal.enter("help hget", "HGET key field");
    terminal.enter("acl setuser app on >hunter2 +@all ~*", "OK");
    terminal.enter("auht hunter2", "unknown command");
    terminal.enter("acl setusr app >hunter2", "unknown subcommand");
    terminal.enter("auth \"hunter2", "unbalanced quotes");
    terminal.enter("incr a\rincrby a 10", "(integer) 11");
    terminal.enter("auth app hunter2", "OK");
    terminal.enter("\x1b[A", "(integer) 21");
    terminal.leave();
    let file = home.path().join(".crabcache_history");
    let saved = "incrbyfloat n 1.5\nCLIENT GETNAME\nincr a\nincrby a 10\n";
    assert_eq!(fs::read_to_string(&file).unwrap(), saved);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

    fs::write(&file, "ping\n".repeat(2000) + saved).unwrap();
    let mut terminal = Terminal::start(&node, Some(home.path()));
    terminal.enter("\x1b[A", "(integer) 31");
    assert_eq!(fs::read_to_string(&file).unwrap().lines().count(), 1000);

    // Nothing can be created below a file.
    let mut terminal = Terminal::start(&node, Some(&file));
    terminal.enter("incr a", "(integer) 32");
    terminal.enter("\x1b[A", "(integer) 33");
}

#[test]
fn prompt_lists_groups_repeats_commands_and_changes_its_node() {
    let (first, second) = (Node::start(&[]), Node::start(&[]));
    let mut terminal = Terminal::start(&first, None);
    terminal.enter("help @sorted_set", "ZUNIONSTORE");
    terminal.enter("help @none", "@string");
    terminal.enter("3 incr n", "(integer) 3");
    terminal.enter("connect nowhere", "HOST PORT");
    let connect = format!("connect {}", second.address()).replace(':', " ");
    terminal.press(&format!("{connect}\r"), &format!("{}> ", second.address()));
    terminal.enter("incr n", "(integer) 1");
    terminal.enter("multi", "OK");
    terminal.enter(&connect, "end the transaction");
}

#[test]
fn port_option_keeps_the_host_of_a_clusters_login() {
    let node = Node::start(&[]);
    let port = node.address().port().to_string();
    let mut command = cli("redis://127.0.0.2:1", &["-p", &port, "ping"]);
    assert_eq!(printed(&mut command, ""), "PONG\n");
    let (_, _, error) = feed(command.env("CRABCACHE_NODES", "127.0.0.2:1"), "");
    assert!(error.contains(&format!("127.0.0.2:{port}")), "{error}");
}

#[test]
fn prompt_survives_interrupts_and_lost_connections() {
    let node = Node::start(&[]);
    let (mut terminal, mut other) = (Terminal::start(&node, None), node.connect());
    terminal.enter("select 3", "OK");
    terminal.enter("set k kept", "OK");
    let until_blocked = |count: &str| {
        let line = format!("blocked_clients:{count}");
        eventually(&line, || node.connect().text(&["INFO", "clients"]).contains(&line));
    };
    terminal.press("blpop jobs 0\r", "\n");
    until_blocked("1");
    terminal.press("\x03", "interrupted");
    terminal.expect("[3]> ");
    until_blocked("0");
    terminal.press("subscribe news\r", "Reading messages");
    other.number(&["PUBLISH", "news", "hello"]);
    terminal.expect("3) \"hello\"");
    terminal.press("\x03", "[3]> ");

    terminal.enter("multi", "OK");
    terminal.enter("set k first", "QUEUED");
    assert!(other.number(&["CLIENT", "KILL", "TYPE", "normal"]) > 0);
    eventually("the connection ends", || !other.text(&["CLIENT", "LIST"]).contains("db=3"));
    terminal.enter("set k second", "crabcache: ");
    terminal.enter("set k third", "not sent");
    terminal.enter("exec", "has been discarded");
    terminal.enter("get k", "\"kept\"");
    terminal.leave();
}
