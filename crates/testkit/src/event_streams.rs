//! A client for event streams and the requests around them.

use crate::wait::Stopwatch;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// A block of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    /// Empty for a message.
    pub name: String,
    /// Its lines.
    pub data: String,
}

/// A response whose body is still to be read.
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The header lines, in lower case.
    pub headers: String,
    /// The last ID in the stream.
    pub id: String,
    socket: BufReader<TcpStream>,
    /// The part of the body that has arrived and is not used yet.
    text: Vec<u8>,
}

/// Sends a request such as `GET /path`; each of the headers ends with CRLF. `None` if the node is
/// gone.
pub fn try_request(port: u16, line: &str, headers: &str, body: &[u8]) -> Option<Response> {
    let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
    socket.set_read_timeout(Some(PATIENCE)).ok()?;
    let length = body.len();
    let head =
        format!("{line} HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Length: {length}\r\n\r\n");
    // A body that is too long is refused before it has arrived.
    let _ = socket.write_all(&[head.as_bytes(), body].concat());
    let (mut socket, mut headers) = (BufReader::new(socket), String::new());
    while !headers.ends_with("\r\n\r\n") {
        socket.read_line(&mut headers).ok().filter(|read| *read > 0)?;
    }
    let (status, headers) = (headers[9..12].parse().ok()?, headers.to_lowercase());
    Some(Response { status, headers, id: String::new(), socket, text: Vec::new() })
}

/// Sends a POST, and returns the status and the JSON of the response.
pub fn post(port: u16, path: &str, headers: &str, body: &[u8]) -> (u16, Value) {
    let response = try_request(port, &format!("POST {path}"), headers, body);
    let mut response = response.expect("a response");
    let length = response.headers.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.and_then(|text| text.parse().ok()).expect("a length")];
    response.socket.read_exact(&mut body).expect("a body");
    (response.status, serde_json::from_slice(&body).expect("JSON"))
}

/// Sends a GET.
pub fn get(port: u16, path: &str, headers: &str) -> Response {
    try_request(port, &format!("GET {path}"), headers, b"").expect("a response")
}

/// Opens a stream, and reads its first ID.
#[track_caller]
pub fn open(port: u16, path: &str, headers: &str) -> Response {
    let mut response = get(port, path, headers);
    assert_eq!(response.status, 200, "{}", response.headers);
    assert_eq!(response.block(), Some(None));
    response
}

impl Response {
    /// The next event; `None` when the stream has ended.
    pub fn event(&mut self) -> Option<Event> {
        let waited = Stopwatch::start();
        loop {
            if let Some(event) = self.block()? {
                return Some(event);
            }
            assert!(waited.elapsed() < PATIENCE, "only comments arrive");
        }
    }

    /// The next event as `name data`, or only the data of a message.
    #[track_caller]
    pub fn shown(&mut self) -> String {
        let Event { name, data } = self.event().expect("an event");
        if name.is_empty() { data } else { format!("{name} {data}") }
    }

    /// The next block, which is an event if it has data.
    fn block(&mut self) -> Option<Option<Event>> {
        let end = loop {
            match self.text.windows(2).position(|pair| pair == b"\n\n") {
                Some(end) => break end + 2,
                None => self.read_chunk()?,
            }
        };
        let block = String::from_utf8(self.text.drain(..end).collect()).expect("UTF-8");
        assert!(!block.contains('\r'), "{block:?}");
        let (mut name, mut data) = (String::new(), Vec::new());
        for line in block.split('\n').filter(|line| !line.is_empty()) {
            match line.split_once(": ").expect("a field") {
                ("id", id) => self.id = id.into(),
                ("event", text) => name = text.into(),
                ("data", text) => data.push(text),
                (field, _) => assert!(["", "retry"].contains(&field), "{block:?}"),
            }
        }
        Some((!data.is_empty()).then(|| Event { name, data: data.join("\n") }))
    }

    fn read_chunk(&mut self) -> Option<()> {
        let mut line = String::new();
        if let Err(error) = self.socket.read_line(&mut line) {
            assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "nothing arrives");
        }
        let length = usize::from_str_radix(line.trim_end(), 16).ok().filter(|it| *it > 0)?;
        let mut chunk = vec![0; length + 2];
        self.socket.read_exact(&mut chunk).ok()?;
        self.text.extend(&chunk[..length]);
        Some(())
    }
}
