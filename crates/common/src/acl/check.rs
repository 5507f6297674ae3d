//! Decides whether a user may run a command, and which names it may learn.

use super::selector::{Access, Selector};
use super::{User, quoted};
use cluster::database::{Database, Numbering};
use crabcache_protocol::command::introspect::key_flags;
use crabcache_protocol::command::memcached::MemcachedOp;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::session::{
    ClusterOp, ConfigOp, ConnectionOp, FunctionOp, MessageOp, SessionOp, StandbyOp,
};
use crabcache_protocol::command::spec::{self, CommandId, Flag, KeyFlag, Spec};
use crabcache_protocol::command::types::SeveralOp;
use crabcache_protocol::command::{Args, Command, KeyOp, KeysOp, SpaceOp};

const EXPIRE: CommandId = spec::id_of("expire");
const SET: CommandId = spec::id_of("set");
const SETUSER: CommandId = spec::id_of("acl|setuser");
/// CONFIG SET of settings that begin like this needs the right to change users: with them a client
/// could get more rights, reach other servers or hide its actions.
const GUARDED_SETTINGS: [&str; 3] = ["requirepass", "server.migrate_targets", "guard.audit"];

/// A command to be checked. Its number of arguments fits its arity.
#[derive(Clone, Copy, Debug)]
pub struct Request<'r, 'a> {
    /// Its row in the command table.
    pub spec: &'static Spec,
    /// Its arguments, including names.
    pub args: Args<'a>,
    /// The parsed command, if it is on data and its arguments are valid.
    pub command: Option<&'r Command<'a>>,
    /// The selected database.
    pub database: Database,
    /// The numbers under which the client sees the databases.
    pub numbering: Numbering,
}

/// What a user lacks. Of several selectors' reasons, the greatest is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The command itself.
    Command,
    /// The database with this real number.
    Database(u8),
    /// A key.
    Key,
    /// A channel.
    Channel,
    /// All keys, which an option of SORT may read.
    SortPattern,
}

/// Why a command is denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Denial<'a> {
    /// What the user lacks.
    pub reason: Reason,
    /// The position of `object` among the arguments, so that the selector that got furthest counts.
    position: usize,
    /// The name of the command, key or channel, or the option of SORT.
    object: &'a [u8],
}

type Checked<'a> = Result<(), Denial<'a>>;

impl<'a> Denial<'a> {
    fn new(reason: Reason, object: &'a [u8]) -> Denial<'a> {
        Denial { reason, position: 0, object }
    }

    /// What was denied, for logs.
    pub fn object(&self) -> String {
        match self.reason {
            Reason::Database(number) => number.to_string(),
            Reason::SortPattern => "*".into(),
            Reason::Command | Reason::Key | Reason::Channel => quoted(self.object),
        }
    }

    /// The error reply.
    pub fn error(&self, user: &User) -> String {
        match self.reason {
            Reason::Command | Reason::Database(_) => format!("NOPERM {}", self.explain(user)),
            Reason::Key => "NOPERM No permissions to access a key".into(),
            Reason::Channel => "NOPERM No permissions to access a channel".into(),
            Reason::SortPattern => format!("ERR {}", self.explain(user)),
        }
    }

    /// The reply to ACL DRYRUN.
    pub fn explain(&self, user: &User) -> String {
        let object = quoted(self.object);
        let action = match self.reason {
            Reason::Command => format!("run the '{object}' command"),
            Reason::Database(number) => format!("access database {number}"),
            Reason::Key => format!("access the '{object}' key"),
            Reason::Channel => format!("access the '{object}' channel"),
            Reason::SortPattern => {
                return format!(
                    "{object} option of SORT denied due to insufficient ACL permissions."
                );
            }
        };
        format!("User {} has no permissions to {action}", user.name())
    }
}

impl User {
    /// The usual case of [`User::check`], for a command on this one key. False decides nothing.
    #[inline]
    pub fn allows_plainly(&self, spec: &Spec, key: &[u8], database: Database) -> bool {
        let (root, needed) =
            (&self.root, if spec.is_write() { Access::BOTH } else { Access::READ });
        root.allows_command(spec.id)
            && root.allows_database(Some(database))
            && root.allows_key(key, needed)
    }

