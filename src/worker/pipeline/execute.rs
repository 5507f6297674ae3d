//! Executes plans in order, under the locks they need, and counts them. The second half of the hot
//! path; knows neither encoded requests nor sockets.

use super::batch::Commands;
use super::no_primary::duty;
use super::pause::Pause;
use super::plan::{Plan, is_slow};
use super::prefetch;
use super::route::slots;
use super::slow;
use super::transaction::{EXEC, Piece};
use crate::clock;
use crate::command::parse::Refusal;
use crate::command::reply::ReplyWriter;
use crate::command::session::SessionOp;
use crate::command::spec::Spec;
use crate::command::types::{SeveralOp, SeveralStreams, WaitOp};
use crate::command::{Args, Command, KeyOp, KeysOp, SpaceOp, Time};
use crate::dispatch::view::ClusterView;
use crate::engine::{Access, Engine, Key, Rest, ShardGuard};
use crate::messages::Cause;
use crate::metrics::CommandIndex;
use crate::wal::log::Log;
use crate::worker::Worker;
use crate::worker::session::{Answer, Call, Session};
use cluster::group_set::GroupSet;
use cluster::record::Seq;
use cluster::slot::{Group, Slot};
use std::ops::ControlFlow;

/// Counts of a batch for the metrics.
#[derive(Default)]
pub(crate) struct Tally {
    commands: Vec<(CommandIndex, u32)>,
    runs: Vec<(usize, u32)>,
    calls: u32,
    own_nanos: u64,
}

/// A batch being executed.
pub(crate) struct Batch<'w, 'o> {
    pub(crate) worker: &'w Worker,
    pub(crate) answer: Answer<'o>,
    pub(crate) now: Time,
    pub(crate) tally: &'o mut Tally,
    pub(crate) began: u64,
    /// Records that the replies depend on and that are not on disk yet.
    pub(crate) waits: &'o mut Vec<(Group, Seq)>,
    /// The log, if replies wait for it.
    pub(crate) gate: Option<&'w Log>,
    /// The cluster, if there is one.
    pub(crate) view: Option<&'o ClusterView>,
    /// Whether a command may wait for a primary.
    pub(crate) patient: bool,
    /// After so long it ends with the next command that has a duration of its own.
    pub(crate) nanos_max: u64,
    /// What is known of the last command.
    pub(crate) last: Progress,
}

/// What a batch notes about its last command.
#[derive(Default)]
pub(crate) struct Progress {
    /// The rest of its reply, if it was too long.
    pub(crate) rest: Option<Rest>,
    /// Whether it has waited already.
    pub(crate) is_again: bool,
    /// Whether a transaction has written.
    pub(crate) wrote: bool,
    /// Whether it ends a transaction of a kind that may arrive whole.
    pub(crate) may_be_whole: bool,
    /// Whether EXEC executes it.
    pub(crate) is_in_exec: bool,
    /// Whether it or an earlier one is a script.
    pub(crate) has_scripts: bool,
    /// Whether the batch has taken too long for further commands.
    pub(crate) is_late: bool,
}

