//! Memcached's tools and its clients for Python and PHP, on one node and on a cluster. Those that
//! are not installed say "not run".

use crate::examples::run;
use std::path::Path;
use testkit::memcached::{check, connect};
use testkit::nodes::Nodes;
use testkit::ports::free_port;
use testkit::{Node, python, require, require_program};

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

const META_MEMCACHE: &str = r#"
from meta_memcache import CacheClient, Key, LeasePolicy, ServerAddress
from meta_memcache import connection_pool_factory_builder
server = ServerAddress(host="127.0.0.1", port=int(sys.argv[1]))
client = CacheClient.cache_client_from_servers([server], connection_pool_factory_builder())
many = {Key(f"meta:{i}"): VALUES[i % len(VALUES)] for i in range(30)}
assert all(client.set(key, value, 60) for key, value in many.items())
assert client.multi_get([*many, Key("missing")]) == {**many, Key("missing"): None}
for key, value in many.items():
    found, token = client.get_cas(key)
    assert found == value and client.set(key, "newer", 60, cas_token=token)
    assert not client.set(key, "stale", 60, cas_token=token)
    assert not client.delete(key, cas_token=token)
    found, token = client.get_cas(key)
    assert found == "newer" and client.set(key, "newest", 60)
    assert not client.set(key, "stale", 60, cas_token=token) and client.get(key) == "newest"
value, token = client.get_or_lease_cas("leased", LeasePolicy())
assert value is None and token and client.set("leased", 1, 60, cas_token=token)
assert client.get_or_lease("leased", LeasePolicy()) == 1
assert client.delta_initialize_and_get("count", 5, 10, 60) == 10
assert client.delta_and_get("count", 5) == 15
"#;

const MEMCACHED_TOOL: &str = "/usr/share/memcached/scripts/memcached-tool";
const GET_ALL_KEYS: &str = r#"$client = new Memcached();
$client->addServer("127.0.0.1", (int) $argv[1]);
echo implode("\n", $client->getAllKeys());"#;

fn list_keys(port: u16) {
    let mut keys: Vec<_> = (0..700).map(|i| format!("list/{i}%41")).collect();
    keys.sort();
    let sets: String = keys.iter().map(|key| format!("|set {key} 3 0 1 noreply|v")).collect();
    check(&mut connect(port), &format!("flush_all{sets}"), "OK");
    let sorted_lines = |words: &[&str]| {
        let done = run(words);
        assert!(done.status.success(), "{done:?}");
        let text = String::from_utf8_lossy(&done.stdout);
        let mut lines: Vec<_> = text.lines().filter(|it| *it != "v").map(String::from).collect();
        lines.sort();
        lines
    };
    if require("memcached-tool", Path::new(MEMCACHED_TOOL).exists()) {
        let expected: Vec<_> = keys.iter().map(|key| format!("add {key} 3 0 1")).collect();
        assert_eq!(sorted_lines(&[MEMCACHED_TOOL, &format!("127.0.0.1:{port}"), "dump"]), expected);
    }
    if require_program("php")
        && require("PHP's memcached extension", run(&["php", "--ri", "memcached"]).status.success())
    {
        assert_eq!(sorted_lines(&["php", "-r", GET_ALL_KEYS, &port.to_string()]), keys);
    }
}

fn use_clients(text: u16, redis: u16) {
    list_keys(text);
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
        ("meta_memcache", META_MEMCACHE),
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
