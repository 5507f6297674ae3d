//! Transactions of clients of other nodes. Their first command is not the client's:
//!
//! ```text
//! WATCH key…                       a ticket for the watch, as an integer
//! EXEC ticket…, then the queue     the replies as an array; a null array if a watch ends it
//! EXECSCRIPTS ticket…, then …      the same with scripts, from nodes that speak protocol 3
//! ```
//!
//! A ticket is good for one EXEC. One that this node does not know, because it has restarted or the
//! keys were on another node, counts as a watch of keys that have changed.

use super::server::{Here, Parsed, Waits, Work, cause, elsewhere};
use crate::clock;
use crate::command::parse::{Action, Request};
use crate::command::reply::ReplyWriter;
use crate::command::reply::errors::{HANDED_OVER, LONG_TRANSACTION};
use crate::command::spec::Spec;
use crate::command::{Args, Command};
use crate::engine::{Access, Duty, Requirements, Transaction, Watch, When};
use crate::limits::{
    FORWARD_REPLY_BYTES_MAX, FORWARD_WATCH_MS_MAX, FORWARD_WATCHED_KEYS_MAX,
    PEER_DATA_MESSAGE_BYTES_MAX, VALUE_BYTES_MAX_RELAXED,
};
use crate::resp::{Encoder, Output, Version, split_command};
use cluster::message::Undone;
use cluster::slot::{Group, Slot};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// Watches of clients of other nodes, by ticket.
pub(super) struct Tickets(Mutex<Kept>);

struct Kept {
    /// Grows with each ticket, so that the oldest one is first. It begins anywhere, so that tickets
    /// from before a restart are unknown.
    last: u64,
    watches: BTreeMap<u64, (u64, Watch)>,
    /// Number of keys of all watches.
    keys: usize,
    /// Whether a task removes old watches.
    is_cleaned: bool,
}

/// Replies of a transaction by reference may take as much as one value may take less.
const REPLY_BYTES_MAX: usize =
    PEER_DATA_MESSAGE_BYTES_MAX - VALUE_BYTES_MAX_RELAXED - 2 * FORWARD_REPLY_BYTES_MAX;

impl Tickets {
    pub(super) fn new() -> Arc<Tickets> {
        let last = clock::random_u64() >> 2;
        let kept = Kept { last, watches: BTreeMap::new(), keys: 0, is_cleaned: false };
        Arc::new(Tickets(Mutex::new(kept)))
    }

    fn add(self: &Arc<Tickets>, watch: Watch) -> u64 {
        let mut kept = self.0.lock();
        kept.last += 1;
        let ticket = kept.last;
        kept.keys += watch.len();
        kept.watches.insert(ticket, (clock::monotonic_nanos(), watch));
        while kept.keys > FORWARD_WATCHED_KEYS_MAX && kept.watches.len() > 1 {
            kept.remove_oldest();
        }
        if !kept.is_cleaned
            && let Ok(runtime) = Handle::try_current()
        {
            kept.is_cleaned = true;
            runtime.spawn(self.clone().clean());
        }
        ticket
    }

    /// The watches of a request for scripts, which has tickets only if it is a transaction; `None`
    /// if one is not known.
    pub(super) fn watches(&self, request: &[u8]) -> Option<Vec<Watch>> {
        let words = split_command(request).unwrap_or_default();
        let tickets = words.split_first().filter(|(name, _)| **name == b"EXECSCRIPTS");
        tickets.map_or(&[][..], |(_, tickets)| tickets).iter().map(|t| self.take(t)).collect()
    }

    /// The watch of a ticket, if it is known.
    fn take(&self, ticket: &[u8]) -> Option<Watch> {
        let ticket = std::str::from_utf8(ticket).ok()?.parse().ok()?;
        let mut kept = self.0.lock();
        let (_, watch) = kept.watches.remove(&ticket)?;
        kept.keys -= watch.len();
        Some(watch)
    }

