//! Commands that are not executed here or not now: they are refused, wait, or are sent to other
//! nodes, several consecutive ones together. Knows neither other nodes nor the topology.

use super::batch::Commands;
use super::execute::Batch;
use super::forwarded_wait::BlockedCommand;
use super::pause::Pause;
use super::request::{ForwardRequest, Purpose};
use super::{slow, tracked};
use crate::audit::Via;
use crate::dispatch::{Elsewhere, Plan, command_index, is_flush};
use crate::limits::{
    FORWARD_FRAME_BYTES_MAX, FORWARD_UNRESERVED_BYTES_MAX, FORWARD_VALUES_KEYS_MIN,
};
use crate::messages::Tracked;
use crate::worker::Audited;
use crate::worker::session::Session;
use bytes::Bytes;
use cluster::database::Database;
use cluster::slot::Group;
use crabcache_control::limits::PEER_DATA_MESSAGE_BYTES_MAX;
use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec::{Family, Flag, Spec};
use crabcache_protocol::command::{Arg, Args};
use crabcache_protocol::resp::{Forwarding, Scope, split_command};

/// Longest request to another node: a message contains more than its commands.
pub(crate) const REQUEST_BYTES_MAX: usize = PEER_DATA_MESSAGE_BYTES_MAX - 1024 * 1024;

