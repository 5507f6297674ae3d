//! Scripts and functions on a running node: what they change, what a restart keeps, and how those
//! that never end are ended.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use testkit::acl::ask;
use testkit::{Client, Node, eventually};

/// The SHA-1 of `return 1`.
const ONE: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

#[test]
fn scripts_run_on_the_data() {
    let node = Node::start(&["server.workers=1"]);
    let mut client = node.connect();
    client.check(&["EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", "a", "1"], "+OK\r\n");
    client.check(&["EVAL", "return redis.call('INCRBY', KEYS[1], 2)", "1", "a"], ":3\r\n");
    let moved = "redis.call('HSET', 'other:' .. ARGV[1], 'field', redis.call('GET', KEYS[1])) \
                 return redis.call('HGETALL', 'other:' .. ARGV[1])";
    client.check(&["EVAL", moved, "1", "a", "x"], "*2\r\n$5\r\nfield\r\n$1\r\n3\r\n");
    client.check(&["HGET", "other:x", "field"], "$1\r\n3\r\n");
    client.check(&["EVAL", "return {KEYS, ARGV, redis.call('PING')}", "1", "k", "v"], {
        "*3\r\n*1\r\n$1\r\nk\r\n*1\r\n$1\r\nv\r\n+PONG\r\n"
    });
    client.check(&["EVAL", "return #redis.call('TIME')", "0"], ":2\r\n");
    client.check(&["EVAL", "return redis.call('DBSIZE')", "0"], ":2\r\n");
    let broken = "redis.call('SET', 'half', '1') redis.call('LPUSH', 'half', 'x')";
    client.send_command(&["EVAL", broken, "0"]);
    let error = client.line();
    assert!(error.starts_with("-WRONGTYPE Operation against a key"), "{error}");
    assert!(error.ends_with(", on @user_script:1."), "{error}");
    client.check(&["GET", "half"], "$1\r\n1\r\n");
}

#[test]
fn commands_that_scripts_may_not_use_are_refused() {
    let node = Node::start(&["server.workers=1"]);
    let mut client = node.connect();
    let mut refused = |command: &[&str], text: &str| {
        client.send_command(command);
        let line = client.line();
        assert!(line.starts_with(&format!("-{text}")), "{command:?}: {line}");
    };
    let not_allowed = "ERR This Redis command is not allowed from script";
    for call in ["'EVAL', 'return 1', 0", "'MULTI'", "'SHUTDOWN'"] {
        refused(&["EVAL", &format!("return redis.call({call})"), "0"], not_allowed);
    }
    let unknown = "ERR Unknown Redis command called from script";
    refused(&["EVAL", "return redis.call('NOSUCH')", "0"], unknown);
    let number = "ERR Wrong number of args calling Redis command from script";
    refused(&["EVAL", "return redis.call('GET')", "0"], number);
    let read_only = "ERR Write commands are not allowed from read-only scripts.";
    let set = "return redis.call('SET', KEYS[1], 'x')";
    refused(&["EVAL_RO", set, "1", "a"], read_only);
    refused(&["EVAL", &format!("#!lua flags=no-writes\n{set}"), "1", "a"], read_only);
    refused(&["EVAL_RO", &format!("#!lua\n{set}"), "1", "a"], "ERR Can not execute a script with");
    refused(&["EVAL", "return 1"], "ERR wrong number of arguments for 'eval' command");
    refused(&["EVAL", "return 1", "x"], "ERR value is not an integer or out of range");
    refused(&["EVAL", "return 1", "-1"], "ERR Number of keys can't be negative");
    refused(&["EVAL", "return 1", "1"], "ERR Number of keys can't be greater than number of args");
    refused(&["FCALL", "f", "x"], "ERR Function not found");
    refused(
        &["EVAL", "return +", "0"],
        "ERR Error compiling script (new function): user_script:1:",
    );
}

