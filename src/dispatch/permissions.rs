//! Applies the caller's ACL rules to its commands, and reports denials.

use super::check::Refusal;
use super::{Answer, ClientSession, Dispatch, Origin, Queue};
use crate::acl::{Context, Request, User};
use crate::command::parse::{self, Action};
use crate::command::spec::{self, CommandId, Spec};
use crate::command::{Args, Command};

const EVAL: CommandId = spec::id_of("eval");
const EVAL_RO: CommandId = spec::id_of("eval_ro");
const SCAN: CommandId = spec::id_of("scan");

impl Dispatch<'_> {
    /// The refusal of a command that a restricted user may not run. `action` is `None` if its
    /// arguments are invalid: as in Redis, a denial is reported first.
    #[inline(never)]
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

    /// Whether a restricted user's command needs no further check.
    #[inline(always)]
    pub(super) fn is_plainly_allowed(&self, user: &User, spec: &Spec, action: &Action<'_>) -> bool {
        matches!(action, Action::Data(Command::Key(key, _))
            if user.allows_plainly(spec, key, self.caller.database))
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
