//! Turns decoded arguments into plans: parsed, checked and hashed. Executes nothing.

use super::route::Elsewhere;
use crate::command::parse::{self, Action, Refusal};
use crate::command::reply::errors;
use crate::command::session::SessionOp;
use crate::command::spec::Spec;
use crate::command::{Args, Command, KeyOp, KeysOp, Time};
use crate::config::Validation;
use crate::engine::{Engine, Key};

/// A command that is ready to be executed.
#[derive(Clone, Debug)]
pub(crate) enum Plan<'a> {
    /// A command on one key: the hot path.
    Key { spec: &'static Spec, shard: usize, key: Key<'a>, op: KeyOp<'a> },
    /// A command on several or all keys.
    Data { spec: &'static Spec, command: Command<'a> },
    /// A command for the session.
    Session { spec: &'static Spec, op: SessionOp, args: Args<'a> },
    /// A command that is not executed here.
    Elsewhere { spec: &'static Spec, args: Args<'a>, elsewhere: Elsewhere },
    /// A command that is answered with an error.
    Refused(Refusal),
}

impl Plan<'_> {
    /// The row of the command in the table, if it exists.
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
}

/// Which keys are accepted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyRule {
    bytes_max: u32,
    validation: Validation,
    any_bytes: bool,
}

impl KeyRule {
    /// Creates the rule for a value of `validation`.
    pub(crate) fn new(validation: Validation) -> KeyRule {
        let any_bytes = validation != Validation::Strict;
        KeyRule { bytes_max: validation.key_bytes_max() as u32, validation, any_bytes }
    }

    #[inline]
    fn takes(&self, key: &[u8]) -> bool {
        key.len() <= self.bytes_max as usize && (self.any_bytes || self.validation.allows_key(key))
    }

    /// Why this key is not accepted, if so.
    pub(crate) fn refusal(&self, key: &[u8]) -> Option<String> {
        (!self.takes(key)).then(|| self.reason())
    }

    #[cold]
    fn refuse<'a>(&self, spec: &'static Spec) -> Plan<'a> {
        Plan::Refused(Refusal { spec: Some(spec), text: self.reason().into() })
    }

    fn reason(&self) -> String {
        let bytes_max = self.bytes_max;
        if self.any_bytes {
            format!("ERR key is too long, {bytes_max} bytes are the most")
        } else {
            format!(
                "ERR key is not allowed: server.validation = \"strict\" takes 1 to {bytes_max} \
                 bytes of UTF-8 without control characters"
            )
        }
    }
}

/// Parses a command and hashes its key.
#[inline]
pub(crate) fn plan<'a>(
    engine: &Engine,
    rule: &KeyRule,
    args: Args<'a>,
    now: Time,
    chance: u64,
) -> Plan<'a> {
    let request = match parse::parse(args, now, chance) {
        Ok(request) => request,
        // A command without arguments was skipped, because a value of it found no memory.
        Err(_) if args.is_empty() => {
            return Plan::Refused(Refusal { spec: None, text: errors::OUT_OF_MEMORY.into() });
        }
        Err(refusal) => return Plan::Refused(refusal),
    };
    let spec = request.spec;
    match request.action {
        Action::Data(Command::Key(name, op)) => {
            if !rule.takes(name) {
                return rule.refuse(spec);
            }
            let key = engine.key(name);
            Plan::Key { spec, shard: engine.shard_of(&key), key, op }
        }
        Action::Data(Command::Keys(op)) if !op.keys().all(|key| rule.takes(key)) => {
            rule.refuse(spec)
        }
        Action::Data(command) => Plan::Data { spec, command },
        Action::Session(op) => Plan::Session { spec, op, args },
    }
}

/// A command on more keys is timed on its own.
const SLOW_KEYS_MIN: usize = 64;

/// Whether a command may take so long that it is timed on its own.
pub(crate) fn is_slow(command: &Command<'_>) -> bool {
    use crate::command::SpaceOp;
    match command {
        Command::Key(..) => false,
        Command::Keys(KeysOp::Lcs(_)) => true,
        Command::Keys(op) => op.keys().count() > SLOW_KEYS_MIN,
        Command::Space(SpaceOp::Keys { .. } | SpaceOp::Scan(_) | SpaceOp::Flush) => true,
        Command::Space(SpaceOp::DbSize | SpaceOp::RandomKey { .. }) => false,
    }
}
