//! A connection that sends commands or raw bytes, and reads replies as bytes or as values.

use crate::PATIENCE;
use crate::replies::{Frame, Reply, read_frame};
use std::io::{BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;

/// A connection to a node.
pub struct Client {
    stream: TcpStream,
}

impl Client {
    /// Over this socket.
    pub fn new(stream: TcpStream) -> Client {
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        stream.set_write_timeout(Some(PATIENCE)).expect("a socket");
        stream.set_nodelay(true).expect("a socket");
        Client { stream }
    }

    /// Connects to a Unix socket. Methods that need the peer's address do not work then.
    pub fn connect_unix(path: &Path) -> Client {
        let stream = UnixStream::connect(path).expect("the node listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        stream.set_write_timeout(Some(PATIENCE)).expect("a socket");
        Client { stream: OwnedFd::from(stream).into() }
    }

    /// Connects to a port on loopback.
    pub fn connect(port: u16) -> Client {
        Client::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("the server listens"))
    }

    /// Executes a command and returns its reply.
    pub fn run(&mut self, words: &[impl AsRef<[u8]>]) -> Reply {
        self.run_all(&[words]).remove(0)
    }

    /// Executes a pipeline and returns its replies.
    pub fn run_all<W: AsRef<[u8]>>(&mut self, commands: &[impl AsRef<[W]>]) -> Vec<Reply> {
        self.frames(commands).into_iter().map(Reply::from).collect()
    }

    /// Executes a pipeline and returns its replies as they were sent. Nothing else may arrive.
    pub fn frames<W: AsRef<[u8]>>(&mut self, commands: &[impl AsRef<[W]>]) -> Vec<Frame> {
        self.send_all(commands);
        let mut reader = BufReader::new(&self.stream);
        let frames = commands.iter().map(|_| read_frame(&mut reader)).collect();
        assert_eq!(show(reader.buffer()), "", "more replies than commands");
        frames
    }

    /// Sends a pipeline.
    pub fn send_all<W: AsRef<[u8]>>(&mut self, commands: &[impl AsRef<[W]>]) {
        self.send(commands.iter().map(|words| encode(words.as_ref())).collect::<Vec<_>>().concat());
    }

    /// Executes a command and returns the absolute value of its integer reply.
    pub fn number(&mut self, words: &[&str]) -> u64 {
        match self.run(words) {
            Reply::Integer(number) => number.unsigned_abs(),
            other => panic!("{words:?}: {other:?}"),
        }
    }

    /// A number from INFO.
    pub fn info(&mut self, field: &str) -> u64 {
        let text = self.text(&["INFO"]);
        let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value.and_then(|it| it.parse().ok()).unwrap_or_else(|| panic!("no {field} in {text}"))
    }

    /// The socket.
    pub fn stream(&mut self) -> &mut TcpStream {
        &mut self.stream
    }

    /// Sends bytes as they are.
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.stream.write_all(bytes.as_ref()).expect("the node takes bytes");
    }

    /// Sends a command as RESP.
    pub fn send_command(&mut self, words: &[&str]) {
        self.send(resp(words));
    }

    /// Says that nothing more comes.
    pub fn finish(&mut self) {
        self.stream.shutdown(Shutdown::Write).expect("a socket");
    }

    /// Expects exactly these bytes next.
    #[track_caller]
    pub fn expect(&mut self, bytes: impl AsRef<[u8]>) {
        let want = bytes.as_ref();
        let mut got = vec![0; want.len()];
        let mut read = 0;
        while read < want.len() {
            match self.stream.read(&mut got[read..]) {
                Ok(n @ 1..) => read += n,
                Ok(0) => break,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => panic!("{e}; got {}", show(&got[..read])),
            }
            if got[..read] != want[..read] {
                break;
            }
        }
        assert_eq!(show(&got[..read]), show(want));
    }

    /// Sends a command and expects exactly this answer.
    #[track_caller]
    pub fn check(&mut self, words: &[&str], answer: &str) {
        self.send_command(words);
        self.expect(answer);
    }

    /// Expects that nothing comes, as far as can be told: another connection is answered first.
    #[track_caller]
    pub fn check_nothing(&mut self) {
        let peer = self.stream.peer_addr().expect("a connection");
        let other = TcpStream::connect(peer).expect("the node listens");
        Client::new(other).check(&["PING"], "+PONG\r\n");
        self.stream.set_nonblocking(true).expect("a socket");
        let error = self.stream.read(&mut [0]).expect_err("nothing to read");
        assert_eq!(error.kind(), ErrorKind::WouldBlock);
        self.stream.set_nonblocking(false).expect("a socket");
    }

    /// Expects the end of the connection, and no byte before it.
    #[track_caller]
    pub fn expect_end(&mut self) {
        assert_eq!(show(&self.rest()), "");
    }

    /// Everything up to the end of the connection. A reset is an end too.
    pub fn rest(&mut self) -> Vec<u8> {
        let mut all = Vec::new();
        let mut bytes = [0; 4096];
        loop {
            match self.stream.read(&mut bytes) {
                Ok(0) => return all,
                Ok(n) => all.extend_from_slice(&bytes[..n]),
                Err(e) if e.kind() == ErrorKind::ConnectionReset => return all,
                Err(e) => panic!("{e}; got {}", show(&all)),
            }
        }
    }

    /// One line, without its end.
    pub fn line(&mut self) -> String {
        self.line_or_end().expect("the connection is closed")
    }

    /// The same, or `None` when the connection is closed.
    pub fn line_or_end(&mut self) -> Option<String> {
        let (mut line, mut ahead) = (Vec::new(), [0; 16 * 1024]);
        while !line.ends_with(b"\r\n") {
            // What is behind the line stays in the socket.
            let seen = self.stream.peek(&mut ahead).expect("a line");
            if seen == 0 {
                return None;
            }
            let end = ahead[..seen].iter().position(|byte| *byte == b'\n');
            let from = line.len();
            line.resize(from + end.map_or(seen, |end| end + 1), 0);
            self.stream.read_exact(&mut line[from..]).expect("a line");
        }
        Some(String::from_utf8_lossy(&line[..line.len() - 2]).into_owned())
    }

    /// Asks for errors instead of a closed connection when a pinned database is unavailable. Redis
    /// refuses the command, so its reply is not checked.
    pub fn keep_open_in_outages(&mut self) {
        self.run(&["CLIENT", "ROUTING", "FORWARD"]);
    }

    /// Another connection to the same address.
    pub fn reconnect(&mut self) {
        let address = self.stream.peer_addr().expect("it was connected");
        *self = Client::new(TcpStream::connect(address).expect("the node listens"));
    }

    /// Lets so many lines pass.
    pub fn skip(&mut self, lines: usize) {
        (0..lines).for_each(|_| drop(self.line()));
    }

    /// Sends a command whose answer is one string, verbatim or not, and returns that.
    pub fn text(&mut self, words: &[&str]) -> String {
        self.send_command(words);
        let head = self.line();
        let len: usize = head[1..].parse().unwrap_or_else(|_| panic!("no string: {head}"));
        let mut bytes = vec![0; len + 2];
        self.stream.read_exact(&mut bytes).expect("a string");
        String::from_utf8_lossy(&bytes[..len]).into_owned()
    }
}

/// A command as RESP.
pub fn resp(words: &[&str]) -> Vec<u8> {
    encode(words)
}

fn encode(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words.iter().map(AsRef::as_ref) {
        bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

fn show(bytes: &[u8]) -> String {
    let shown = &bytes[..bytes.len().min(2000)];
    shown.escape_ascii().to_string()
}
