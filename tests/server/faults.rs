//! A running node whose disk fails: what it says, what it refuses, what it still has afterwards,
//! and that it goes on by itself once the disk is well.

use crabcache::node::{Environment, NodeError, run_with};
use crabcache_common::config::Config;
use crabcache_wal::wal::files::{
    Call, Fault, FaultyFiles, Files, Listed, LogFile, Outcome, ReadFile, StuckFiles, SystemFiles,
};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use testkit::mount::Mount;
use testkit::{Client, Node, ports};

/// Without an answer for so long, a command waits for the disk.
const SILENCE: Duration = Duration::from_millis(200);

/// A node in this process, on files that fail when told to.
struct Site {
    address: SocketAddr,
    http: SocketAddr,
    files: FaultyFiles,
    disk: StuckFiles,
    thread: JoinHandle<Result<(), NodeError>>,
}

fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, ports::free_port()).into()
}

impl Site {
    fn start(folder: &Path, sets: &[&str]) -> Site {
        Site::start_on(Arc::new(SystemFiles), folder, sets)
    }

    fn start_on(system: Arc<dyn Files>, folder: &Path, sets: &[&str]) -> Site {
        let (address, http) = (free_address(), free_address());
        let disk = StuckFiles::new(system);
        let files = FaultyFiles::new(Arc::new(disk.clone()), Vec::new());
        let mut all: Vec<String> = sets.iter().map(|set| (*set).to_owned()).collect();
        all.extend([
            format!("data.dir={}", folder.display()),
            format!("server.port={}", address.port()),
            format!("http.port={}", http.port()),
            "wal.segment_bytes=1MiB".to_owned(),
            "server.workers=1".to_owned(),
        ]);
        let config = Config::load(None, std::iter::empty(), &all).expect("good settings");
        let of_node: Arc<FaultyFiles> = Arc::new(files.clone());
        let environment = Environment { files: of_node, ..Environment::new(&config) };
        let thread = std::thread::spawn(move || run_with(config, None, environment, |_, _| {}));
        let mut thread = Some(thread);
        testkit::eventually("its data is loaded", || {
            if let Some(ended) = thread.take_if(|thread| thread.is_finished()) {
                panic!("it ended: {:?}", ended.join());
            }
            // A node that fails to start resets the connection. The next round reports why.
            let Ok(mut stream) = TcpStream::connect(address) else { return false };
            stream.set_read_timeout(Some(testkit::PATIENCE)).expect("a socket");
            let mut first = [0];
            stream.write_all(&testkit::resp(&["DBSIZE"])).is_ok()
                && stream.read_exact(&mut first).is_ok()
                && first == *b":"
        });
        Site { address, http, files, disk, thread: thread.expect("it runs") }
    }

    fn connect(&self) -> Client {
        Client::new(TcpStream::connect(self.address).expect("the node listens"))
    }

    fn get(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(self.http).expect("the node listens");
        write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            .expect("sent");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("an answer");
        text
    }

    /// From now on every such call fails.
    fn fail(&self, calls: &[Call], outcome: Outcome) {
        let fault = |call: &Call| Fault { call: *call, nth: 0, times: u64::MAX, outcome };
        self.files.plan(calls.iter().map(fault).collect());
    }

    /// Makes the calls fail after the key `during` is set and before its record is written. Returns
    /// the connection that will get the reply.
    ///
    /// A write that is sent after [`Site::fail`] may be refused instead, because the log also uses
    /// the disk when it is idle. So the log's thread is held in an earlier sync meanwhile.
    fn fail_during_write(&self, calls: &[Call], outcome: Outcome) -> Client {
        let keys = self.connect().number(&["DBSIZE"]);
        let stuck = self.disk.stick();
        let _earlier = self.begin_write("{during}earlier", keys + 1);
        testkit::eventually("the log waits for a sync", || stuck.holds_a_sync());
        let client = self.begin_write("during", keys + 2);
        self.fail(calls, outcome);
        drop(stuck);
        client
    }

    /// Adds a key on a new connection. Waits until the node has `keys` keys, but not for the reply.
    fn begin_write(&self, key: &str, keys: u64) -> Client {
        let (mut client, mut observer) = (self.connect(), self.connect());
        client.send_command(&["SET", key, "acknowledged"]);
        testkit::eventually("the key is set", || {
            observer.text(&["INFO", "keyspace"]).contains(&format!("db0:keys={keys},"))
        });
        client
    }

    fn mend(&self) {
        self.files.plan(Vec::new());
    }

    fn stop(self) -> Result<(), NodeError> {
        if let Ok(mut stream) = TcpStream::connect(self.address) {
            // It may be ending already.
            let _ = stream.write_all(&testkit::resp(&["SHUTDOWN", "NOSAVE"]));
        }
        self.thread.join().expect("no panic")
    }
}

