//! Scripts that never end or never have enough are stopped soon.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::{Duration, Instant};

use scripts::{Bounds, DEPTH_MAX, Reply, Runtime, SOURCE_BYTES_MAX};

use crate::memory::{Memory, eval, runtime, shown};

const MEMORY_BYTES_MAX: usize = 32 << 20;
/// When scripts are told to stop, and how much more processor time they may use.
const RUN_MS_MAX: u128 = 50;
const LATE_MS_MAX: u128 = 10_000;

/// A runtime whose scripts have to stop after a while.
fn impatient() -> (Runtime, Rc<Cell<Instant>>) {
    let start = Rc::new(Cell::new(now()));
    let begun = Rc::clone(&start);
    let bounds = Bounds { run_bytes_max: MEMORY_BYTES_MAX, ..Bounds::default() };
    let runtime = Runtime::new(bounds, move || {
        let over = now().duration_since(begun.get()).as_millis() > RUN_MS_MAX;
        if over { ControlFlow::Break("Script killed by user") } else { ControlFlow::Continue(()) }
    });
    (runtime.expect("a runtime"), start)
}

/// Processor time of this thread, which does not depend on what else the machine does.
fn cpu_ms() -> u128 {
    let stat = std::fs::read_to_string("/proc/thread-self/stat").expect("a thread");
    let fields = stat.rsplit(") ").next().expect("fields").split(' ');
    // utime and stime, in hundredths of a second.
    fields.skip(11).take(2).map(|ticks| 10 * ticks.parse::<u128>().expect("a number")).sum()
}

/// The clock that stops scripts.
#[allow(clippy::disallowed_methods)]
fn now() -> Instant {
    Instant::now()
}

#[test]
fn endless_scripts_are_stopped() {
    let (mut runtime, start) = impatient();
    let scripts = [
        "while true do end",
        "repeat until false",
        "for i = 1, 1e300 do end",
        "local i = 0 while true do i = i + 1 end",
        "while true do redis.call('PING') end",
        "while true do pcall(function() while true do end end) end",
        "while true do xpcall(function() while true do end end, function() while true do end end) \
         end",
        "local function f() pcall(f) pcall(f) end f()",
        "local function f() return f() end while true do pcall(f) end",
        "coroutine.wrap(function() while true do end end)()",
        "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
        "string.find(string.rep('a', 50000), string.rep('a?', 300) .. string.rep('a', 300) .. 'b')",
        "string.gsub(string.rep('a', 100000), '.-.-.-.-b', 'x')",
        "string.match(string.rep('a', 100000), '(.*)(.*)(.*)(.*)b')",
        "for _ in string.gmatch(string.rep('a', 100000), '.-.-.-b') do end",
        "string.find(string.rep('a', 4e6), string.rep('a', 2e6) .. 'b', 1, true) while true do end",
        "string.find(string.rep('a', 4e6), string.rep('a', 2e6) .. 'b') while true do end",
        "pcall(string.match, string.rep('z', 2e6), '[' .. string.rep('a', 2e6) .. 'z]*') while \
         true do end",
        "local t = {} for i = 1, 1000 do t[i] = string.rep('a', 10000) .. i end while true do \
         table.sort(t) end",
        "local t, s = {}, {string.rep('a', 8e6) .. 1, string.rep('a', 8e6) .. 2} for i = 1, 1e5 \
         do t[i] = s[i % 2 + 1] end table.sort(t)",
        "local t, s = {}, string.rep('x', 3e7) for i = 1, 1e5 do t[i] = s end table.foreachi(t, \
         string.find)",
        "local t = {} for i = 1, 40 do t = {t, t} end return t",
        "local t = {} for i = 1, 40 do t = {t, t} end return cjson.encode(t)",
        "local t = {} for i = 1, 15 do t = {t, t, t, t, t, t, t} end return cmsgpack.pack(t)",
        "local t = {} for i = 1, 1e5 do t[i] = i end while true do cjson.decode(cjson.encode(t)) \
         end",
        "while true do loadstring('return 1')() end",
        "return setmetatable({}, {__index = function(t, k) while true do end end}).x",
        "while true do table.concat({1, 2, 3}) end",
    ];
    for script in scripts {
        start.set(now());
        let before = cpu_ms();
        let reply = shown(&eval(&mut runtime, &mut Memory::default(), script, &[], &[]));
        let used = cpu_ms() - before;
        let is_stopped = reply.starts_with("-ERR Script killed by user")
            || reply.starts_with("-ERR user_script:1: pattern too complex");
        assert!(is_stopped, "{script}: {reply}");
        assert!(used < RUN_MS_MAX + LATE_MS_MAX, "{script}: stopped after {used} ms");
    }
    // However long the machine takes, this one is not late.
    start.set(now() + Duration::from_secs(3600));
    assert_eq!(eval(&mut runtime, &mut Memory::default(), "return 1", &[], &[]), Reply::Integer(1));
}