impl Batch<'_> {
    /// Returns an error for a command that is not executed here, makes it wait, or forwards it.
    #[cold]
    pub(crate) fn go_elsewhere(
        &mut self,
        session: &mut Session,
        spec: &'static Spec,
        args: Args<'_>,
        elsewhere: &Elsewhere,
    ) -> Option<Pause> {
        if session.readonly && !spec.is_write() {
            self.count_read_elsewhere(spec, args, elsewhere);
        }
        match elsewhere {
            Elsewhere::Refused(text) => self.refuse(spec, text),
            Elsewhere::Paused => return Some(Pause::Resume),
            Elsewhere::NoPrimary(_) if self.patient => return Some(Pause::Primary),
            Elsewhere::NoPrimary(text) => self.refuse(spec, text),
            Elsewhere::Forward(_) if !self.make_room_to_forward(spec, args) => {
                self.refuse(spec, self.dispatch.engine.no_working_memory());
            }
            Elsewhere::Forward(scope) => {
                if let Some(SessionOp::Run(op)) = spec.session_op() {
                    return self.run_elsewhere(session, spec, (op, args), *scope);
                }
                if spec.flags.contains(Flag::Blocking)
                    && self.wait_elsewhere(session, spec, args, *scope)
                {
                    return Some(Pause::Reply);
                }
                let mut request = self.new_request();
                request.commands.add(spec, *scope, args.iter());
                request.flush = self.forwarded_flush(session, spec, Via::Resp).map(Box::new);
                self.forward(session, request);
                if spec.is_write() {
                    session.note_writes(concerned(session.database, *scope, spec, args));
                    session.note_writes(self.dispatch.groups_across_databases(spec, args).iter());
                }
                return Some(Pause::Reply);
            }
        }
        None
    }

    #[inline]
    fn make_room_to_forward(&self, spec: &Spec, args: Args<'_>) -> bool {
        let bytes = args.iter().map(<[u8]>::len).sum();
        let is_script = matches!(spec.session_op(), Some(SessionOp::Run(_)));
        self.make_room_for_request(bytes, spec.flags.contains(Flag::DenyOom), is_script)
    }

    /// Makes space for the copy of long commands in a request, and returns whether there is some.
    /// Its message later takes the place of the arguments. Commands that add no data, such as DEL,
    /// are forwarded in any case unless they are huge.
    #[inline]
    pub(super) fn make_room_for_request(
        &self,
        bytes: usize,
        adds_data: bool,
        has_scripts: bool,
    ) -> bool {
        // A second copy is kept in case the primary lacks a script.
        let copies = 1 + usize::from(has_scripts);
        bytes <= FORWARD_FRAME_BYTES_MAX
            || self.dispatch.engine.reserve_transfer(copies * bytes, self.dispatch.now).is_ok()
            || !adds_data && bytes <= FORWARD_UNRESERVED_BYTES_MAX
    }

    /// Counts a read that is forwarded or redirected, by its first key.
    fn count_read_elsewhere(&self, spec: &Spec, args: Args<'_>, elsewhere: &Elsewhere) {
        let goes_to_primary = match elsewhere {
            Elsewhere::Forward(_) => true,
            Elsewhere::Refused(text) => text.starts_with("MOVED "),
            Elsewhere::NoPrimary(_) | Elsewhere::Paused => false,
        };
        if let Some(at) = spec.key_positions(args).next().filter(|_| goes_to_primary) {
            let group = self.dispatch.caller.database.group_of(args.get(at));
            self.dispatch.count_read_at_primary(group);
        }
    }

    /// Begins to audit a forwarded command, if it is a flush.
    pub(crate) fn forwarded_flush(
        &self,
        session: &Session,
        spec: &Spec,
        via: Via,
    ) -> Option<Audited> {
        Audited::flush((&self.worker.shared, &self.dispatch), session, spec, via)
    }

    /// Forwards a command that may wait for a key, and returns whether it does.
    fn wait_elsewhere(
        &mut self,
        session: &mut Session,
        spec: &'static Spec,
        args: Args<'_>,
        scope: Scope,
    ) -> bool {
        let sender = (self.dispatch.caller, session.client.closes_in_outage());
        let Some(waiting) = BlockedCommand::new(&self.worker.shared, sender, (spec, args), scope)
        else {
            return false;
        };
        self.last.waits_elsewhere = true;
        self.count(spec);
        if spec.is_write() {
            session.note_writes(concerned(session.database, scope, spec, args));
        }
        let slow = slow::entry_if_slow((self.worker, session), self.dispatch.began, (spec, args));
        if matches!(scope, Scope::Group(_))
            && slow.is_none()
            && waiting.begins_with_command()
            && (session.tracked.is_none() || spec.is_write())
        {
            let mut request = self.new_request();
            request.commands.add(spec, scope, args.iter());
            request.commands.hang_up = Some(waiting.hang_up());
            request.purpose = Purpose::Blocking(Box::new(waiting));
            self.send(session, request);
            return true;
        }
        // The loop of the wait has to prepare the first attempt, or to act on its reply.
        let hang_up = waiting.hang_up();
        let answer = tracked::unkept(session, spec, args, waiting.replies(None));
        let answer = slow::note_when_served(&self.worker.shared, slow, answer);
        session.answer_taker(vec![command_index(spec)], answer, hang_up);
        true
    }

    /// Forwards the first of `plans` if necessary, with all following ones that can be sent
    /// together. These may include commands for this node, whose replies come in between. Returns
    /// their number; 0 if nothing was done.
    #[cold]
    pub(crate) fn send_run(
        &mut self,
        session: &mut Session,
        plans: &[Plan<'_>],
        commands: Commands<'_>,
    ) -> usize {
        if forwarded(&plans[0]).is_none() {
            return 0;
        }
        let mut request = self.new_request();
        let forwarding = &mut request.commands;
        let mut written = Written::Nothing;
        for (i, plan) in plans.iter().enumerate() {
            // The values of many keys are fetched in steps, apart from everything else.
            if commands.args(i).len() > FORWARD_VALUES_KEYS_MIN
                || plan.spec().is_none_or(|spec| !self.make_room_to_forward(spec, commands.args(i)))
            {
                break;
            }
            let (spec, group) = match plan {
                // A read that a replica serves ends the run, since it would go to the primary.
                Plan::Key { spec, key, .. } if !self.dispatch.has_readable_replica(key.group()) => {
                    (*spec, key.group())
                }
                Plan::Elsewhere { spec, .. } => match forwarded(plan) {
                    Some(Scope::Group(group)) => (*spec, group),
                    Some(Scope::Keys | Scope::Everywhere) | None => break,
                },
                Plan::Key { .. } | Plan::Data { .. } | Plan::Session { .. } | Plan::Refused(_) => {
                    break;
                }
            };
            if spec.flags.contains(Flag::Blocking) || spec.session_op().is_some() || is_flush(spec)
            {
                break;
            }
            if spec.is_write() {
                written = written.and(group);
                // Groups execute their commands independently. A client that this command wakes
                // must find the earlier writes, such as the payload of a job.
                if written == Written::Several && may_wake(spec) {
                    break;
                }
                session.note_write(group);
                let others = self.dispatch.groups_across_databases(spec, commands.args(i));
                session.note_writes(others.iter());
            } else {
                self.dispatch.count_read_at_primary(group);
            }
            forwarding.add(spec, Scope::Group(group), commands.args(i).iter());
        }
        let count = forwarding.commands.len();
        match count {
            0 => self.worker.recycle(request),
            _ => self.forward(session, request),
        }
        count
    }

    /// An empty request of the batch's client.
    pub(super) fn new_request(&self) -> Box<ForwardRequest> {
        self.worker.new_request(self.dispatch.caller)
    }

    /// Counts and forwards commands whose replies go to the client.
    pub(super) fn forward(&mut self, session: &Session, mut request: Box<ForwardRequest>) {
        let commands = &request.commands;
        commands.commands.iter().for_each(|command| self.count(command.spec));
        // The primary reports the keys that a script reads.
        if let Some(tracked) = session.tracked.as_deref().filter(|_| !commands.is_transaction) {
            request.read = registered(tracked, session.database, commands);
        }
        self.worker.metrics().commands_forwarded.add(request.commands.commands.len() as u64);
        self.send(session, request);
    }

    /// Makes a request the result of the batch, which must end. The connection then starts it.
    pub(super) fn send(&mut self, session: &Session, mut request: Box<ForwardRequest>) {
        let ForwardRequest { caller, commands, span, .. } = &mut *request;
        *caller = self.dispatch.caller;
        *span = self.worker.shared.trace_forward(&session.client, caller, commands);
        self.last.request = Some(request);
    }
}

