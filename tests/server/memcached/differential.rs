//! Random requests get the same replies as from memcached. `CRABCACHE_SEED` selects others.
//!
//! Tokens differ, so each server is given its own. Counters have keys of their own that are not
//! read as values, because memcached pads them, and `ma` gets no `T`. docs/use/memcached.md lists
//! these differences.

use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use testkit::memcached::{NO_OP, Response, ask, connect, packet, response, token};
use testkit::ports::free_port;
use testkit::{Client, Running, eventually, require_program, seed};

const REQUESTS: usize = 6000;
const KEYS: &[&str] = &["a", "b", "c", "d"];
const COUNTERS: &[&str] = &["m", "n"];
const FLAGS: &[&str] = &["0", "1", "256", "4294967295"];
const EXPIRIES: &[&str] = &["0", "0", "1000", "5000", "2592000", "2592001", "-1"];
const TTLS: &[&str] = &["0", "1000", "5000"];
const NUMBERS: &[&str] = &["0", "1", "99", "18446744073709551615"];
const MALFORMED: &str = "|GET a|get|gat|gat x a|gat 1|touch a|touch a x|incr m|incr m -1|delete|\
    delete a 1|delete a b c d|set|mg a v v|mg a Y|mg a Tx|ms|md a Y|\
    ma m MZ|ma m Dx|mg !!! b|verbosity|verbosity 1|flush_all x";

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((mixed ^ mixed >> 31) % bound as u64) as usize
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    /// Some of these words, each after a space.
    fn some(&mut self, words: &str) -> String {
        words.split(' ').filter(|_| self.below(3) == 0).flat_map(|word| [" ", word]).collect()
    }

    fn value(&mut self) -> String {
        "v".repeat(self.pick(&[0, 1, 1, 5, 5, 200, 200, 17_000]))
    }
}

/// A key, and a request in which `#` stands for that key's token.
fn text_request(random: &mut Random) -> (&'static str, String) {
    let (key, counter, value) = (random.pick(KEYS), random.pick(COUNTERS), random.value());
    let (flags, expiry, ttl) = (random.pick(FLAGS), random.pick(EXPIRIES), random.pick(TTLS));
    let (len, number, quiet) = (value.len(), random.pick(NUMBERS), random.some("noreply"));
    let cas = random.pick(&["#", "#", "1"]);
    let request = match random.below(20) {
        0..4 => {
            let name = random.pick(&["set", "add", "replace", "append", "prepend"]);
            format!("{name} {key} {flags} {expiry} {len}{quiet}|{value}")
        }
        4 => format!("cas {key} {flags} {expiry} {len} {cas}{quiet}|{value}"),
        5 => format!("{} {key}{}", random.pick(&["get", "gets"]), random.some("a b x")),
        6 => format!("{} {ttl} {key}{}", random.pick(&["gat", "gats"]), random.some("a b x")),
        7 => format!("delete {}{quiet}", random.pick(&[key, counter])),
        8 => format!("touch {key} {expiry}{quiet}"),
        9 => format!("set {counter} {flags} {expiry} {}|{number}", number.len()),
        10 => {
            let (name, key) =
                (random.pick(&["incr", "decr"]), random.pick(&[key, counter, counter]));
            format!("{name} {key} {number}{quiet}")
        }
        11..14 => {
            format!("mg {key}{}", random.some(&format!("N1000 T{ttl} R3000 v f s t h l c k q O7")))
        }
        14..16 => {
            let mode = random.pick(&["S", "E", "R", "A", "P"]);
            let flags = random.some(&format!("F{flags} T{expiry} C{cas} I M{mode} c k q O7"));
            format!("ms {key} {len}{flags}|{value}")
        }
        16 => format!("md {key}{}", random.some(&format!("C{cas} I T{ttl} k q O7"))),
        17 => {
            let create = random.pick(&["", " q", " N0", " N1000"]);
            let flags = random.some(&format!("J5 D{number} MD C{cas} v t c k O7"));
            return (counter, format!("ma {counter}{create}{flags}"));
        }
        18 if random.below(20) == 0 => format!("flush_all{quiet}"),
        _ => random.pick(&MALFORMED.split('|').collect::<Vec<_>>()).to_owned(),
    };
    (key, request)
}

