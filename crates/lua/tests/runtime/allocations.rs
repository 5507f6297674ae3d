//! What a script makes the process allocate, inside and outside Luau's memory limit.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ops::ControlFlow;
use std::rc::Rc;

use scripts::{Bounds, Reply, Runtime};

use crate::memory::{Memory, eval, runtime, shown};

const MIB: usize = 1 << 20;

/// Counts the bytes that each thread holds. Luau allocates through it too; its compiler does not.
struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

thread_local! {
    static HELD: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

fn count(bytes: isize) {
    HELD.set(HELD.get() + bytes);
    PEAK.set(PEAK.get().max(HELD.get()));
}

// SAFETY: every call is passed on to the system allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller's guarantees are the same.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: the caller's guarantees are the same.
        unsafe { System.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size as isize - layout.size() as isize);
        // SAFETY: the caller's guarantees are the same.
        unsafe { System.realloc(block, layout, size) }
    }
}

/// The result of `work`, and the most bytes that it held at once.
fn with_peak<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let before = HELD.get();
    PEAK.set(before);
    (work(), (PEAK.get() - before) as usize)
}

fn reply(runtime: &mut Runtime, script: &str) -> String {
    shown(&eval(runtime, &mut Memory::default(), script, &[], &[]))
}

#[test]
fn native_functions_allocate_in_proportion_to_the_limit() {
    const LIMIT: usize = 8 * MIB;
    let bounds = Bounds { run_bytes_max: LIMIT, reply_bytes_max: LIMIT };
    for (script, error) in [
        ("cmsgpack.unpack(string.rep('\\1', 6e6))", "too many return values"),
        ("cmsgpack.unpack_limit(string.rep('\\1', 6e6), 1e9)", "too many return values"),
        ("struct.unpack(string.rep('B', 3e6), string.rep('x', 3e6))", "too many results"),
        ("struct.unpack(string.rep('i0', 3e6), '')", "too many results"),
        ("cjson.encode(string.rep('\\1', 7e6))", "too long"),
        ("cjson.encode({[string.rep('\\1', 7e6)] = 1})", "too long"),
        ("local s = string.rep('x', 7e6) cmsgpack.pack(s, s)", "too long"),
        ("local s = string.rep('x', 7e6) struct.pack('c0c0', s, s)", "too long"),
        ("cjson.decode('[' .. string.rep('[],', 1e6) .. '1]')", "not enough memory"),
        ("cmsgpack.unpack('\\221\\0\\45\\198\\192' .. string.rep('\\144', 3e6))", "not enough"),
        ("error(select(2, loadstring('+', string.rep('\\255', 7e6))))", "Expected"),
        ("error({err = 'ERR long ' .. string.rep('\\255', 3e6)})", "long"),
    ] {
        let mut runtime = Runtime::new(bounds, || ControlFlow::Continue(())).expect("a runtime");
        let (reply, peak) = with_peak(|| reply(&mut runtime, script));
        let start: String = reply.chars().take(200).collect();
        assert!(reply.starts_with('-') && reply.contains(error), "{script}: {start}");
        assert!(peak < 3 * LIMIT, "{script}: {peak} bytes");
    }
}

#[test]
fn native_functions_take_and_return_as_many_values_as_in_lua() {
    let mut runtime = runtime();
    let packed = "cmsgpack.pack(string.byte(string.rep('x', 8000), 1, -1))";
    assert_eq!(reply(&mut runtime, &format!("return #{{cmsgpack.unpack({packed})}}")), "8000");
    let bytes = "return #{struct.unpack(string.rep('B', 8000), string.rep('x', 8000))}";
    assert_eq!(reply(&mut runtime, bytes), "8001");
}

#[test]
fn long_strings_and_formats_can_be_interrupted() {
    // The script itself passes only a few safepoints, so it is stopped inside the function.
    const CHECKS_MAX: u32 = 12;
    let checks = Rc::new(Cell::new(0));
    let counted = Rc::clone(&checks);
    let mut runtime = Runtime::new(Bounds::default(), move || {
        counted.set(counted.get() + 1);
        match counted.get() > CHECKS_MAX {
            true => ControlFlow::Break("stopped"),
            false => ControlFlow::Continue(()),
        }
    })
    .expect("a runtime");
    for call in ["cjson.encode(s)", "struct.unpack(s, s)", "struct.size(s)", "struct.pack(s)"] {
        for (length, expected) in [("1", "1"), ("3e7", "-ERR stopped")] {
            checks.set(0);
            let script = format!("local s = string.rep('x', {length}) {call} return 1");
            let reply = reply(&mut runtime, &script);
            assert!(reply.starts_with(expected), "{script}: {reply}");
        }
    }
}

#[test]
fn registered_names_and_descriptions_are_bounded() {
    for description in ["''", "string.rep('x', 1e5)", "string.rep('x', 3e7)"] {
        let source = format!(
            "#!lua name=lib
             local text, f = {description}, function() end
             for i = 1, 1e6 do
                 redis.register_function{{
                     function_name = 'f' .. i, callback = f, description = text}}
             end"
        );
        let mut runtime = runtime();
        let (loaded, peak) =
            with_peak(|| runtime.load_library(&mut Memory::default(), source.as_bytes()));
        let error = loaded.expect_err(description);
        assert!(error.contains("too many functions"), "{description}: {error}");
        assert!(peak < 64 * MIB, "{description}: {peak} bytes");
    }
}

#[test]
fn scripts_with_very_many_concatenations_run() {
    let constant = "x".repeat(2000);
    let sums: String = (0..20_000).map(|i| format!("n += #(a .. '{i:05}') ")).collect();
    let script = format!("local a, n = '{constant}', 0 {sums} return n");
    let reply = eval(&mut runtime(), &mut Memory::default(), &script, &[], &[]);
    assert_eq!(reply, Reply::Integer(20_000 * 2005));
}