    /// Like [`User::allows_plainly`], for a command that runs a script or function.
    pub fn allows_script_plainly(&self, spec: &Spec, args: Args<'_>, database: Database) -> bool {
        let (root, &[count @ b'0'..=b'9']) = (&self.root, args.get(2)) else { return false };
        for at in 3..3 + usize::from(count - b'0') {
            if !root.allows_key(args.get(at), Access::BOTH) {
                return false;
            }
        }
        root.allows_command(spec.id) && root.allows_database(Some(database))
    }

    /// Checks a command.
    ///
    /// # Errors
    /// The most specific reason, if no selector allows all of it.
    pub fn check<'a>(&self, request: &Request<'_, 'a>) -> Checked<'a> {
        if request.spec.flags.contains(Flag::NoAuth) {
            return Ok(());
        }
        let Err(mut worst) = self.root.check(request) else { return Ok(()) };
        for selector in self.selectors() {
            match selector.check(request) {
                Ok(()) => return Ok(()),
                Err(denial) => worst = worst.max(denial),
            }
        }
        Err(worst)
    }

    /// Checks a command that may read, and with `writes` also change, any key under these prefixes.
    ///
    /// # Errors
    /// A denied prefix, unless one selector allows both the command and all of them.
    pub fn check_prefixes<'a>(
        &self,
        (spec, writes): (&Spec, bool),
        database: Database,
        prefixes: &'a [Vec<u8>],
    ) -> Checked<'a> {
        let needed = if writes { Access::BOTH } else { Access::READ };
        let mut denial = Denial::new(Reason::Command, spec.name.as_bytes());
        for selector in self.selectors_in(Some(database)).filter(|it| it.allows_command(spec.id)) {
            match prefixes.iter().find(|prefix| !selector.allows_prefix(prefix, needed)) {
                Some(prefix) => denial = Denial::new(Reason::Key, prefix),
                None => return Ok(()),
            }
        }
        Err(denial)
    }

    /// Whether one selector allows all that a command uses, whether or not it allows the command.
    pub fn may_access_all_of(&self, request: &Request<'_, '_>) -> bool {
        self.all_selectors().any(|selector| selector.check_arguments(request).is_ok())
    }

    /// Whether it may run a command, whatever the arguments need.
    #[inline]
    pub fn may_run(&self, command: CommandId) -> bool {
        self.root.allows_command(command)
            || self.selectors().iter().any(|selector| selector.allows_command(command))
    }

    /// Whether it may read a key. Without a database, it must be allowed to in all of them.
    pub fn may_read(&self, database: Option<Database>, key: &[u8]) -> bool {
        self.selectors_in(database).any(|selector| selector.allows_key(key, Access::READ))
    }

    /// Whether it may SET a key.
    pub fn may_set(&self, database: Database, key: &[u8]) -> bool {
        self.selectors_in(Some(database))
            .any(|it| it.allows_command(SET) && it.allows_key(key, Access::WRITE))
    }

    /// Whether SCAN, KEYS and RANDOMKEY may return a key.
    pub fn may_list(&self, database: Database, key: &[u8]) -> bool {
        self.selectors_in(Some(database)).any(|selector| selector.allows_key(key, Access::ANY))
    }

    /// Whether they may return every key.
    pub fn may_list_all(&self, database: Database) -> bool {
        self.selectors_in(Some(database)).any(|selector| selector.allows_all_keys(Access::ANY))
    }

    /// Whether it may use a channel, or a pattern of PSUBSCRIBE.
    pub fn may_use_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.all_selectors().any(|selector| selector.allows_channel(name, is_pattern))
    }

    /// Whether it may read all keys and channels, in all databases.
    pub fn sees_everything(&self) -> bool {
        self.all_selectors().any(Selector::sees_everything)
    }

    /// Whether it may see the arguments of another client's command, in MONITOR or SLOWLOG. Without
    /// a database, it must be allowed to in all of them.
    pub fn may_observe(&self, spec: &Spec, args: Args<'_>, database: Option<Database>) -> bool {
        // These may have names of keys in any argument.
        let is_opaque = spec.flags.contains(Flag::MovableKeys);
        let names_nothing = args.len() <= 1 + usize::from(!spec.is_command());
        self.selectors_in(database).any(|selector| {
            if names_nothing
                || selector.allows_all_keys(Access::READ) && selector.allows_all_channels()
            {
                return true;
            }
            match channels(spec, args) {
                Some((names, is_pattern)) => {
                    names.iter().all(|name| selector.allows_channel(name, is_pattern))
                }
                None if spec.key_specs.is_empty() || spec.session_op().is_some() => false,
                None if is_opaque => selector.allows_all_keys(Access::READ),
                None => spec
                    .key_positions(args)
                    .all(|at| selector.allows_key(args.get(at), Access::READ)),
            }
        })
    }

    fn selectors_in(&self, database: Option<Database>) -> impl Iterator<Item = &Selector> {
        self.all_selectors().filter(move |selector| selector.allows_database(database))
    }
}

