//! The variables of a library: how long they live, and how much memory they may take.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use scripts::{Bounds, LOADED_MAX, Library, Runtime};

use crate::memory::{Memory, eval, runtime, shown};

const MIB: usize = 1 << 20;
const LIMIT: usize = 16 * MIB;

const SOURCE: &str = "#!lua name=lib
    local calls, kept = 0, {}
    redis.register_function('count', function() calls += 1 return calls end)
    redis.register_function('keep', function(_, args)
        calls += 1
        kept[#kept + 1] = {string.rep('x', args[1]) .. tostring(calls)}
        return #kept
    end)
    redis.register_function('clear', function() kept = {} return 0 end)";

/// The library, compiled in a runtime of its own as a node does.
fn library() -> Library {
    runtime().load_library(&mut Memory::default(), SOURCE.as_bytes()).expect("a library")
}

fn counted(total: &Arc<AtomicUsize>) -> Runtime {
    let bounds = Bounds { run_bytes_max: LIMIT, ..Bounds::default() };
    Runtime::counted_in(total.clone(), bounds, || ControlFlow::Continue(())).expect("a runtime")
}

fn call(runtime: &mut Runtime, library: &Library, name: &str, bytes: usize) -> String {
    let bytes = bytes.to_string();
    let reply = runtime.call(&mut Memory::default(), library, name, &[], &[bytes.as_bytes()]);
    runtime.collect_garbage();
    shown(&reply)
}

#[test]
fn variables_live_as_long_as_their_library() {
    let (mut runtime, first) = (runtime(), library());
    for count in ["1", "2", "3"] {
        assert_eq!(call(&mut runtime, &first, "count", 0), count);
    }
    drop(first);
    let second = library();
    assert_eq!(call(&mut runtime, &second, "count", 0), "1");
    for i in 0..LOADED_MAX + 100 {
        eval(&mut runtime, &mut Memory::default(), &format!("return {i}"), &[], &[]);
        runtime.maintain();
    }
    assert_eq!(call(&mut runtime, &second, "count", 0), "2");
}

#[test]
fn variables_count_against_the_memory_limit() {
    for bytes in [500, 20_000, MIB, 5 * MIB] {
        let (mut runtime, library) = (counted(&Arc::default()), library());
        let calls = 2 * LIMIT / bytes;
        let mut replies = (0..calls).map(|_| call(&mut runtime, &library, "keep", bytes));
        let error = replies.find(|reply| reply.starts_with('-')).expect("a call fails");
        assert!(error.contains("not enough memory"), "{bytes}: {error}");
        for _ in 0..200 {
            call(&mut runtime, &library, "keep", bytes);
        }
        let used = runtime.used_bytes();
        assert!((LIMIT / 2..LIMIT + MIB + 2 * bytes).contains(&used), "{bytes}: {used}");
        assert_eq!(call(&mut runtime, &library, "clear", 0), "0", "{bytes}");
        assert_eq!(call(&mut runtime, &library, "keep", 5 * MIB), "1", "{bytes}");
    }
}

#[test]
fn a_deleted_library_leaves_its_memory_to_others() {
    let (mut runtime, first, second) = (counted(&Arc::default()), library(), library());
    assert_eq!(call(&mut runtime, &second, "count", 0), "1");
    for _ in 0..20 {
        call(&mut runtime, &first, "keep", MIB);
    }
    drop(first);
    assert_eq!(call(&mut runtime, &second, "keep", 5 * MIB), "1");
    assert_eq!(call(&mut runtime, &second, "count", 0), "3");
}

#[test]
fn the_total_follows_all_runtimes() {
    let total = Arc::new(AtomicUsize::new(0));
    let bytes = || total.load(Ordering::Relaxed);
    let (mut runtimes, library) = ([counted(&total), counted(&total)], library());
    let empty = bytes();
    for runtime in &mut runtimes {
        call(runtime, &library, "keep", 4 * MIB);
    }
    assert_eq!(bytes(), runtimes.iter().map(Runtime::used_bytes).sum());
    assert!(bytes() >= empty + 8 * MIB);

    // Idle runtimes collect what a function has released.
    call(&mut runtimes[0], &library, "clear", 0);
    (0..2).for_each(|_| runtimes.iter_mut().for_each(Runtime::maintain));
    assert!((empty + 4 * MIB..empty + 5 * MIB).contains(&bytes()), "{}", bytes());

    drop(library);
    runtimes[1].maintain();
    assert!(bytes() < empty + MIB, "{}", bytes());
    drop(runtimes);
    assert_eq!(bytes(), 0);
}