#[test]
fn only_very_long_repeated_sets_are_refused_on_long_strings() {
    let mut runtime = runtime();
    let mut reply =
        |script: &str| shown(&eval(&mut runtime, &mut Memory::default(), script, &[], &[]));
    let strip = "return #string.gsub(string.rep('ab!c', 250000), '[^a-zA-Z0-9_%-%.:/ ]', '')";
    assert_eq!(reply(strip), "750000");
    let id = "return string.match('id=5f;' .. string.rep('x', 4e6), '^id=([0-9a-f]+);')";
    assert_eq!(reply(id), "\"5f\"");
    let find = |set: u32, text: u32, suffix: &str| {
        let pattern = format!("'[' .. string.rep('a', {set}) .. ']{suffix}'");
        format!("return (string.find(string.rep('a', {text}), {pattern}))")
    };
    assert_eq!(reply(&find(128, 1_000_000, "+")), "1");
    assert_eq!(reply(&find(129, 1_000_000, "")), "1");
    assert_eq!(reply(&find(129, 1000, "+")), "1");
    assert!(reply(&find(129, 1_000_000, "+")).contains("pattern too complex"));
}

#[test]
fn garbage_is_no_reason_to_fail() {
    let (mut runtime, start) = impatient();
    start.set(now() + Duration::from_secs(3600));
    let scripts = [
        "local kept = string.rep('k', 6e6) for i = 1, 50 do kept = string.rep('k', 6e6) .. i end",
        "for i = 1, 50 do local s = string.rep('x', 6e6) .. i .. 'y' end",
        "local t = {} for i = 1, 2e5 do t[i % 2e4] = {i, string.rep('x', 200) .. i} end",
    ];
    for script in scripts {
        let reply = eval(&mut runtime, &mut Memory::default(), script, &[], &[]);
        assert_eq!(reply, Reply::Null, "{script}");
    }
}

#[test]
fn scripts_that_never_have_enough_are_stopped() {
    let (mut runtime, start) = impatient();
    let scripts = [
        "return string.rep('x', 1e9)",
        "local s = 'x' while true do s = s .. s end",
        "local t = {} while true do t[#t + 1] = {} end",
        "local t = {} while true do t[#t + 1] = #t end",
        "local t = {} for i = 1, 1e9 do t[i .. ''] = i end",
        "local t = {} for i = 1, 1e4 do t[i] = string.rep('x', 1e6) end",
        "local s = string.rep('x', 1e6) local t = {} for i = 1, 1e4 do t[i] = s end return \
         table.concat(t)",
        "local s = string.rep('x', 1e7) return string.gsub(s, 'x', 'xxxxxxxx')",
        "local s = string.rep('[', 1e7) return cjson.decode('[' .. string.rep('1,', 1e7) .. '1]')",
        "local s = string.rep('\\1', 1.5e7) return {cmsgpack.unpack('\\221\\0\\255\\255\\255' .. \
         s)}",
        "local t = {} while true do t[#t + 1] = coroutine.create(function() end) end",
    ];
    for script in scripts {
        start.set(now());
        let before = cpu_ms();
        let reply = shown(&eval(&mut runtime, &mut Memory::default(), script, &[], &[]));
        let used = cpu_ms() - before;
        let stopped = reply.contains("not enough memory") || reply.contains("killed by user");
        assert!(stopped, "{script}: {}", &reply[..reply.len().min(200)]);
        assert!(used < RUN_MS_MAX + LATE_MS_MAX, "{script}: stopped after {used} ms");
        runtime.collect_garbage();
        assert!(runtime.used_bytes() < 8 << 20, "{script} leaves {}", runtime.used_bytes());
    }
}

