//! Transactions on keys of another node, on connections that forward. That node keeps the watches,
//! for which it gives tickets, and executes the queue as a whole, scripts included. Here the
//! command waits for its reply, and is then executed again.

use super::Transaction;
use super::watched::WatchedKeys;
use crate::audit::Via;
use crate::dispatch::{Queue, outcome_of};
use crate::script::Scripting;
use crate::worker::pipeline::execute::Batch;
use crate::worker::pipeline::forwarded::REQUEST_BYTES_MAX;
use crate::worker::pipeline::pause::Pause;
use crate::worker::pipeline::request::{ForwardRequest, Purpose};
use crate::worker::pipeline::script::write_script;
use crate::worker::pipeline::{script_hashes, tracked};
use crate::worker::session::Session;
use bytes::Bytes;
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::slot::Group;
use crabcache_protocol::command::parse::{self, Action, Request};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::{RunOp, ScriptOp, SessionOp};
use crabcache_protocol::command::spec::{self, CommandId, Spec};
use crabcache_protocol::command::{Args, Time};
use crabcache_protocol::resp::{Scope, number, outcomes, value_end, write_command};
use std::sync::Arc;

const TOO_LONG: &str = "ERR transaction is too long to be forwarded";
const LOST: &str = "UNCERTAIN The transaction may or may not have been executed";

impl Transaction {
    /// Writes EXEC for another node, with the commands on data and scripts; `None` if they are too
    /// long.
    fn write_request(&self, scripting: &Scripting, request: &mut Vec<u8>) -> Option<()> {
        let queue = self.queue.as_ref()?;
        let tickets: Vec<String> = self.keys.tickets.iter().map(i64::to_string).collect();
        let name = if queue.has_scripts { "EXECSCRIPTS" } else { "EXEC" };
        let words = words(name, tickets.iter().map(String::as_bytes));
        script_hashes::write_header(scripting, queue.commands(), request);
        write_command(words.into_iter(), request);
        for args in queue.commands() {
            match parse::parse(args, Time(0), 0) {
                Ok(Request { action: Action::Session(op), .. }) if !queue.runs_at_keys(op) => {}
                Ok(Request { action: Action::Session(SessionOp::Run(op)), .. }) => {
                    write_script(scripting, op, args, request);
                }
                Ok(Request {
                    action: Action::Session(SessionOp::Script(ScriptOp::Load)), ..
                }) => {
                    // The client may name it later, on whatever node.
                    let _ = scripting.source(RunOp::Eval, args.get(2));
                    write_command(args.iter(), request);
                }
                Ok(_) | Err(_) => write_command(args.iter(), request),
            }
            if request.len() > REQUEST_BYTES_MAX {
                return None;
            }
        }
        Some(())
    }
}