fn set(client: &mut Client, key: &str) {
    client.check(&["SET", key, "acknowledged"], "+OK\r\n");
}

fn has(client: &mut Client, keys: &[&str]) {
    for key in keys {
        client.check(&["GET", key], "$12\r\nacknowledged\r\n");
    }
}

/// The ways a disk fails, each with the calls that do.
const FAULTS: [(&[Call], Outcome); 4] = [
    (&[Call::Write], Outcome::Error(libc::EIO)),
    (&[Call::Sync], Outcome::Error(libc::EIO)),
    (&[Call::Write, Call::Create], Outcome::Short(5000)),
    (
        &[Call::Write, Call::Sync, Call::Create, Call::Rename, Call::Truncate, Call::Remove],
        Outcome::Error(libc::EROFS),
    ),
];

#[test]
fn waitaof_confirms_only_what_is_synced() {
    let folder = tempfile::tempdir().expect("a folder");
    let site = Site::start(folder.path(), &["wal.policy=async"]);
    let mut client = site.connect();
    set(&mut client, "a");
    client.check(&["WAITAOF", "1", "0", "0"], "*2\r\n:1\r\n:0\r\n");
    let mut client = site.fail_during_write(&[Call::Sync], Outcome::Error(libc::EIO));
    client.expect("+OK\r\n");
    client.check(&["WAITAOF", "1", "0", "100"], "*2\r\n:0\r\n:0\r\n");
    site.mend();
    client.check(&["WAITAOF", "1", "0", "0"], "*2\r\n:1\r\n:0\r\n");
    site.stop().expect("a clean stop");
}

