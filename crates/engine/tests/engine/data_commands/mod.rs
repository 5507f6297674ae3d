//! Replies of data commands in corner cases, and their newer options. The expected replies are
//! those of Redis 8.8, or of Valkey 9.1 for its own options.

mod bloom;
mod documents;
mod errors;
mod geo;
mod hashes;
mod producers;
mod sorted_sets;
mod sorting;
mod streams;
mod strings_and_lists;

use crate::engine_ops::{run, words};
use crabcache_engine::engine::{Engine, EngineOptions};
use crabcache_protocol::command::Time;
use crabcache_protocol::command::reply::{Reply, double_text};

const START: Time = Time(1_000_000);

fn engine() -> Engine {
    Engine::new(&EngineOptions { shards: 4, ..EngineOptions::default() })
}

/// Runs a session on an empty engine. A line is `command => reply`, a command that must not fail,
/// or `+ milliseconds` that pass.
#[track_caller]
fn check(session: &str) {
    let (engine, mut now) = (engine(), START);
    for line in session.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if let Some(millis) = line.strip_prefix("+ ") {
            now.0 += millis.parse::<u64>().expect("milliseconds");
            continue;
        }
        let (command, expected) = line.split_once(" => ").unwrap_or((line, ""));
        let reply = run(&engine, &words(command), now);
        if expected.is_empty() {
            assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
        } else {
            assert_eq!(text(&reply), expected, "{command}");
        }
    }
}

/// A reply in one line, with aggregates in brackets.
fn text(reply: &Reply) -> String {
    let bracketed = |parts: Vec<String>| format!("[{}]", parts.join(" "));
    match reply {
        Reply::Simple(text) | Reply::Error(text) | Reply::Verbatim(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        Reply::Double(number) => double_text(*number),
        Reply::Boolean(value) => value.to_string(),
        Reply::Bulk(bytes) => bytes.escape_ascii().to_string(),
        Reply::Null => "nil".into(),
        Reply::Array(items) | Reply::Set(items) => bracketed(items.iter().map(text).collect()),
        Reply::Map(pairs) => {
            bracketed(pairs.iter().flat_map(|(name, value)| [text(name), text(value)]).collect())
        }
    }
}
