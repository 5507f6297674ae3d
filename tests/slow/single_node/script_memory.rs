//! The memory of scripts and function libraries on a running node: its limit, lifetime and report.

use testkit::{Client, Node, eventually};

const MIB: u64 = 1 << 20;

const LIBRARY: &str = "#!lua name=lib
    local calls, kept = 0, {}
    redis.register_function('count', function() calls = calls + 1 return calls end)
    redis.register_function('keep', function()
        kept[#kept + 1] = string.rep('x', 1e6) .. #kept
        return #kept
    end)";

fn info(client: &mut Client, field: &str) -> u64 {
    let info = client.text(&["INFO", "memory"]);
    let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.expect(field).parse().expect("a number")
}

fn load(client: &mut Client) {
    client.check(&["FUNCTION", "LOAD", "REPLACE", LIBRARY], "$3\r\nlib\r\n");
}

#[test]
fn library_variables_are_reset_only_with_their_library() {
    let node = Node::start(&["server.workers=1"]);
    let mut client = node.connect();
    let count = |client: &mut Client, expected: u32| {
        client.check(&["FCALL", "count", "0"], &format!(":{expected}\r\n"));
    };
    for removal in [&["FUNCTION", "FLUSH"][..], &["FUNCTION", "DELETE", "lib"], &[]] {
        load(&mut client);
        (1..=3).for_each(|expected| count(&mut client, expected));
        if !removal.is_empty() {
            client.check(removal, "+OK\r\n");
        }
    }
    load(&mut client);
    count(&mut client, 1);
    for i in 0..1100 {
        client.check(&["EVAL", &format!("return {i}"), "0"], &format!(":{i}\r\n"));
    }
    client.check(&["SCRIPT", "FLUSH"], "+OK\r\n");
    eventually("the runtime of scripts is freed", || info(&mut client, "used_memory_lua") == 0);
    client.check(&["FUNCTION", "LOAD", "#!lua name=b\nredis.register_function('b', type)"], {
        "$1\r\nb\r\n"
    });
    count(&mut client, 2);
}

#[test]
fn library_variables_are_limited_reported_and_freed() {
    let node = Node::start(&["server.workers=1", "memory.max_memory=128MiB"]);
    let mut client = node.connect();
    load(&mut client);
    let before = node.resident_bytes();
    let mut stored = 0;
    for _ in 0..600 {
        client.send_command(&["FCALL", "keep", "0"]);
        let reply = client.line();
        assert!(reply.starts_with(':') || reply.contains("not enough memory"), "{reply}");
        stored += u64::from(reply.starts_with(':'));
    }
    assert!((60..=68).contains(&stored), "{stored} calls succeeded");
    let grown = node.resident_bytes_max() - before;
    assert!(grown < 110 * MIB, "the process grew by {grown} bytes");
    client.check(&["EVAL", "return #string.rep('x', 1e7)", "0"], ":10000000\r\n");

    let functions = info(&mut client, "used_memory_vm_functions");
    assert!((60 * MIB..67 * MIB).contains(&functions), "{functions}");
    assert!(info(&mut client, "used_memory_vm_eval") > 0);
    assert!(info(&mut client, "used_memory_vm_total") > 60 * MIB);
    assert!(info(&mut client, "used_memory_scripts_eval") > 0);
    assert_eq!(info(&mut client, "used_memory_functions"), LIBRARY.len() as u64);
    let stats = "local t = redis.call('MEMORY', 'STATS')
                 for i = 1, #t, 2 do if t[i] == 'script.VMs' then return t[i + 1] > 6e7 end end";
    client.check(&["EVAL", stats, "0"], ":1\r\n");

    client.check(&["FUNCTION", "FLUSH"], "+OK\r\n");
    eventually("the variables are freed", || info(&mut client, "used_memory_vm_functions") < MIB);
}

#[test]
fn compiling_and_unpacking_take_bounded_memory() {
    let sums: String = (0..60_000).map(|i| format!("f(a..'{i}') ")).collect();
    let folded = format!("local a, f = '{}', string.len {sums} return 1", "x".repeat(2000));
    let interpolated =
        format!("local a = '{}' return `{}`", "x".repeat(5000), "{a}".repeat(50_000));
    for (script, expected) in [
        (folded.as_str(), ":1"),
        (&format!("--!optimize 2\n{folded}"), ":1"),
        (&interpolated, "-ERR Error compiling script"),
        ("return cmsgpack.unpack(string.rep('\\1', 2e7))", "too many return values"),
        ("local s = string.rep('B', 2.5e7) return struct.unpack(s, s)", "too many results"),
    ] {
        let node = Node::start(&["server.workers=1", "server.script_time=1h"]);
        let mut client = node.connect();
        let before = node.resident_bytes();
        client.send_command(&["EVAL", script, "0"]);
        let reply = client.line();
        assert!(reply.contains(expected), "{}: {reply}", &script[..30]);
        let grown = node.resident_bytes_max() - before;
        println!("{:?}: the process grew by {} MiB", &script[..30], grown / MIB);
        assert!(grown < 100 * MIB, "{}: the process grew by {grown} bytes", &script[..30]);
    }
}