impl<'w> Batch<'w, '_> {
    /// Executes plans in order, until the replies are long or execution must pause. Returns their
    /// number, and why it pauses.
    #[inline]
    pub(crate) fn execute(
        &mut self,
        session: &mut Session,
        output_max: usize,
        plans: &[Plan<'_>],
        commands: Commands<'_>,
    ) -> (usize, Option<Pause>) {
        let engine = &*self.worker.shared.engine;
        prefetch::batch(engine, plans);
        let mut held: Option<(usize, ShardGuard<'_>)> = None;
        let mut i = 0;
        while let Some(plan) = plans.get(i) {
            if let Plan::Key { spec, shard, key, op } = plan
                && !op.needs_room_with(0)
                && let Some(locked) = self.lock_for(&mut held, *shard, key, op)
            {
                if self.view.is_some() && !locked.serves(key.group()) {
                    let duty = duty(self.view, session, spec);
                    if !duty.allows(locked, key.group()) {
                        if let Some(pause) = self.no_primary(spec) {
                            return (i, Some(pause));
                        }
                        i += 1;
                        continue;
                    }
                }
                self.note_write(session, spec, key.group());
                locked.execute(key, op, self.now, &mut self.answer);
                if let Some(log) = self.gate {
                    note(log, key.group(), locked.log_seq(key.group()), self.waits);
                }
                let index = CommandIndex(spec.id.index() as u16);
                self.tally.count_key(index);
                self.answer.count_failure(index);
                if let KeyOp::Typed(_) = op {
                    self.last.rest = locked.take_rest();
                    if self.last.rest.is_some() {
                        return (i + 1, None);
                    }
                }
            } else {
                held = None;
                match self.execute_first(session, &plans[i..], commands.from(i)) {
                    ControlFlow::Continue(count) => i += count - 1,
                    ControlFlow::Break((count, pause)) => return (i + count, pause),
                }
            }
            i += 1;
            if self.answer.output().len() >= output_max {
                return (i, None);
            }
        }
        (plans.len(), None)
    }

    /// Executes the first plan off the hot path, and those that belong to it. Returns
    /// their number; if the batch ends with them, also why the connection pauses.
    #[inline(never)]
    pub(crate) fn execute_first(
        &mut self,
        session: &mut Session,
        plans: &[Plan<'_>],
        commands: Commands<'_>,
    ) -> ControlFlow<(usize, Option<Pause>), usize> {
        let plan = &plans[0];
        let begins = Piece::of(plan) == Piece::Begin;
        if begins && let Some(count) = self.exec_whole(session, plans) {
            return ControlFlow::Continue(count);
        }
        if let Plan::Elsewhere { .. } = plan {
            let sent = self.send_run(session, plans, commands);
            if sent > 0 {
                return ControlFlow::Break((sent, Some(Pause::Reply)));
            }
        }
        if plan.is_script() && !std::mem::replace(&mut self.last.has_scripts, true) {
            prefetch::scripts(&self.worker.shared.engine, plans);
        }
        match self.execute_rare(session, plan) {
            Some(pause) => ControlFlow::Break((usize::from(!pause.retries()), Some(pause))),
            None if begins || self.last.rest.is_some() || self.last.is_late => {
                ControlFlow::Break((1, None))
            }
            None => ControlFlow::Continue(1),
        }
    }

    /// Locks the shard of a command and keeps it locked for the next one; `None` if space must be
    /// made first, or if a script takes too long.
    #[inline]
    fn lock_for<'l>(
        &mut self,
        held: &'l mut Option<(usize, ShardGuard<'w>)>,
        shard: usize,
        key: &Key<'_>,
        op: &KeyOp<'_>,
    ) -> Option<&'l mut ShardGuard<'w>> {
        if held.as_ref().is_none_or(|(holding, _)| *holding != shard) {
            // Release the lock before taking the next one: never hold two locks at once.
            *held = None;
            self.tally.runs.push((shard, 0));
            *held = Some((shard, self.worker.shared.lock(shard)?));
        }
        let (_, locked) = held.as_mut()?;
        let is_ready = !op.grows() || !locked.needs_room(key, op, self.now);
        is_ready.then_some(locked)
    }

    /// Records a write for WAIT.
    #[inline]
    fn note_write(&self, session: &mut Session, spec: &Spec, group: Group) {
        if self.view.is_some() && spec.is_write() {
            session.note_write(group);
        }
    }

    /// Executes a plan that is not on a single key, or that was checked first. Returns why the
    /// connection pauses, if it does.
    #[inline(never)]
    pub(crate) fn execute_rare(&mut self, session: &mut Session, plan: &Plan<'_>) -> Option<Pause> {
        let no_touch = session.client.is_no_touch();
        let access = if no_touch { Access::Untouched } else { Access::Counted };
        let _cause = cause(session, plan).begin();
        let engine = &*self.worker.shared.engine;
        if !self.last.is_in_exec && self.worker.is_locked_out(plan) {
            return Some(Pause::Resume);
        }
        match plan {
            Plan::Key { shard, key, op, spec } => {
                let needs_room = op.may_need_room();
                let room = needs_room.then(|| engine.make_room_for(*shard, key, op, self.now));
                let mut locked = engine.lock(*shard);
                if !duty(self.view, session, spec).allows(&locked, key.group()) {
                    drop(locked);
                    return self.no_primary(spec);
                }
                self.note_write(session, spec, key.group());
                locked.execute_as(key, op, self.now, access, &mut self.answer);
                self.last.rest = locked.take_rest();
                if let Some(log) = self.gate {
                    note(log, key.group(), locked.log_seq(key.group()), self.waits);
                }
                drop(locked);
                drop(room);
                self.tally.runs.push((*shard, 1));
                self.count(spec.id.index(), None);
                None
            }
            Plan::Data { spec, command } => {
                let slow_since = is_slow(command).then(clock::monotonic_nanos);
                let command = &if self.last.is_again { again(command) } else { *command };
                let (now, answer) = (self.now, &mut self.answer);
                let done = match (command, self.view) {
                    (Command::Space(op), Some(view)) => {
                        engine.begin_within(op, view.primary_of(), now, answer)
                    }
                    (command, view) => {
                        let duty = duty(view, session, spec);
                        engine.begin(command, duty, now, access, answer)
                    }
                };
                let Ok(rest) = done else { return self.no_primary(spec) };
                self.forget_copies(command);
                self.last.rest = rest;
                if let Some(view) = self.view.filter(|_| spec.is_write()) {
                    note_writes(session, view, command);
                }
                if let Some(log) = self.gate {
                    note_all(engine, log, command, self.waits);
                }
                self.count(spec.id.index(), slow_since);
                None
            }
            Plan::Session { spec, op: SessionOp::Run(op), args } => {
                self.run_script(session, spec, *op, *args)
            }
            Plan::Session { spec, op, args } => self.execute_session(session, spec, *op, *args),
            Plan::Elsewhere { spec, args, elsewhere } => {
                self.go_elsewhere(session, spec, *args, elsewhere)
            }
            Plan::Refused(refusal) => {
                self.answer_refusal(session, refusal);
                None
            }
        }
    }

    fn answer_refusal(&mut self, session: &mut Session, refusal: &Refusal) {
        match refusal.spec {
            Some(spec) if spec.id == EXEC => self.refuse_exec(session, &refusal.text),
            Some(spec) => self.refuse(spec, &refusal.text),
            None => {
                self.answer.error(&refusal.text);
                self.answer.take_failed();
                self.worker.metrics().rejected(None);
            }
        }
    }

    /// After FLUSHALL, no client may keep copies.
    fn forget_copies(&self, command: &Command<'_>) {
        if let Command::Space(SpaceOp::Flush) = command {
            self.worker.shared.tracking.forget_all();
        }
    }

    /// Executes a command for the session, or about its transaction.
    fn execute_session(
        &mut self,
        session: &mut Session,
        spec: &'static Spec,
        op: SessionOp,
        args: Args<'_>,
    ) -> Option<Pause> {
        let since = clock::monotonic_nanos();
        session.client.set_last_command(spec.id);
        let pause = if let SessionOp::Transaction(op) = op {
            self.transaction(session, op, spec, args)
        } else {
            let (worker, may_wait) = (self.worker.index, !self.last.is_in_exec);
            let call = Call { op, spec, args, now: self.now, worker, may_wait };
            self.worker.sessions.run(&call, session, &mut self.answer)
        };
        if !pause.is_some_and(Pause::retries) {
            self.count(spec.id.index(), Some(since));
        }
        pause
    }

    /// Counts a command. It has a duration of its own if it began at `own_since`.
    pub(crate) fn count(&mut self, index: usize, own_since: Option<u64>) {
        let index = CommandIndex(index as u16);
        self.answer.count_failure(index);
        if self.last.is_again {
            // A command that waits is one call, however often it looks.
            return;
        }
        match own_since {
            None => self.tally.count(index),
            Some(since) => {
                let ended = clock::monotonic_nanos();
                let nanos = ended.saturating_sub(since);
                self.last.is_late = ended.saturating_sub(self.began) > self.nanos_max;
                self.tally.own_nanos += nanos;
                self.worker.metrics().calls(index, 1, nanos);
            }
        }
    }

    /// Reports the counts to the metrics and, if the batch was slow, to the slow log.
    #[inline]
    pub(crate) fn finish<'a>(
        self,
        ended: u64,
        session: &Session,
        slow_nanos: u64,
        plans: &[Plan<'_>],
        args: impl Fn(usize) -> Args<'a>,
    ) {
        let Batch { worker, tally, began, now, .. } = self;
        let nanos = ended.saturating_sub(began);
        let shared_nanos = nanos.saturating_sub(tally.own_nanos);
        let mean = shared_nanos / u64::from(tally.calls.max(1));
        let metrics = worker.metrics();
        metrics.batch(&tally.commands, mean);
        let shards = worker.shared.engine.shard_count();
        let mut time = Some(mean);
        // A command that only found out that space is needed does not count.
        for (shard, operations) in tally.runs.iter().filter(|(_, operations)| *operations > 0) {
            metrics.shard_run(*shard, shards, *operations, time.take());
        }
        if let Some(spec) = plans.last().and_then(Plan::spec) {
            session.client.set_last_command(spec.id);
        }
        session.client.commands.add(u64::from(tally.calls));
        let hot = &worker.shared.hot;
        if hot.is_on(began) {
            worker.until_hot.set(hot.count(worker.until_hot.get(), plans, &args));
        }
        if worker.shared.latency.is_long(nanos) {
            slow::note_latency(worker, now, nanos, plans);
        }
        if nanos > slow_nanos {
            slow::note(worker, session, now, nanos, plans, args);
        }
        tally.clear();
    }
}

