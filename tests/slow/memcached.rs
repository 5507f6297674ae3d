//! memccapable and Python's memcached clients, on one node and on a cluster. Those that are not
//! installed say "not run".

use crate::examples::run;
use testkit::nodes::Nodes;
use testkit::ports::free_port;
use testkit::{Node, python, require_program};

/// Comes before each script. The arguments are the memcached port and a port for Redis clients.
const PRELUDE: &str = r#"
import sys
text, redis = (f"127.0.0.1:{port}" for port in sys.argv[1:])
VALUES = [b"bytes", "text \u00e4", 42, {"pickled": [1, 2]}, b"x" * 500000]
def exercise(client):
    client.flush_all()
    many = {f"key:{i}": VALUES[i % len(VALUES)] for i in range(30)}
    client.set_multi(many)
    assert client.get_multi([*many, "missing"]) == many
    assert client.add("n", 1) and not client.add("n", 2) and client.replace("n", 10)
    assert (client.incr("n", 5), client.decr("n", 20), client.get("n")) == (15, 0, 0)
    _, token = client.gets("key:3")
    assert client.cas("key:3", [1], token) and not client.cas("key:3", [2], token)
    assert client.get("key:3") == [1] and client.delete("key:3") and client.get("key:3") is None
"#;

const PYMEMCACHE: &str = r#"
from pymemcache import Client, serde
client = Client(text, serde=serde.pickle_serde, default_noreply=False)
exercise(client)
assert client.prepend("key:0", b"<") and client.append("key:0", b">") and client.touch("key:0", 9)
assert client.get("key:0") == b"<bytes>" and client.stats()[b"curr_connections"] > 0
client = Client(text)
client.set("quiet", "1")
assert client.get("quiet") == b"1"
"#;

const PYLIBMC: &str = r#"
import pylibmc
for server, binary in [(text, False), (text, True), (redis, True)]:
    client = pylibmc.Client([server], binary=binary, behaviors={"cas": True})
    exercise(client)
    assert client.touch("n", 9) and int(client.get_stats()[0][1]["curr_connections"]) > 0
"#;

const BMEMCACHED: &str = r#"
import bmemcached
for client in [bmemcached.Client([text]), bmemcached.Client([redis], "default", "any")]:
    client.flush_all = lambda flush=client.flush_all: flush(0)
    # Its set_multi cannot send numbers.
    VALUES[2] = b""
    exercise(client)
"#;

const DJANGO: &str = r#"
from django.conf import settings
backend = "django.core.cache.backends.memcached."
settings.configure(CACHES={
    "default": {"BACKEND": backend + "PyMemcacheCache", "LOCATION": text},
    "text": {"BACKEND": backend + "PyLibMCCache", "LOCATION": text},
    "binary": {"BACKEND": backend + "PyLibMCCache", "LOCATION": redis, "OPTIONS": {"binary": True}},
})
from django.core.cache import caches
for cache in (caches[name] for name in settings.CACHES):
    cache.clear()
    many = {f"key:{i}": value for i, value in enumerate(VALUES)}
    assert cache.set_many(many) == [] and cache.get_many([*many, "missing"]) == many
    assert cache.add("n", 1) and not cache.add("n", 2) and cache.incr("n", 4) == 5
    assert cache.decr("n") == 4 and cache.touch("n", 100) and cache.get_or_set("n", 0) == 4
    cache.set("far", 1, 60 * 86400)
    assert cache.get("far") == 1 and cache.delete("far") and not cache.delete("far")
caches["default"].set("n", 1, 0)
assert caches["default"].get("n") is None
"#;

fn use_clients(text: u16, redis: u16) {
    let (text, redis) = (text.to_string(), redis.to_string());
    if require_program("memccapable") {
        for (port, only) in [(&text, "-a"), (&text, "-b"), (&redis, "-b")] {
            let done = run(&["memccapable", "-h", "127.0.0.1", "-p", port, "-t", "30", only]);
            assert!(done.status.success(), "{done:?}");
        }
    }
    for (modules, script) in [
        ("pymemcache", PYMEMCACHE),
        ("pylibmc", PYLIBMC),
        ("bmemcached", BMEMCACHED),
        ("django, pymemcache, pylibmc", DJANGO),
    ] {
        let Some(python) = python(modules) else {
            continue;
        };
        let done = run(&[&python, "-c", &format!("{PRELUDE}{script}"), &text, &redis]);
        assert!(done.status.success(), "{modules}: {}", String::from_utf8_lossy(&done.stderr));
    }
}

fn listener(port: u16) -> String {
    format!("server.listeners=mc 127.0.0.1:{port} memcached")
}

#[test]
fn clients_work_on_one_node() {
    let port = free_port();
    let node = Node::start(&[&listener(port)]);
    use_clients(port, node.address().port());
}

#[test]
fn clients_work_on_a_cluster() {
    let port = free_port();
    let nodes = Nodes::start_with(3, &[], (1, &listener(port)));
    use_clients(port, nodes.port(2));
}
