//! Starts a real Redis or Valkey server.

use crate::prerequisites::succeeds;
use crate::{Client, Running, eventually, ports, require_some, variable};
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

/// A server on loopback, which is killed when this is dropped.
pub struct Redis {
    _process: Running,
    program: String,
    /// Its client port.
    pub port: u16,
    /// Its host and port.
    pub address: String,
    directory: tempfile::TempDir,
}

impl Redis {
    /// Requires a Redis of any version: the one on the PATH, or else `CRABCACHE_REFERENCE`.
    pub fn installed() -> Option<String> {
        let found = on_path("redis-server").or_else(|| variable("CRABCACHE_REFERENCE"));
        require_some("redis-server", found)
    }

    /// Requires a current Redis, which `CRABCACHE_REFERENCE` names.
    pub fn reference() -> Option<String> {
        require_some("Redis 8.8 or later (CRABCACHE_REFERENCE)", variable("CRABCACHE_REFERENCE"))
    }

    /// Requires a Valkey.
    pub fn valkey() -> Option<String> {
        let valkey = variable("CRABCACHE_VALKEY").or_else(|| on_path("valkey-server"));
        require_some("valkey-server (CRABCACHE_VALKEY)", valkey)
    }

    /// Requires the installed Redis, a current one and Valkey, and returns those that exist.
    pub fn all_programs() -> Vec<String> {
        [Redis::installed(), Redis::reference(), Redis::valkey()].into_iter().flatten().collect()
    }

    /// Starts [`Redis::installed`] with options that are separated by spaces.
    pub fn start(options: &str) -> Option<Redis> {
        Some(Redis::start_program(&Redis::installed()?, options))
    }

    /// Starts this program, and waits until it accepts connections.
    pub fn start_program(program: &str, options: &str) -> Redis {
        Redis::start_on(program.to_owned(), options, ports::free_port())
    }

    /// Kills the server and starts an empty one on the same port.
    pub fn restart(self, options: &str) -> Redis {
        let (program, port) = (self.program.clone(), self.port);
        drop(self);
        Redis::start_on(program, options, port)
    }

    fn start_on(program: String, options: &str, port: u16) -> Redis {
        let directory = tempfile::tempdir().expect("a directory");
        let log = directory.path().join("log");
        let mut command = Command::new(&program);
        command.args(["--port", &port.to_string(), "--save", "", "--bind", "127.0.0.1"]);
        command.args(options.split_whitespace()).current_dir(&directory);
        // SORT ALPHA follows the locale.
        command.env("LC_ALL", "C").stdout(File::create(&log).expect("a log file"));
        let mut process = Running(command.spawn().expect(&program));
        eventually("a Redis that accepts connections", || {
            let status = process.0.try_wait().expect("a child");
            let log = fs::read_to_string(&log).unwrap_or_default();
            assert_eq!(status, None, "{program} {options}: {log}");
            log.contains("eady to accept connections")
        });
        Redis { _process: process, program, port, address: format!("127.0.0.1:{port}"), directory }
    }

    /// Opens a connection.
    pub fn client(&self) -> Client {
        Client::connect(self.port)
    }

    /// Opens a connection through redis-rs.
    #[cfg(feature = "clients")]
    pub fn connect(&self) -> crate::import::Connection {
        crate::import::Connection::to(&self.address)
    }

    /// The directory in which the server saves its data.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }
}

fn on_path(program: &str) -> Option<String> {
    succeeds(program, &["--version"]).then(|| program.to_owned())
}
