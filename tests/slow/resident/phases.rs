//! Phases that shift the types, sizes and TTLs of a node's data, and the state of its clients.

use std::io::{BufReader, Write};
use std::net::TcpStream;
use testkit::replies::{Reply, read_reply};
use testkit::{Client, Rng, resp, seed};

/// Commands are sent in pipelines of about this size.
const PIPELINE_BYTES: usize = 128 * 1024;
const TYPES: [Type; 6] =
    [Type::Hash, Type::List, Type::Set, Type::Sorted, Type::Stream, Type::Text];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Type {
    Text,
    Hash,
    List,
    Set,
    Sorted,
    Stream,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Phase {
    /// Writes `percent` of the limit in new keys, and reads every eighth key of the last fill.
    Fill { kind: Type, elements: usize, element_bytes: usize, percent: usize },
    /// Deletes all keys but one in `kept`.
    Delete { kept: usize },
    /// Lets them expire within half a second instead.
    Expire { kept: usize },
    /// A further client takes what it can get, and stays until the next such phase.
    Client { kind: ClientState, name_bytes: usize },
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ClientState {
    Tracks,
    Watches,
    Blocks,
    DoesNotRead,
}

impl Phase {
    /// One limit's worth of keys, of all types and of sizes with different pages in the allocator.
    pub(crate) fn fill_with_every_type() -> impl Iterator<Item = Phase> {
        let sizes = [(3, 1000), (100, 60), (2, 20_000), (30, 200), (20, 300), (1, 500)];
        TYPES.into_iter().zip(sizes).map(|(kind, (elements, element_bytes))| Phase::Fill {
            kind,
            elements,
            element_bytes,
            percent: 16,
        })
    }
}

pub(crate) struct Workload {
    port: u16,
    limit: usize,
    random: Rng,
    pipeline: Pipeline,
    /// The keys that may exist, and where those of the last fill begin.
    keys: Vec<String>,
    last_fill: usize,
    written: usize,
    other: Option<Client>,
}

impl Workload {
    pub(crate) fn new(port: u16, limit: u64) -> Workload {
        let (random, pipeline) = (Rng::with_seed(seed()), Pipeline::new(port));
        let (keys, last_fill, written, other) = Default::default();
        Workload { port, limit: limit as usize, random, pipeline, keys, last_fill, written, other }
    }

    /// A fill, and what follows it. Every second one is of collections.
    pub(crate) fn choose(&mut self) -> Vec<Phase> {
        let random = &mut self.random;
        self.written += 1;
        let kind = TYPES
            [if self.written % 2 == 1 { random.usize(..5) } else { random.usize(3..9).min(5) }];
        let element_bytes = [150, 400, 1000, 3000, 20_000, 100_000][random.usize(..6)];
        let elements =
            if kind == Type::Text { 1 } else { (3000 / element_bytes + 1) << random.u32(..3) };
        let mut phases = vec![Phase::Fill { kind, elements, element_bytes, percent: 110 }];
        let states = [
            ClientState::Tracks,
            ClientState::Watches,
            ClientState::Blocks,
            ClientState::DoesNotRead,
        ];
        let (kind, name_bytes) =
            (states[random.usize(..4)], [100, 2000, 30_000][random.usize(..3)]);
        phases.push(Phase::Client { kind, name_bytes });
        let kept = [2, 3, 8, 20][random.usize(..4)];
        phases.extend([Phase::Delete { kept }, Phase::Expire { kept }].get(random.usize(..3)));
        phases
    }

    pub(crate) fn run(&mut self, phase: Phase) {
        match phase {
            Phase::Fill { kind, elements, element_bytes, percent } => {
                let count = self.limit / 100 * percent / (elements * element_bytes + 100);
                self.fill(kind, (elements, element_bytes), count);
            }
            Phase::Delete { kept } | Phase::Expire { kept } => {
                for key in self.keys.extract_if(.., |_| self.random.usize(..kept) > 0) {
                    match phase {
                        Phase::Delete { .. } => self.pipeline.add(&["DEL", &key]),
                        _ => self.pipeline.add(&["PEXPIRE", &key, "500"]),
                    }
                }
                self.last_fill = 0;
            }
            Phase::Client { kind, name_bytes } => self.add_client(kind, name_bytes),
        }
        self.pipeline.flush();
    }

    fn fill(&mut self, kind: Type, (elements, element_bytes): (usize, usize), count: usize) {
        let earlier = std::mem::replace(&mut self.last_fill, self.keys.len())..self.keys.len();
        let mut hot = earlier.clone().step_by(8).cycle();
        let values: Vec<String> = (0..elements).map(|i| padded(i, element_bytes)).collect();
        let numbers: Vec<String> = (0..elements).map(|i| i.to_string()).collect();
        let values = || values.iter().map(String::as_str);
        let pairs = || numbers.iter().zip(values()).flat_map(|(number, value)| [number, value]);
        for i in 0..count {
            let key = format!("key:{}", self.random.u64(..));
            let with = |name, rest: Vec<&str>| resp(&[&[name, key.as_str()], &rest[..]].concat());
            let commands = match kind {
                Type::Text => vec![with("SET", values().collect())],
                Type::List => vec![with("RPUSH", values().collect())],
                Type::Set => vec![with("SADD", values().collect())],
                Type::Hash => vec![with("HSET", pairs().collect())],
                Type::Sorted => vec![with("ZADD", pairs().collect())],
                Type::Stream => values().map(|value| with("XADD", vec!["*", "f", value])).collect(),
            };
            commands.iter().for_each(|command| self.pipeline.add_encoded(command));
            // Each of them is read four times.
            let reads = |i: usize| i * earlier.len() / 2 / count;
            for at in hot.by_ref().take(reads(i + 1) - reads(i)) {
                self.pipeline.add(&["TOUCH", &self.keys[at]]);
            }
            self.keys.push(key);
        }
    }

    /// It asks for half of the limit.
    fn add_client(&mut self, kind: ClientState, name_bytes: usize) {
        let client = self.other.insert(Client::connect(self.port));
        let (count, each) = (self.limit / 2 / (name_bytes + 150), 30_000 / name_bytes);
        let names: Vec<String> = (0..count).map(|i| padded(i, name_bytes)).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        match kind {
            ClientState::Tracks | ClientState::Watches => {
                let name = if matches!(kind, ClientState::Tracks) { "EXISTS" } else { "WATCH" };
                client.check(&["CLIENT", "TRACKING", "ON"], "+OK\r\n");
                for names in names.chunks(each) {
                    client.run(&[&[name], names].concat());
                }
            }
            ClientState::Blocks => {
                client.send_command(&[&["BLPOP"], &names[..count / 64], &["0"]].concat());
            }
            ClientState::DoesNotRead => {
                client.send_command(&["SUBSCRIBE", "channel"]);
                client.skip(6);
                names.iter().for_each(|name| self.pipeline.add(&["PUBLISH", "channel", name]));
            }
        }
    }

    /// The values of all keys.
    pub(crate) fn digests(&mut self) -> Vec<Reply> {
        let mut client = Client::connect(self.port);
        let dumps = self.keys.iter().map(|key| ["DUMP", key]).collect::<Vec<_>>();
        dumps.chunks(100).flat_map(|commands| client.run_all(commands)).collect()
    }
}

/// A number that is filled up to a length.
fn padded(number: usize, len: usize) -> String {
    let text = number.to_string();
    "x".repeat(len - text.len()) + &text
}

/// Commands that are sent together. They may fail only for lack of memory.
struct Pipeline {
    socket: BufReader<TcpStream>,
    bytes: Vec<u8>,
    count: usize,
}

impl Pipeline {
    fn new(port: u16) -> Pipeline {
        let socket = BufReader::new(Client::connect(port).stream().try_clone().expect("a socket"));
        Pipeline { socket, bytes: Vec::new(), count: 0 }
    }

    fn add(&mut self, words: &[&str]) {
        self.add_encoded(&resp(words));
    }

    fn add_encoded(&mut self, command: &[u8]) {
        self.bytes.extend_from_slice(command);
        self.count += 1;
        if self.bytes.len() >= PIPELINE_BYTES {
            self.flush();
        }
    }

    fn flush(&mut self) {
        self.socket.get_mut().write_all(&std::mem::take(&mut self.bytes)).expect("the node reads");
        for _ in 0..std::mem::take(&mut self.count) {
            if let Reply::Error(text) = read_reply(&mut self.socket) {
                assert!(text.starts_with("OOM"), "{text}");
            }
        }
    }
}
