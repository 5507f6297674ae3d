//! Sends every command of the table to a full node with the default limit of a container, and
//! checks that its memory stays within that container. `cases` has the inputs.

mod cases;

use cases::{BOUNDED, GROUPS, Group};
use crabcache_protocol::command::spec::{self, Spec};
use std::io::{Read, Write};
use testkit::cgroup::Cgroup;
use testkit::replies::Reply;
use testkit::resident::Growth;
use testkit::{Client, Node, resp};

const CONTAINER_BYTES: u64 = 256 << 20;
/// The length of `BIG`. One copy of it is more than a full node has to spare.
const BIG_BYTES: usize = 58_000_000;
/// The keys that the cases use. The node never evicts them.
const KEYS: [&str; 3] = ["k", "k2", "knew"];
/// Errors which show that a case does not test what it was written for.
const MISTAKES: [&str; 6] =
    ["ERR wrong number", "ERR syntax", "ERR unknown", "WRONGTYPE", "NOGROUP", "free buffer memory"];

/// A node that has seen the limit of its container. That limit is then lifted, so that a peak is
/// measured instead of ending the test.
struct FullNode {
    node: Node,
    _cgroup: Cgroup,
    client: Client,
    evicts: bool,
    /// The commands that create the data.
    data: Vec<u8>,
    fillers: usize,
    failures: Vec<String>,
}

impl FullNode {
    fn start(name: &str, evicts: bool, data: &[u8]) -> Option<FullNode> {
        let cgroup = Cgroup::new(&format!("commands-{name}"))?;
        cgroup.set_limit(CONTAINER_BYTES);
        let mut command = cgroup.command();
        command.arg(env!("CARGO_BIN_EXE_crabcache"));
        let policy = if evicts { "memory.policy=auto" } else { "memory.policy=noeviction" };
        let settings = [policy, "memory.keep_prefixes=k", "server.script_time=1h"];
        let node = Node::run(command, None, &settings);
        let mut client = node.connect();
        assert!(client.info("maxmemory") < CONTAINER_BYTES);
        cgroup.set_limit(16 * CONTAINER_BYTES);
        let (data, fillers, failures) = (data.to_vec(), 0, Vec::new());
        let mut full = FullNode { node, _cgroup: cgroup, client, evicts, data, fillers, failures };
        full.create_data();
        Some(full)
    }

    fn create_data(&mut self) {
        self.client.check(&["FLUSHALL"], "+OK\r\n");
        testkit::eventually("the old data is freed", || {
            self.client.info("used_memory") < CONTAINER_BYTES / 8
        });
        let replies = exchange(&self.node, &self.data, usize::MAX);
        let error = replies.lines().find(|line| line.starts_with('-'));
        assert_eq!(error, None, "the data was not created");
    }

    /// Writes strings until the node evicts or refuses one.
    fn fill(&mut self) {
        const BATCH: usize = 100;
        let (value, evicted) = ("f".repeat(10_000), self.client.info("evicted_keys"));
        for _ in 0..CONTAINER_BYTES as usize / (BATCH * value.len()) {
            let names = (self.fillers..self.fillers + BATCH).map(|i| format!("f{i}"));
            let names: Vec<String> = names.collect();
            self.fillers += BATCH;
            let batch: Vec<_> = names.iter().map(|name| ["SET", name, &value]).collect();
            if self.client.run_all(&batch).iter().any(|reply| *reply != Reply::ok())
                || self.evicts && self.client.info("evicted_keys") > evicted
            {
                return;
            }
        }
        panic!("the node does not become full");
    }

