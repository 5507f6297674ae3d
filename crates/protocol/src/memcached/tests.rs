//! Requests are translated alike however they arrive, and replies stay in step with them.

use super::{Queue, Translator};
use crate::limits::memcached::LINE_BYTES_MAX;
use crate::resp::{DecodeLimits, Output, split_command, value_end};

/// The commands for `input` in pieces of `step` bytes, and the output if each gets its `reply`.
fn translate(input: &[u8], step: usize, reply: &dyn Fn(&str) -> String) -> (Vec<String>, String) {
    let (mut translator, mut queue) = (Translator::default(), Queue::default());
    let (mut kept, mut commands, mut out) = (Vec::new(), Vec::new(), Output::new());
    for piece in input.chunks(step) {
        kept.extend_from_slice(piece);
        loop {
            let used = translator.requests(&kept, DecodeLimits::authenticated(10), &mut queue);
            kept.drain(..used);
            if queue.is_empty() {
                break;
            }
            let mut replies = String::new();
            while let Some(end) = value_end(queue.commands(), 0) {
                let words = split_command(queue.commands()).unwrap().join(&b'|');
                let command = String::from_utf8_lossy(&words).into_owned();
                replies.push_str(&reply(&command));
                commands.push(command);
                queue.advance(end);
            }
            translator.replies(super::Replies::new(replies.as_bytes(), &[]), &mut queue, &mut out);
            assert!(queue.is_empty());
        }
    }
    (commands, String::from_utf8_lossy(out.as_one().unwrap()).into_owned())
}

#[track_caller]
fn check(input: &str, reply: &str, commands: &[&str], output: &str) {
    for step in [1, 7, input.len()] {
        let found = translate(input.as_bytes(), step, &|_| reply.into());
        assert_eq!(found, (commands.iter().map(|it| it.to_string()).collect(), output.into()));
    }
}

#[test]
fn requests_become_commands() {
    check(
        "get a\r\ngets  b c \n",
        ":1\r\n",
        &["mc get v|a", "mc get c v|b", "mc get c v|c"],
        "END\r\nEND\r\n",
    );
    check("cas k 5 -1 2 9\r\nab\r\n", ":2\r\n", &["mc set F5 T-1 C9|k|ab"], "EXISTS\r\n");
    check("incr k 2 noreply\r\nmn\r\n", "-OOM no\r\n", &["mc incr D2|k"], "MN\r\n");
    check("mg YSBi b k N3 t O1\r\n", ":1\r\n", &["mc vivify N3 w|a b"], "EN kYSBi b O1\r\n");
}

#[test]
fn refused_data_is_never_a_command() {
    let (malformed, large) = ("CLIENT_ERROR bad command line format", "object too large for cache");
    check("set k x 0 9\r\nflush_all\r\n", "", &[], &format!("{malformed}\r\n"));
    check("ms k 9 Y\r\nflush_all\r\n", "", &[], "CLIENT_ERROR invalid flag\r\n");
    let output = format!("SERVER_ERROR {large}\r\nMN\r\n");
    check("set k 0 0 11\r\nflush_all\r\n\r\nmn\r\n", ":0\r\n", &["mc set T-1|k|"], &output);
    check("POST / HTTP/1.1\r\n\r\nflush_all\r\n", "+OK\r\n", &["QUIT"], "");
}

#[test]
fn error_ends_a_retrieval() {
    let output = "SERVER_ERROR CLUSTERDOWN no\r\nMN\r\n";
    check("get a b\r\nmn\r\n", "-CLUSTERDOWN no\r\n", &["mc get v|a", "mc get v|b"], output);
}

#[test]
fn only_retrievals_may_be_long() {
    let keys = " key".repeat(LINE_BYTES_MAX / 3);
    let commands = vec!["mc gat T1 v|key"; LINE_BYTES_MAX / 3];
    check(&format!("gat 1{keys}\r\n"), ":1\r\n", &commands, "END\r\n");
    check(&format!("mg{keys}\r\n"), "+OK\r\n", &["QUIT"], "CLIENT_ERROR line is too long\r\n");
}

#[test]
fn only_meta_commands_ask_for_short_tokens() {
    let commands = ["mc get c4 v w|a", "mc set c4 C5|a|x", "mc get c v|a"];
    check(
        "mg a v c h l\r\nms a 1 C5 c\r\nx\r\ngets a\r\n",
        ":1\r\n",
        &commands,
        "EN\r\nNF c0\r\nEND\r\n",
    );
}

/// The replies of a server with three pages of keys, of which `gone` was just deleted.
fn three_pages(command: &str) -> String {
    let page = |cursor: &str, keys: &[&str]| {
        let bulk = |text: &str| format!("${}\r\n{text}\r\n", text.len());
        let all: String = keys.iter().map(|key| bulk(key)).collect();
        format!("*2\r\n{}*{}\r\n{all}", bulk(cursor), keys.len())
    };
    match command.split('|').collect::<Vec<_>>()[..] {
        ["SCAN", "0", ..] => page("17", &["a:%", "gone", "x\r\nflush_all", "two words", ""]),
        ["SCAN", "17", ..] => page("18", &[]),
        ["SCAN", "18", ..] => page("0", &["b"]),
        ["EXPIRETIME", "gone"] => ":-2\r\n".into(),
        ["EXPIRETIME", "b"] => ":1900000000\r\n".into(),
        ["EXPIRETIME", _] => ":-1\r\n".into(),
        ["MEMORY", "USAGE", "gone"] => "$-1\r\n".into(),
        _ => ":24\r\n".into(),
    }
}

#[test]
fn keys_are_listed_page_by_page() {
    let rest = "la=0 cas=0 fetch=no cls=1 size=24\n";
    let metadump = format!("key=a%3A%25 exp=-1 {rest}key=b exp=1900000000 {rest}END\r\n");
    let first = "ITEM a:% [24 b; 0 s]\r\n";
    for (request, output) in [
        ("lru_crawler metadump all", metadump.clone()),
        ("lru_crawler metadump 3,1", metadump),
        ("lru_crawler metadump 2", "END\r\n".into()),
        ("lru_crawler metadump some", "BADCLASS invalid class id\r\n".into()),
        ("lru_crawler crawl all", "ERROR\r\n".into()),
        ("stats cachedump 1 0", format!("{first}ITEM b [24 b; 1900000000 s]\r\nEND\r\n")),
        ("stats cachedump 1 1", format!("{first}END\r\n")),
        ("stats cachedump 2 0", "END\r\n".into()),
        ("stats items", "STAT items:1:number 24\r\nEND\r\n".into()),
    ] {
        let input = format!("mn\r\n{request}\r\n{request}\nmn\r\n");
        for step in [1, 7, input.len()] {
            let found = translate(input.as_bytes(), step, &three_pages).1;
            assert_eq!(found, format!("MN\r\n{output}{output}MN\r\n"), "{request}");
        }
    }
}

#[test]
fn error_ends_a_listing() {
    let reply = |command: &str| match command.starts_with("SCAN") {
        true => three_pages(command),
        false => "-NOPERM no\r\n".into(),
    };
    let found = translate(b"stats cachedump 1 0\r\nmn\r\n", 100, &reply).1;
    assert_eq!(found, "CLIENT_ERROR NOPERM no\r\nMN\r\n");
}
