//! A small HTTP/1.1 client that keeps its connection and sends paths as they are.

use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

/// A connection to an HTTP port.
pub struct Http(pub BufReader<TcpStream>);

/// A response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The headers, with names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl Http {
    /// Connects to a port on loopback.
    pub fn connect(port: u16) -> Http {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("the node listens");
        stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket");
        Http(BufReader::new(stream))
    }

    /// Sends a request such as `GET /path`, without waiting for its response.
    pub fn send(&mut self, line: &str, headers: &[&str], body: impl AsRef<[u8]>) {
        let mut head = format!("{line} HTTP/1.1\r\n");
        let length = format!("Content-Length: {}", body.as_ref().len());
        let has = |name: &str| headers.iter().any(|header| header.starts_with(name));
        let usual = [("Host", "Host: localhost"), ("Content-Length", &length)];
        let usual = usual.into_iter().filter(|(name, _)| !has(name)).map(|(_, header)| header);
        for header in headers.iter().copied().chain(usual).chain([""]) {
            head.extend([header, "\r\n"]);
        }
        self.0.get_mut().write_all(&[head.as_bytes(), body.as_ref()].concat()).expect("sent");
    }

    /// Receives a response, without a body if it is to HEAD.
    pub fn receive(&mut self, has_body: bool) -> Response {
        let lines = self.0.by_ref().lines().map(|line| line.expect("a line"));
        let lines: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let status = lines.first().expect("a response")[9..12].parse().expect("a status");
        let pairs = lines.iter().filter_map(|line| line.split_once(": "));
        let headers = pairs.map(|(name, value)| (name.to_lowercase(), value.into())).collect();
        let mut response = Response { status, headers, body: Vec::new() };
        if let Some(length) = response.header("content-length").filter(|_| has_body) {
            response.body = vec![0; length.parse().expect("a length")];
            self.0.read_exact(&mut response.body).expect("a body");
        }
        response
    }

    /// Sends a request and receives its response.
    pub fn call(&mut self, line: &str, headers: &[&str], body: impl AsRef<[u8]>) -> Response {
        self.send(line, headers, body);
        self.receive(!line.starts_with("HEAD"))
    }

    /// Sends a request and returns the status code.
    pub fn status(&mut self, line: &str, headers: &[&str], body: &str) -> u16 {
        self.call(line, headers, body).status
    }

    /// Executes a command.
    pub fn command(&mut self, headers: &[&str], words: &[&str]) -> Response {
        self.call("POST /v1/commands", headers, Value::from(words).to_string())
    }

    /// Whether the node closes the connection instead of sending more.
    pub fn is_closed(&mut self) -> bool {
        self.0.read(&mut [0]).is_ok_and(|len| len == 0)
    }
}

impl Response {
    /// The value of the header with this lower-case name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| &value[..])
    }

    /// The body as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("JSON")
    }
}