    /// Removes old watches until none is left.
    async fn clean(self: Arc<Tickets>) {
        let longest = Duration::from_millis(FORWARD_WATCH_MS_MAX);
        loop {
            tokio::time::sleep(longest).await;
            let now = clock::monotonic_nanos();
            let mut kept = self.0.lock();
            let is_old = |since: u64| now.saturating_sub(since) >= longest.as_nanos() as u64;
            while kept.watches.first_entry().is_some_and(|first| is_old(first.get().0)) {
                kept.remove_oldest();
            }
            if kept.watches.is_empty() {
                kept.is_cleaned = false;
                return;
            }
        }
    }
}

impl Kept {
    fn remove_oldest(&mut self) {
        if let Some((_, (_, watch))) = self.watches.pop_first() {
            self.keys -= watch.len();
        }
    }
}

impl Work<'_> {
    /// Executes WATCH, or EXEC with the commands behind it.
    pub(super) fn on_transaction(
        &self,
        about: Args<'_>,
        parsed: &[Parsed<'_>],
        waits: &mut Waits,
        (output, version): (&mut Output, Version),
    ) -> Result<(), Undone> {
        if about.get(0) == b"WATCH" {
            return self.watch(about.from(1), &mut Encoder::new(output, version));
        }
        if let Some(text) = parsed.iter().find_map(|parsed| self.refusal(parsed)) {
            let text = format!("EXECABORT Transaction discarded because of: {text}");
            Encoder::new(output, version).error(&text);
            return Ok(());
        }
        if parsed.iter().any(|parsed| self.is_paused(parsed)) {
            return Err(Undone::Paused);
        }
        let mut needs = Requirements::default();
        parsed.iter().filter_map(data).for_each(|(_, command)| needs.add(command));
        let groups: Vec<Group> = needs.groups().into_iter().flat_map(|all| all.iter()).collect();
        groups.iter().try_for_each(|group| self.keeps(*group)).map_err(elsewhere)?;
        let Here { engine, tickets, .. } = self.here;
        let watches: Option<Vec<Watch>> =
            about.from(1).iter().map(|ticket| tickets.take(ticket)).collect();
        let when = When { now: self.now, access: Access::Counted, duty: self.duty };
        let done = match watches {
            Some(watches) => engine.transact_planned(&needs, &watches, when, |transaction| {
                execute(transaction, parsed, output, version);
            }),
            None => Ok(None),
        };
        if done.map_err(elsewhere)?.is_none() {
            Encoder::new(output, version).null_array();
        }
        groups.iter().for_each(|group| self.here.note(*group, engine.log_seq(*group), waits));
        Ok(())
    }

    fn watch(&self, names: Args<'_>, answer: &mut Encoder<'_>) -> Result<(), Undone> {
        for name in names.iter() {
            self.keeps(Slot::of(name).group()).map_err(elsewhere)?;
        }
        let when = When { now: self.now, access: Access::Untouched, duty: Duty::Primary };
        let watch = self.here.engine.watch(names.iter(), when).map_err(elsewhere)?;
        answer.integer(self.here.tickets.add(watch) as i64);
        Ok(())
    }
}

/// A command on data, with its row.
fn data<'p, 'a>(parsed: &'p Parsed<'a>) -> Option<(&'static Spec, &'p Command<'a>)> {
    match parsed {
        Ok(Request { spec, action: Action::Data(command) }) => Some((spec, command)),
        Ok(_) | Err(_) => None,
    }
}

fn execute(
    transaction: &mut Transaction<'_>,
    parsed: &[Parsed<'_>],
    output: &mut Output,
    version: Version,
) {
    Encoder::new(output, version).array(parsed.len());
    for parsed in parsed {
        let is_long = output.len() >= REPLY_BYTES_MAX;
        let mut answer = Encoder::new(output, version).pausing_at(FORWARD_REPLY_BYTES_MAX);
        let _cause = parsed.as_ref().ok().map(|request| cause(request).begin());
        match (parsed, data(parsed)) {
            (_, Some((spec, _))) if !spec.is_write() && (is_long || answer.room() == 0) => {
                answer.error(LONG_TRANSACTION);
            }
            (_, Some((_, command))) => {
                if transaction.run(command, &mut answer).is_err() {
                    answer.error(HANDED_OVER);
                }
            }
            (Err(refusal), None) => answer.error(&refusal.text),
            (Ok(_), None) => answer.error(super::server::NOT_FORWARDED),
        }
    }
}
