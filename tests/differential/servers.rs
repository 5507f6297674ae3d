//! Starts the servers that are compared, and sends them pipelines.

use crate::wire::{Command, Reply};
use std::any::Any;
use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{self};
use testkit::nodes::Nodes;
use testkit::{Client, Node, Redis, variable};

/// A Redis or Valkey program of version 8 or later.
#[derive(Clone)]
pub(crate) struct Reference {
    program: String,
    /// What `--version` prints, up to the number.
    pub(crate) version: String,
    /// Whether it is Redis 8.8 or later, which CrabCache follows. Other versions lack some options
    /// and word their errors differently.
    pub(crate) is_current: bool,
}

impl Reference {
    /// The program in `CRABCACHE_REFERENCE`, or else one on the PATH or in `CRABCACHE_VALKEY`.
    pub(crate) fn find() -> Option<Reference> {
        match variable("CRABCACHE_REFERENCE") {
            Some(path) => {
                let reference = Reference::at(path);
                Some(reference.expect("CRABCACHE_REFERENCE names Redis or Valkey 8 or later"))
            }
            None => {
                let valkey = variable("CRABCACHE_VALKEY").unwrap_or("valkey-server".into());
                ["redis-server".into(), valkey].into_iter().find_map(Reference::at)
            }
        }
    }

    fn at(program: String) -> Option<Reference> {
        let output = process::Command::new(&program).arg("--version").output().ok()?;
        let version = String::from_utf8_lossy(&output.stdout).split(" sha=").next()?.to_owned();
        let mut parts = version.split_once("v=")?.1.split('.').map(str::parse::<u32>);
        let number = (parts.next()?.ok()?, parts.next()?.ok()?);
        let is_current = version.starts_with("Redis") && number >= (8, 8);
        (number >= (8, 0)).then_some(Reference { program, version, is_current })
    }
}

/// What a [`Server`] runs.
#[derive(Clone)]
pub(crate) enum Target {
    Reference(Reference),
    SingleNode,
    /// A single node that compresses every string.
    Compressing,
    /// A single node that logs its writes in this directory.
    Durable(PathBuf),
    /// The forwarding port of one of three nodes.
    Cluster,
    /// See [`Server::borrowed`].
    Borrowed,
}

/// A connection to running processes, which end when it is dropped.
pub(crate) struct Server {
    target: Target,
    connection: BufReader<TcpStream>,
    processes: Box<dyn Any>,
}

impl Server {
    pub(crate) fn start(target: Target) -> Server {
        let (mut client, processes): (Client, Box<dyn Any>) = match &target {
            Target::Reference(reference) => {
                // Blocked commands time out at the next tick.
                let redis = Redis::start_program(&reference.program, "--hz 500");
                (redis.client(), Box::new(redis))
            }
            Target::SingleNode => {
                let node = Node::start(&["server.workers=1", "memory.max_memory=256MiB"]);
                (node.connect(), Box::new(node))
            }
            Target::Compressing => {
                let mut command = process::Command::new("/usr/bin/env");
                command.arg("CRABCACHE_TEST_COMPRESS_EVERYTHING=1").arg(testkit::binary());
                let node = Node::run(command, None, &["server.workers=1"]);
                let mut client = node.connect();
                client.check(&["SET", "probe", "v"], "+OK\r\n");
                assert_eq!(client.info("compressed_keys"), 1, "this needs a debug build");
                client.check(&["DEL", "probe"], ":1\r\n");
                (client, Box::new(node))
            }
            Target::Durable(directory) => {
                // Under `sync` every write would wait for the disk.
                let directory = format!("data.dir={}", directory.display());
                let node = Node::start(&["server.workers=1", "wal.policy=async", &directory]);
                node.until("its data is loaded", |client| {
                    client.send_command(&["DBSIZE"]);
                    !client.line().starts_with("-LOADING")
                });
                (node.connect(), Box::new(node))
            }
            Target::Cluster => {
                let nodes = Nodes::start(3, &[]);
                (nodes.plain(1), Box::new(nodes))
            }
            Target::Borrowed => panic!("the connection to the server was lost"),
        };
        let connection = BufReader::new(client.stream().try_clone().expect("a socket"));
        Server { target, connection, processes }
    }

    /// Another connection to a server that the caller keeps running.
    pub(crate) fn borrowed(mut client: Client) -> Server {
        let connection = BufReader::new(client.stream().try_clone().expect("a socket"));
        Server { target: Target::Borrowed, connection, processes: Box::new(()) }
    }

    /// Ends a single node with this signal, and starts it again.
    pub(crate) fn restart(&mut self, signal: &str) {
        let node: &mut Node = self.processes.downcast_mut().expect("a single node");
        node.signal(signal);
        node.ended();
        *self = Server::start(self.target.clone());
    }

    /// Ends a transaction that is still open, and skips surplus replies to earlier commands.
    pub(crate) fn reset(&mut self) {
        self.send(&[Command::new(&[b"RESET"])]);
        while Reply::read(&mut self.connection).is_ok_and(|reply| !reply.is_status("RESET")) {}
    }

    /// Sends a pipeline. A failure shows when the replies are read.
    pub(crate) fn send(&mut self, commands: &[Command]) {
        let mut bytes = Vec::new();
        commands.iter().for_each(|command| command.encode(&mut bytes));
        let _ = self.connection.get_mut().write_all(&bytes);
    }

    /// Reads replies. If the connection is lost, the server is replaced for the next test case.
    pub(crate) fn receive(&mut self, count: usize) -> Vec<Reply> {
        let replies = (0..count).map_while(|_| Reply::read(&mut self.connection).ok());
        let mut replies: Vec<Reply> = replies.collect();
        if replies.len() < count {
            replies.resize(count, Reply::Lost);
            *self = Server::start(self.target.clone());
        }
        replies
    }
}