/// A command that has waited: keys of another type are nothing to it now.
#[cold]
fn again<'a>(command: &Command<'a>) -> Command<'a> {
    match *command {
        Command::Keys(KeysOp::Typed(names, SeveralOp::Wait(op))) => {
            let op = SeveralOp::Wait(WaitOp { is_again: true, ..op });
            Command::Keys(KeysOp::Typed(names, op))
        }
        Command::Keys(KeysOp::Typed(names, SeveralOp::Streams(op))) => {
            let op = SeveralOp::Streams(SeveralStreams { is_again: true, ..op });
            Command::Keys(KeysOp::Typed(names, op))
        }
        command => command,
    }
}

/// What changes keys while a plan is executed.
fn cause(session: &Session, plan: &Plan<'_>) -> Cause {
    match plan {
        Plan::Key { spec, op, .. } => Cause::new(session.client.id, spec, Some(op)),
        Plan::Data { spec, .. } | Plan::Session { spec, .. } => {
            Cause::new(session.client.id, spec, None)
        }
        Plan::Elsewhere { .. } | Plan::Refused(_) => Cause::default(),
    }
}

/// Records the writes of a command on several or all keys.
#[cold]
fn note_writes(session: &mut Session, view: &ClusterView, command: &Command<'_>) {
    match command {
        Command::Keys(op) => session.note_writes(slots(op).map(Slot::group)),
        Command::Key(..) | Command::Space(_) => session.note_writes(view.primary_of().iter()),
    }
}

