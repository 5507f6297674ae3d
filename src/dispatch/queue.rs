//! The queue of a transaction.

use crate::limits::{TRANSACTION_COMMANDS_MAX, TRANSACTION_QUEUE_BYTES_MAX};
use cluster::database::Database;
use cluster::slot::Slot;
use crabcache_protocol::command::parse::{self, Action, Request};
use crabcache_protocol::command::session::{ClientOp, ConnectionOp, MessageOp, SessionOp};
use crabcache_protocol::command::spec::{self, CommandId, Spec};
use crabcache_protocol::command::{Arg, Args, Time, Value};

const FLUSHALL: CommandId = spec::id_of("flushall");

/// Copies of the commands between MULTI and EXEC, and what they require.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    bytes: Vec<u8>,
    args: Vec<Arg>,
    /// Index after the last argument of each command.
    ends: Vec<usize>,
    /// Whether a command was refused, so that EXEC refuses all.
    pub(crate) is_aborted: bool,
    /// Whether a command writes.
    pub(crate) writes: bool,
    /// Whether a command is a script.
    pub(crate) has_scripts: bool,
    /// Whether a command is for the session.
    pub(crate) has_session: bool,
    /// Whether a command reads a search index.
    pub(crate) has_query: bool,
    /// Whether a command may change which reads are tracked.
    pub(crate) changes_tracking: bool,
    /// In a cluster, the slot of all keys so far.
    pub(crate) slot: Option<Slot>,
    /// Whether there are keys of several slots.
    pub(crate) crosses_slots: bool,
    /// Whether a command is on all keys.
    pub(crate) is_on_all: bool,
    /// Whether a command is FLUSHALL.
    pub(crate) flushes_all: bool,
    /// Whether a command is not a small one on a single key.
    pub(crate) needs_queue: bool,
}

impl Queue {
    /// An empty queue with space for a few short commands.
    pub(crate) fn new() -> Queue {
        Queue { bytes: Vec::with_capacity(512), args: Vec::with_capacity(16), ..Queue::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(crate) fn held_bytes(&self) -> usize {
        let (args, ends) = (self.args.capacity(), self.ends.capacity());
        self.bytes.capacity() + args * size_of::<Arg>() + ends * size_of::<usize>()
    }

    /// The commands in order.
    pub(crate) fn commands(&self) -> impl Iterator<Item = Args<'_>> {
        (0..self.len()).map(|index| self.command(index))
    }

    pub(crate) fn command(&self, index: usize) -> Args<'_> {
        let from = if index == 0 { 0 } else { self.ends[index - 1] };
        Args::new(&self.bytes, &self.args[from..self.ends[index]])
    }

    /// Notes what a command that was added requires.
    pub(crate) fn note(&mut self, spec: &Spec) {
        let is_script = matches!(spec.session_op(), Some(SessionOp::Run(_)));
        let is_on_data = spec.session_op().is_none() || is_script;
        self.writes |= spec.is_write();
        self.flushes_all |= spec.id == FLUSHALL;
        self.has_scripts |= is_script;
        self.has_session |= !is_on_data;
        self.has_query |= matches!(spec.session_op(), Some(SessionOp::Search(_)));
        self.changes_tracking |= spec.session_op().is_some_and(is_about_tracking);
    }

    /// Whether a command for the session is executed by the node that has the keys: a script, and
    /// what changes which scripts are known.
    pub(crate) fn runs_at_keys(&self, op: SessionOp) -> bool {
        self.has_scripts && matches!(op, SessionOp::Run(_) | SessionOp::Script(_))
    }

    /// Whether a command for the session is executed in its place among those on data, if this node
    /// has the keys. Others follow when the shards are unlocked, which they may need.
    pub(crate) fn runs_under_lock(&self, op: SessionOp) -> bool {
        self.runs_at_keys(op) || is_simple(op) || is_about_tracking(op)
    }

    /// EXEC will refuse all commands, so they are not needed.
    pub(crate) fn abort(&mut self) {
        *self = Queue { is_aborted: true, ..Queue::default() };
    }

    /// Copies a command to the end. Returns false if there are too many, or if they would take
    /// more than `bytes_max`.
    pub(crate) fn push(&mut self, args: Args<'_>, bytes_max: usize) -> bool {
        if self.is_aborted {
            return true;
        }
        let new: usize = args.iter().map(|arg| arg.len() + size_of::<Arg>()).sum();
        let bytes_max = bytes_max.min(TRANSACTION_QUEUE_BYTES_MAX);
        if self.held_bytes() + new > bytes_max || self.len() == TRANSACTION_COMMANDS_MAX {
            return false;
        }
        for i in 0..args.len() {
            self.args.push(match args.value(i) {
                Value::Shared(bytes) => Arg::Shared(bytes.clone()),
                Value::Slice(bytes) => {
                    let start = self.bytes.len() as u32;
                    self.bytes.extend_from_slice(bytes);
                    Arg::Span { start, end: self.bytes.len() as u32 }
                }
            });
        }
        self.ends.push(self.args.len());
        true
    }

    /// Notes the slots of a command's keys, and returns whether they are in one slot.
    pub(crate) fn note_slots(&mut self, database: Database, spec: &Spec, args: Args<'_>) -> bool {
        if database.is_pinned() {
            // Even a command without keys runs where the database is.
            let is_on_data = matches!(spec.session_op(), None | Some(SessionOp::Run(_)));
            self.slot = self.slot.or(is_on_data.then(|| database.slot_of(b"")));
            return true;
        }
        let mut slots = spec.key_positions(args).map(|at| Slot::of(args.get(at)));
        let Some(first) = slots.next() else { return true };
        let is_one = slots.all(|slot| slot == first);
        self.crosses_slots |= !is_one || self.slot.is_some_and(|slot| slot != first);
        self.slot = Some(first);
        is_one
    }

    /// Whether a command is executed by the node of the keys, and not by that of the client.
    pub(crate) fn travels(&self, args: Args<'_>) -> bool {
        match parse::parse(args, Time(0), 0) {
            Ok(Request { action: Action::Session(op), .. }) => self.runs_at_keys(op),
            Ok(Request { action: Action::Data(_), .. }) | Err(_) => true,
        }
    }

    /// Queues commands that another node has sent; `None` if they are too long, or if one can run
    /// only on the client's node.
    pub(super) fn of_remote<'c>(
        database: Database,
        commands: impl Iterator<Item = Args<'c>>,
    ) -> Option<Queue> {
        let mut queue = Queue::new();
        for args in commands {
            if !queue.push(args, usize::MAX) {
                return None;
            }
            if let Ok(Request { spec, .. }) = parse::parse(args, Time(0), 0) {
                queue.note_slots(database, spec, args);
                queue.note(spec);
            }
        }
        let is_valid = !queue.has_session || queue.commands().all(|args| queue.travels(args));
        is_valid.then_some(queue)
    }
}

/// Whether a command for the session needs no shard and changes nothing for other commands.
fn is_simple(op: SessionOp) -> bool {
    use ConnectionOp::{Echo, Ping, Select};
    use MessageOp::{Publish, SPublish};
    matches!(
        op,
        SessionOp::Message(Publish | SPublish) | SessionOp::Connection(Ping | Echo | Select)
    )
}

/// Whether a command changes or shows which reads are tracked.
fn is_about_tracking(op: SessionOp) -> bool {
    matches!(
        op,
        SessionOp::Client(
            ClientOp::Tracking | ClientOp::Caching | ClientOp::TrackingInfo | ClientOp::GetRedir
        )
    )
}
