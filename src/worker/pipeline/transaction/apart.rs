//! The only transactions that may span slots: those with which a cache library reads or stores many
//! strings in one round trip, as Django's `set_many` does. They are executed like a pipeline, and
//! like MGET and MSET they are not atomic.

use super::Transaction;
use crate::dispatch::{Queue, command_index};
use crate::limits::{FORWARD_CALL_BYTES_MAX, FORWARD_VALUES_KEYS_MIN};
use crate::worker::Later;
use crate::worker::pipeline::execute::Batch;
use crate::worker::pipeline::forwarded::concerned;
use crate::worker::pipeline::pause::Pause;
use crate::worker::pipeline::request::until_first_reply;
use crate::worker::pipeline::tracked;
use crate::worker::session::Session;
use bytes::Bytes;
use cluster::slot::Slot;
use crabcache_protocol::command::parse::{self, Action};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::spec::{self, Spec};
use crabcache_protocol::command::{
    Args, Command, ExpireCondition, KeyOp, KeysOp, SetCondition, SetOp, Time,
};
use crabcache_protocol::resp::{Forwarding, Scope};
use futures_util::{FutureExt, StreamExt, stream};

/// What a command does, if it is one that such a transaction may contain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CacheAccess {
    Read,
    /// A write whose effect does not depend on what is stored.
    Write,
}

impl CacheAccess {
    fn of(args: Args<'_>) -> Option<CacheAccess> {
        let Action::Data(command) = parse::parse(args, Time(0), 0).ok()?.action else {
            return None;
        };
        match command {
            Command::Keys(KeysOp::MGet(_) | KeysOp::Exists(_))
            | Command::Key(
                _,
                KeyOp::Get
                | KeyOp::GetRange { .. }
                | KeyOp::StrLen
                | KeyOp::Exists
                | KeyOp::Ttl { .. },
            ) => Some(CacheAccess::Read),
            Command::Keys(KeysOp::MSet(_) | KeysOp::Delete(_))
            | Command::Key(
                _,
                KeyOp::Set(SetOp { condition: SetCondition::Always, get: false, .. })
                | KeyOp::Expire {
                    condition: ExpireCondition { nx: false, xx: false, gt: false, lt: false },
                    ..
                }
                | KeyOp::Persist
                | KeyOp::Delete,
            ) => Some(CacheAccess::Write),
            Command::Key(..) | Command::Keys(_) | Command::Space(_) => None,
        }
    }
}

/// Commands that are sent part by part. Each part is sent once the client has the replies before.
struct Parts {
    queue: Queue,
    /// The row and the destination of each command.
    routes: Vec<(&'static Spec, Scope)>,
    /// Number of commands in the parts so far.
    taken: usize,
    /// The list to which the commands of each part are added.
    blank: Forwarding,
}

impl Iterator for Parts {
    type Item = Forwarding;

    /// The next commands that travel together: neighbours that are on one group each.
    fn next(&mut self) -> Option<Forwarding> {
        let mut part = self.blank.clone();
        while let Some(&(spec, scope)) = self.routes.get(self.taken) {
            let args = self.queue.command(self.taken);
            let is_alone =
                !matches!(scope, Scope::Group(_)) || args.len() > FORWARD_VALUES_KEYS_MIN;
            let is_first = part.commands.is_empty();
            if !is_first && (is_alone || part.requests.len() >= FORWARD_CALL_BYTES_MAX) {
                break;
            }
            part.add(spec, scope, args.iter());
            self.taken += 1;
            if is_alone {
                break;
            }
        }
        (!part.commands.is_empty()).then_some(part)
    }
}

impl Transaction {
    /// Whether it spans slots and only reads, or only writes, as a cache library does.
    pub(super) fn comes_apart(&self, session: &Session) -> bool {
        let is_batch = |queue: &Queue| {
            let access = if queue.writes { CacheAccess::Write } else { CacheAccess::Read };
            queue.commands().all(|args| CacheAccess::of(args) == Some(access))
        };
        session.forwards
            && !self.is_watching()
            && self.queue.as_ref().is_some_and(|queue| queue.crosses_slots && is_batch(queue))
    }
}

impl Batch<'_> {
    /// Executes a queue that [comes apart](Transaction::comes_apart).
    pub(super) fn exec_apart(&mut self, session: &mut Session, queue: Queue) -> Option<Pause> {
        let shared = self.worker.shared.clone();
        let mut read = Vec::new();
        let routes: Vec<_> =
            queue.commands().filter_map(|args| self.route(session, args, &mut read)).collect();
        let commands: Vec<_> = routes.iter().map(|(spec, _)| command_index(spec)).collect();
        let registered = shared.track(session.database, read);
        self.worker.metrics().commands_forwarded.add(commands.len() as u64);
        self.answer.array(commands.len());
        let blank = Forwarding::new(session.version, session.readonly);
        let in_window = self.worker.enter_window_for_exec(queue.held_bytes());
        let (parts, caller) = (Parts { queue, routes, taken: 0, blank }, self.dispatch.caller);
        let replies = stream::iter(parts).flat_map(move |part| shared.forward(caller, part));
        let replies: Later = match registered {
            Some(registered) => Box::pin(registered.map(|()| replies).flatten_stream()),
            None => Box::pin(replies),
        };
        session.answer_as_a_whole(commands, until_first_reply(in_window, replies));
        Some(Pause::Reply)
    }

    /// Counts a command and finds its destination. Adds the keys that a tracking client reads.
    fn route(
        &mut self,
        session: &mut Session,
        args: Args<'_>,
        read: &mut Vec<Bytes>,
    ) -> Option<(&'static Spec, Scope)> {
        let spec = spec::lookup(args.get(0))?;
        let scope = scope(spec, args);
        self.count(spec);
        self.show_forwarded(session, spec, args);
        read.extend(tracked::note_forwarded(session, spec, args, false));
        if spec.is_write() {
            session.note_writes(concerned(session.database, scope, spec, args));
        }
        Some((spec, scope))
    }
}

/// Which nodes a command on some keys needs.
fn scope(spec: &Spec, args: Args<'_>) -> Scope {
    let mut slots = spec.key_positions(args).map(|at| Slot::of(args.get(at)));
    match slots.next() {
        Some(first) if slots.all(|slot| slot == first) => Scope::Group(first.group()),
        _ => Scope::Keys,
    }
}