/// Records that a reply depends on this record.
#[inline]
pub(crate) fn note(log: &Log, group: Group, seq: Seq, waits: &mut Vec<(Group, Seq)>) {
    if !log.is_durable(group, seq) {
        waits.push((group, seq));
    }
}

/// Records that a reply depends on the newest records of all groups that the command used.
pub(crate) fn note_all(
    engine: &Engine,
    log: &Log,
    command: &Command<'_>,
    waits: &mut Vec<(Group, Seq)>,
) {
    let groups: GroupSet = match command {
        Command::Key(name, _) => [Slot::of(name).group()].into_iter().collect(),
        Command::Keys(op) => slots(op).map(Slot::group).collect(),
        // The command may have used any group.
        Command::Space(_) => {
            return engine.each_log_position(|group, seq| note(log, group, seq, waits));
        }
    };
    groups.iter().for_each(|group| note(log, group, engine.log_seq(group), waits));
}

impl Tally {
    /// Counts a command on one key in the current run.
    #[inline]
    fn count_key(&mut self, index: CommandIndex) {
        if let Some((_, operations)) = self.runs.last_mut() {
            *operations += 1;
        }
        self.count(index);
    }

    /// Counts a command that shares the duration of the batch.
    #[inline]
    pub(crate) fn count(&mut self, index: CommandIndex) {
        self.calls += 1;
        match self.commands.iter_mut().find(|(known, _)| *known == index) {
            Some((_, calls)) => *calls += 1,
            None => self.commands.push((index, 1)),
        }
    }

    #[inline]
    fn clear(&mut self) {
        self.commands.clear();
        self.runs.clear();
        self.calls = 0;
        self.own_nanos = 0;
    }
}