#[test]
fn scripts_that_hold_shards_can_read_statistics() {
    let node = Node::start(&["server.workers=1"]);
    let mut client = node.connect();
    for call in ["'INFO'", "'STATS'", "'MEMORY', 'STATS'"] {
        let script = format!("redis.call('SET', KEYS[1], '1') return #redis.call({call}) > 0");
        client.check(&["EVAL", &script, "1", "a"], ":1\r\n");
    }
    let script = "redis.call('SET', KEYS[1], '1') return redis.call('INFO'):match('keys=(%d+),')";
    client.check(&["EVAL", script, "1", "b"], "$1\r\n2\r\n");
    let script = "return redis.call('INFO', 'server'):match('redis_mode:(%a+)')";
    client.check(&["EVAL", script, "0"], "$10\r\nstandalone\r\n");
}

#[test]
fn what_scripts_change_has_its_events() {
    let node = Node::start(&[]);
    let [mut client, mut listener] = [(); 2].map(|()| node.connect());
    client.check(&["CONFIG", "SET", "notify-keyspace-events", "EA"], "+OK\r\n");
    let pattern = "__keyevent@0__:*";
    let subscribed = format!("*3\r\n$10\r\npsubscribe\r\n{}:1\r\n", bulk(pattern));
    listener.check(&["PSUBSCRIBE", pattern], &subscribed);
    let script = "redis.call('SET', 'a', '1') redis.call('EXPIRE', 'a', 100) \
                  redis.call('LPUSH', 'l', '1') redis.call('DEL', 'a')";
    client.check(&["EVAL", script, "0"], "$-1\r\n");
    for (event, key) in [("set", "a"), ("expire", "a"), ("lpush", "l"), ("del", "a")] {
        let channel = bulk(&format!("__keyevent@0__:{event}"));
        let message = [bulk("pmessage"), bulk(pattern), channel, bulk(key)].concat();
        listener.expect(format!("*4\r\n{message}"));
    }
}

#[test]
fn scripts_are_known_by_their_sha1() {
    let node = Node::start(&["server.workers=1"]);
    let mut client = node.connect();
    client.check(&["EVALSHA", ONE, "0"], "-NOSCRIPT No matching script. Please use EVAL.\r\n");
    client.check(&["SCRIPT", "LOAD", "return 1"], &bulk(ONE));
    client.check(&["EVALSHA", &ONE.to_uppercase(), "0"], ":1\r\n");
    client.check(&["EVALSHA_RO", ONE, "0"], ":1\r\n");
    client.check(&["SCRIPT", "EXISTS", ONE, "x"], "*2\r\n:1\r\n:0\r\n");
    client.check(&["SCRIPT", "SHOW", ONE], &bulk("return 1"));
    client.check(&["SCRIPT", "FLUSH", "x"], {
        "-ERR SCRIPT FLUSH only support SYNC|ASYNC option\r\n"
    });
    client.check(&["SCRIPT", "FLUSH", "ASYNC"], "+OK\r\n");
    client.check(&["SCRIPT", "EXISTS", ONE], "*1\r\n:0\r\n");
    client.check(&["SCRIPT", "KILL"], "-NOTBUSY No scripts in execution right now.\r\n");
}

#[test]
fn a_stored_library_that_fails_is_named_and_kept() {
    let broken = "#!lua name=top\nlocal arg = 'p:'\n\
                  local function name(...) return arg .. table.concat({...}) end\n\
                  local K = name('a')\nredis.register_function('k', function() return K end)";
    let escaping = "#!lua name=sep\nredis.register_function('sep', function() return '\\x1f' end)";
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("functions");
    let dump = |sources: &[&str]| rdb::dump_functions(sources.iter().map(|it| it.as_bytes()));
    std::fs::write(&file, dump(&[broken, escaping])).expect("a file");
    let node = Node::start(&[&format!("data.dir={}", folder.path().display())]);
    node.until("it serves", |client| ask(client, "DBSIZE") == ":0");
    let mut client = node.connect();
    client.check(&["FCALL", "sep", "0"], &bulk("x1f"));
    let missing = ask(&mut client, "FCALL k 0");
    assert!(missing.starts_with("-ERR Function not found. The stored library 'top'"), "{missing}");
    assert!(ask(&mut client, "FUNCTION LIST WITHCODE").contains("table.concat"));

    // A change of another library does not lose its source.
    client.check(&["FUNCTION", "DELETE", "sep"], "+OK\r\n");
    assert_eq!(std::fs::read(&file).expect("the file"), dump(&[broken]));
    client.check(&["FUNCTION", "LOAD", "REPLACE", &broken.replace("arg", "prefix")], &bulk("top"));
    client.check(&["FCALL", "k", "0"], &bulk("p:a"));
    client.check(&["FCALL", "sep", "0"], "-ERR Function not found\r\n");
}

