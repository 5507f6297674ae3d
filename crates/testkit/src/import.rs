//! A real Redis, a connection to any server, a proxy that intercepts commands, and the binary.
#![allow(dead_code, reason = "each test program uses a part of it")]

use crate::common::{Node, PATIENCE};
use crate::ports;
use ::redis::{FromRedisValue, Value};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;

/// A running `redis-server`; ends with the test.
pub(crate) struct Redis {
    process: Child,
    pub(crate) address: String,
    directory: tempfile::TempDir,
}

impl Redis {
    /// Starts one with these options, or says that there is none.
    pub(crate) fn start(options: &str) -> Option<Redis> {
        Redis::start_program("redis-server", options)
    }

    /// The same with another program, such as Valkey.
    pub(crate) fn start_program(program: &str, options: &str) -> Option<Redis> {
        Redis::start_on(program, options, ports::free_port())
    }

    /// Kills the server and starts an empty `redis-server` on the same port.
    pub(crate) fn restart(self, options: &str) -> Redis {
        let port = self.address.rsplit(':').next().and_then(|port| port.parse().ok());
        drop(self);
        Redis::start_on("redis-server", options, port.expect("a port")).expect("a Redis")
    }

    fn start_on(program: &str, options: &str, port: u16) -> Option<Redis> {
        let directory = tempfile::tempdir().expect("a directory");
        let mut command = Command::new(program);
        command.args(["--port", &port.to_string(), "--save", "", "--bind", "127.0.0.1"]);
        command.args(options.split_whitespace()).current_dir(directory.path());
        let Ok(mut process) = command.stdout(Stdio::piped()).spawn() else {
            eprintln!("not run: no {program}");
            return None;
        };
        let log = BufReader::new(process.stdout.as_mut().expect("its output"));
        let is_ready = |line: &String| line.contains("eady to accept connections");
        log.lines().map_while(Result::ok).find(is_ready).expect("a Redis that starts");
        Some(Redis { process, address: format!("127.0.0.1:{port}"), directory })
    }

    pub(crate) fn connect(&self) -> Connection {
        Connection::to(&self.address)
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Starts a node, and returns it with its address and a connection.
pub(crate) fn start_node(settings: &[&str]) -> (Node, String, Connection) {
    let node = Node::start(settings);
    let address = node.address().to_string();
    let connection = Connection::to(&address);
    (node, address, connection)
}

pub(crate) struct Connection(::redis::Connection);

impl Connection {
    pub(crate) fn to(address: &str) -> Connection {
        let client = ::redis::Client::open(format!("redis://{address}")).expect("an address");
        let connection = client.get_connection().expect("a connection");
        connection.set_read_timeout(Some(PATIENCE)).expect("a socket");
        Connection(connection)
    }

    /// Runs a command whose words are separated by spaces.
    #[track_caller]
    pub(crate) fn get<T: FromRedisValue>(&mut self, line: &str) -> T {
        self.get_with(line, &[])
    }

    /// The same, with further arguments.
    #[track_caller]
    pub(crate) fn get_with<T: FromRedisValue>(&mut self, line: &str, more: &[&[u8]]) -> T {
        let mut command = ::redis::Cmd::new();
        command.arg(line.split(' ').collect::<Vec<_>>()).arg(more);
        command.query(&mut self.0).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// Runs such commands in one pipeline.
    #[track_caller]
    pub(crate) fn run(&mut self, lines: impl IntoIterator<Item = impl AsRef<str>>) {
        let mut pipeline = ::redis::pipe();
        for line in lines {
            let mut command = ::redis::Cmd::new();
            command.arg(line.as_ref().split(' ').collect::<Vec<_>>());
            pipeline.add_command(command);
        }
        pipeline.query::<Value>(&mut self.0).expect("commands that succeed");
    }

    /// A number of INFO.
    pub(crate) fn info(&mut self, name: &str) -> u64 {
        self.get::<::redis::InfoDict>("INFO").get(name).expect("a field of INFO")
    }

    /// The value of a key, without the times that a stream's groups record.
    pub(crate) fn value(&mut self, key: &str) -> ::rdb::Value {
        let mut value = ::rdb::load(&self.get::<Vec<u8>>(&format!("DUMP {key}"))).expect(key);
        value.sort();
        if let ::rdb::Value::Stream(stream) = &mut value {
            for group in &mut stream.groups {
                group.pending.iter_mut().for_each(|entry| entry.delivered_ms = 0);
                group.consumers.iter_mut().for_each(|one| (one.seen_ms, one.active_ms) = (0, None));
            }
        }
        value
    }

    /// Asserts that both servers have the same keys with the same values.
    #[track_caller]
    pub(crate) fn assert_same(&mut self, other: &mut Connection) {
        let (mut keys, mut others): (Vec<String>, Vec<String>) =
            (self.get("KEYS *"), other.get("KEYS *"));
        keys.sort();
        others.sort();
        assert_eq!(keys, others);
        keys.iter().for_each(|key| assert!(self.value(key) == other.value(key), "{key} differs"));
    }
}

/// Bytes that do not compress.
pub(crate) fn noise(length: usize) -> Vec<u8> {
    let mut state = length as u64;
    let next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(length).collect()
}

/// What a proxy does with a command.
pub(crate) enum Action {
    Forward,
    Reply(String),
    Close,
}

impl Action {
    pub(crate) fn bulk(text: &str) -> Action {
        Action::Reply(format!("${}\r\n{text}\r\n", text.len()))
    }
}

/// Starts a proxy for `upstream` and returns its address. `intercept` receives the start of each
/// command as a line.
pub(crate) fn proxy(
    upstream: &str,
    intercept: impl FnMut(&str) -> Action + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let (upstream, intercept) = (upstream.to_owned(), Arc::new(Mutex::new(intercept)));
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let (server, intercept) = (TcpStream::connect(&upstream), intercept.clone());
            let intercept = move |line: &str| intercept.lock().expect("no panic")(line);
            thread::spawn(move || relay(client, server.ok()?, &intercept));
        }
    });
    address
}

