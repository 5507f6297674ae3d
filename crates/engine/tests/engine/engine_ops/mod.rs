//! Commands as words, for the tests of the engine: how they become commands, and what a reply
//! looks like on a page. The road there is the parser's.
#![allow(dead_code, unreachable_pub, reason = "each test uses its part")]

pub mod generate;
pub mod model;

use bytes::Bytes;
use crabcache_engine::engine::{Engine, EngineOptions, Item, Store};
use crabcache_protocol::command::parse::{self, Action, Request};
use crabcache_protocol::command::reply::{Reply, ReplyBuilder, ReplyWriter};
use crabcache_protocol::command::{Arg, Args, Command, Time};
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;

/// A command, its name first, in lower case as are its options.
pub type Words = Vec<Vec<u8>>;

/// Words from a text, split at blanks.
pub fn words(line: &str) -> Words {
    line.split_whitespace().map(|w| w.as_bytes().to_vec()).collect()
}

/// Words as a page shows them.
pub fn show(words: &[Vec<u8>]) -> String {
    let shorten = |w: &Vec<u8>| match w.len() {
        0 => "\"\"".to_string(),
        1..=24 => w.escape_ascii().to_string(),
        n => format!("{}...({n} bytes)", w[..8].escape_ascii()),
    };
    words.iter().map(shorten).collect::<Vec<_>>().join(" ")
}

/// The value of an item, followed by its metadata if it has any.
pub fn stored(engine: &Engine, store: &Store, key: &[u8], item: &Item<'_>) -> Vec<u8> {
    let metadata = store.find_metadata(&engine.key(key)).stored().map(|it| format!("{it:?}"));
    [&*item.value.bytes(), metadata.unwrap_or_default().as_bytes()].concat()
}

/// An engine for a property test. With an odd seed, it compresses every string.
pub fn new_engine(options: &EngineOptions) -> Engine {
    let engine = Engine::new(options);
    if options.hash_seed % 2 == 1 {
        engine.compress_everything();
    }
    engine
}

/// Executes a command on the engine and returns its one reply.
pub fn run(engine: &Engine, words: &[Vec<u8>], now: Time) -> Reply {
    run_by(words, now, |command, out| engine.execute(command, now, out))
}

/// Parses a command, has it executed, and returns its one reply.
pub fn run_by(
    words: &[Vec<u8>],
    now: Time,
    execute: impl FnOnce(&Command<'_>, &mut ReplyBuilder),
) -> Reply {
    let (mut buffer, mut list) = (Vec::new(), Vec::new());
    for word in words {
        if word.len() > SHARED_VALUE_BYTES_MIN {
            list.push(Arg::Shared(Bytes::copy_from_slice(word)));
            continue;
        }
        let start = buffer.len() as u32;
        buffer.extend_from_slice(word);
        list.push(Arg::Span { start, end: buffer.len() as u32 });
    }
    let mut out = ReplyBuilder::default();
    let chance = 0x9E37_79B9_7F4A_7C15;
    match parse::parse(Args::new(&buffer, &list), now, chance) {
        Ok(Request { action: Action::Data(command), .. }) => execute(&command, &mut out),
        Ok(Request { action: Action::Session(_), .. }) => panic!("{} is data", show(words)),
        Err(refusal) => out.error(&refusal.text),
    }
    let mut replies = out.finish();
    assert_eq!(replies.len(), 1, "one reply to {}", show(words));
    replies.remove(0)
}