#[test]
fn libraries_and_what_scripts_wrote_survive_a_restart() {
    let folder = tempfile::tempdir().expect("a folder");
    let data = format!("data.dir={}", folder.path().display());
    let sets = ["server.workers=1", &data, "wal.policy=sync"];
    let library = "#!lua name=mylib\n\
                   redis.register_function('count', function(keys) \
                   return redis.call('INCR', keys[1]) end)\n\
                   redis.register_function{function_name='read', flags={'no-writes'}, \
                   callback=function(keys) return redis.call('GET', keys[1]) end}";
    let mut node = Node::start(&sets);
    node.until("it serves", |client| {
        client.send_command(&["DBSIZE"]);
        client.line() == ":0"
    });
    let mut client = node.connect();
    client.check(&["FUNCTION", "LOAD", library], &bulk("mylib"));
    client.check(&["FUNCTION", "LOAD", library], "-ERR Library 'mylib' already exists\r\n");
    client.check(&["FUNCTION", "LOAD", "REPLACE", library], &bulk("mylib"));
    client.check(&["FCALL", "count", "1", "n"], ":1\r\n");
    client.check(&["FCALL_RO", "read", "1", "n"], "$1\r\n1\r\n");
    let writes = "-ERR Can not execute a script with write flag using *_ro command.\r\n";
    client.check(&["FCALL_RO", "count", "1", "n"], writes);
    let both = "redis.call('SET', 'x', 'y') return redis.call('INCR', KEYS[1])";
    client.check(&["EVAL", both, "1", "n"], ":2\r\n");
    node.signal("TERM");
    node.ended();

    let node = Node::start(&sets);
    let mut client = node.connect();
    node.until("the data is loaded", |client| {
        client.send_command(&["EXISTS", "n"]);
        client.line() == ":1"
    });
    client.check(&["FCALL", "count", "1", "n"], ":3\r\n");
    client.check(&["GET", "x"], "$1\r\ny\r\n");
    let dump = dump(&mut client);
    client.check(&["FUNCTION", "DELETE", "mylib"], "+OK\r\n");
    client.check(&["FCALL", "count", "1", "n"], "-ERR Function not found\r\n");
    restore(&mut client, &dump);
    client.expect("+OK\r\n");
    restore(&mut client, &dump);
    client.expect("-ERR Library mylib already exists\r\n");
    client.check(&["FCALL", "count", "1", "n"], ":4\r\n");
    client.check(&["FUNCTION", "RESTORE", "xx"], {
        "-ERR DUMP payload version or checksum are wrong\r\n"
    });
}

/// The payload of FUNCTION DUMP.
fn dump(client: &mut Client) -> Vec<u8> {
    use std::io::Read;
    client.send_command(&["FUNCTION", "DUMP"]);
    let len: usize = client.line()[1..].parse().expect("a length");
    let mut bytes = vec![0; len + 2];
    client.stream().read_exact(&mut bytes).expect("a payload");
    bytes.truncate(len);
    bytes
}

/// Sends FUNCTION RESTORE.
fn restore(client: &mut Client, payload: &[u8]) {
    let head = format!("*3\r\n$8\r\nFUNCTION\r\n$7\r\nRESTORE\r\n${}\r\n", payload.len());
    client.send([head.as_bytes(), payload, b"\r\n"].concat());
}

#[test]
fn a_script_that_never_ends_is_stopped() {
    let node = Node::start(&[
        "server.workers=1",
        "server.script_time=300ms",
        "server.stop_writing_scripts=true",
    ]);
    let mut client = node.connect();
    client.check(&["CONFIG", "GET", "lua-time-limit"], {
        "*2\r\n$14\r\nlua-time-limit\r\n$3\r\n300\r\n"
    });
    for script in ["while true do end", "redis.call('SET', 'x', 'y') while true do end"] {
        client.send_command(&["EVAL", script, "0"]);
        let line = client.line();
        assert!(line.starts_with("-ERR Script stopped because it ran longer than"), "{line}");
    }
    client.check(&["GET", "x"], "$1\r\ny\r\n");
}