fn relay(client: TcpStream, server: TcpStream, intercept: &dyn Fn(&str) -> Action) -> Option<()> {
    client.set_nodelay(true).and(server.set_nodelay(true)).ok()?;
    let (mut client, mut server) = (BufReader::new(client), BufReader::new(server));
    loop {
        let (mut command, mut reply) = (Vec::new(), Vec::new());
        read_value(&mut client, &mut command)?;
        let words = crabcache::resp::split_command(&command)?;
        let start =
            words.iter().take(3).map(|word| String::from_utf8_lossy(&word[..word.len().min(80)]));
        match intercept(&start.collect::<Vec<_>>().join(" ")) {
            Action::Close => return None,
            Action::Reply(text) => reply = text.into_bytes(),
            Action::Forward => {
                server.get_mut().write_all(&command).ok()?;
                read_value(&mut server, &mut reply)?;
            }
        }
        client.get_mut().write_all(&reply).ok()?;
    }
}

/// Appends the bytes of one RESP2 value to `out`.
fn read_value(from: &mut impl BufRead, out: &mut Vec<u8>) -> Option<()> {
    let mut line = String::new();
    from.read_line(&mut line).ok()?;
    out.extend_from_slice(line.as_bytes());
    match (line.get(..1)?, line[1..].trim_end().parse::<u64>()) {
        ("$", Ok(length)) => from.take(length + 2).read_to_end(out).ok().map(drop),
        ("*", Ok(count)) => (0..count).try_for_each(|_| read_value(from, out)),
        _ => Some(()),
    }
}

/// The exit code and the output of the binary.
pub(crate) struct Run {
    code: Option<i32>,
    pub(crate) output: String,
}

impl Run {
    pub(crate) fn of(words: &[&str]) -> Run {
        Run::with_environment(words, &[])
    }

    pub(crate) fn with_environment(words: &[&str], variables: &[(&str, &str)]) -> Run {
        let mut command = Command::new(env!("CARGO_BIN_EXE_crabcache"));
        command.args(words).env_clear().envs(variables.iter().copied());
        let out = command.output().expect("the binary runs");
        let output = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
        Run { code: out.status.code(), output }
    }

    pub(crate) fn is_success(&self) -> bool {
        self.code == Some(0)
    }

    /// Asserts the exit code, and that the output contains all of `texts`.
    #[track_caller]
    pub(crate) fn expect(self, code: i32, texts: &[&str]) -> Run {
        assert_eq!(self.code, Some(code), "{}", self.output);
        texts
            .iter()
            .for_each(|text| assert!(self.output.contains(text), "{text}: {}", self.output));
        self
    }

    #[track_caller]
    pub(crate) fn expect_no(self, text: &str) -> Run {
        assert!(!self.output.contains(text), "{text}: {}", self.output);
        self
    }
}

pub(crate) fn migrate(from: &str, to: &str, options: &[&str]) -> Run {
    Run::of(&[&["migrate", "--from", from, "--to", to], options].concat())
}
