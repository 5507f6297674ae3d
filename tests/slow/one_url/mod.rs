//! Plain and cluster clients that know only the forwarding port of one node, with and without TLS.
//! Those that are not installed say "not run".
//!
//! A script takes the library, `plain` or `cluster`, the port, and for TLS the authority's file.
//! For each line of its input, it writes and reads the keys `key:0` to `key:99`. It then prints how
//! many keys the library counts, and how many it lists.

use crate::examples::works;
use cluster::slot::Slot;
use redis::cluster::ClusterClientBuilder;
use redis::{Commands, ConnectionLike, RedisResult};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;
use testkit::acl::ask;
use testkit::certificates::Pki;
use testkit::nodes::Nodes;
use testkit::ports::reserve;
use testkit::{eventually, python, require};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/slow/one_url");
const KEYS: usize = 100;
const PATIENCE: Duration = Duration::from_secs(90);

/// A library that is installed.
struct Library {
    name: &'static str,
    interpreter: String,
    script: &'static str,
}

/// A forwarding port, and the authority if it uses TLS.
type Address<'a> = (u16, Option<&'a Pki>);

/// A connected library, with a function that makes it use and count all keys once.
struct User {
    description: String,
    run: Box<dyn FnMut() -> String + Send>,
}

struct Script(Child);

impl Drop for Script {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn libraries() -> Vec<Library> {
    let program = |name, probe: &[&str]| require(name, works(probe)).then(|| probe[0].to_owned());
    let has_phpredis = "exit(extension_loaded('redis') ? 0 : 1);";
    let all = [
        ("redis-py", python("redis"), "client.py"),
        ("redis-py-async", python("redis"), "client.py"),
        ("glide", python("redis, glide"), "client.py"),
        ("node-redis", program("node-redis", &["node", "-e", "require('redis')"]), "client.js"),
        ("redis-rb", program("redis-rb", &["ruby", "-e", "require 'redis'"]), "client.rb"),
        ("phpredis", program("phpredis", &["php", "-r", has_phpredis]), "client.php"),
        (
            "predis",
            program("Predis", &["php", "-r", "require 'Predis/autoload.php';"]),
            "client.php",
        ),
    ];
    let found = |(name, interpreter, script): (_, Option<String>, _)| {
        interpreter.map(|interpreter| Library { name, interpreter, script })
    };
    all.into_iter().filter_map(found).collect()
}

fn start_script(library: &Library, mode: &str, (port, pki): Address<'_>) -> User {
    let mut command = Command::new(&library.interpreter);
    command.arg(format!("{SCRIPTS}/{}", library.script)).env("NODE_PATH", "/usr/share/nodejs");
    command.args([library.name, mode, &port.to_string()]).args(pki.map(|it| it.path("ca.crt")));
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut script = Script(child.expect("the interpreter runs"));
    let mut lines = BufReader::new(script.0.stdout.take().expect("a pipe")).lines();
    let description = format!("{} as {mode} client, TLS: {}", library.name, pki.is_some());
    let failure = format!("{description} failed");
    let run = move || {
        script.0.stdin.as_mut().expect("a pipe").write_all(b"\n").expect(&failure);
        lines.next().expect(&failure).expect("text")
    };
    User { description, run: Box::new(run) }
}

fn start_redis_rs(mode: &str, (port, pki): Address<'_>) -> RedisResult<User> {
    fn runner(
        mut client: impl ConnectionLike + Send + 'static,
    ) -> Box<dyn FnMut() -> String + Send> {
        Box::new(move || {
            for key in (0..KEYS).map(|number| format!("key:{number}")) {
                let () = client.set(&key, &key).expect("redis-rs writes");
                assert_eq!(client.get::<_, String>(&key).expect("redis-rs reads"), key);
            }
            let counted: usize = redis::cmd("DBSIZE").query(&mut client).expect("redis-rs counts");
            let listed: Vec<String> = client.keys("*").expect("redis-rs lists");
            format!("{counted} {}", listed.len())
        })
    }
    let url = format!("{}://127.0.0.1:{port}", if pki.is_some() { "rediss" } else { "redis" });
    let builder = ClusterClientBuilder::new([&*url]).connection_timeout(PATIENCE);
    let run = match (mode, pki.map(|pki| pki.for_redis_rs(None))) {
        ("cluster", Some(tls)) => runner(builder.certs(tls).build()?.get_connection()?),
        ("cluster", None) => runner(builder.build()?.get_connection()?),
        (_, Some(tls)) => runner(redis::Client::build_with_tls(url, tls)?.get_connection()?),
        (_, None) => runner(redis::Client::open(url)?.get_connection()?),
    };
    Ok(User { description: format!("redis-rs as {mode} client, TLS: {}", pki.is_some()), run })
}

fn start_all(libraries: &[Library], mode: &str, addresses: [Address<'_>; 2]) -> Vec<User> {
    let mut users = Vec::new();
    for address in addresses {
        users.extend(libraries.iter().map(|library| start_script(library, mode, address)));
        users.push(start_redis_rs(mode, address).expect("redis-rs connects"));
    }
    users
}

/// Runs all libraries once, and returns those that did not find each key exactly once.
fn miscounts(users: &mut [User]) -> Vec<String> {
    let miscount = |user: &mut User| {
        let found = (user.run)();
        (found != format!("{KEYS} {KEYS}")).then(|| format!("{}: {found}", user.description))
    };
    thread::scope(|scope| {
        let threads: Vec<_> =
            users.iter_mut().map(|it| scope.spawn(move || miscount(it))).collect();
        threads.into_iter().filter_map(|thread| thread.join().expect("no error")).collect()
    })
}

fn move_a_key(nodes: &Nodes, key: &str) {
    let serves = |number: &u16| ask(&mut nodes.client(*number), &format!("GET {key}")) == key;
    let successor = (1..=3).find(serves).expect("a primary") % 3 + 1;
    let slot = Slot::of(key.as_bytes()).number().to_string();
    nodes.operate(1, &["move", &slot, "--to", &successor.to_string()]);
    eventually("the new primary", || serves(&successor));
}

#[test]
fn plain_and_cluster_clients_work_with_the_forwarding_port() {
    let (pki, libraries) = (Pki::new(), libraries());
    let mut nodes = Nodes::prepare(3, &[], (0, ""));
    let base = reserve(&Vec::from_iter(1..=6));
    for number in 1..=3 {
        let listeners = vec![
            format!("tls.port={}", base + 3 + number),
            format!("server.listeners=secure 127.0.0.1:{} forward tls", base + number),
        ];
        nodes.start_with_more(number, &[pki.settings(), listeners].concat());
    }
    nodes.until_well();
    nodes.steady_from_now();
    let addresses = [(nodes.forward_port(1), None), (base + 1, Some(&pki))];
    let forwarded = || {
        let of_node = |number| nodes.metric(number, "crabcache_commands_forwarded_total") as u64;
        (1..=3).map(of_node).sum::<u64>()
    };

    let mut plain = start_all(&libraries, "plain", addresses);
    assert_eq!(miscounts(&mut plain), [""; 0]);
    let by_plain_clients = forwarded();
    assert!(by_plain_clients > 0);
    drop(plain);

    let mut cluster = start_all(&libraries, "cluster", addresses);
    assert_eq!(miscounts(&mut cluster), [""; 0]);
    move_a_key(&nodes, "key:0");
    // For a moment, the old primary may still list the group.
    eventually("exact counts after the move", || miscounts(&mut cluster).is_empty());
    assert_eq!(forwarded(), by_plain_clients, "a cluster client stayed on the forwarding port");
}
