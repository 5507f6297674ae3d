//! DEBUG: a few harmless subcommands. SLEEP delays only its own connection; WORKERS controls how
//! many workers serve.

use crate::dispatch::{Answer, encoded};
use crate::limits;
use crate::worker::{Pause, Session, Shared, SlowEntry, Source};
use crabcache_common::clock;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse::{self, number};
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use std::sync::Arc;
use std::time::Duration;

const HELP: [&str; 12] = [
    "DEBUG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "ERROR <string>",
    "    Return a Redis protocol error with <string> as message.",
    "PROTOCOL <type>",
    "    Reply with a test value of the given type, one of string, integer, double, null, array,",
    "    set, map, verbatim, true, false.",
    "SLEEP <seconds>",
    "    Delay this connection only. Decimals allowed.",
    "WORKERS [<number>|AUTO]",
    "    Return the number of active workers. With an argument, set it, or scale it with the load",
    "    (AUTO).",
    "HELP",
];

/// Executes DEBUG; the arguments include its name.
pub(super) fn execute(
    shared: &Arc<Shared>,
    words: Args<'_>,
    session: &mut Session,
    out: &mut Answer<'_>,
) -> Option<Pause> {
    let args = words.from(1);
    match (args.get(0).to_ascii_lowercase().as_slice(), args.len()) {
        (b"sleep", 2) => {
            // As in Redis, an invalid number of seconds counts as zero.
            let seconds = number::float(args.get(1)).unwrap_or(0.0);
            let seconds = seconds.clamp(0.0, limits::DEBUG_SLEEP_SECONDS_MAX);
            sleep(shared.clone(), Duration::from_secs_f64(seconds), session);
            return Some(Pause::Reply);
        }
        (b"error", 2) => out.error(&String::from_utf8_lossy(args.get(1))),
        (b"protocol", 2) => protocol(args.get(1), out),
        (b"workers", 1) => {
            out.integer(i64::try_from(shared.load.active()).unwrap_or(i64::MAX));
        }
        (b"workers", 2) => set_workers(shared, args.get(1), out),
        (b"help", 1) => {
            out.array(HELP.len());
            HELP.iter().for_each(|line| out.simple(line));
        }
        _ => out.error(&parse::wrong_subcommand(words)),
    }
    None
}

/// Replies OK after this time, which counts as the command's duration.
fn sleep(shared: Arc<Shared>, time: Duration, session: &mut Session) {
    let version = session.version;
    // The client owns this future, so a strong reference would be a cycle.
    let client = Arc::downgrade(&session.client);
    session.answer_while_there(async move {
        tokio::time::sleep(time).await;
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        shared.latency.note(Source::Command, clock::now().0, nanos);
        if nanos > shared.status.settings().slow_nanos {
            let seconds = time.as_secs_f64().to_string().into_bytes();
            let args = vec![b"DEBUG".to_vec(), b"SLEEP".to_vec(), seconds];
            let client = client.upgrade();
            shared.slowlog.push(SlowEntry::new(client.as_deref(), clock::now(), nanos, args));
        }
        encoded(version, |out| out.simple("OK"))
    });
}

/// Sets the number of serving workers, or lets the load decide.
fn set_workers(shared: &Shared, word: &[u8], out: &mut Answer<'_>) {
    if word.eq_ignore_ascii_case(b"auto") {
        shared.release_workers();
        return out.simple("OK");
    }
    let workers = shared.load.workers();
    match number::integer(word).and_then(|n| usize::try_from(n).ok()) {
        Some(n) if (1..=workers).contains(&n) => {
            shared.hold_workers(n);
            out.simple("OK");
        }
        _ => out.error(&format!("ERR workers must be a number from 1 to {workers}, or AUTO")),
    }
}

/// Writes a value of each type, like Redis.
fn protocol(kind: &[u8], out: &mut Answer<'_>) {
    match kind.to_ascii_lowercase().as_slice() {
        b"string" => out.bulk(b"Hello World"),
        b"integer" => out.integer(12345),
        // This is not pi, but it is what Redis returns.
        b"double" => out.double(3141.0 / 1000.0),
        b"null" => out.null(),
        b"array" => {
            out.array(3);
            (0..3).for_each(|i| out.integer(i));
        }
        b"set" => {
            out.set(3);
            (0..3).for_each(|i| out.integer(i));
        }
        b"map" => {
            out.map(3);
            for i in 0..3 {
                out.integer(i);
                out.boolean(i == 1);
            }
        }
        b"verbatim" => out.verbatim("This is a verbatim\nstring"),
        b"true" => out.boolean(true),
        b"false" => out.boolean(false),
        _ => out.error(errors::SYNTAX),
    }
}
