//! Any bytes as memcached requests, text or binary: commands and replies do not depend on how the
//! bytes arrive, every command is valid, and the kept input is bounded.

#![no_main]

use crabcache_engine::engine::{Engine, EngineOptions};
use crabcache_protocol::command::parse::{Action, parse};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::{Args, Time};
use crabcache_protocol::limits::memcached::LINE_BYTES_MAX;
use crabcache_protocol::memcached::{Queue, Replies, Translator};
use crabcache_protocol::resp::{DecodeLimits, Decoder, Encoder, Output, Step, Version};
use libfuzzer_sys::fuzz_target;

const NOW: Time = Time(1_700_000_000_000);
const VALUE_BYTES_MAX: usize = 1000;

fn bytes_of(mut output: Output) -> Vec<u8> {
    let mut bytes = Vec::new();
    output.move_to(&mut bytes);
    bytes
}

/// Executes the commands of a queue, and returns their replies.
fn execute(engine: &Engine, queue: &mut Queue) -> Vec<u8> {
    let mut decoder = Decoder::new(DecodeLimits::authenticated(2 * VALUE_BYTES_MAX));
    let mut replies = Output::new();
    while !queue.commands().is_empty() {
        let mut args = Vec::new();
        let Ok(Step::Command { used }) = decoder.decode(queue.commands(), 0, &mut args) else {
            panic!("not a whole command");
        };
        let out = &mut Encoder::new(&mut replies, Version::Resp2);
        match parse(Args::new(queue.commands(), &args), NOW, 7).expect("a valid command").action {
            Action::Data(command) => engine.execute(&command, NOW, out),
            Action::Session(_) => out.simple("OK"),
        }
        queue.advance(used);
    }
    let replies = bytes_of(replies);
    assert!(!replies.starts_with(b"-ERR syntax"), "invalid options");
    replies
}

fn converse(input: &[u8], step: usize, authenticated: bool) -> Vec<u8> {
    let engine = Engine::new(&EngineOptions { shards: 1, ..EngineOptions::default() });
    let limits = DecodeLimits { authenticated, ..DecodeLimits::authenticated(VALUE_BYTES_MAX) };
    let (mut translator, mut queue) = (Translator::default(), Queue::default());
    let (mut kept, mut out) = (Vec::new(), Output::new());
    for piece in input.chunks(step) {
        kept.extend_from_slice(piece);
        loop {
            let used = translator.requests(&kept, limits, &mut queue);
            kept.drain(..used);
            if queue.is_empty() {
                break;
            }
            let replies = execute(&engine, &mut queue);
            translator.replies(Replies::new(&replies, &[]), &mut queue, &mut out);
            assert!(queue.is_empty(), "a request has no reply");
        }
        assert!(kept.len() <= LINE_BYTES_MAX + VALUE_BYTES_MAX + 2);
    }
    bytes_of(out)
}

fuzz_target!(|bytes: &[u8]| {
    let [how, input @ ..] = bytes else { return };
    let (step, authenticated) = (usize::from(how & 0x1f) + 1, how & 0x80 == 0);
    assert_eq!(converse(input, step, authenticated), converse(input, usize::MAX, authenticated));
});