#[test]
fn read_only_refuses_writes_says_so_and_goes_on_once_the_disk_is_well() {
    for (calls, outcome) in FAULTS {
        let folder = tempfile::tempdir().expect("a folder");
        let site = Site::start(folder.path(), &["wal.policy=sync"]);
        let mut client = site.connect();
        set(&mut client, "before");
        assert!(site.get("/health").contains(r#""state":"ok""#));
        let mut waiting = site.fail_during_write(calls, outcome);
        testkit::eventually("writes are refused", || {
            let mut other = site.connect();
            other.send_command(&["APPEND", "other", "x"]);
            other.stream().set_read_timeout(Some(SILENCE)).expect("a socket");
            let mut byte = [0; 9];
            // An answer that waits for the disk does not come.
            other.stream().read_exact(&mut byte).is_ok() && &byte == b"-MISCONF "
        });
        let mut client = site.connect();
        has(&mut client, &["before"]);
        // Who wants no answer gets no refusal either.
        client.send("CLIENT REPLY SKIP\nAPPEND other x\nPING\n");
        client.expect("+PONG\r\n");
        let info = client.text(&["INFO", "persistence"]);
        assert!(info.contains("aof_enabled:1") && info.contains("aof_last_write_status:err"));
        let health = site.get("/health");
        assert!(health.starts_with("HTTP/1.1 200"), "{health}");
        assert!(health.contains(r#""status":"log_failing""#), "{health}");
        assert!(health.contains(r#""state":"failing""#) && health.contains("os error"), "{health}");
        let metrics = site.get("/metrics");
        assert!(metrics.contains("crabcache_wal_failing 1"), "{metrics}");
        assert!(metrics.contains("crabcache_wal_state{state=\"failing\"} 1"), "{metrics}");
        assert!(metrics.contains("redis_aof_last_write_status 0"), "{metrics}");

        site.mend();
        waiting.expect("+OK\r\n");
        testkit::eventually("it is well", || site.get("/health").contains(r#""state":"ok""#));
        let mut client = site.connect();
        set(&mut client, "after");
        assert!(site.get("/metrics").contains("crabcache_wal_failing 0"));
        let info = client.text(&["INFO", "persistence"]);
        assert!(info.contains("aof_last_write_status:ok"), "{info}");
        site.stop().expect("all is on disk");
        let site = Site::start(folder.path(), &["wal.policy=sync"]);
        has(&mut site.connect(), &["before", "during", "after"]);
        site.stop().expect("well");
    }
}

#[test]
fn who_waits_for_the_disk_holds_up_no_other_keys_and_is_not_taken_for_one_that_does_not_read() {
    let folder = tempfile::tempdir().expect("a folder");
    let sets = ["wal.policy=sync", "server.write_timeout=1s", "server.partial_timeout=3s"];
    let site = Site::start(folder.path(), &sets);
    let mut client = site.connect();
    set(&mut client, "before");
    let mut waiting = site.fail_during_write(&[Call::Sync], Outcome::Error(libc::EIO));
    testkit::eventually("the log fails", || site.get("/health").contains("log_failing"));
    // Nothing of theirs is on its way to the disk.
    client.check(&["MGET", "before"], "*1\r\n$12\r\nacknowledged\r\n");
    client.check(&["EXISTS", "before", "none"], ":1\r\n");
    // Who stands still is ended, later than who does not read would have been.
    let mut still = site.connect();
    still.send("*1\r\n$4\r\nPI");
    still.expect_end();
    site.mend();
    waiting.expect("+OK\r\n");
    waiting.check(&["GET", "during"], "$12\r\nacknowledged\r\n");
    site.stop().expect("all is on disk");
}

#[test]
fn stop_ends_the_node_and_nothing_acknowledged_is_lost() {
    for (calls, outcome) in FAULTS {
        let folder = tempfile::tempdir().expect("a folder");
        let site = Site::start(folder.path(), &["wal.policy=sync", "wal.on_error=stop"]);
        set(&mut site.connect(), "before");
        let mut waiting = site.fail_during_write(calls, outcome);
        assert!(!waiting.rest().starts_with(b"+OK"), "it is not on disk");
        assert!(matches!(site.stop(), Err(NodeError::Log)));
        let site = Site::start(folder.path(), &["wal.policy=sync"]);
        has(&mut site.connect(), &["before"]);
        site.stop().expect("well");
    }
}

#[test]
fn continue_without_wal_goes_on_and_says_that_nothing_is_kept() {
    for (calls, outcome) in FAULTS {
        let folder = tempfile::tempdir().expect("a folder");
        let sets = ["wal.policy=sync", "wal.on_error=continue_without_wal"];
        let site = Site::start(folder.path(), &sets);
        set(&mut site.connect(), "before");
        site.fail(calls, outcome);
        let mut client = site.connect();
        set(&mut client, "during");
        testkit::eventually("it says so", || {
            site.get("/health").contains(r#""status":"log_given_up""#)
        });
        set(&mut client, "after");
        assert!(site.get("/ready").starts_with("HTTP/1.1 200"));
        let metrics = site.get("/metrics");
        assert!(metrics.contains("crabcache_wal_state{state=\"given_up\"} 1"), "{metrics}");
        assert!(client.text(&["INFO", "persistence"]).contains("aof_last_write_status:err"));
        // The log is lost, the data is not: a snapshot holds it.
        site.mend();
        client.check(&["SAVE"], "+OK\r\n");
        assert!(matches!(site.stop(), Err(NodeError::Log)));
        let site = Site::start(folder.path(), &["wal.policy=sync"]);
        has(&mut site.connect(), &["before", "during", "after"]);
        site.stop().expect("well");
    }
}

#[test]
fn a_snapshot_that_cannot_be_written_is_told_and_holds_up_nobody() {
    let folder = tempfile::tempdir().expect("a folder");
    let site = Site::start(folder.path(), &["wal.policy=none"]);
    let mut client = site.connect();
    set(&mut client, "a");
    site.fail(&[Call::Create], Outcome::Error(libc::ENOSPC));
    client.send_command(&["SAVE"]);
    assert!(client.line().starts_with("-ERR save failed: "));
    let info = client.text(&["INFO", "persistence"]);
    assert!(info.contains("rdb_last_bgsave_status:err"), "{info}");
    assert!(info.contains("rdb_changes_since_last_save:1"), "{info}");
    assert!(site.get("/metrics").contains("crabcache_snapshot_failed 1"));
    site.mend();
    client.check(&["SAVE"], "+OK\r\n");
    let info = client.text(&["INFO", "persistence"]);
    assert!(info.contains("rdb_last_bgsave_status:ok"), "{info}");
    assert!(info.contains("rdb_changes_since_last_save:0"), "{info}");
    client.send_command(&["SHUTDOWN"]);
    client.expect_end();
    site.stop().expect("saved");
    let site = Site::start(folder.path(), &["wal.policy=none"]);
    has(&mut site.connect(), &["a"]);
    site.stop().expect("well");
}

#[test]
fn save_holds_up_its_own_connection_only() {
    let folder = tempfile::tempdir().expect("a folder");
    let site = Site::start(folder.path(), &["wal.policy=sync"]);
    set(&mut site.connect(), "a");
    // The log can neither sync nor begin another file: a snapshot waits for it before its end.
    let mut waiting =
        site.fail_during_write(&[Call::Sync, Call::Rename], Outcome::Error(libc::EIO));
    testkit::eventually("the log fails", || site.get("/health").contains("log_failing"));
    site.fail(&[Call::Rename], Outcome::Error(libc::EIO));
    let mut saving = site.connect();
    saving.send_command(&["SAVE"]);
    // There is one worker.
    let mut other = site.connect();
    testkit::eventually("it saves", || {
        other.text(&["INFO", "persistence"]).contains("rdb_bgsave_in_progress:1")
    });
    other.check(&["PING"], "+PONG\r\n");
    other.check(&["SAVE"], "-ERR Background save already in progress\r\n");
    saving.check_nothing();
    site.mend();
    saving.expect("+OK\r\n");
    waiting.expect("+OK\r\n");
    site.stop().expect("well");
}

/// Limits the total size of the log and the snapshots, which `statvfs` does not show.
struct Quota {
    directory: PathBuf,
    bytes: u64,
}

impl Quota {
    fn used(directory: &Path) -> u64 {
        let parts = ["wal", "snapshots", "previous-snapshots"].map(|name| directory.join(name));
        let files = parts.iter().flat_map(|part| SystemFiles.list(part).unwrap_or_default());
        files.map(|file| file.bytes).sum()
    }

    fn start(directory: &Path, bytes: u64) -> Site {
        let quota = Quota { directory: directory.to_owned(), bytes };
        Site::start_on(Arc::new(quota), directory, &["wal.policy=async"])
    }
}

impl Files for Quota {
    fn create(&self, path: &Path, bytes: u64) -> io::Result<Box<dyn LogFile>> {
        if Quota::used(&self.directory) + bytes > self.bytes {
            return Err(io::Error::from_raw_os_error(libc::EDQUOT));
        }
        SystemFiles.create(path, bytes)
    }

    fn reopen(&self, path: &Path) -> io::Result<Box<dyn LogFile>> {
        SystemFiles.reopen(path)
    }

    fn open_read(&self, path: &Path) -> io::Result<Box<dyn ReadFile>> {
        SystemFiles.open_read(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        SystemFiles.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        SystemFiles.remove(path)
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<Listed>> {
        SystemFiles.list(folder)
    }

    fn truncate(&self, path: &Path, bytes: u64) -> io::Result<()> {
        SystemFiles.truncate(path, bytes)
    }

    fn sync_dir(&self, folder: &Path) -> io::Result<()> {
        SystemFiles.sync_dir(folder)
    }

    fn make_dir(&self, folder: &Path) -> io::Result<()> {
        SystemFiles.make_dir(folder)
    }
}

#[test]
fn a_node_keeps_writing_under_a_quota_and_starts_when_it_is_used_up() {
    let folder = tempfile::tempdir().expect("a folder");
    let site = Quota::start(folder.path(), 7800 << 10);
    let (mut client, value) = (site.connect(), "v".repeat(50_000));
    for index in 0..400 {
        testkit::eventually("the write is accepted", || {
            client.send_command(&["SET", &format!("key:{}", index % 4), &value]);
            client.line() == "+OK"
        });
    }
    set(&mut client, "last");
    site.stop().expect("well");

    let site = Quota::start(folder.path(), 0);
    let mut client = site.connect();
    has(&mut client, &["last"]);
    client.send_command(&["SET", "refused", "v"]);
    assert!(client.line().starts_with("-MISCONF"));
    let _ = site.stop();

    // Less than a segment is left.
    let site = Quota::start(folder.path(), Quota::used(folder.path()) + (800 << 10));
    set(&mut site.connect(), "after");
    site.stop().expect("well");
}

/// Also a file system that takes no direct writes.
#[test]
fn a_disk_that_is_really_full() {
    let Some(mount) = Mount::new("size=8m") else { return };
    let ballast = mount.path().join("ballast");
    std::fs::write(&ballast, vec![1; 3 << 20]).expect("room");
    let dir = format!("data.dir={}", mount.path().join("data").display());
    let sets = [dir.as_str(), "wal.policy=sync", "wal.segment_bytes=1MiB"];
    let node = Node::start(&sets);
    node.until("its data is loaded", |client| {
        client.send_command(&["DBSIZE"]);
        client.line() == ":0"
    });
    let value = "v".repeat(10_000);
    let mut stored = 0;
    let refusal = loop {
        let mut client = node.connect();
        client.stream().set_read_timeout(Some(10 * SILENCE)).expect("a socket");
        client.send_command(&["SET", &format!("key:{stored}"), &value]);
        let mut answer = [0; 5];
        match client.stream().read_exact(&mut answer) {
            Ok(()) if &answer == b"+OK\r\n" => stored += 1,
            Ok(()) => break client.line(),
            // It waits for the disk; the next one is refused.
            Err(_) => {}
        }
        assert!(stored < 1000, "the disk is not full");
    };
    assert!(refusal.contains("No space left"), "{refusal}");
    assert!(stored > 100, "{stored}");
    std::fs::remove_file(&ballast).expect("removed");
    node.until("it takes writes again", |client| {
        client.send_command(&["SET", "after", "x"]);
        client.line() == "+OK"
    });
    drop(node);
    let node = Node::start(&sets);
    node.until("its data is loaded", |client| {
        client.send_command(&["STRLEN", "after"]);
        client.line() == ":1"
    });
    let mut client = node.connect();
    for key in 0..stored {
        client.check(&["STRLEN", &format!("key:{key}")], ":10000\r\n");
    }
}
