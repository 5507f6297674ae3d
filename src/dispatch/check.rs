//! Decides whether a command may run. Every command passes through [`Dispatch::check_rules`],
//! whether it comes from a pipeline, a transaction, a script or another node.

use super::admission::{Admission, ExecutedAt, NodeState, REPLICA_ADDRESS, STANDBY, admission};
use super::{Dispatch, EXEC, Elsewhere, NodeContext, NodeFlags};
use crate::limits::PATTERN_BYTES_MAX;
use crate::script::ScriptRun;
use crabcache_common::acl::Denial;
use crabcache_common::clock;
use crabcache_common::config::Validation;
use crabcache_engine::engine::{Growth, Key};
use crabcache_protocol::command::parse::{self, Action, Request};
use crabcache_protocol::command::reply::errors;
use crabcache_protocol::command::session::{SessionOp, TransactionOp};
use crabcache_protocol::command::spec::{self, CommandId, Flag, Spec};
use crabcache_protocol::command::{Args, Command, KeyOp, ScanOp, SpaceOp};
use std::borrow::Cow;

pub(super) const NOT_IN_SCRIPT: &str = "ERR This Redis command is not allowed from script";
const READ_ONLY_SCRIPT: &str = "ERR Write commands are not allowed from read-only scripts.";

/// Proof that a command has passed the checks. Only this file can create one.
#[derive(Clone, Debug)]
pub(crate) struct Checked(());

/// What happens to a command.
#[derive(Clone, Debug)]
pub(crate) enum Plan<'a> {
    /// It runs on one key: the hot path.
    Key { spec: &'static Spec, shard: usize, key: Key<'a>, op: KeyOp<'a>, _checked: Checked },
    /// It runs on several or all keys.
    Data { spec: &'static Spec, command: Command<'a>, _checked: Checked },
    /// It is a script, or about the connection or the node.
    Session { spec: &'static Spec, op: SessionOp, args: Args<'a>, _checked: Checked },
    /// It does not run here, or not now.
    Elsewhere { spec: &'static Spec, args: Args<'a>, elsewhere: Elsewhere },
    /// It gets an error reply.
    Refused(Refusal<'a>),
}

/// Why a command gets an error reply.
#[derive(Clone, Debug)]
pub(crate) struct Refusal<'a> {
    /// The row of the command, if it exists.
    pub(crate) spec: Option<&'static Spec>,
    pub(crate) text: Cow<'static, str>,
    /// What the user lacks, if that is the reason. It is reported only when the reply is written,
    /// since a command may be checked more than once.
    pub(crate) denial: Option<Denial<'a>>,
}

impl Plan<'_> {
    /// The row of the command in the table, if it exists.
    #[inline]
    pub(crate) fn spec(&self) -> Option<&'static Spec> {
        match self {
            Plan::Key { spec, .. }
            | Plan::Data { spec, .. }
            | Plan::Session { spec, .. }
            | Plan::Elsewhere { spec, .. } => Some(spec),
            Plan::Refused(refusal) => refusal.spec,
        }
    }

    /// Whether it runs a script or function on this node.
    #[inline]
    pub(crate) fn is_script(&self) -> bool {
        matches!(self, Plan::Session { op: SessionOp::Run(_), .. })
    }

    /// Whether it is a command of the session that does not change how later commands are checked,
    /// so that its batch may continue.
    #[inline]
    pub(crate) fn keeps_session(&self) -> bool {
        use SessionOp::{Run, Transaction};
        matches!(self, Plan::Session { op: Run(_) | Transaction(TransactionOp::Watch), .. })
    }
}

/// The settings and node flags that checks depend on. Connections keep them between batches,
/// because reading the settings takes a lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) flags: NodeFlags,
    pub(crate) keys: KeyRule,
}

impl Rules {
    /// The rules in force now.
    pub(super) fn current(node: &NodeContext) -> Rules {
        Rules { flags: node.status.flags(), keys: KeyRule::new(node.status.settings().validation) }
    }
}

/// Which key names `server.validation` accepts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyRule {
    bytes_max: u32,
    validation: Validation,
}

impl KeyRule {
    /// Creates the rule for a value of `server.validation`.
    pub(crate) fn new(validation: Validation) -> KeyRule {
        KeyRule { bytes_max: validation.key_bytes_max() as u32, validation }
    }

    #[inline]
    fn accepts(self, key: &[u8]) -> bool {
        key.len() <= self.bytes_max as usize
            && (self.validation != Validation::Strict || self.validation.allows_key(key))
    }

    #[cold]
    fn error(self) -> Cow<'static, str> {
        let bytes_max = self.bytes_max;
        Cow::Owned(match self.validation {
            Validation::Strict => format!(
                "ERR key is not allowed: server.validation = \"strict\" requires 1 to {bytes_max} \
                 bytes of UTF-8 without control characters"
            ),
            _ => format!("ERR key is too long: the limit is {bytes_max} bytes"),
        })
    }
}

