//! Commands that are not executed here or not now: they are refused, wait, or are sent to other
//! nodes, several consecutive ones together. Knows neither other nodes nor the topology.

use super::batch::Commands;
use super::execute::Batch;
use super::forwarded_wait;
use super::pause::Pause;
use super::{script_hashes, slow, tracked};
use crate::audit::Via;
use crate::command::session::SessionOp;
use crate::command::spec::{Flag, Spec};
use crate::command::{Arg, Args};
use crate::dispatch::{Elsewhere, Plan, command_index, is_flush};
use crate::limits::{FORWARD_VALUES_KEYS_MIN, PEER_DATA_MESSAGE_BYTES_MAX};
use crate::messages::Tracked;
use crate::resp::{Forwarding, HangUp, Routed, Scope, split_command};
use crate::worker::Audited;
use crate::worker::session::Session;
use bytes::Bytes;
use cluster::database::Database;
use cluster::slot::Group;
use futures_util::FutureExt;

/// Longest request to another node: a message contains more than its commands.
pub(crate) const REQUEST_BYTES_MAX: usize = PEER_DATA_MESSAGE_BYTES_MAX - 1024 * 1024;

/// The error while the node cannot forward commands.
pub(crate) const NO_FORWARDER: &str = "CLUSTERDOWN This node cannot reach the other nodes yet";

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
            Elsewhere::Forward(scope) => {
                if let Some(SessionOp::Run(op)) = spec.session_op() {
                    return self.run_elsewhere(session, spec, (op, args), *scope);
                }
                if spec.flags.contains(Flag::Blocking)
                    && self.wait_elsewhere(session, spec, args, *scope)
                {
                    return Some(Pause::Reply);
                }
                let mut forwarding = Forwarding::new(session.version, session.readonly);
                forwarding.add(spec, *scope, args.iter());
                if self.forward(session, forwarding) {
                    if let Some(flush) = self.forwarded_flush(session, spec, Via::Resp) {
                        flush.end_later(session);
                    }
                    if spec.is_write() {
                        session.note_writes(concerned(session.database, *scope, spec, args));
                        session
                            .note_writes(self.dispatch.groups_across_databases(spec, args).iter());
                    }
                    return Some(Pause::Reply);
                }
                self.refuse(spec, NO_FORWARDER);
            }
        }
        None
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
        let hang_up = HangUp::default();
        let mut blank = Forwarding::new(session.version, session.readonly);
        blank.hang_up = Some(hang_up.clone());
        let (shared, caller) = (&self.worker.shared, self.dispatch.caller);
        let answer = forwarded_wait::answer(shared, caller, (spec, args), scope, blank);
        let Some(answer) = answer else { return false };
        let answer = tracked::unkept(session, spec, args, answer);
        let answer = slow::note_when_served(
            (self.worker, session),
            self.dispatch.began,
            (spec, args),
            answer,
        );
        self.last.waits_elsewhere = true;
        self.count(spec);
        if spec.is_write() {
            session.note_writes(concerned(session.database, scope, spec, args));
        }
        session.answer_taker(command_index(spec), answer, hang_up);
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
        let mut request = self.worker.new_request(self.dispatch.caller);
        let forwarding = &mut request.commands;
        for (i, plan) in plans.iter().enumerate() {
            // The values of many keys are fetched in steps, apart from everything else.
            if commands.args(i).len() > FORWARD_VALUES_KEYS_MIN {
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
                session.note_write(group);
                let others = self.dispatch.groups_across_databases(spec, commands.args(i));
                session.note_writes(others.iter());
            } else {
                self.dispatch.count_read_at_primary(group);
            }
            forwarding.add(spec, Scope::Group(group), commands.args(i).iter());
        }
        let count = forwarding.commands.len();
        let shared = &self.worker.shared;
        let is_plain = session.tracked.is_none() && !shared.tracer.is_on();
        if count == 0 {
            self.worker.recycle(request);
        } else if is_plain && shared.others.direct.get().is_some() {
            self.count_forwarded(forwarding);
            self.worker.staged.set(Some(request));
        } else if !self.forward(session, self.worker.unpack(request)) {
            return 0;
        }
        count
    }

    fn count_forwarded(&mut self, forwarding: &Forwarding) {
        forwarding.commands.iter().for_each(|command| self.count(command.spec));
        self.worker.metrics().commands_forwarded.add(forwarding.commands.len() as u64);
    }

    /// Forwards the commands, and returns whether the node can.
    pub(crate) fn forward(&mut self, session: &mut Session, forwarding: Forwarding) -> bool {
        let read = session
            .tracked
            .as_deref()
            .map(|tracked| registered(tracked, session.database, &forwarding));
        self.forward_reading(session, forwarding, read.unwrap_or_default())
    }

    /// Like [`Batch::forward`], once these tracked keys are registered at their nodes.
    pub(crate) fn forward_reading(
        &mut self,
        session: &mut Session,
        forwarding: Forwarding,
        read: Vec<Bytes>,
    ) -> bool {
        if self.worker.shared.others.forwarder.get().is_none() {
            return false;
        }
        self.count_forwarded(&forwarding);
        let index = |command: &Routed| command_index(command.spec);
        let commands = forwarding.commands.iter().map(index).collect();
        let tracked = self.worker.shared.others.track(session.database, read);
        let answer = script_hashes::forward(
            &self.worker.shared,
            &session.client,
            self.dispatch.caller,
            forwarding,
        );
        session.answer_in_parts(
            commands,
            match tracked {
                Some(tracked) => Box::pin(tracked.map(|()| answer).flatten_stream()),
                None => answer,
            },
        );
        true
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