/// Removes tokens and what is known about earlier accesses, and rounds TTLs.
fn normalised(reply: &str) -> String {
    let line = |line: &str| {
        let count = if line.starts_with("VALUE ") { 4 } else { usize::MAX };
        let word = |word: &str| match (word.get(..1), word.get(1..).map(str::parse::<i64>)) {
            (Some("c"), Some(Ok(token))) => format!("c{}", token.min(1)),
            (Some(flag @ ("h" | "l")), Some(Ok(0..))) => flag.to_owned(),
            (Some("t"), Some(Ok(ttl @ 0..))) => format!("t{}", (ttl + 500) / 1000),
            _ => word.to_owned(),
        };
        line.split(' ').take(count).map(word).collect::<Vec<_>>().join(" ")
    };
    reply.split('|').map(line).collect::<Vec<_>>().join("|")
}

fn text_step(random: &mut Random, servers: &mut [[Client; 2]; 2]) -> (String, [String; 2]) {
    let (key, request) = text_request(random);
    let replies = servers.each_mut().map(|[text, _]| {
        let own = if request.contains('#') { token(text, key).max(1) } else { 0 };
        normalised(&ask(text, &request.replace('#', &own.to_string())))
    });
    (request, replies)
}

fn binary_step(random: &mut Random, servers: &mut [[Client; 2]; 2]) -> (String, [String; 2]) {
    let expiry = random.pick(&[0u32, 1000, 5000]).to_be_bytes();
    let (mut key, mut value, mut may_compare) = (random.pick(KEYS), String::new(), true);
    let (opcodes, extras): (&[u8], Vec<u8>) = match random.below(7) {
        0 | 1 => {
            value = random.value();
            (&[0x01, 0x02, 0x03, 0x11, 0x12, 0x13], [[0, 0, 1, 2], expiry].concat())
        }
        2 => {
            value = random.value();
            (&[0x0e, 0x0f, 0x19, 0x1a], Vec::new())
        }
        3 => (&[0x04, 0x14], Vec::new()),
        4 => {
            key = random.pick(COUNTERS);
            let numbers = [random.pick(&[1, 50, u64::MAX]).to_be_bytes(), 7u64.to_be_bytes()];
            let extras = [numbers.as_flattened(), &random.pick(&[expiry, [0xff; 4]])].concat();
            (&[0x05, 0x06, 0x15, 0x16], extras)
        }
        other => {
            may_compare = false;
            match other {
                5 => (&[0x00, 0x09, 0x0c, 0x0d], Vec::new()),
                _ => (&[0x1c, 0x1d, 0x1e, 0x23, 0x24], expiry.to_vec()),
            }
        }
    };
    let (opcode, cas) = (random.pick(opcodes), if may_compare { random.below(5) } else { 0 });
    let replies = servers.each_mut().map(|[text, binary]| {
        let cas = [0, 0, 0, 1, token(text, key)][cas];
        let request = packet(opcode, cas, [&extras, key.as_bytes(), value.as_bytes()]);
        binary.send([request, packet(NO_OP, 0, [b""; 3])].concat());
        let all = std::iter::repeat_with(|| response(binary)).take_while(|it| it.opcode != NO_OP);
        format!("{:?}", all.map(|it| Response { cas: it.cas.min(1), ..it }).collect::<Vec<_>>())
    });
    (format!("opcode {opcode:#x} on {key}, token {cas}, extras {extras:?}"), replies)
}

#[test]
fn replies_equal_those_of_memcached() {
    let port = free_port();
    let arguments = ["-u", "nobody", "-l", "127.0.0.1", "-t", "1", "-p", &port.to_string()];
    if !require_program("memcached") {
        return;
    }
    let _memcached = Running::start(Command::new("memcached").args(arguments));
    eventually("memcached listens", || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok());
    let (_node, own_port) = super::start(&[]);
    let mut servers = [port, own_port].map(|port| [connect(port), connect(port)]);
    // Uses up memcached's token 1, which the requests take for a wrong one.
    servers.iter_mut().for_each(|[text, _]| drop(ask(text, "ms first 0|")));
    let (mut random, mut history) = (Random(seed()), Vec::new());
    for _ in 0..REQUESTS {
        let step = if random.below(3) == 0 { binary_step } else { text_step };
        let (request, [expected, found]) = step(&mut random, &mut servers);
        history.push(format!("{request:.70} => {expected:.70}"));
        let last = history[history.len().saturating_sub(25)..].join("\n");
        assert!(found == expected, "seed {}:\n{last}\nbut found {found:.200}", seed());
    }
}