    /// Sends a case to the full node, notes what is wrong, and returns the start of the reply.
    fn check(&mut self, case: &str, request: &[u8]) -> String {
        self.fill();
        let sizes = |client: &mut Client| client.run_all(&KEYS.map(|key| ["MEMORY", "USAGE", key]));
        let before = sizes(&mut self.client);
        self.client.check(&[&["WATCH"], &KEYS[..]].concat(), "+OK\r\n");
        let mut memory = Growth::from_zero(self.node.process());
        let reply = exchange(&self.node, request, 200);
        let peak = memory.peak_bytes();
        let is_touched = self.client.run_all(&[["MULTI"], ["EXEC"]])[1] == Reply::Null;
        let after = sizes(&mut self.client);
        let is_changed = is_touched || after != before;
        let is_refused = reply.contains("OOM ");
        let must_run = case.starts_with('!') || self.evicts && case.starts_with('+');
        let outcome =
            format!("{} MiB, evicts: {}, {case:.90}: {reply:.70?}", peak >> 20, self.evicts);
        println!("{outcome:.220}");
        let faults = [
            (peak > CONTAINER_BYTES, "too much memory"),
            (is_refused && is_changed, "refused after a change"),
            (is_refused && must_run, "refused"),
        ];
        let faults = faults.iter().filter(|(is_found, _)| *is_found);
        self.failures.extend(faults.map(|(_, fault)| format!("{fault}: {outcome:.220}")));
        let has_only_added = after[..2] == before[..2] && self.client.number(&["DEL", KEYS[2]]) > 0;
        if is_changed && !has_only_added {
            self.create_data();
        }
        reply
    }
}

/// Sends commands on a new connection, reads all replies, and returns their first bytes.
fn exchange(node: &Node, request: &[u8], kept_bytes: usize) -> String {
    let mut client = node.connect();
    let mut socket = &*client.stream();
    let (mut kept, mut buffer) = (Vec::new(), vec![0; 1 << 20]);
    std::thread::scope(|scope| {
        // The node closes the connection after a command that is too long.
        scope.spawn(move || {
            socket.write_all(request)?;
            socket.write_all(b"RESET\r\nQUIT\r\n")
        });
        loop {
            match socket.read(&mut buffer) {
                Ok(0) => break,
                Ok(len) => kept.extend_from_slice(&buffer[..len.min(kept_bytes - kept.len())]),
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => break,
                Err(error) => panic!("no reply: {error}"),
            }
        }
    });
    String::from_utf8_lossy(&kept).into_owned()
}

/// Repeats the parts of a case that are written as `~count~text~`.
fn expand(line: &str) -> String {
    let (mut parts, mut text) = (line.split('~'), String::new());
    while let Some(plain) = parts.next() {
        text +=
            &plain.replace("BIG", &"x".repeat(if plain.contains("BIG") { BIG_BYTES } else { 0 }));
        let Some((count, repeated)) = parts.next().zip(parts.next()) else { break };
        let count: usize = count.parse().expect("a count");
        let pieces: Vec<&str> = repeated.split('%').collect();
        match pieces.len() {
            1 => text += &repeated.repeat(count),
            _ => (1..=count).for_each(|i| text += &pieces.join(itoa::Buffer::new().format(i))),
        }
    }
    text
}

/// The commands of a case as RESP.
fn encode(case: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for command in
        expand(case.trim_start_matches(['!', '+'])).split('\r').filter(|it| !it.is_empty())
    {
        bytes.append(&mut resp(&command.split(' ').collect::<Vec<_>>()));
    }
    bytes
}

/// Creates the data of a group. `PART` stands for the number of each of its parts.
fn encode_data(group: &Group) -> Vec<u8> {
    let (mut bytes, (parts, part)) = (Vec::new(), group.parts);
    let part = String::from_utf8(encode(part)).expect("text");
    (1000..1000 + parts)
        .for_each(|i| bytes.extend_from_slice(part.replace("PART", &i.to_string()).as_bytes()));
    [bytes, encode(group.data)].concat()
}

/// A RESTORE of a string, or of a list of one string, that is 88 times as long as its payload.
fn compressed_restore(is_list: bool, len: usize) -> Vec<u8> {
    let runs = len / 264;
    let packed = [&[0, b'x'][..], &[0xe0, 0xff, 0].repeat(runs)].concat();
    let number = |number: usize| [&[0x80][..], &(number as u32).to_be_bytes()].concat();
    let kind: &[u8] = if is_list { &[1, 1] } else { &[0] };
    let mut payload =
        [kind, &[0xc3], &number(packed.len()), &number(1 + 264 * runs), &packed, &[9, 0]].concat();
    payload.extend(rdb::Crc64::of(&payload).to_le_bytes());
    restore(&payload)
}