/// The groups to which the commands of one request write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Written {
    Nothing,
    One(Group),
    Several,
}

impl Written {
    fn and(self, group: Group) -> Written {
        let is_only = self == Written::Nothing || self == Written::One(group);
        if is_only { Written::One(group) } else { Written::Several }
    }
}

/// Whether a write can give a blocked client something: it adds to a list, sorted set or stream, or
/// gives one a new name.
fn may_wake(spec: &Spec) -> bool {
    match spec.family {
        Family::Lists | Family::SortedSets | Family::Streams => spec.flags.contains(Flag::DenyOom),
        Family::Key => spec.key_specs.len() > 1,
        _ => false,
    }
}

/// The keys that these commands read and that are registered here for their client.
fn registered(tracked: &Tracked, database: Database, forwarding: &Forwarding) -> Vec<Bytes> {
    let (mut keys, mut at) = (Vec::new(), 0);
    for command in &forwarding.commands {
        let request = &forwarding.requests[std::mem::replace(&mut at, command.end)..command.end];
        if command.spec.flags.contains(Flag::ReadOnly) {
            let words = split_command(request).unwrap_or_default();
            let list: Vec<_> =
                words.iter().map(|word| Arg::Shared(Bytes::copy_from_slice(word))).collect();
            let positions = command.spec.key_positions(Args::new(&[], &list));
            let known = positions.filter_map(|at| words.get(at)).copied();
            keys.extend(known.filter(|key| tracked.has(database, key)).map(Bytes::copy_from_slice));
        }
    }
    keys
}

/// The groups that a forwarded command concerns.
pub(crate) fn concerned<'a>(
    database: Database,
    scope: Scope,
    spec: &Spec,
    args: Args<'a>,
) -> Box<dyn Iterator<Item = Group> + 'a> {
    match scope {
        Scope::Group(group) => Box::new(std::iter::once(group)),
        Scope::Everywhere => Box::new(database.groups()),
        Scope::Keys => {
            let keys = spec.key_positions(args).map(move |at| args.get(at));
            Box::new(keys.map(|key| database.group_of(key)).collect::<Vec<_>>().into_iter())
        }
    }
}

/// Where a plan is forwarded to.
fn forwarded(plan: &Plan<'_>) -> Option<Scope> {
    match plan {
        Plan::Elsewhere { elsewhere: Elsewhere::Forward(scope), .. } => Some(*scope),
        Plan::Elsewhere { .. }
        | Plan::Key { .. }
        | Plan::Data { .. }
        | Plan::Session { .. }
        | Plan::Refused(_) => None,
    }
}
