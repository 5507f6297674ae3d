//! Libraries: what FUNCTION LOAD accepts, and calls of their functions.

use std::ops::ControlFlow;

use scripts::{Bounds, Runtime};

use crate::memory::{Memory, runtime, shown};

fn load(runtime: &mut Runtime, code: &str) -> Result<scripts::Library, String> {
    let source = format!("#!lua name=lib\n{code}");
    runtime.load_library(&mut Memory::default(), source.as_bytes())
}

#[test]
fn functions_are_registered_and_called() {
    let mut runtime = runtime();
    let library = load(
        &mut runtime,
        "local calls = 0
         local function get(keys, args) return {redis.call('GET', keys[1]), args[1], #args} end
         redis.register_function('get', get)
         redis.register_function{function_name = 'count', description = 'counts',
             flags = {'no-writes', 'ALLOW-STALE'}, callback = function()
                 calls = calls + 1
                 return calls
             end}
         redis.register_function('fail', function() error('mine') end)
         redis.register_function('keys', function() return KEYS end)
         redis.register_function('late', function() redis.register_function('x', get) end)
         redis.register_function('global', function() x = 1 end)
         redis.log(redis.LOG_NOTICE, 'loaded')",
    )
    .expect("a library");
    assert_eq!(library.name, "lib");
    let names: Vec<_> = library.functions.iter().map(|function| function.name.as_str()).collect();
    assert_eq!(names, ["count", "fail", "get", "global", "keys", "late"]);
    let count = &library.functions[0];
    assert_eq!(count.description.as_deref(), Some(&b"counts"[..]));
    assert_eq!(count.flags.names().collect::<Vec<_>>(), ["no-writes", "allow-stale"]);

    let mut memory = Memory::default();
    // Another worker's runtime loads the library when it first calls it.
    let mut other = Runtime::new(Bounds::default(), || ControlFlow::Continue(())).expect("one");
    for runtime in [&mut runtime, &mut other] {
        let mut call =
            |name: &str| shown(&runtime.call(&mut memory, &library, name, &[b"k"], &[b"a", b"b"]));
        assert_eq!(call("get"), "[null, \"a\", 2]");
        assert_eq!((call("count"), call("count")), ("1".into(), "2".into()));
        assert_eq!(call("none"), "-ERR Function not found");
        let place = "on @user_function:";
        assert_eq!(call("fail"), format!("-ERR user_function:10: mine script: fail, {place}10."));
        let unknown = "Script attempted to access nonexistent global variable 'KEYS'";
        assert_eq!(
            call("keys"),
            format!("-ERR user_function:11: {unknown} script: keys, {place}11.")
        );
        assert!(call("late").contains("can only be called on FUNCTION LOAD command"));
        assert!(call("global").contains("Attempt to modify a readonly table"));
    }
}

#[test]
fn libraries_with_mistakes_are_refused() {
    let mut runtime = runtime();
    let rule = "Library names can only contain letters, numbers, or underscores(_) and must be at \
                least one character long";
    let function = "function() end";
    let wrong = [
        ("", "No functions registered"),
        ("return +", "Error compiling function: user_function:2: "),
        (
            "redis.register_function('f')",
            "Error registering functions: ERR calling redis.register_function with a single \
             argument is only applicable to Lua table (representing named arguments).",
        ),
        (
            "redis.register_function()",
            "Error registering functions: ERR wrong number of arguments to redis.register_function",
        ),
        (
            "redis.register_function('f', 2)",
            "Error registering functions: ERR second argument to redis.register_function must be \
             a function",
        ),
        (
            &format!("redis.register_function('a b', {function})"),
            &format!("Error registering functions: ERR {rule}"),
        ),
        (
            &format!("for i = 1, 2 do redis.register_function('f', {function}) end"),
            "Error registering functions: ERR Function already exists in the library",
        ),
        (
            "redis.register_function{function_name = 'f'}",
            "Error registering functions: ERR redis.register_function must get a callback argument",
        ),
        (
            "redis.register_function{}",
            "Error registering functions: ERR redis.register_function must get a function name \
             argument",
        ),
        (
            &format!(
                "redis.register_function{{function_name = 'f', callback = {function}, x = 1}}"
            ),
            "Error registering functions: ERR unknown argument given to redis.register_function",
        ),
        (
            &format!(
                "redis.register_function{{function_name = 'f', callback = {function}, \
                 flags = {{'x'}}}}"
            ),
            "Error registering functions: ERR unknown flag given",
        ),
        (
            "x = 1",
            "Error registering functions: ERR user_function:2: Attempt to modify a readonly table",
        ),
        (
            "redis.call('PING')",
            "Error registering functions: ERR Script attempted to access nonexistent global \
             variable 'call'",
        ),
    ];
    for (code, text) in wrong {
        let refusal = load(&mut runtime, code).expect_err(code);
        assert!(refusal.starts_with(&format!("ERR {text}")), "{code}: {refusal}");
    }
}

#[test]
fn libraries_change_nothing_while_they_are_loaded() {
    let mut runtime = runtime();
    for (code, name) in [
        ("redis.setresp(3)", "setresp"),
        ("redis.set_repl(redis.REPL_NONE)", "set_repl"),
        ("redis.math.random()", "math"),
    ] {
        let refusal = load(&mut runtime, code).expect_err(code);
        let text = format!(
            "ERR Error registering functions: ERR user_function:2: Script attempted to access \
             nonexistent global variable '{name}'"
        );
        assert!(refusal.starts_with(&text), "{code}: {refusal}");
    }
}

#[test]
fn each_run_has_its_own_keys_and_arguments() {
    let (mut runtime, mut memory) = (runtime(), Memory::default());
    for source in ["return {KEYS[1], ARGV[1]}", "return {KEYS[1], ARGV[1], 2}"] {
        let script = scripts::Script::compile(source.as_bytes()).expect("a script");
        for word in ["a", "b"] {
            let word = word.as_bytes();
            let reply = shown(&runtime.eval(&mut memory, &script, &[word], &[word, word]));
            let word = String::from_utf8_lossy(word);
            assert!(reply.starts_with(&format!("[\"{word}\", \"{word}\"")), "{source}: {reply}");
        }
    }
}