fn restore(payload: &[u8]) -> Vec<u8> {
    let head = format!("*4\r\n$7\r\nRESTORE\r\n$4\r\nknew\r\n$1\r\n0\r\n${}\r\n", payload.len());
    [head.as_bytes(), payload, b"\r\n"].concat()
}

/// Runs `check` with a node that evicts and with one that does not.
fn on_both_nodes(name: &str, data: &[u8], check: impl Fn(&mut FullNode)) {
    let mut failures = Vec::new();
    for evicts in [true, false] {
        let Some(mut node) = FullNode::start(name, evicts, data) else { return };
        check(&mut node);
        failures.append(&mut node.failures);
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn check_groups(name: &str) {
    let groups: Vec<_> = GROUPS.iter().filter(|group| group.test == name).collect();
    assert!(!groups.is_empty());
    for group in groups {
        let requests: Vec<_> = group.cases.iter().map(|case| (case, encode(case))).collect();
        on_both_nodes(name, &encode_data(group), |node| {
            for (case, request) in &requests {
                let reply = node.check(case, request);
                if MISTAKES.iter().any(|text| reply.contains(text)) {
                    node.failures.push(format!("invalid: {case}: {reply}"));
                }
            }
        });
    }
}

macro_rules! tests {
    ($($name:ident),*) => {
        const TESTS: &[&str] = &[$(stringify!($name)),*];
        $(
            #[test]
            fn $name() {
                check_groups(stringify!($name));
            }
        )*
    };
}

tests!(strings, lists, sets, hashes, sorted_sets, streams, documents, filters, search, others);

#[cfg(feature = "scripts")]
#[test]
fn scripts() {
    check_groups("scripts");
}

#[test]
fn restored_values() {
    let numbers = || (0..1_500_000).map(|i: u32| i.to_string().into_bytes());
    let cases = [
        ("+restore of a compressed string", compressed_restore(false, 40_000_000)),
        ("restore of a compressed element", compressed_restore(true, 50_000_000)),
        ("restore of a gigabyte", compressed_restore(false, 1 << 30)),
        ("restore of a string", restore(&rdb::dump(&rdb::Value::String(vec![b'x'; BIG_BYTES])))),
        ("+restore of a set", restore(&rdb::dump(&rdb::Value::Set(numbers().collect())))),
    ];
    on_both_nodes("restore", &[], |node| {
        for (case, request) in &cases {
            assert!(!node.check(case, request).contains("ERR Bad data"), "{case}");
        }
    });
}

#[test]
fn commands_that_need_no_memory() {
    let Some(mut node) = FullNode::start("bounded", true, &[]) else { return };
    let last = "x".repeat(BIG_BYTES / 16);
    for name in BOUNDED.split_whitespace() {
        let spec = spec::lookup_full(name.as_bytes()).expect("a command");
        let mut words: Vec<&str> = name.split('|').collect();
        let len = usize::from(spec.arity.unsigned_abs());
        // The last argument is long. A command whose arguments are optional gets one too.
        if len > words.len() || spec.arity < 0 {
            words.resize(words.len().max(len - 1), "%");
            words.push(&last);
        }
        node.check(name, &resp(&words));
    }
    assert!(node.failures.is_empty(), "{}", node.failures.join("\n"));
}

fn spec_of(command: &str) -> Option<&'static Spec> {
    let mut words = command.trim_start_matches(['!', '+']).split([' ', '~']).map(str::as_bytes);
    let spec = words.next().and_then(spec::lookup)?;
    Some(words.next().and_then(|word| spec::subcommand(spec, word)).unwrap_or(spec))
}

#[test]
fn every_command_has_a_case() {
    assert!(GROUPS.iter().all(|group| TESTS.contains(&group.test) || group.test == "scripts"));
    let commands = GROUPS.iter().flat_map(|group| group.cases).flat_map(|case| case.split('\r'));
    let mut covered: Vec<_> = commands.filter_map(spec_of).map(|spec| spec.name).collect();
    covered.extend(BOUNDED.split_whitespace().chain(["restore"]));
    let names = spec::all().iter().filter(|it| it.subcommands().is_empty()).map(|it| it.name);
    let missing: Vec<_> = names.filter(|name| !covered.contains(name)).collect();
    assert!(missing.is_empty(), "add a case to cases.rs, or list it in BOUNDED: {missing:?}");
}