#[test]
fn deep_scripts_are_refused() {
    let mut runtime = runtime();
    let nested = |open: &str, close: &str| format!("{}{}", open.repeat(5000), close.repeat(5000));
    let scripts = [
        ("local function f(n) return 1 + f(n) end return f(1)".into(), "stack overflow"),
        ("return ('x'):gsub('x', function() return 1 + nil end)".into(), "arithmetic"),
        ("local function f() return (string.gsub('x', 'x', f)) end return f()".into(), "overflow"),
        (format!("return {}", nested("(", ")")), "recursion"),
        (format!("return {}", nested("{", "}")), "recursion"),
        (nested("do ", " end"), "recursion"),
        (format!("return {}", "- ".repeat(5000) + "1"), "recursion"),
        (format!("return {}1", "1 .. ".repeat(5000)), "recursion"),
        (nested("if x then ", " end"), "recursion"),
        (format!("return {}", nested("function() return ", " end")), "recursion"),
        ("local t = {} for i = 1, 1e4 do t = {t} end return cjson.encode(t)".into(), "nesting"),
        (format!("--{}", "x".repeat(SOURCE_BYTES_MAX)), "longer than"),
    ];
    for (script, text) in scripts {
        let reply = shown(&eval(&mut runtime, &mut Memory::default(), &script, &[], &[]));
        let start = &script[..script.len().min(80)];
        assert!(reply.starts_with('-') && reply.contains(text), "{start}: {reply}");
    }
    let deep = "local t = {} for i = 1, 1e4 do t = {t} end return t";
    let mut reply = eval(&mut runtime, &mut Memory::default(), deep, &[], &[]);
    for _ in 0..DEPTH_MAX {
        let Reply::Array(mut values) = reply else { panic!("an array") };
        reply = values.remove(0);
    }
    assert_eq!(reply, Reply::error("ERR reached lua stack limit"));
}

#[test]
fn long_replies_are_refused() {
    let bounds = Bounds { reply_bytes_max: 1000, ..Bounds::default() };
    let mut runtime = Runtime::new(bounds, || ControlFlow::Continue(())).expect("a runtime");
    let mut reply =
        |script: &str| shown(&eval(&mut runtime, &mut Memory::default(), script, &[], &[]));
    assert_eq!(reply("return #string.rep('x', 900)"), "900");
    let refusal = "-ERR the script's reply exceeds 1000 bytes";
    assert_eq!(reply("return string.rep('x', 1001)"), refusal);
    assert_eq!(reply("local t = {} for i = 1, 100 do t[i] = i end return t"), refusal);
    assert!(reply("return cjson.encode({'x', string.rep('x', 1000), 'x'})").contains("too long"));
}

#[test]
fn no_script_sees_another() {
    let mut runtime = runtime();
    let mut reply =
        |script: &str| shown(&eval(&mut runtime, &mut Memory::default(), script, &["k"], &[]));
    for script in [
        "cjson.encode_number_precision(3) redis.setresp(3) math.randomseed(7) return 1",
        "KEYS[1] = 'changed' KEYS[2] = 'new' ARGV.x = 1 return 1",
        "pcall(rawset, _G, 'x', 1) pcall(rawset, string, 'x', 1) return 1",
        "pcall(rawset, getmetatable(''), '__index', {}) pcall(rawset, getmetatable(_G), 'x', 1) \
         return 1",
        "pcall(setmetatable, _G, {}) pcall(setmetatable, string, {}) return 1",
        "pcall(rawset, cjson.null, 'x', 1) pcall(table.insert, redis, 1) pcall(table.sort, redis) \
         return 1",
        "coroutine.wrap(function() coroutine.yield() end)() return 1",
    ] {
        assert_eq!(reply(script), "1", "{script}");
        let seen = "return {cjson.encode(1/3), KEYS[1], #KEYS, tostring(ARGV.x), math.random(100), \
                    tostring(rawget(_G, 'x')), tostring(string.x), ('x'):upper(), type(true)}";
        let expected = "[\"0.33333333333333\", \"k\", 1, \"nil\", 18, \"nil\", \"nil\", \"X\", \
                        \"boolean\"]";
        assert_eq!(reply(seen), expected, "after {script}");
    }
}
