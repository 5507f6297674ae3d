//! A memcached client for tests: text requests, and binary ones.

use crate::Client;
use std::io::Read;
use std::net::{Ipv4Addr, TcpStream};

/// The opcode of Get.
pub const GET: u8 = 0x00;
/// The opcode of Set.
pub const SET: u8 = 0x01;
/// The opcode of No-op.
pub const NO_OP: u8 = 0x0a;
/// The opcode of SASL Auth.
pub const SASL_AUTH: u8 = 0x21;

/// The setting for a listener on this port, with further options.
pub fn listener(port: u16, options: &str) -> String {
    format!("server.listeners=mc 127.0.0.1:{port} memcached {options}")
}

/// Connects to a port on loopback.
pub fn connect(port: u16) -> Client {
    Client::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("a listener"))
}

/// Sends lines that are separated by `|`, and returns all lines of the replies in the same form.
pub fn ask(client: &mut Client, lines: &str) -> String {
    client.send(format!("{}\r\nmn\r\n", lines.replace('|', "\r\n")));
    let lines = std::iter::repeat_with(|| client.line()).take_while(|line| line != "MN");
    lines.collect::<Vec<_>>().join("|")
}

/// Like [`ask`], and expects these replies.
#[track_caller]
pub fn check(client: &mut Client, lines: &str, replies: &str) {
    assert_eq!(ask(client, lines), replies, "{lines:.200}");
}

/// The CAS token of a key, or 0 if there is no such item.
pub fn token(client: &mut Client, key: &str) -> u64 {
    let reply = ask(client, &format!("gets {key}"));
    let header = reply.split('|').next().expect("a line");
    header.split(' ').nth(4).map_or(0, |token| token.parse().expect("a token"))
}

/// A binary request with this CAS token, and with extras, key and value.
pub fn packet(opcode: u8, cas: u64, parts: [&[u8]; 3]) -> Vec<u8> {
    let body = parts.concat();
    let mut bytes = vec![0x80, opcode];
    bytes.extend((parts[1].len() as u16).to_be_bytes());
    bytes.extend([parts[0].len() as u8, 0, 0, 0]);
    bytes.extend((body.len() as u32).to_be_bytes());
    bytes.extend([1, 2, 3, opcode]);
    bytes.extend(cas.to_be_bytes());
    [bytes, body].concat()
}

/// A binary response.
#[derive(Debug, PartialEq, Eq)]
pub struct Response {
    /// The opcode of the request.
    pub opcode: u8,
    /// Zero on success.
    pub status: u16,
    /// The item's CAS token.
    pub cas: u64,
    /// Extras, key and value.
    pub parts: [Vec<u8>; 3],
}

/// Reads a binary response.
pub fn response(client: &mut Client) -> Response {
    let mut head = [0; 24];
    client.stream().read_exact(&mut head).expect("a header");
    let number = |from, to| head[from..to].iter().fold(0, |all, byte| all << 8 | u64::from(*byte));
    assert_eq!((head[0], &head[12..16]), (0x81, &[1, 2, 3, head[1]][..]));
    let mut extras = vec![0; number(8, 12) as usize];
    client.stream().read_exact(&mut extras).expect("a body");
    let mut key = extras.split_off(head[4].into());
    let value = key.split_off(number(2, 4) as usize);
    let (status, cas) = (number(6, 8) as u16, number(16, 24));
    Response { opcode: head[1], status, cas, parts: [extras, key, value] }
}

/// Sends a binary request and reads its response.
pub fn call(client: &mut Client, opcode: u8, parts: [&[u8]; 3]) -> Response {
    client.send(packet(opcode, 0, parts));
    response(client)
}

/// Stores items with every kind of metadata, whose keys begin with `prefix`.
pub fn fill(client: &mut Client, prefix: &str) {
    let large = "x".repeat(20_000);
    for i in 0..40 {
        let (key, flags) = (format!("{prefix}{i}"), [0, 1, 300, u32::MAX][i % 4]);
        let (expiry, value) =
            ([0, 4_102_444_800u64][i % 2], if i % 3 == 0 { &large } else { "12" });
        check(client, &format!("set {key} {flags} {expiry} {}|{value}", value.len()), "STORED");
        match i % 5 {
            0 => check(client, &format!("ms {key} 1 F{flags} E77|e"), "HD"),
            1 => check(client, &format!("md {key} I|mg {key}"), "HD|HD X W"),
            2 => check(client, &format!("md {key} I|append {key} 0 0 1|+"), "HD|STORED"),
            3 => check(client, &format!("touch {key} 4102444801"), "TOUCHED"),
            _ => {}
        }
    }
}

/// All that clients can learn about the items of [`fill`], except their TTL.
pub fn contents(client: &mut Client, prefix: &str) -> Vec<String> {
    (0..40).map(|i| ask(client, &format!("mg {prefix}{i} f c v"))).collect()
}
