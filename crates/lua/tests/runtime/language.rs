//! What scripts can say, and what they reply: the sessions in `cases`, which were recorded
//! on Redis 7. A `!` line holds Redis's reply where ours differs on purpose.
//!
//! ```text
//! @ keys k1 k2 args a1
//! > return {KEYS[2], ARGV[1]}
//! = ["k2", "a1"]
//! ```

use scripts::Sha1;

use crate::memory::{Memory, eval, runtime, shown};

/// A script with what it gets and should reply.
#[derive(Default)]
struct Case<'a> {
    line: usize,
    script: String,
    keys: Vec<&'a str>,
    args: Vec<&'a str>,
    reply: &'a str,
}

fn cases(text: &str) -> Vec<Case<'_>> {
    let mut cases = Vec::new();
    let mut case = Case::default();
    for (line, text) in text.lines().enumerate() {
        let (kind, rest) = text.split_at_checked(2).unwrap_or((text, ""));
        match kind.trim_end() {
            ">" => (case.line, case.script) = (line + 1, rest.into()),
            "." => case.script = format!("{}\n{rest}", case.script),
            "@" => {
                let (keys, args) = rest.split_once("args").expect("keys and args");
                case.keys = keys.split_whitespace().skip(1).collect();
                case.args = args.split_whitespace().collect();
            }
            "=" => {
                case.reply = rest;
                cases.push(std::mem::take(&mut case));
            }
            _ => {}
        }
    }
    cases
}

#[test]
fn scripts_reply_as_in_redis() {
    check_cases("");
}

/// Sources with very many `..` are compiled without optimisation.
#[test]
fn unoptimised_scripts_reply_the_same() {
    check_cases(&format!("--[[{}]]", ".. ".repeat(2000)));
}

/// Runs all cases with a comment appended.
fn check_cases(comment: &str) {
    let files = [
        ("conversion", include_str!("cases/conversion.txt")),
        ("redis_api", include_str!("cases/redis_api.txt")),
        ("globals", include_str!("cases/globals.txt")),
        ("libraries", include_str!("cases/libraries.txt")),
        ("lua51", include_str!("cases/lua51.txt")),
    ];
    let mut runtime = runtime();
    let mut wrong = Vec::new();
    for (file, text) in files {
        let mut memory = Memory::default();
        for case in cases(text) {
            let script = format!("{}{comment}", case.script);
            let reply = shown(&eval(&mut runtime, &mut memory, &script, &case.keys, &case.args));
            let name = |source: &str| Sha1::of(source.as_bytes()).to_string();
            let reply = reply.replace(&name(&script), &name(&case.script));
            if reply != case.reply {
                let Case { line, script, reply: expected, .. } = case;
                wrong.push(format!("{file}.txt:{line}: {script}\n! {expected}\n= {reply}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{} scripts reply otherwise:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn a_run_finds_nothing_of_the_last_one_in_keys_and_arguments() {
    let (mut runtime, mut memory) = (runtime(), Memory::default());
    let spoil = "KEYS.x = 1 ARGV[9] = 1 \
                 setmetatable(ARGV, {__index = function() return 'left' end, __metatable = 1})";
    let look = "local n = 0 for _ in pairs(KEYS) do n = n + 1 end \
                return {n, #KEYS, #ARGV, ARGV[2] or 'none', ARGV[9] or 'none'}";
    // From the second turn on both are loaded, so that they use the same tables.
    for _ in 0..3 {
        eval(&mut runtime, &mut memory, spoil, &["a", "b", "c"], &["1", "2"]);
        let reply = eval(&mut runtime, &mut memory, look, &["a"], &["1"]);
        assert_eq!(shown(&reply), r#"[1, 1, 1, "none", "none"]"#);
    }
}
