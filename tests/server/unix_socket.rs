//! Clients on Unix sockets, and the life of a socket's file.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Command;
use testkit::nodes::{Nodes, check_answered};
use testkit::{Client, Node, crabcache, eventually, folders, require_program};

const OK: &str = "+OK\r\n";
const PONG: &str = "+PONG\r\n";

fn setting(path: &Path) -> String {
    format!("server.unix_socket={}", path.display())
}

fn start(path: &Path, sets: &[&str]) -> Node {
    Node::start(&[&[setting(path).as_str()], sets].concat())
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("a file").permissions().mode() & 0o777
}

/// The error of a node that does not start with these settings.
fn refusal(sets: &[&str]) -> String {
    let mut command = crabcache(&[
        "server",
        "--set",
        "data.dir=",
        "--set",
        "server.port=0",
        "--set",
        "http.port=0",
    ]);
    let output = command.args(sets.iter().flat_map(|set| ["--set", set])).output();
    let output = output.expect("the binary runs");
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn redis_cli_logs_in_and_shares_the_data_with_tcp_clients() {
    if !require_program("redis-cli") {
        return;
    }
    let folder = folders::in_memory();
    let path = folder.path().join("s");
    let node = start(&path, &["server.requirepass=secret", "server.users=app on >pw ~app:* +@all"]);
    let cli = |words: &str| {
        let output = Command::new("redis-cli").arg("-s").arg(&path).args(words.split(' ')).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    assert!(cli("SET app:1 one").starts_with("NOAUTH"));
    assert_eq!(cli("--user app --pass pw SET app:1 one"), "OK\n");
    assert!(cli("--user app --pass pw SET other one").starts_with("NOPERM"));
    assert_eq!(cli("-a secret GET app:1"), "one\n");
    let mut tcp = node.connect();
    tcp.check(&["AUTH", "secret"], OK);
    tcp.check(&["GET", "app:1"], "$3\r\none\r\n");
}

#[test]
fn clients_are_listed_and_killed_by_the_path() {
    let folder = folders::in_memory();
    let path = folder.path().join("s");
    let node = start(&path, &["slowlog.threshold=0s"]);
    let (mut unix, mut tcp) = (Client::connect_unix(&path), node.connect());
    let address = format!("{}:0", path.display());
    let info = unix.text(&["CLIENT", "INFO"]);
    assert!(info.contains(&format!(" addr={address} laddr={address} ")), "{info}");
    assert!(info.contains(" flags=U "), "{info}");
    assert!(tcp.text(&["CLIENT", "INFO"]).contains(" flags=N "));
    assert_eq!(tcp.text(&["CLIENT", "LIST", "FLAGS", "U"]).lines().count(), 1);
    unix.check(&["SET", "k", "v"], OK);
    unix.send_command(&["SLOWLOG", "GET", "1"]);
    unix.check(&["QUIT"], "");
    let log = String::from_utf8(unix.rest()).unwrap();
    assert!(log.contains(&address), "{log}");
    for filter in ["ADDR", "LADDR"] {
        let mut unix = Client::connect_unix(&path);
        unix.check(&["PING"], PONG);
        tcp.check(&["CLIENT", "KILL", filter, &address], ":1\r\n");
        unix.expect_end();
    }
}

#[test]
fn blocking_commands_messages_large_values_and_half_closed_connections_work() {
    let folder = folders::in_memory();
    let path = folder.path().join("s");
    let node = start(&path, &["server.workers=2", "server.elastic=false"]);
    let [mut first, mut second] = [(); 2].map(|()| Client::connect_unix(&path));
    let blocked = |count: u8| {
        let line = format!("blocked_clients:{count}\r\n");
        node.until(&line, |client| client.text(&["INFO", "clients"]).contains(&line));
    };
    first.send_command(&["BLPOP", "jobs", "0"]);
    blocked(1);
    second.check(&["RPUSH", "jobs", "a"], ":1\r\n");
    first.expect("*2\r\n$4\r\njobs\r\n$1\r\na\r\n");

    // A blocked client that leaves takes no job with it.
    let mut leaver = Client::connect_unix(&path);
    blocked(0);
    leaver.send_command(&["BLPOP", "jobs", "0"]);
    blocked(1);
    drop(leaver);
    blocked(0);
    second.check(&["RPUSH", "jobs", "b"], ":1\r\n");
    second.check(&["LLEN", "jobs"], ":1\r\n");

    first.check(&["SUBSCRIBE", "news"], "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n");
    second.check(&["PUBLISH", "news", "hi"], ":1\r\n");
    first.expect("*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$2\r\nhi\r\n");

    // Much more than the socket's buffers hold, in both directions, and all sent before reading.
    let value = "0123456789abcdef".repeat(1 << 18);
    second.send_command(&["SET", "large", &value]);
    second.send_all(&[["GET", "large"], ["GET", "large"]]);
    second.finish();
    let reply = format!("${}\r\n{value}\r\n", value.len());
    assert!(second.rest() == format!("{OK}{reply}{reply}").as_bytes());
}

#[test]
fn connections_are_balanced_and_limited_like_those_from_loopback() {
    let folder = folders::in_memory();
    let path = folder.path().join("s");
    let sets = ["server.workers=3", "server.elastic=false", "guard.allow=10.0.0.0/8"];
    let node = start(&path, &sets);
    let connect = |_| {
        let mut client = Client::connect_unix(&path);
        client.check(&["PING"], PONG);
        client
    };
    // A worker that has not started yet receives no connection.
    eventually("two connections on each worker", || {
        let mut clients = [(); 6].map(connect);
        let list = clients[0].text(&["CLIENT", "LIST"]);
        (0..3).all(|worker| list.matches(&format!("io-thread={worker}")).count() == 2)
    });
    let mut tcp = node.connect();
    eventually("one client", || tcp.text(&["CLIENT", "LIST"]).lines().count() == 1);
    tcp.check(&["CONFIG", "SET", "maxclients", "1"], OK);
    Client::connect_unix(&path).expect("-ERR max number of clients reached\r\n");
    tcp.check(&["CONFIG", "SET", "maxclients", "9", "guard.connections_per_address", "1"], OK);
    Client::connect_unix(&path).expect("-DENIED address 127.0.0.1 has too many connections");
}

#[cfg(feature = "scripts")]
#[test]
fn a_new_client_can_stop_a_script_on_the_accepting_worker() {
    let folder = folders::in_memory();
    let path = folder.path().join("s");
    let _node = start(&path, &["server.workers=2", "server.script_time=100ms"]);
    let mut looping = Client::connect_unix(&path);
    assert!(looping.text(&["CLIENT", "INFO"]).contains("io-thread=0"));
    looping.send_command(&["EVAL", "while true do end", "0"]);
    eventually("the script to be killed", || {
        let mut client = Client::connect_unix(&path);
        client.send_command(&["SCRIPT", "KILL"]);
        client.line() == "+OK"
    });
    assert!(looping.line().contains("SCRIPT KILL"));
}

#[test]
fn the_file_has_its_mode_is_replaced_after_a_crash_and_is_removed_at_shutdown() {
    let folder = folders::in_memory();
    let path = folder.path().join("s");
    let mut node = start(&path, &[]);
    assert_eq!(mode(&path), 0o700);
    let error = refusal(&[&setting(&path)]);
    assert!(error.contains("another process is listening on it"), "{error}");
    Client::connect_unix(&path).check(&["PING"], PONG);
    node.signal("KILL");
    node.ended();
    assert!(path.exists());

    let mut node = start(&path, &["server.unix_socket_mode=770"]);
    assert_eq!(mode(&path), 0o770);
    let mut client = Client::connect_unix(&path);
    client.check(&["PING"], PONG);
    node.signal("TERM");
    assert!(node.ended().success());
    client.expect_end();
    assert!(!path.exists());

    // A node removes only its own file.
    let mut node = start(&path, &[]);
    fs::remove_file(&path).unwrap();
    let _other = UnixListener::bind(&path).unwrap();
    node.signal("TERM");
    assert!(node.ended().success() && path.exists());
}

#[test]
fn unusable_paths_and_options_are_refused() {
    let folder = folders::in_memory();
    let [path, file, link] = ["s", "file", "link"].map(|name| folder.path().join(name));
    fs::write(&file, "precious").unwrap();
    symlink(&file, &link).unwrap();
    let listener = |options: &str| format!("server.listeners=a {} {options}", path.display());
    for (set, expected) in [
        (setting(&file), "is not a socket"),
        (setting(&link), "is not a socket"),
        (setting(folder.path()), "is not a socket"),
        (setting(&path.join("s")), "its directory does not exist"),
        (setting(&folder.path().join("s".repeat(108))), "at most 107 bytes"),
        ("server.unix_socket_mode=778".into(), "octal permissions"),
        ("server.unix_socket_mode=1777".into(), "octal permissions"),
        (listener(""), "is configured twice"),
        (listener("tls"), "a TCP address"),
        (listener("sentinel"), "a TCP address"),
        (listener("advertise localhost"), "a TCP address"),
        // The first socket is open by the time that the second fails.
        (format!("server.listeners=a {}", file.display()), "(server.listeners)"),
    ] {
        let error = refusal(&[&setting(&path), &set]);
        assert!(error.contains(expected), "{set}: {error}");
        assert!(!path.exists(), "{set}");
    }
    assert_eq!(fs::read_to_string(&link).unwrap(), "precious");
}

#[test]
fn listeners_take_paths() {
    let folder = folders::in_memory();
    let [jobs, memcached] = ["jobs", "mc"].map(|name| folder.path().join(name));
    let listeners =
        format!("jobs {} database 3,mc unix:{} memcached", jobs.display(), memcached.display());
    let node = Node::start(&[&format!("server.listeners={listeners}")]);
    assert_eq!((mode(&jobs), mode(&memcached)), (0o700, 0o700));
    Client::connect_unix(&jobs).check(&["SET", "job", "1"], OK);
    let mut client = Client::connect_unix(&memcached);
    client.send("set page 0 0 2\r\nhi\r\n");
    client.expect("STORED\r\n");
    let mut tcp = node.connect();
    tcp.check(&["GET", "page"], "$2\r\nhi\r\n");
    tcp.check(&["SELECT", "3"], OK);
    tcp.check(&["GET", "job"], "$1\r\n1\r\n");
}

#[test]
fn the_socket_of_a_cluster_node_forwards_and_is_never_announced() {
    let folder = folders::in_memory();
    let path = folder.path().join("s");
    let nodes = Nodes::start_with(3, &[], (1, &setting(&path)));
    let mut unix = Client::connect_unix(&path);
    // These keys are spread over all nodes.
    for key in (0..30).map(|n| format!("key:{n}")) {
        check_answered(&mut unix, &["SET", &key, "v"], OK);
        check_answered(&mut nodes.plain(2), &["EXISTS", &key], ":1\r\n");
    }
    unix.check(&["CLUSTER", "SLOTS"], "-ERR This instance has cluster support disabled\r\n");
    let status = nodes.status(2).unwrap().to_string();
    assert!(!status.contains("127.0.0.1:0\"") && !status.contains(path.to_str().unwrap()));
}
