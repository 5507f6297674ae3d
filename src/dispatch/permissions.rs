//! Applies the caller's ACL rules to its commands, and reports denials.

use super::check::Refusal;
use super::memcached::restrict;
use super::{Answer, ClientSession, Dispatch, Origin, Plan, Queue};
use crabcache_common::acl::{Context, Request, User};
use crabcache_protocol::command::parse::{self, Action};
use crabcache_protocol::command::session::TransactionOp::{Exec, Multi};
use crabcache_protocol::command::session::{ConnectionOp, SessionOp};
use crabcache_protocol::command::spec::{self, CommandId, Spec};
use crabcache_protocol::command::{Args, KeyOp};

const EVAL: CommandId = spec::id_of("eval");
const EVAL_RO: CommandId = spec::id_of("eval_ro");
const SCAN: CommandId = spec::id_of("scan");

impl Dispatch<'_> {
    /// Replaces a plan with a refusal if the caller may not run it.
    #[inline(always)]
    pub(super) fn authorize<'c>(&self, plan: &mut Plan<'c>, args: Args<'c>) {
        let Some(user) = self.user else { return };
        let database = self.caller.database;
        let is_plainly_allowed = match plan {
            Plan::Key { spec, key, op: KeyOp::Memcached(op), .. } => {
                restrict(user, (spec, op), key.bytes, database)
            }
            Plan::Key { spec, key, .. } => user.allows_plainly(spec, key.bytes, database),
            Plan::Session { spec, op: SessionOp::Transaction(Multi | Exec), .. } => {
                user.may_run(spec.id)
            }
            Plan::Session { spec, op: SessionOp::Run(_), .. } => {
                user.allows_script_plainly(spec, args, database)
            }
            // The REST API returns to the database in which a new connection would start.
            Plan::Session { op: SessionOp::Connection(ConnectionOp::Select), .. } => {
                self.caller.is_http && args.get(1) == b"0"
            }
            _ => false,
        };
        if !is_plainly_allowed && let Some(refusal) = self.denial_of_args(user, args) {
            *plan = Plan::Refused(refusal);
        }
    }

    /// Parses a command again, because a plan no longer has the client's database numbers.
    #[inline(never)]
    fn denial_of_args<'c>(&self, user: &User, args: Args<'c>) -> Option<Refusal<'c>> {
        match parse::parse(args, self.now, 0) {
            Ok(parsed) => self.denial(user, (parsed.spec, args), Some(&parsed.action)),
            Err(refusal) => self.denial(user, (refusal.spec?, args), None),
        }
    }

    /// The refusal of a command that a restricted user may not run. `action` is `None` if its
    /// arguments are invalid: as in Redis, a denial is reported first.
    pub(super) fn denial<'c>(
        &self,
        user: &User,
        (spec, args): (&'static Spec, Args<'c>),
        action: Option<&Action<'c>>,
    ) -> Option<Refusal<'c>> {
        let command = match action {
            Some(Action::Data(command)) => Some(command),
            Some(Action::Session(_)) => None,
            None if spec.takes(args.len()) => None,
            None => return None,
        };
        let (database, numbering) = (self.caller.database, self.caller.numbering);
        let request = Request { spec, args, command, database, numbering };
        let denial = user.check(&request).err()?;
        if self.may_be_rewritten(spec) && user.may_access_all_of(&request) {
            return None;
        }
        Some(Refusal { spec: Some(spec), text: denial.error(user).into(), denial: Some(denial) })
    }

    /// Whether a command may stand for another, which the client's node has allowed: forwarding
    /// turns EVALSHA into EVAL, and KEYS into SCAN. Neither form can come from a script.
    fn may_be_rewritten(&self, spec: &Spec) -> bool {
        self.caller.origin != Origin::Client
            && ([EVAL, EVAL_RO].contains(&spec.id) || spec.id == SCAN && self.scope.is_some())
    }

    /// The refusal of the first queued command that the caller may no longer run.
    #[inline]
    pub(crate) fn denial_in<'q>(&self, queue: &'q Queue) -> Option<Refusal<'q>> {
        let user = self.user?;
        queue.commands().find_map(|args| {
            let parsed = parse::parse(args, self.now, 0).ok()?;
            self.denial(user, (parsed.spec, args), Some(&parsed.action))
        })
    }

    /// Whether the caller may run a command; `None` if it is unknown or has the wrong arity.
    pub(super) fn permits(&self, args: Args<'_>) -> Option<bool> {
        let (spec, action) = match parse::parse(args, self.now, 0) {
            Ok(parsed) => (parsed.spec, Some(parsed.action)),
            Err(refusal) => (refusal.spec.filter(|spec| spec.takes(args.len()))?, None),
        };
        Some(
            self.user.is_none_or(|user| self.denial(user, (spec, args), action.as_ref()).is_none()),
        )
    }

    /// Replies to a refused command, counts it, and reports it if it was denied.
    #[cold]
    pub(crate) fn refuse(
        &self,
        refusal: &Refusal<'_>,
        client: &mut dyn ClientSession,
        out: &mut Answer<'_>,
    ) {
        let context = if self.caller.in_transaction { Context::Multi } else { Context::TopLevel };
        refusal.report(context, client);
        self.reject(refusal.spec, &refusal.text, out);
    }
}

impl Refusal<'_> {
    /// Reports the refusal to the client's node, if the reason is a missing permission.
    pub(crate) fn report(&self, context: Context, client: &mut dyn ClientSession) {
        if let Some((spec, denial)) = self.spec.zip(self.denial.as_ref()) {
            client.note_denial(spec, denial, context);
        }
    }
}