#[test]
fn others_learn_of_a_long_script_and_end_it() {
    let sets = ["server.workers=2", "server.elastic=false", "server.script_time=200ms"];
    let node = Node::start(&sets);
    // Some of these connections are on the worker that does not run the script.
    let mut others: Vec<Client> = (0..16).map(|_| node.connect()).collect();
    others.iter_mut().for_each(|client| client.check(&["PING"], "+PONG\r\n"));
    let mut client = node.connect();
    client.check(&["CONFIG", "SET", "busy-reply-threshold", "10000"], "+OK\r\n");
    client.send_command(&["EVAL", "while true do end", "0"]);
    // Those on the worker that runs the script are answered when it has ended.
    let is_killed = AtomicBool::new(false);
    thread::scope(|scope| {
        for other in &mut others {
            scope.spawn(|| {
                while !is_killed.load(Ordering::Relaxed) {
                    other.send_command(&["SCRIPT", "KILL"]);
                    is_killed.fetch_or(other.line() == "+OK", Ordering::Relaxed);
                }
            });
        }
    });
    let line = client.line();
    assert!(line.starts_with("-ERR Script killed by user with SCRIPT KILL..."), "{line}");
    client.check(&["PING"], "+PONG\r\n");
}

#[test]
fn a_long_script_keeps_no_client_of_its_worker_waiting() {
    let sets = ["server.workers=2", "server.script_time=50ms"];
    let node = Node::start(&sets);
    // One worker serves all of them.
    let [mut client, mut next, mut other, mut killer] = [(); 4].map(|()| node.connect());
    for client in [&mut client, &mut next, &mut other, &mut killer] {
        client.check(&["PING"], "+PONG\r\n");
    }
    client.send_command(&["EVAL", "while true do redis.pcall('PING') end", "0"]);
    next.send_command(&["GET", "a"]);
    eventually("a BUSY reply", || {
        other.send_command(&["GET", "a"]);
        other.line().starts_with("-BUSY ")
    });
    let mut newcomer = node.connect();
    newcomer.send_command(&["FUNCTION", "KILL"]);
    let refusal = newcomer.line();
    assert!(refusal.starts_with("-BUSY "), "{refusal}");
    killer.check(&["SCRIPT", "KILL"], "+OK\r\n");
    let line = client.line();
    assert!(line.starts_with("-ERR Script ") && line.contains("killed by user"), "{line}");
    next.skip(1);
    for mut client in [client, next, other, killer] {
        client.check(&["GET", "a"], "$-1\r\n");
    }
}

#[test]
fn a_command_that_arrives_together_with_a_long_script_can_end_it() {
    let node = Node::start(&["server.workers=2", "server.script_time=50ms"]);
    let [mut client, mut killer] = [(); 2].map(|()| node.connect());
    killer.check(&["PING"], "+PONG\r\n");
    client.check(&["PING"], "+PONG\r\n");
    node.signal("SIGSTOP");
    client.send_command(&["EVAL", "while true do end", "0"]);
    killer.send_command(&["SCRIPT", "KILL"]);
    node.signal("SIGCONT");
    // The node may execute SCRIPT KILL first, and then needs another.
    let reply = killer.line();
    if reply != "+OK" {
        assert!(reply.starts_with("-NOTBUSY "), "{reply}");
        eventually("a script that runs", || {
            killer.send_command(&["SCRIPT", "KILL"]);
            killer.line() == "+OK"
        });
    }
    let line = client.line();
    assert!(line.contains("killed by user"), "{line}");
}

#[test]
fn a_script_cannot_multiply_its_memory_in_a_command() {
    let script = "local long, all = string.rep('x', 2e7), {} for i = 1, 7000 do all[i] = long end \
                  return redis.pcall('RPUSH', KEYS[1], unpack(all))";
    let node = Node::start(&[]);
    let refusal = "-OOM the command is too large to be called from a script\r\n";
    node.connect().check(&["EVAL", script, "1", "k"], refusal);
}

