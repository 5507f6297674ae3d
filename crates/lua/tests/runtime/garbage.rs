//! The memory limit of a script counts what it still uses, not its garbage.

use crate::memory::{Memory, eval, runtime, shown};

fn reply(script: &str) -> String {
    let script = format!("local function mib(n, c) return string.rep(c, n * 2^20) end {script}");
    shown(&eval(&mut runtime(), &mut Memory::default(), &script, &[], &[]))
}

#[test]
fn one_call_can_decode_many_values() {
    let objects = r#"return #cjson.decode('[' .. string.rep('{"a":1,"b":2},', 99999) .. '{}]')"#;
    assert_eq!(reply(objects), "100000");
    assert_eq!(reply("return #cjson.decode('[' .. string.rep('1,', 699999) .. '1]')"), "700000");
    let packed = "return #cmsgpack.unpack('\\221\\0\\20\\0\\0' .. string.rep('\\1', 20 * 2^16))";
    assert_eq!(reply(packed), (20 << 16).to_string());
}

#[test]
fn memory_that_a_script_has_released_can_be_used_again() {
    for released in [30, 50, 61, 63] {
        for next in [1, 10, 60] {
            let script = format!(
                "local t = {{}} for i = 1, {released} do t[i] = mib(1, string.char(i)) end t = nil
                 local n = 0 for i = 1, 120 / {next} do n += #mib({next}, string.char(100 + i)) end
                 return n / 2^20"
            );
            assert_eq!(reply(&script), "120", "{released} MiB, then strings of {next} MiB");
        }
    }
}

#[test]
fn memory_in_use_is_limited() {
    for script in [
        "return #mib(65, 'a')",
        "local a, b = mib(40, 'a'), mib(40, 'b') return #a + #b",
        "local t = {} for i = 1, 66 do t[i] = mib(1, string.char(i)) end return #t",
        "local a = mib(40, 'a') return #cjson.encode(a) + #a",
        "local t = {} for i = 1, 200 do pcall(function() t[i] = mib(1, string.char(i)) end) end
         assert(#t < 66) error('not enough memory')",
    ] {
        let reply = reply(script);
        assert!(reply.starts_with("-ERR") && reply.contains("not enough memory"), "{reply}");
    }
}

#[test]
fn a_script_continues_after_it_has_caught_a_memory_error() {
    let script = "local read
         local ok, problem = pcall(function()
             local first, t = 'first', {}
             read = function() return first end
             first = first .. '!'
             for i = 1, 200 do t[i] = mib(1, string.char(i)) end
         end)
         return {tostring(ok), problem, read(), #mib(60, 'a') / 2^20}";
    assert_eq!(reply(script), r#"["false", "not enough memory", "first!", 60]"#);
}
