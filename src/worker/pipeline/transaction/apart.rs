//! Transactions with keys of several slots, on connections that forward. Libraries use MULTI to
//! send many commands at once, so their commands are executed like a pipeline, where they belong.
//! Nothing makes them atomic.

use super::Transaction;
use crate::audit::Via;
use crate::dispatch::{Plan, Queue, command_index, encoded};
use crate::limits::{FORWARD_CALL_BYTES_MAX, FORWARD_VALUES_KEYS_MIN};
use crate::messages::Kind;
use crate::worker::pipeline::execute::Batch;
use crate::worker::pipeline::forwarded::{NO_FORWARDER, concerned};
use crate::worker::pipeline::pause::Pause;
use crate::worker::pipeline::request::until_first_reply;
use crate::worker::pipeline::tracked;
use crate::worker::session::{Call, Session};
use crate::worker::{Audited, Later};
use bytes::Bytes;
use cluster::slot::Slot;
use crabcache_common::metrics::CommandIndex;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::{MessageOp, SessionOp};
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::command::{Args, Command, Value};
use crabcache_protocol::resp::{Forwarding, Scope};
use futures_util::{FutureExt, StreamExt, stream};

/// What happens to a command.
enum Step {
    /// Other nodes, or this one, execute it. A flush is audited.
    Forwarded(&'static Spec, Scope, Option<Box<Audited>>),
    /// It publishes a message on channels of this kind.
    Published(Kind),
    /// It was not understood or needs no other node, and this is its reply.
    Answered(Bytes),
}

/// A part of the reply.
enum Part {
    /// It is known.
    Known(Bytes),
    /// The message with this value is published in this channel first.
    Published(Kind, Bytes, Bytes),
    /// Nodes are asked for it once the client has the parts before.
    Asked(Forwarding, Option<Box<Audited>>),
}

/// Commands that are sent part by part.
struct Parts {
    queue: Queue,
    /// One for each command.
    steps: Vec<Step>,
    /// Number of commands in the parts so far.
    taken: usize,
    /// The list to which the commands of each part are added.
    blank: Forwarding,
}

impl Iterator for Parts {
    type Item = Part;

    /// The next commands that travel together: neighbours that are on one group each.
    fn next(&mut self) -> Option<Part> {
        let (mut part, mut flush) = (self.blank.clone(), None);
        while let Some(step) = self.steps.get_mut(self.taken) {
            let is_first = part.commands.is_empty();
            let args = self.queue.command(self.taken);
            let (spec, scope, audited) = match step {
                Step::Forwarded(spec, scope, audited) => (*spec, *scope, audited),
                Step::Answered(_) | Step::Published(_) if !is_first => break,
                Step::Answered(reply) => {
                    self.taken += 1;
                    return Some(Part::Known(reply.clone()));
                }
                Step::Published(kind) => {
                    let [channel, value] = [1, 2].map(|at| Bytes::copy_from_slice(args.get(at)));
                    self.taken += 1;
                    return Some(Part::Published(*kind, channel, value));
                }
            };
            let is_on_one = matches!(scope, Scope::Group(_));
            let is_alone = !is_on_one || args.len() > FORWARD_VALUES_KEYS_MIN;
            if !is_first && (is_alone || part.requests.len() >= FORWARD_CALL_BYTES_MAX) {
                break;
            }
            part.add(spec, scope, args.iter());
            // A flush concerns all groups, so it travels alone.
            flush = audited.take();
            self.taken += 1;
            if is_alone {
                break;
            }
        }
        (!part.commands.is_empty()).then_some(Part::Asked(part, flush))
    }
}

impl Transaction {
    /// Whether the commands are executed like a pipeline. Who watches keys needs all at once.
    pub(super) fn comes_apart(&self, session: &Session) -> bool {
        session.forwards
            && !self.is_watching()
            && self.queue.as_ref().is_some_and(|queue| queue.crosses_slots && !queue.needs_all)
    }
}

impl Batch<'_> {
    /// Executes a queue whose commands concern several slots.
    pub(super) fn exec_apart(
        &mut self,
        session: &mut Session,
        spec: &'static Spec,
        queue: Queue,
    ) -> Option<Pause> {
        let shared = self.worker.shared.clone();
        if shared.others.forwarder.get().is_none() {
            self.refuse(spec, NO_FORWARDER);
            return None;
        }
        let mut read = Vec::new();
        let (steps, commands): (Vec<_>, Vec<_>) =
            queue.commands().map(|args| self.step(session, args, &mut read)).unzip();
        let registered = shared.others.track(session.database, read);
        self.worker.metrics().commands_forwarded.add(commands.len() as u64);
        self.answer.array(commands.len());
        let blank = Forwarding::new(session.version, session.readonly);
        let in_window = self.worker.enter_window_for_exec(queue.held_bytes());
        let parts = Parts { queue, steps, taken: 0, blank };
        let (version, caller) = (session.version, self.dispatch.caller);
        let replies = stream::iter(parts).flat_map(move |part| -> Later {
            let reply = match part {
                Part::Asked(forwarding, flush) => match shared.others.forwarder.get() {
                    Some(forwarder) => {
                        let reply = forwarder.forward(caller, forwarding);
                        return match flush {
                            Some(flush) => flush.end_with(reply),
                            None => reply,
                        };
                    }
                    None => Bytes::new(),
                },
                Part::Published(kind, channel, value) => {
                    let receivers = shared.publish(kind, &channel, Value::Slice(&value), true);
                    encoded(version, |out| out.integer(receivers as i64))
                }
                Part::Known(reply) => reply,
            };
            Box::pin(stream::iter([reply]))
        });
        let replies: Later = match registered {
            Some(registered) => Box::pin(registered.map(|()| replies).flatten_stream()),
            None => Box::pin(replies),
        };
        session.answer_as_a_whole(commands, until_first_reply(in_window, replies));
        Some(Pause::Reply)
    }