#[test]
fn scripts_that_write_nothing_run_while_writes_are_paused() {
    let node = Node::start(&[]);
    let [mut client, mut writer] = [(); 2].map(|()| node.connect());
    let library = "#!lua name=a\nredis.register_function{function_name='one', \
                   callback=function() return 1 end, flags={'no-writes'}}";
    client.check(&["FUNCTION", "LOAD", library], "$1\r\na\r\n");
    client.check(&["CLIENT", "PAUSE", "1000000", "WRITE"], "+OK\r\n");
    writer.send_command(&["EVAL", "return 2", "0"]);
    let reads = "#!lua flags=no-writes\nreturn 1";
    client.check(&["EVAL", reads, "0"], ":1\r\n");
    client.check(&["EVAL_RO", "return 1", "0"], ":1\r\n");
    client.check(&["FCALL", "one", "0"], ":1\r\n");
    client.check(&["MULTI"], "+OK\r\n");
    client.check(&["EVAL", reads, "0"], "+QUEUED\r\n");
    client.check(&["EXEC"], "*1\r\n:1\r\n");
    writer.check_nothing();
    client.check(&["CLIENT", "UNPAUSE"], "+OK\r\n");
    writer.expect(":2\r\n");
}

#[test]
fn scripts_write_only_where_there_is_memory() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.check(&["SET", "key", "value"], "+OK\r\n");
    client.check(&["CONFIG", "SET", "maxmemory", "1"], "+OK\r\n");
    let mut run = |source: &str| {
        client.send_command(&["EVAL", source, "1", "key"]);
        client.line()
    };
    let set = "return redis.call('SET', KEYS[1], 'x')";
    for source in [set, &format!("#!lua\n{set}")] {
        let told = run(source);
        assert!(told.starts_with("-OOM "), "{told}");
    }
    assert_eq!(run("return redis.call('EXISTS', KEYS[1])"), ":1");
    assert_eq!(run("#!lua flags=no-writes\nreturn redis.call('EXISTS', KEYS[1])"), ":1");
    assert_eq!(run("return redis.call('DEL', KEYS[1])"), ":1", "it makes space");
}

#[test]
fn functions_and_their_commands_are_as_in_redis() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    let library = "#!lua name=a\nredis.register_function('set', function(keys) \
                   return redis.call('SET', keys[1], '1') end)";
    let unknown = "-ERR Unknown option given: NOW\r\n";
    client.check(&["FUNCTION", "LOAD", "REPLACE", "NOW", library], unknown);
    client.check(&["FUNCTION", "LOAD", library], &bulk("a"));
    let other = library.replace("name=a", "name=b").replace("'set'", "'SET'");
    client.check(&["FUNCTION", "LOAD", &other], "-ERR Function set already exists\r\n");
    client.check(&["FCALL", "Set", "1", "k"], "+OK\r\n");
    client.check(&["SET", "k", "2"], "+OK\r\n");
    let stats = client.text(&["INFO", "commandstats"]);
    assert!(stats.contains("cmdstat_set:calls=2,"), "{stats}");
    client.send_command(&["FUNCTION", "RESTORE", "x", "FLUSH", "y"]);
    assert!(client.line().contains("wrong number of arguments for 'restore'"));
    client.send_command(&["EVAL_RO", "return redis.call('PUBLISH', 'a', 'b')", "0"]);
    assert!(client.line().starts_with("-ERR Write commands are not allowed from read-only"));
}