impl Dispatch<'_> {
    /// Parses a command and decides whether it runs, and where. `chance` is the random number for
    /// commands that choose at random.
    pub(crate) fn check<'c>(&self, args: Args<'c>, chance: u64) -> Plan<'c> {
        let mut plan = self.check_rules(args, chance);
        self.route_and_admit(&mut plan, args);
        plan
    }

    /// Like [`Dispatch::check`], but builds the plan at the end of a batch, which saves copying it.
    #[inline(always)]
    pub(crate) fn check_into<'c>(&self, args: Args<'c>, chance: u64, plans: &mut Vec<Plan<'c>>) {
        plans.push(self.validate(args, chance));
        if self.has_further_checks
            && let Some(plan) = plans.last_mut()
        {
            self.authorize(plan, args);
            self.route_and_admit(plan, args);
        }
    }

    #[inline(always)]
    fn route_and_admit<'c>(&self, plan: &mut Plan<'c>, args: Args<'c>) {
        if let Some(view) = self.view {
            self.route(view, plan, args);
        }
        if self.is_restricted {
            self.admit(plan, args);
        }
    }

    /// Parses a command and applies the rules that hold for every command. Commands inside a
    /// transaction or script get only this check, because these are routed and admitted as a whole.
    #[inline(always)]
    pub(crate) fn check_rules<'c>(&self, args: Args<'c>, chance: u64) -> Plan<'c> {
        let mut plan = self.validate(args, chance);
        self.authorize(&mut plan, args);
        plan
    }

    /// The part of [`Dispatch::check_rules`] that is the same for all users.
    #[inline(always)]
    fn validate<'c>(&self, args: Args<'c>, chance: u64) -> Plan<'c> {
        let Request { spec, action } = match parse::parse(args, self.now, chance) {
            Ok(request) => request,
            // The decoder skips a command, leaving no arguments, if there is no memory for a value.
            Err(_) if args.is_empty() => {
                return refused(None, self.engine.no_memory_for_argument());
            }
            Err(refusal) => return refused(refusal.spec, refusal.text),
        };
        let _checked = Checked(());
        match action {
            Action::Data(Command::Key(name, op)) => {
                if let Err(text) = self.check_key(name) {
                    return refused(Some(spec), text);
                }
                if let KeyOp::Memcached(_) = op
                    && let Some(refusal) = self.memcached_refusal(args)
                {
                    return Plan::Refused(refusal);
                }
                let engine = self.engine;
                let key = engine.key(name);
                Plan::Key { spec, shard: engine.shard_of(&key), key, op, _checked }
            }
            Action::Data(mut command) => match self.check_command(&mut command) {
                Ok(()) => Plan::Data { spec, command, _checked },
                Err(text) => refused(Some(spec), text),
            },
            Action::Session(op) => Plan::Session { spec, op, args, _checked },
        }
    }

    /// The rules for each key that a command reads or writes. The error is the text of the reply.
    #[inline(always)]
    fn check_key(&self, key: &[u8]) -> Result<(), Cow<'static, str>> {
        if !self.rules.keys.accepts(key) {
            return Err(self.rules.keys.error());
        }
        Ok(())
    }

    fn check_command(&self, command: &mut Command<'_>) -> Result<(), Cow<'static, str>> {
        self.resolve_databases(command)?;
        match command {
            Command::Key(key, _) => self.check_key(key),
            Command::Keys(op) => op.keys().try_for_each(|key| self.check_key(key)),
            Command::Space(
                SpaceOp::Keys { pattern } | SpaceOp::Scan(ScanOp { pattern: Some(pattern), .. }),
            ) if pattern.len() > PATTERN_BYTES_MAX => {
                Err(format!("ERR pattern is too long: the limit is {PATTERN_BYTES_MAX} bytes")
                    .into())
            }
            Command::Space(_) => Ok(()),
        }
    }

    /// Like [`Dispatch::check_rules`], with the further rules for commands that a script calls.
    #[inline]
    pub(super) fn check_in_script<'c>(
        &self,
        args: Args<'c>,
        run: &mut ScriptRun<'_, '_>,
    ) -> Plan<'c> {
        let mut plan = self.check_rules(args, clock::random_u64());
        if let Some(text) = self.script_error(&plan, args, run) {
            plan = refused(plan.spec(), text);
        }
        plan
    }

    #[inline]
    fn script_error(
        &self,
        plan: &Plan<'_>,
        args: Args<'_>,
        run: &mut ScriptRun<'_, '_>,
    ) -> Option<&'static str> {
        let is_memcached = matches!(plan, Plan::Key { op: KeyOp::Memcached(_), .. });
        let Some(spec) = plan.spec().filter(|_| !is_memcached) else {
            return Some("ERR Unknown Redis command called from script");
        };
        if let Plan::Refused(_) = plan {
            let text = "ERR Wrong number of args calling Redis command from script";
            return (!spec.takes(args.len())).then_some(text);
        }
        // It would wait forever for the shards that the script holds.
        let would_deadlock = matches!(plan, Plan::Session { op, .. }
            if self.locks_shards(*op) && run.transaction.holds_shards());
        if spec.flags.contains(Flag::NoScript) || would_deadlock {
            return Some(NOT_IN_SCRIPT);
        }
        // As in Redis, PUBLISH counts as a write.
        if run.is_read_only && (spec.is_write() || spec.flags.contains(Flag::MayReplicate)) {
            return Some(READ_ONLY_SCRIPT);
        }
        if self.caller.is_replica && spec.is_write() {
            return Some(REPLICA_ADDRESS);
        }
        if spec.is_write() && self.is_standby() {
            return Some(STANDBY);
        }
        // Only the first write is checked, so that a script is not stopped halfway.
        if !spec.is_write() || run.transaction.is_admitted() {
            return None;
        }
        let adds = spec.flags.contains(Flag::DenyOom) && !run.allows_oom;
        let growth = match (adds, run.allows_oom) {
            (true, _) => Growth::Adds(run.arg_bytes),
            (false, false) => Growth::Moves(run.arg_bytes),
            (false, true) => Growth::Declared(run.arg_bytes),
        };
        if adds && self.rules.flags.is_full() {
            // The node's limit is the cause, not the settings of the database.
            self.engine.count_refusal();
            return Some(errors::OUT_OF_MEMORY);
        }
        let has_room = run.transaction.has_room(growth) || !adds && run.only_removes();
        (!has_room).then(|| run.transaction.out_of_memory())
    }

    /// Refuses or pauses a command that the state of the node or the caller does not allow now. As
    /// in Redis, unknown commands and wrong arguments are reported first.
    #[cold]
    fn admit<'c>(&self, plan: &mut Plan<'c>, args: Args<'c>) {
        /// Stands for all scripts that declare that they do not write.
        const EVAL_RO: CommandId = spec::id_of("eval_ro");
        let Some(spec) = plan.spec() else { return };
        if let Plan::Key { op: KeyOp::Memcached(op), .. } = plan
            && !spec.is_write()
        {
            // It is admitted as a read, so it must not write.
            op.drop_claim();
        }
        let is_paused_reader =
            || self.rules.flags.is_paused() && self.is_read_only_script(spec, args);
        let (row, place) = match plan {
            Plan::Refused(_) => return,
            Plan::Elsewhere { elsewhere, .. } if is_paused_reader() => {
                (spec::by_id(EVAL_RO), elsewhere.place())
            }
            Plan::Elsewhere { elsewhere, .. } => (spec, elsewhere.place()),
            // EXEC is admitted together with its queue.
            _ if spec.id == EXEC && self.caller.in_transaction => (spec, ExecutedAt::Nowhere),
            _ if is_paused_reader() => (spec::by_id(EVAL_RO), ExecutedAt::Here),
            _ => (spec, ExecutedAt::Here),
        };
        match self.admission_in(&self.node_state(), row, place) {
            Admission::Run => {}
            Admission::Wait => *plan = Plan::Elsewhere { spec, args, elsewhere: Elsewhere::Paused },
            Admission::Refuse(text) => *plan = refused(Some(spec), text),
        }
    }

    /// Decides whether a command may run, and counts a refusal for lack of memory.
    #[inline]
    fn admission_in(&self, state: &NodeState, spec: &Spec, place: ExecutedAt) -> Admission {
        let result = admission(state, spec, &self.caller, place);
        if matches!(&result, Admission::Refuse(text) if text == errors::OUT_OF_MEMORY) {
            self.engine.count_refusal();
        }
        result
    }

    /// Whether the cluster was a standby when the batch began. No write of the batch runs then.
    #[inline]
    pub(super) fn is_standby(&self) -> bool {
        self.view.is_some_and(|view| view.is_standby)
    }

    fn node_state(&self) -> NodeState {
        NodeState { is_standby: self.is_standby(), ..self.node.state(self.rules.flags) }
    }

    /// Whether the state of the node allows all commands of a transaction now. It may have changed
    /// since they were queued.
    #[inline]
    pub(crate) fn admit_queue(&self, queue: &super::Queue, place: ExecutedAt) -> Admission {
        if !self.is_restricted {
            return Admission::Run;
        }
        let state = self.node_state();
        let row = |args| {
            let spec = parse::parse(args, self.now, 0).ok()?.spec;
            (!self.is_read_only_script(spec, args)).then_some(spec)
        };
        let rows = queue.commands().filter_map(row).chain([spec::by_id(EXEC)]);
        let mut result = Admission::Run;
        for spec in rows {
            match self.admission_in(&state, spec, place) {
                Admission::Run => {}
                Admission::Wait => result = Admission::Wait,
                refusal @ Admission::Refuse(_) => return refusal,
            }
        }
        result
    }

    /// Whether a command runs a script or function that declares that it does not write.
    pub(crate) fn is_read_only_script(&self, spec: &Spec, args: Args<'_>) -> bool {
        let (Some(SessionOp::Run(op)), Some(worker)) = (spec.session_op(), self.worker) else {
            return false;
        };
        worker.scripts.reads_only(&self.node.scripting, op, args)
    }
}

#[cold]
fn refused<'a>(spec: Option<&'static Spec>, text: impl Into<Cow<'static, str>>) -> Plan<'a> {
    Plan::Refused(Refusal { spec, text: text.into(), denial: None })
}
