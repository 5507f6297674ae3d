//! Runs the commands that move data between servers, and compares the results through redis-rs.

use crate::{Node, PATIENCE, crabcache};
use redis::FromRedisValue;

/// Starts a node, and returns it with its address and a connection.
pub fn start_node(settings: &[&str]) -> (Node, String, Connection) {
    let node = Node::start(settings);
    let address = node.address().to_string();
    let connection = Connection::to(&address);
    (node, address, connection)
}

/// A redis-rs connection, which converts replies to Rust types.
pub struct Connection(redis::Connection);

impl Connection {
    /// Connects to a host and port.
    pub fn to(address: &str) -> Connection {
        let client = redis::Client::open(format!("redis://{address}")).expect("an address");
        let connection = client.get_connection().expect("a connection");
        connection.set_read_timeout(Some(PATIENCE)).expect("a socket");
        Connection(connection)
    }

    /// Runs a command whose words are separated by spaces.
    #[track_caller]
    pub fn get<T: FromRedisValue>(&mut self, line: &str) -> T {
        self.get_with(line, &[])
    }

    /// The same, with further arguments.
    #[track_caller]
    pub fn get_with<T: FromRedisValue>(&mut self, line: &str, more: &[&[u8]]) -> T {
        let mut command = redis::Cmd::new();
        command.arg(line.split(' ').collect::<Vec<_>>()).arg(more);
        command.query(&mut self.0).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// Runs one or more such commands in one pipeline.
    #[track_caller]
    pub fn run(&mut self, lines: impl IntoIterator<Item = impl AsRef<str>>) {
        pipeline(lines).exec(&mut self.0).expect("commands that succeed");
    }

    /// Runs any number of such commands in one pipeline, and returns their replies.
    #[track_caller]
    pub fn get_all<T: FromRedisValue>(
        &mut self,
        lines: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Vec<T> {
        let pipeline = pipeline(lines);
        // redis-rs refuses an empty pipeline.
        if pipeline.is_empty() {
            return Vec::new();
        }
        pipeline.query(&mut self.0).expect("commands that succeed")
    }

    /// A number of INFO.
    pub fn info(&mut self, name: &str) -> u64 {
        self.get::<redis::InfoDict>("INFO").get(name).expect("a field of INFO")
    }

    /// The value of a key, without the times that a stream's groups record.
    pub fn value(&mut self, key: &str) -> rdb::Value {
        self.values(&[key]).remove(0)
    }

    /// The values of several keys, which are read in one pipeline.
    pub fn values(&mut self, keys: &[impl AsRef<str>]) -> Vec<rdb::Value> {
        let keys = keys.iter().map(AsRef::as_ref);
        let dumps = self.get_all::<Vec<u8>>(keys.clone().map(|key| format!("DUMP {key}")));
        keys.zip(dumps).map(|(key, dump)| comparable(rdb::load(&dump).expect(key))).collect()
    }

    /// Asserts that both servers have the same keys with the same values.
    #[track_caller]
    pub fn assert_same(&mut self, other: &mut Connection) {
        let (mut keys, mut others): (Vec<String>, Vec<String>) =
            (self.get("KEYS *"), other.get("KEYS *"));
        keys.sort();
        others.sort();
        assert_eq!(keys, others);
        let pairs = self.values(&keys).into_iter().zip(other.values(&keys));
        keys.iter()
            .zip(pairs)
            .for_each(|(key, (own, other))| assert!(own == other, "{key} differs"));
    }
}

fn pipeline(lines: impl IntoIterator<Item = impl AsRef<str>>) -> redis::Pipeline {
    let mut pipeline = redis::pipe();
    for line in lines {
        let mut command = redis::Cmd::new();
        command.arg(line.as_ref().split(' ').collect::<Vec<_>>());
        pipeline.add_command(command);
    }
    pipeline
}

fn comparable(mut value: rdb::Value) -> rdb::Value {
    value.sort();
    if let rdb::Value::Stream(stream) = &mut value {
        for group in &mut stream.groups {
            group.pending.iter_mut().for_each(|entry| entry.delivered_ms = 0);
            group.consumers.iter_mut().for_each(|one| (one.seen_ms, one.active_ms) = (0, None));
        }
    }
    value
}

/// Bytes that do not compress.
pub fn noise(length: usize) -> Vec<u8> {
    let mut state = length as u64;
    let next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(length).collect()
}

/// The exit code and the output of the binary.
pub struct Run {
    code: Option<i32>,
    /// Standard output, followed by standard error.
    pub output: String,
}

impl Run {
    /// Runs the binary with these arguments.
    pub fn of(words: &[&str]) -> Run {
        Run::with_environment(words, &[])
    }

    /// Runs the binary with only these environment variables.
    pub fn with_environment(words: &[&str], variables: &[(&str, &str)]) -> Run {
        let out =
            crabcache(words).envs(variables.iter().copied()).output().expect("the binary runs");
        let output = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
        Run { code: out.status.code(), output }
    }

    /// Whether the exit code is 0.
    pub fn is_success(&self) -> bool {
        self.code == Some(0)
    }

    /// Asserts the exit code, and that the output contains all of `texts`.
    #[track_caller]
    pub fn expect(self, code: i32, texts: &[&str]) -> Run {
        assert_eq!(self.code, Some(code), "{}", self.output);
        texts
            .iter()
            .for_each(|text| assert!(self.output.contains(text), "{text}: {}", self.output));
        self
    }

    /// Asserts that the output lacks this text.
    #[track_caller]
    pub fn expect_no(self, text: &str) -> Run {
        assert!(!self.output.contains(text), "{text}: {}", self.output);
        self
    }
}

/// Runs `crabcache migrate`.
pub fn migrate(from: &str, to: &str, options: &[&str]) -> Run {
    Run::of(&[&["migrate", "--from", from, "--to", to], options].concat())
}
