//! One table row per command and subcommand: arity, flags, keys, parser, documentation. Parsing,
//! COMMAND, metrics and routing all use these rows; there is no other list of commands.

pub mod docs;
mod flags;
mod keys;
#[cfg(test)]
mod tests;

pub use docs::{Argument, Docs};
pub use flags::{Categories, Category, Flag, Flags};
pub use keys::{KeyFlag, KeySpec};

use super::Args;
use super::parse::Parser;
use super::session::SessionOp;
use super::table::{COMMANDS, NAMES, SLOTS, TABLE, lookup};

/// Number of commands and subcommands: one more than the largest [`CommandId`].
pub const COMMAND_IDS: usize = COMMANDS;

/// ID of a command or subcommand, dense from 0, to index counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId(pub(in crate::command) u16);

impl CommandId {
    /// The ID as an index below [`COMMAND_IDS`].
    #[inline]
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// All IDs in order.
    pub fn all() -> impl Iterator<Item = CommandId> {
        TABLE.iter().map(|spec| spec.id)
    }
}

/// The kind of work a command does, which labels its latencies in metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Family {
    /// Reads strings.
    Get,
    /// Writes strings.
    Set,
    /// Counts in strings.
    Counter,
    /// Other commands on strings.
    StringOther,
    /// Commands on keys of any type.
    Key,
    /// Deadlines.
    Ttl,
    /// The keyspace as a whole.
    Scan,
    /// The connection itself.
    Connection,
    /// The node.
    Server,
    /// Hashes.
    Hashes,
    /// Lists.
    Lists,
    /// Sets.
    Sets,
    /// Sorted sets and positions.
    SortedSets,
    /// Streams.
    Streams,
    /// Scripts and functions.
    Scripts,
    /// JSON documents.
    Json,
    /// Bloom filters.
    Bloom,
    /// Search indexes.
    Search,
}

impl Family {
    /// All families, in order of declaration.
    pub const ALL: [Family; 18] = [
        Family::Get,
        Family::Set,
        Family::Counter,
        Family::StringOther,
        Family::Key,
        Family::Ttl,
        Family::Scan,
        Family::Connection,
        Family::Server,
        Family::Hashes,
        Family::Lists,
        Family::Sets,
        Family::SortedSets,
        Family::Streams,
        Family::Scripts,
        Family::Json,
        Family::Bloom,
        Family::Search,
    ];

    /// Index in [`Family::ALL`].
    #[inline]
    pub const fn index(self) -> usize {
        self as usize
    }

    /// Name of the family in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Family::Get => "get",
            Family::Set => "set",
            Family::Counter => "counter",
            Family::StringOther => "string",
            Family::Key => "key",
            Family::Ttl => "ttl",
            Family::Scan => "scan",
            Family::Connection => "connection",
            Family::Server => "server",
            Family::Hashes => "hash",
            Family::Lists => "list",
            Family::Sets => "sets",
            Family::SortedSets => "sorted_set",
            Family::Streams => "stream",
            Family::Scripts => "script",
            Family::Json => "json",
            Family::Bloom => "bloom",
            Family::Search => "search",
        }
    }
}

/// A row of the command table: a command or subcommand.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// Name in lower case; `client|list` for a subcommand.
    pub name: &'static str,
    /// Its number.
    pub id: CommandId,
    /// Number of arguments including names; a negative number is a minimum.
    pub arity: i16,
    /// Properties such as "writes" or "fast".
    pub flags: Flags,
    /// ACL categories, including those implied by the flags.
    pub categories: Categories,
    /// Hints to clients, such as `request_policy:all_shards`.
    pub tips: &'static [&'static str],
    /// Positions of the keys.
    pub key_specs: &'static [KeySpec],
    /// The kind of work it does.
    pub family: Family,
    /// Summary and arguments.
    pub docs: &'static Docs,
    /// Who executes it.
    pub(in crate::command) executor: Executor,
    /// Index of the first subcommand in the table, and their number.
    pub(in crate::command) subcommands: (u16, u16),
}

/// Who executes a command.
#[derive(Clone, Copy, Debug)]
pub(in crate::command) enum Executor {
    /// The engine, after this function has parsed the arguments.
    Engine(Parser),
    /// The session, which parses the arguments itself.
    Session(SessionOp),
    /// Nobody: it needs a subcommand.
    Subcommands,
}

impl PartialEq for Spec {
    fn eq(&self, other: &Spec) -> bool {
        self.id == other.id
    }
}

impl Eq for Spec {}

impl Spec {
    /// Whether the command accepts `args` arguments, including names.
    #[inline]
    pub fn takes(&self, args: usize) -> bool {
        let wanted = usize::from(self.arity.unsigned_abs());
        if self.arity >= 0 { args == wanted } else { args >= wanted }
    }

