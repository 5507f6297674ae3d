//! A node where few files may be open: clients get what the log, snapshots and the health check do
//! not need, and one client too many is told so.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::process::Command;
use testkit::{Client, Node, eventually, ports};

const TOO_MANY: &str = "-ERR max number of clients reached\r\n";
/// Lets a process raise its own hard limit.
const CAP_SYS_RESOURCE: libc::c_ulong = 24;

/// The program where at most so many files may be open: at first, and at all.
fn program(soft: u64, hard: u64) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_crabcache"));
    let limit = libc::rlimit { rlim_cur: soft, rlim_max: hard };
    let prepare = move || {
        // SAFETY: both calls only change this process, and are allowed between fork and exec.
        unsafe {
            libc::prctl(libc::PR_CAPBSET_DROP, CAP_SYS_RESOURCE, 0, 0, 0);
            match libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) {
                0 => Ok(()),
                _ => Err(std::io::Error::last_os_error()),
            }
        }
    };
    // SAFETY: `prepare` allocates nothing and takes no lock.
    unsafe { command.pre_exec(prepare) };
    command
}

/// What CONFIG GET says of a setting.
fn config(client: &mut Client, name: &str) -> usize {
    client.send_command(&["CONFIG", "GET", name]);
    client.skip(4);
    client.line().parse().expect("a number")
}

/// The status line and the rest of what the HTTP listener answers.
fn get(port: u16, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    stream.set_read_timeout(Some(testkit::PATIENCE)).expect("a socket");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    answer
}

/// Whether another client is served.
fn is_served(node: &Node) -> bool {
    let mut client = node.connect();
    client.send("PING\r\n");
    client.line() == "+PONG"
}

#[test]
fn clients_get_the_files_that_the_rest_does_not_need() {
    for files in [64, 128, 256, 1024] {
        let folder = tempfile::tempdir().expect("a folder");
        let (http, data) = (ports::free_port(), folder.path().display());
        let (http_set, data) = (format!("http.port={http}"), format!("data.dir={data}"));
        let more = ["wal.policy=async", "wal.segment_bytes=1MiB", "server.workers=2"];
        let sets = [&[&*http_set, &data][..], &more].concat();
        let node = Node::run(program(files, files), None, &sets);
        node.logged(&format!("the open file limit of {files} is enough"));
        // The lowest limit has so few places that an earlier connection, which the node has not
        // closed yet, could take that of this one.
        let mut first = node.connect();
        eventually("it has its data", || {
            first.send_command(&["DBSIZE"]);
            first.line().starts_with(':')
        });
        let most = config(&mut first, "maxclients");
        assert!(most > 0 && most < files as usize, "{files}: {most}");
        eventually("only the first is there", || {
            first.text(&["CLIENT", "LIST"]).lines().count() == 1
        });
        let mut others: Vec<Client> = (1..most).map(|_| node.connect()).collect();
        others.iter_mut().for_each(|client| client.check(&["PING"], "+PONG\r\n"));
        for _ in 0..3 {
            let mut refused = node.connect();
            refused.expect(TOO_MANY);
            refused.expect_end();
        }
        // Several segments of the log, and a snapshot.
        let value = "v".repeat(100_000);
        for i in 0..50 {
            first.check(&["SET", &i.to_string(), &value], "+OK\r\n");
        }
        first.check(&["SAVE"], "+OK\r\n");
        assert!(get(http, "/health").starts_with("HTTP/1.1 200"), "{files}");
        let page = get(http, "/metrics");
        assert!(page.contains(&format!("\nredis_config_maxclients {most}\n")), "{page}");
        assert!(page.contains("\nredis_rejected_connections_total 3\n"), "{page}");
        drop(first);
        eventually("there is room for another", || is_served(&node));
    }
}

#[test]
fn more_clients_than_files_are_refused_with_the_number_that_works() {
    let node = Node::run(program(200, 400), None, &["server.max_clients=20", "server.workers=2"]);
    let mut client = node.connect();
    assert_eq!(config(&mut client, "maxclients"), 20);
    // The limit of the system is raised for it.
    client.check(&["CONFIG", "SET", "maxclients", "250"], "+OK\r\n");
    client.send_command(&["CONFIG", "SET", "maxclients", "500"]);
    let refused = client.line();
    let (text, most) = refused.rsplit_once(' ').expect("words");
    assert_eq!(
        text,
        "-ERR CONFIG SET failed (possibly related to argument 'maxclients') - The operating \
         system is not able to handle the specified number of clients, try with"
    );
    assert_eq!(config(&mut client, "maxclients"), 250);
    client.check(&["CONFIG", "SET", "maxclients", most], "+OK\r\n");
    assert_eq!(config(&mut client, "maxclients").to_string(), most);
    let mut others: Vec<Client> = (0..300).map(|_| node.connect()).collect();
    others.iter_mut().for_each(|client| client.check(&["PING"], "+PONG\r\n"));
}

#[test]
fn with_too_few_files_for_anything_a_node_does_not_start() {
    let mut command = program(24, 24);
    command.args([
        "server",
        "--set",
        "data.dir=",
        "--set",
        "server.port=0",
        "--set",
        "http.port=0",
    ]);
    let output = command.output().expect("the binary runs");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(text.contains("the open file limit is 24, but this node needs"), "{text}");
}

#[test]
fn who_comes_when_the_process_has_no_file_left_is_answered() {
    let http = ports::free_port();
    let node = Node::start(&["server.workers=1", &format!("http.port={http}")]);
    // The worker opens its own files after the node has logged its address.
    assert!(is_served(&node));
    let process = node.process();
    let numbers = std::fs::read_dir(format!("/proc/{process}/fd")).expect("a process");
    let numbers = numbers.filter_map(|file| file.ok()?.file_name().to_str()?.parse().ok());
    // As if something else in the process had opened all files that it may but a few: the node
    // needs one now and then, and some clients are to be served.
    // Those far above came with the test.
    let last: u64 = numbers.filter(|number| *number < 200).max().expect("files");
    let limit = libc::rlimit { rlim_cur: last + 5, rlim_max: 1000 };
    let pid = process as libc::pid_t;
    // SAFETY: the call only reads the struct it is given.
    let set =
        unsafe { libc::prlimit(pid, libc::RLIMIT_NOFILE, &raw const limit, std::ptr::null_mut()) };
    assert_eq!(set, 0);
    let mut served = Vec::new();
    let mut refused = loop {
        assert!(served.len() < 50, "there is always a file");
        let mut client = node.connect();
        client.send("PING\r\n");
        match client.line().as_str() {
            "+PONG" => served.push(client),
            text => {
                assert_eq!(format!("{text}\r\n"), TOO_MANY);
                break client;
            }
        }
    };
    refused.expect_end();
    node.logged("cannot accept a connection");
    assert!(get(http, "/health").starts_with("HTTP/1.1 200"));
    drop(served);
    eventually("a file is free", || is_served(&node));
}