impl Selector {
    fn check<'a>(&self, request: &Request<'_, 'a>) -> Checked<'a> {
        let Request { spec, args, .. } = *request;
        if !self.allows_command(spec.id) && !self.allows_first_arg(spec, args.get(1)) {
            return Err(Denial::new(Reason::Command, spec.name.as_bytes()));
        }
        self.check_arguments(request)
    }

    fn check_arguments<'a>(&self, request: &Request<'_, 'a>) -> Checked<'a> {
        let Request { spec, args, .. } = *request;
        if changes_guarded_setting(spec, args) && !self.allows_command(SETUSER) {
            return Err(Denial::new(Reason::Command, spec::by_id(SETUSER).name.as_bytes()));
        }
        if let Some((names, is_pattern)) = channels(spec, args) {
            let denied = names.iter().position(|name| !self.allows_channel(name, is_pattern));
            return denied.map_or(Ok(()), |position| {
                Err(Denial { reason: Reason::Channel, position, object: names.get(position) })
            });
        }
        self.check_databases(request)?;
        self.check_declared_keys(spec, args)?;
        self.check_other_keys(request)
    }

    fn check_databases(&self, request: &Request<'_, '_>) -> Checked<'static> {
        let Request { spec, args, command, database, numbering } = *request;
        let check = |database: Database| match self.allows_database(Some(database)) {
            true => Ok(()),
            false => Err(Denial::new(Reason::Database(database.number()), b"")),
        };
        // A database that does not exist gets its own error later.
        let check_shown = |shown: Database| numbering.real(shown.number()).map_or(Ok(()), check);
        match (spec.session_op(), command) {
            (_, Some(Command::Space(SpaceOp::FlushAll { .. }))) => {
                numbering.databases().try_for_each(check)
            }
            (_, Some(Command::Keys(KeysOp::Transfer(op)))) => {
                check(database).and_then(|()| check_shown(op.database))
            }
            (Some(SessionOp::Connection(ConnectionOp::Select)), _) => {
                number::any_database(args.get(1)).map_or(Ok(()), check_shown)
            }
            (Some(op), _) if reveals_all_keys(op) || may_delete_all_keys(op) => {
                Database::pinned().chain([Database::SPREAD]).try_for_each(check)
            }
            (Some(SessionOp::Cluster(ClusterOp::GetKeysInSlot)), _) => {
                check(database).and_then(|()| check(Database::SPREAD))
            }
            (None | Some(SessionOp::Search(_)), _) => check(database),
            (Some(SessionOp::Message(_)), _) => Ok(()),
            (Some(_), _) if !spec.key_specs.is_empty() => check(database),
            (Some(_), _) => Ok(()),
        }
    }

    /// Checks the keys that the command table finds.
    fn check_declared_keys<'a>(&self, spec: &Spec, args: Args<'a>) -> Checked<'a> {
        // With too few keys a script does not run, and as in Redis that is the error.
        let is_script = matches!(spec.session_op(), Some(SessionOp::Run(_)));
        if is_script && number::integer(args.get(2)).is_none_or(|n| n > args.len() as i64 - 3) {
            return Ok(());
        }
        for key in spec.key_specs.iter().filter(|key| !key.flags.contains(&KeyFlag::NotKey)) {
            let needed = needed_access(key_flags(spec, key, args));
            let mut positions = key.positions(args);
            if let Some(position) = positions.find(|at| !self.allows_key(args.get(*at), needed)) {
                return Err(Denial { reason: Reason::Key, position, object: args.get(position) });
            }
        }
        Ok(())
    }

    /// Checks the keys that a command uses without declaring them.
    fn check_other_keys<'a>(&self, request: &Request<'_, 'a>) -> Checked<'a> {
        let Request { spec, args, command, .. } = *request;
        let all = |needed| match self.allows_all_keys(needed) {
            true => Ok(()),
            false => Err(Denial::new(Reason::Key, b"*")),
        };
        match (spec.session_op(), command) {
            (_, Some(Command::Space(SpaceOp::Flush | SpaceOp::FlushAll { .. }))) => {
                all(Access::WRITE)
            }
            (Some(op), _) if reveals_all_keys(op) => all(Access::READ),
            (Some(op), _) if may_delete_all_keys(op) => all(Access::WRITE),
            (Some(SessionOp::Cluster(ClusterOp::GetKeysInSlot)), _) => all(Access::ANY),
            (_, Some(Command::Keys(op))) if spec.flags.contains(Flag::MovableKeys) => {
                self.check_parsed_keys(spec, args, op)
            }
            (_, Some(Command::Key(key, KeyOp::Memcached(op)))) => self.check_memcached(key, op),
            _ => Ok(()),
        }
    }

    /// Checks what a memcached request does beyond its Redis equivalent.
    fn check_memcached<'a>(&self, key: &'a [u8], op: &MemcachedOp<'_>) -> Checked<'a> {
        if op.also_expires() && !self.allows_command(EXPIRE) {
            return Err(Denial::new(Reason::Command, spec::by_id(EXPIRE).name.as_bytes()));
        }
        if op.reveals_value() && !self.allows_key(key, Access::READ) {
            return Err(Denial::new(Reason::Key, key));
        }
        Ok(())
    }

    /// The table finds some keys by the word before them, and another argument can look like that
    /// word, as in `SORT list STORE secret BY store`. Only the parser knows for sure.
    fn check_parsed_keys<'a>(&self, spec: &Spec, args: Args<'a>, op: &KeysOp<'a>) -> Checked<'a> {
        let mut declared: Vec<_> =
            spec.key_positions(args).map(|at| args.get(at).as_ptr()).collect();
        declared.sort_unstable();
        let mut hidden = op.keys().filter(|key| declared.binary_search(&key.as_ptr()).is_err());
        if let Some(key) = hidden.find(|key| !self.allows_key(key, Access::BOTH)) {
            return Err(Denial::new(Reason::Key, key));
        }
        match op {
            KeysOp::Typed(_, SeveralOp::Sort(sort))
                if sort.reads_others() && !self.allows_all_keys(Access::READ) =>
            {
                let is_by = sort.by.is_some_and(|by| by.contains(&b'*'));
                Err(Denial::new(Reason::SortPattern, if is_by { b"BY" } else { b"GET" }))
            }
            _ => Ok(()),
        }
    }
}