#[test]
fn only_clients_that_need_its_shards_wait_for_a_long_script() {
    let node = Node::start(&["server.workers=2", "memory.shards=16", "server.script_time=1h"]);
    // One worker serves all of them. The keys `a` and `b` are in different shards.
    let [mut client, mut waiter, mut other] = [(); 3].map(|()| node.connect());
    for client in [&mut client, &mut waiter, &mut other] {
        client.check(&["PING"], "+PONG\r\n");
    }
    other.check(&["SUBSCRIBE", "begun"], "*3\r\n$9\r\nsubscribe\r\n$5\r\nbegun\r\n:1\r\n");
    let script = "redis.call('PUBLISH', 'begun', 'x') while true do redis.call('GET', KEYS[1]) end";
    client.send_command(&["EVAL", script, "1", "a"]);
    other.skip(7);
    other.check(&["RESET"], "+RESET\r\n");
    waiter.send("MULTI\r\nSET b 1\r\nGET a\r\nEXEC\r\n");
    waiter.expect("+OK\r\n+QUEUED\r\n+QUEUED\r\n");
    other.check(&["INCR", "b"], ":1\r\n");
    other.check(&["EVAL", "return redis.call('INCR', KEYS[1])", "1", "b"], ":2\r\n");
    waiter.check_nothing();
    other.check(&["SCRIPT", "KILL"], "+OK\r\n");
    assert!(client.line().contains("killed by user"));
    waiter.expect("*2\r\n+OK\r\n$-1\r\n");
}

#[test]
fn a_function_that_names_only_its_keys_locks_only_their_shards() {
    let node = Node::start(&["server.workers=2", "memory.shards=16", "server.script_time=1h"]);
    let [mut client, mut other] = [(); 2].map(|()| node.connect());
    let library = "#!lua name=a\nredis.register_function('spin', function(keys) \
                   redis.call('PUBLISH', 'begun', 'x') \
                   while true do redis.call('GET', keys[1]) end end)";
    client.check(&["FUNCTION", "LOAD", library], &bulk("a"));
    other.check(&["SUBSCRIBE", "begun"], "*3\r\n$9\r\nsubscribe\r\n$5\r\nbegun\r\n:1\r\n");
    client.send_command(&["FCALL", "spin", "1", "a"]);
    other.skip(7);
    other.check(&["RESET"], "+RESET\r\n");
    // The keys `a` and `b` are in different shards.
    other.check(&["INCR", "b"], ":1\r\n");
    other.check(&["FUNCTION", "KILL"], "+OK\r\n");
    assert!(client.line().contains("killed by user"));
}

#[test]
fn a_script_that_writes_without_end_takes_bounded_memory() {
    let script = "local s = ('x'):rep(1e6) \
                  for i = 1, 600 do redis.call('SET', 'key' .. i, s) end return 1";
    let folder = tempfile::tempdir().expect("a folder");
    let data = format!("data.dir={}", folder.path().display());
    let refused = "-OOM the transaction's writes exceed the maximum size of a log record";
    for (policy, reply) in [("wal.policy=none", ":1"), ("wal.policy=async", refused)] {
        let limits = ["memory.max_memory=64MiB", "server.script_time=1h"];
        let node = Node::start(&[&limits[..], &[&data, policy]].concat());
        node.until("it serves", |client| {
            client.send_command(&["DBSIZE"]);
            client.line().starts_with(':')
        });
        let (mut client, before) = (node.connect(), node.resident_bytes_max());
        client.send_command(&["EVAL", script, "0"]);
        let line = client.line();
        assert!(line.starts_with(reply), "{policy}: {line}");
        let grown = node.resident_bytes_max() - before;
        assert!(grown < 280 << 20, "{policy}: {grown}");
    }
}

#[test]
fn commands_behind_a_slow_script_have_their_own_time() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    let slow = "local function now() local t = redis.call('TIME') return t[1] * 1e6 + t[2] end \
                local began = now() while now() < began + 30000 do end";
    // The first ones let the batches grow.
    let mut all = b"GET none\r\n".repeat(20);
    all.extend(b"SET a 1 PX 20\r\n");
    all.extend(testkit::resp(&["EVAL", slow, "0"]));
    all.extend(b"GET a\r\n");
    client.send(all);
    client.expect(format!("{}+OK\r\n$-1\r\n$-1\r\n", "$-1\r\n".repeat(20)));
}