    /// The subcommands, if there are any.
    #[inline]
    pub fn subcommands(&self) -> &'static [Spec] {
        let (first, count) = (usize::from(self.subcommands.0), usize::from(self.subcommands.1));
        &TABLE[first..first + count]
    }

    /// Whether this is a command, not a subcommand.
    pub fn is_command(&self) -> bool {
        !self.name.contains('|')
    }

    /// The name without that of the parent command: `list` for `client|list`.
    pub fn own_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, own)| own)
    }

    /// What the session does for the command, if it executes it.
    pub fn session_op(&self) -> Option<SessionOp> {
        match self.executor {
            Executor::Session(op) => Some(op),
            Executor::Engine(_) | Executor::Subcommands => None,
        }
    }

    /// Whether the command changes data.
    #[inline]
    pub fn is_write(&self) -> bool {
        self.flags.contains(Flag::Write)
    }

    /// Position of the first key, or 0 if there is none.
    pub fn first_key(&self) -> i64 {
        self.ranges().next().map_or(0, |k| i64::from(k.first))
    }

    /// Position of the last key, or 0 if there is none; negative values count from the end. If
    /// there are several ranges of keys, each begins after the previous one, which a test checks.
    pub fn last_key(&self) -> i64 {
        self.ranges().last().map_or(0, |k| {
            let last = i64::from(k.last);
            if last >= 0 { i64::from(k.first) + last } else { last }
        })
    }

    /// Distance between two keys, or 0 if there is none.
    pub fn key_step(&self) -> i64 {
        self.ranges().next().map_or(0, |k| i64::from(k.step))
    }

    /// The keys at fixed positions.
    fn ranges(&self) -> impl Iterator<Item = &KeySpec> {
        self.key_specs.iter().filter(|k| k.word.is_none() && !k.is_counted)
    }

    /// Positions of the keys in a command, for which it must be of this row.
    pub fn key_positions<'a>(&'a self, args: Args<'a>) -> impl Iterator<Item = usize> + 'a {
        self.key_specs.iter().flat_map(move |k| k.positions(args))
    }
}

/// Constructors for the command table.
impl Spec {
    /// A command on data.
    pub(in crate::command) const fn new(
        name: &'static str,
        arity: i16,
        family: Family,
        parser: Parser,
    ) -> Spec {
        Spec::executed_by(Executor::Engine(parser), name, arity, family)
    }

    /// A command about connections or the node.
    pub(in crate::command) const fn session(
        name: &'static str,
        arity: i16,
        family: Family,
        op: SessionOp,
    ) -> Spec {
        Spec::executed_by(Executor::Session(op), name, arity, family)
    }

    /// A command that needs a subcommand.
    pub(in crate::command) const fn container(name: &'static str, family: Family) -> Spec {
        Spec::executed_by(Executor::Subcommands, name, -2, family)
    }

    const fn executed_by(
        executor: Executor,
        name: &'static str,
        arity: i16,
        family: Family,
    ) -> Spec {
        Spec {
            name,
            id: CommandId(0),
            arity,
            flags: Flags::NONE,
            categories: Flags::NONE.implied(),
            tips: &[],
            key_specs: &[],
            family,
            docs: &Docs::NONE,
            executor,
            subcommands: (0, 0),
        }
    }

    pub(in crate::command) const fn flags(mut self, flags: &[Flag]) -> Spec {
        self.flags = Flags::of(flags);
        self.categories = self.flags.implied();
        self
    }

    pub(in crate::command) const fn categories(mut self, more: &[Category]) -> Spec {
        self.categories = self.categories.with(more);
        self
    }

    pub(in crate::command) const fn tips(mut self, tips: &'static [&'static str]) -> Spec {
        self.tips = tips;
        self
    }

    pub(in crate::command) const fn keys(mut self, specs: &'static [KeySpec]) -> Spec {
        self.key_specs = specs;
        let mut i = 0;
        while i < specs.len() {
            if specs[i].is_movable() {
                self.flags = self.flags.with(Flag::MovableKeys);
            }
            i += 1;
        }
        self
    }

    pub(in crate::command) const fn docs(mut self, docs: &'static Docs) -> Spec {
        self.docs = docs;
        self
    }
}

/// All rows; subcommands directly follow their command.
pub fn all() -> &'static [Spec] {
    &TABLE
}

/// The rows of commands, without subcommands.
pub fn commands() -> impl Iterator<Item = &'static Spec> {
    TABLE.iter().filter(|spec| spec.is_command())
}

/// The row with this ID.
#[inline]
pub fn by_id(id: CommandId) -> &'static Spec {
    &TABLE[id.index()]
}

/// Finds a command by name, ignoring case.
#[inline]
pub fn lookup(name: &[u8]) -> Option<&'static Spec> {
    let wanted = lookup::Words::of(name);
    let mut at = wanted.home(SLOTS.len());
    loop {
        let slot = &SLOTS[at];
        let spec = &TABLE[usize::from(slot.row)];
        if slot.words == wanted
            && (slot.is_exact || spec.name.as_bytes().eq_ignore_ascii_case(name))
        {
            return Some(spec);
        }
        if slot.is_free() {
            return None;
        }
        at = (at + 1) % SLOTS.len();
    }
}

/// Finds a subcommand of `parent` by name, ignoring case.
pub fn subcommand(parent: &Spec, name: &[u8]) -> Option<&'static Spec> {
    let start = parent.name.len() + "|".len();
    parent.subcommands().iter().find(|sub| sub.name.as_bytes()[start..].eq_ignore_ascii_case(name))
}

/// Finds a command or subcommand by its full name, such as `get` or `client|list`.
pub fn lookup_full(name: &[u8]) -> Option<&'static Spec> {
    match name.iter().position(|&b| b == b'|') {
        Some(bar) => subcommand(lookup(&name[..bar])?, &name[bar + 1..]),
        None => lookup(name),
    }
}

/// ID of the command with this full name, for use in constants.
///
/// # Panics
/// When there is none: a compile error where it belongs, in a constant.
pub const fn id_of(name: &str) -> CommandId {
    let mut row = 0;
    while row < COMMANDS {
        if same(NAMES[row].as_bytes(), name.as_bytes()) {
            return CommandId(row as u16);
        }
        row += 1;
    }
    panic!("no such command in the table")
}

const fn same(a: &[u8], b: &[u8]) -> bool {
    if a.len() != b.len() {
        return false;
    }
    let mut i = 0;
    while i < a.len() {
        if a[i] != b[i] {
            return false;
        }
        i += 1;
    }
    true
}