    /// What happens to a command, and its number. Adds the keys that a tracking client reads.
    fn step(
        &mut self,
        session: &mut Session,
        args: Args<'_>,
        read: &mut Vec<Bytes>,
    ) -> (Step, CommandIndex) {
        let plan = self.dispatch.check_rules(args, 0);
        let index = plan.spec().map_or(CommandIndex(0), command_index);
        let spec = match &plan {
            Plan::Key { spec, .. }
            | Plan::Data { spec, .. }
            | Plan::Session { spec, .. }
            | Plan::Elsewhere { spec, .. } => *spec,
            Plan::Refused(refusal) => {
                let reply = encoded(session.version, |out| out.error(&refusal.text));
                return (Step::Answered(reply), index);
            }
        };
        self.count(spec);
        self.show_forwarded(session, spec, args);
        let session_op = if let Plan::Session { op, .. } = plan { Some(op) } else { None };
        match session_op {
            Some(SessionOp::Message(MessageOp::Publish)) => {
                return (Step::Published(Kind::Channel), index);
            }
            Some(SessionOp::Message(MessageOp::SPublish)) => {
                return (Step::Published(Kind::Shard), index);
            }
            Some(op) => {
                let (worker, now) = (self.worker, self.dispatch.now);
                let call = Call { op, spec, args, now, worker: worker.index, may_wait: false };
                let reply = self.answer.capture(|out| _ = worker.sessions.run(&call, session, out));
                // Errors are counted when the parts are sent.
                self.answer.take_failed();
                return (Step::Answered(reply), index);
            }
            None => {}
        }
        let is_on_all = matches!(plan, Plan::Data { command: Command::Space(_), .. });
        let scope = if is_on_all { Scope::Everywhere } else { scope(spec, args) };
        read.extend(tracked::note_forwarded(session, spec, args, false));
        if spec.is_write() {
            session.note_writes(concerned(session.database, scope, spec, args));
            session.note_writes(self.dispatch.groups_across_databases(spec, args).iter());
        }
        let flush = self.forwarded_flush(session, spec, Via::Transaction).map(Box::new);
        (Step::Forwarded(spec, scope, flush), index)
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