#[test]
fn no_worker_runs_a_script_that_was_flushed() {
    let node = Node::start(&["server.workers=2", "server.elastic=false"]);
    let mut clients: Vec<Client> = (0..8).map(|_| node.connect()).collect();
    for client in &mut clients {
        client.check(&["EVAL", "return 1", "0"], ":1\r\n");
        client.check(&["EVALSHA", ONE, "0"], ":1\r\n");
    }
    clients[0].check(&["SCRIPT", "FLUSH"], "+OK\r\n");
    for client in &mut clients {
        client.check(&["EVALSHA", ONE, "0"], "-NOSCRIPT No matching script. Please use EVAL.\r\n");
    }
    clients[7].check(&["EVAL", "return 1", "0"], ":1\r\n");
    clients[0].check(&["SCRIPT", "EXISTS", ONE], "*1\r\n:1\r\n");
}

#[test]
fn errors_of_a_script_s_commands_are_counted_once() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.check(&["SET", "a", "x"], "+OK\r\n");
    client.send_command(&["EVAL", "return redis.call('LPOP', 'a')", "0"]);
    assert!(client.line().starts_with("-WRONGTYPE"));
    client.check(&["EVAL_RO", "redis.pcall('DEL', 'a') return 1", "0"], ":1\r\n");
    let info = client.text(&["INFO", "everything"]);
    let line = |name: &str| info.lines().find(|line| line.starts_with(name)).unwrap_or_default();
    for (name, end) in [
        ("errorstat_WRONGTYPE:", "count=1"),
        ("errorstat_ERR:", "count=1"),
        ("cmdstat_lpop:", "rejected_calls=0,failed_calls=1"),
        ("cmdstat_del:", "rejected_calls=1,failed_calls=0"),
        ("cmdstat_eval:", "failed_calls=1"),
        ("cmdstat_eval_ro:", "failed_calls=0"),
    ] {
        assert!(line(name).ends_with(end), "{name} {}", line(name));
    }
}

#[test]
fn a_transaction_that_meets_a_script_waits_as_a_whole() {
    let sets =
        ["server.workers=2", "server.elastic=false", "memory.shards=16", "server.script_time=1h"];
    let node = Node::start(&sets);
    // Some of these connections are on the worker that does not run the script.
    let mut others: Vec<Client> = (0..8).map(|_| node.connect()).collect();
    let (mut client, mut killer) = (node.connect(), node.connect());
    for other in &mut others {
        other.send("MULTI\r\nINCR b\r\nINFO nothing\r\nMGET a a\r\n");
        other.skip(4);
    }
    killer.check(&["SUBSCRIBE", "begun"], "*3\r\n$9\r\nsubscribe\r\n$5\r\nbegun\r\n:1\r\n");
    let script = "redis.call('PUBLISH', 'begun', 'x') while true do redis.call('GET', KEYS[1]) end";
    client.send_command(&["EVAL", script, "1", "a"]);
    killer.skip(7);
    others.iter_mut().for_each(|other| other.send("EXEC\r\n"));
    killer.check(&["RESET"], "+RESET\r\n");
    killer.check(&["GET", "b"], "$-1\r\n");
    killer.check(&["SCRIPT", "KILL"], "+OK\r\n");
    for other in &mut others {
        other.expect("*3\r\n");
        other.skip(1);
        other.expect("$0\r\n\r\n*2\r\n$-1\r\n$-1\r\n");
    }
}

#[test]
fn the_slow_log_names_the_script_that_was_slow() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.check(&["CONFIG", "SET", "slowlog-log-slower-than", "300"], "+OK\r\n");
    let slow = "local function now() local t = redis.call('TIME') return t[1] * 1e6 + t[2] end \
                local began = now() while now() < began + 400 do end return 1";
    let mut all = testkit::resp(&["EVAL", "return 1", "0"]).repeat(20);
    all.extend(testkit::resp(&["EVAL", slow, "0", "this one"]));
    all.extend(testkit::resp(&["EVAL", "return 1", "0"]));
    client.send(all);
    client.expect(":1\r\n".repeat(22));
    client.send("SLOWLOG GET 99\r\nECHO end\r\n");
    let lines: Vec<_> =
        std::iter::repeat_with(|| client.line()).take_while(|it| it != "end").collect();
    assert!(lines.iter().any(|line| line == "this one"), "{lines:?}");
}