fn needed_access(flags: &[KeyFlag]) -> Access {
    flags.iter().fold(Access::ANY, |needed, flag| match flag {
        KeyFlag::Access => needed.with(Access::READ),
        KeyFlag::Insert | KeyFlag::Delete | KeyFlag::Update => needed.with(Access::WRITE),
        _ => needed,
    })
}

/// The channels that a command publishes or subscribes to, and whether they are patterns.
fn channels<'a>(spec: &Spec, args: Args<'a>) -> Option<(Args<'a>, bool)> {
    let Some(SessionOp::Message(op)) = spec.session_op() else { return None };
    match op {
        MessageOp::Publish | MessageOp::SPublish => Some((args.from(1).take(1), false)),
        _ if op.subscribes() => Some((args.from(1), op == MessageOp::PSubscribe)),
        _ => None,
    }
}

fn changes_guarded_setting(spec: &Spec, args: Args<'_>) -> bool {
    let is_guarded = |name: &[u8]| {
        let begins = |start: &str| name.get(..start.len()).map(<[u8]>::to_ascii_lowercase);
        GUARDED_SETTINGS.iter().any(|start| begins(start).as_deref() == Some(start.as_bytes()))
    };
    spec.session_op() == Some(SessionOp::Config(ConfigOp::Set))
        && args.from(2).iter().step_by(2).any(is_guarded)
}

/// Whether a command may empty any database without naming it.
fn may_delete_all_keys(op: SessionOp) -> bool {
    matches!(op, SessionOp::Standby(StandbyOp::Follow | StandbyOp::Promote))
}

/// Whether a command may return keys of any database without naming them.
fn reveals_all_keys(op: SessionOp) -> bool {
    matches!(
        op,
        SessionOp::Backup(_)
            | SessionOp::Standby(StandbyOp::Read)
            | SessionOp::Function(FunctionOp::Stats)
    )
}