impl Batch<'_> {
    /// Watches keys of another node.
    pub(super) fn watch_elsewhere(
        &mut self,
        session: &mut Session,
        names: &[&[u8]],
        group: Group,
    ) -> Option<Pause> {
        let (words, mut request) = (words("WATCH", names.iter().copied()), self.new_request());
        write_command(words.into_iter(), &mut request.commands.requests);
        self.ask(session, (group, Vec::new()), request, false)
    }

    /// Replies to a WATCH of these new keys that another node has answered.
    pub(super) fn keep_ticket(
        &mut self,
        keys: &mut WatchedKeys,
        new: (Database, &[&[u8]]),
        reply: Option<&Bytes>,
    ) {
        let reply = reply.map_or(&[][..], |reply| reply);
        match number(reply, 0, b':') {
            Some((ticket, _)) => {
                keys.add_ticket(&self.worker.shared, ticket, new);
                self.answer.simple("OK");
            }
            None => self.reply(reply),
        }
    }

    /// Has another node execute the queue.
    pub(super) fn exec_elsewhere(
        &mut self,
        session: &mut Session,
        spec: &'static Spec,
        group: Group,
    ) -> Option<Pause> {
        let transaction = session.transaction.as_ref()?;
        let queue = transaction.queue.as_ref()?;
        let (writes, has_scripts) = (queue.writes, queue.has_scripts);
        let bytes = queue.commands().flat_map(Args::iter).map(<[u8]>::len).sum();
        if !self.make_room_for_request(bytes, false, has_scripts) {
            self.refuse_exec(session, self.dispatch.engine.no_working_memory());
            return None;
        }
        let (scripting, mut request) = (&self.worker.shared.scripting, self.new_request());
        if transaction.write_request(scripting, &mut request.commands.requests).is_none() {
            session.end_transaction();
            self.refuse(spec, TOO_LONG);
            return None;
        }
        // A CLIENT CACHING among the commands is executed after them.
        let anyway = queue.changes_tracking;
        if has_scripts {
            tracked::request_reports(&mut self.dispatch, session, anyway);
        }
        let (mut read, mut others) = (Vec::new(), GroupSet::default());
        for args in queue.commands() {
            if let Ok(Request { spec, .. }) = parse::parse(args, self.dispatch.now, 0) {
                self.show_forwarded(session, spec, args);
                others = others.union(&self.dispatch.groups_across_databases(spec, args));
                read.extend(tracked::note_forwarded(session, spec, args, anyway));
            }
        }
        session.note_writes(others.iter());
        if has_scripts && writes {
            self.note_writes_of_script(session, group);
        } else if writes {
            session.note_write(group);
        } else {
            self.dispatch.count_read_at_primary(group);
        }
        self.ask(session, (group, read), request, writes)
    }

    /// Sends a request about a transaction to the node that leads a group, after the keys that a
    /// tracking client reads are registered there.
    fn ask(
        &mut self,
        session: &mut Session,
        (group, read): (Group, Vec<Bytes>),
        mut request: Box<ForwardRequest>,
        writes: bool,
    ) -> Option<Pause> {
        const GET: CommandId = spec::id_of("get");
        const SET: CommandId = spec::id_of("set");
        request.route_as_one(spec::by_id(if writes { SET } else { GET }), Scope::Group(group));
        let reply = session.transaction.get_or_insert_default().asked.insert(Arc::default());
        request.purpose = Purpose::Transaction(reply.clone());
        request.read = read;
        self.worker.metrics().commands_forwarded.add(1);
        self.send(session, request);
        Some(Pause::Answer)
    }

    /// Writes the reply of EXEC that has arrived, with those of the commands for the session.
    pub(super) fn finish_elsewhere(&mut self, session: &mut Session) -> Option<Pause> {
        let Transaction { queue, asked, .. } = *session.transaction.take()?;
        session.forget_caching();
        let (queue, reply) = (queue?, asked?.get().cloned().unwrap_or_default());
        let elements = number(&reply, 0, b'*').filter(|(count, _)| *count >= 0);
        if let Some((_, from)) = elements {
            let database = self.worker.metrics().outcomes(session.database);
            outcomes(&reply[from..]).flatten().for_each(|error| database.error(error));
        }
        if queue.writes {
            self.audit_flushes(session, &queue, &reply);
        }
        let Some((_, from)) = elements.filter(|_| queue.has_session) else {
            self.reply(&reply);
            return None;
        };
        let mut at = from;
        let mut end = |args| {
            if queue.travels(args) {
                at = value_end(&reply, at).unwrap_or(at);
            }
            at - from
        };
        let ends: Vec<usize> = queue.commands().map(&mut end).collect();
        let options = |session: &Session| session.tracked.as_ref().map(|it| it.options().clone());
        let before = options(session);
        let done = (&reply[from..], &ends[..]);
        let pause = self.execute_for_session(session, &queue, done, Queue::runs_at_keys);
        session.forget_caching();
        if let Some(tracked) = session.tracked.as_ref().filter(|_| options(session) != before) {
            // Tracking has begun or changed only after the other node executed the reads.
            tracked.forget_all();
        }
        pause
    }

    /// Records the flushes of a queue to which another node has sent this reply.
    fn audit_flushes(&self, session: &Session, queue: &Queue, reply: &[u8]) {
        let mut at = match number(reply, 0, b'*') {
            Some((0.., from)) => Some(from),
            // An error may leave it open whether the transaction has run.
            _ if reply.is_empty() || reply.starts_with(b"-") => None,
            _ => return,
        };
        for args in queue.commands().filter(|args| queue.travels(*args)) {
            let flush = |spec| self.forwarded_flush(session, spec, Via::Transaction);
            if let Some(flush) = spec::lookup(args.get(0)).and_then(flush) {
                flush.end(if reply.is_empty() {
                    LOST
                } else {
                    outcome_of(&reply[at.unwrap_or(0)..])
                });
            }
            at = at.map(|at| value_end(reply, at).unwrap_or(at));
        }
    }

    /// Writes an encoded reply of another node.
    fn reply(&mut self, reply: &[u8]) {
        match reply.strip_prefix(b"-") {
            Some(text) => self.answer.error(String::from_utf8_lossy(text).trim_end()),
            None if reply.is_empty() => self.answer.error(LOST),
            None => self.answer.raw(reply),
        }
    }
}

/// The words of a command.
fn words<'a>(name: &'a str, more: impl Iterator<Item = &'a [u8]>) -> Vec<&'a [u8]> {
    std::iter::once(name.as_bytes()).chain(more).collect()
}
