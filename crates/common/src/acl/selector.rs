//! A selector: a set of commands, with the keys, channels and databases that they may use. Parses
//! and prints its rules; `check` applies them to commands.

use super::category::category_members;
use super::foreign::is_foreign;
use super::pattern::Pattern;
use crate::limits::acl::ENTRIES_MAX;
use cluster::database::{Database, PINNED_DATABASES};
use crabcache_protocol::command::spec::{self, COMMAND_IDS, CommandId, Spec};

pub(super) const SYNTAX: &str = "Syntax error";
pub(super) const TOO_MANY: &str = "Too many rules of this kind";
const UNKNOWN: &str = "Unknown command or category name in ACL";
const FIRST_ARG: &str = "Allowing first-arg of a subcommand is not supported";
const AFTER_ALL_KEYS: &str = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not \
    valid and does not have any effect. Try 'resetkeys' to start with an empty list of patterns";
const AFTER_ALL_CHANNELS: &str = "Adding a pattern after the * pattern (or the 'allchannels' \
    flag) is not valid and does not have any effect. Try 'resetchannels' to start with an empty \
    list of channels";
const BAD_DATABASES: &str = "Expected database numbers from 0 to 16, separated by commas";

const ALL_DATABASES: u32 = (2 << PINNED_DATABASES) - 1;

/// Access to a key, as a set of bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Access(u8);

impl Access {
    /// Enough to learn that the key exists, and its type and size.
    pub(super) const ANY: Access = Access(0);
    pub(super) const READ: Access = Access(1);
    pub(super) const WRITE: Access = Access(2);
    pub(super) const BOTH: Access = Access(3);

    pub(super) fn with(self, other: Access) -> Access {
        Access(self.0 | other.0)
    }

    #[inline]
    fn includes(self, other: Access) -> bool {
        self.0 & other.0 == other.0
    }
}

/// Commands, and what they may use. A user's command runs if one of its selectors allows all of it.
#[derive(Clone, Debug)]
pub struct Selector {
    /// A bit for each row of the command table.
    commands: [u64; COMMAND_IDS.div_ceil(64)],
    /// Whether `command_rules` follow `+@all` and not `-@all`.
    starts_with_all: bool,
    /// The rules that led to `commands`, without those that later ones have replaced.
    command_rules: Vec<String>,
    /// Commands that are allowed only with this first argument, as in `+select|0`.
    first_args: Vec<(CommandId, String)>,
    keys: Vec<(Access, Pattern)>,
    channels: Vec<Pattern>,
    /// A bit for each database, by its real number.
    databases: u32,
}

impl Default for Selector {
    /// Allows no command, key or channel, in all databases.
    fn default() -> Selector {
        Selector {
            commands: [0; COMMAND_IDS.div_ceil(64)],
            starts_with_all: false,
            command_rules: Vec::new(),
            first_args: Vec::new(),
            keys: Vec::new(),
            channels: Vec::new(),
            databases: ALL_DATABASES,
        }
    }
}

impl Selector {
    /// Applies one rule. The error is the reason, in Redis's words where it has them.
    pub(super) fn apply(&mut self, rule: &str) -> Result<(), &'static str> {
        match rule.to_ascii_lowercase().as_str() {
            "allkeys" | "~*" => self.keys = vec![(Access::BOTH, Pattern::new("*"))],
            "resetkeys" => self.keys.clear(),
            "allchannels" | "&*" => self.channels = vec![Pattern::new("*")],
            "resetchannels" => self.channels.clear(),
            "allcommands" | "+@all" => self.reset_commands(true),
            "nocommands" | "-@all" => self.reset_commands(false),
            "alldbs" => self.databases = ALL_DATABASES,
            "resetdbs" => self.databases = 0,
            lower => match (lower.strip_prefix("db="), rule.split_at_checked(1)) {
                (Some(numbers), _) => self.databases = databases(numbers).ok_or(BAD_DATABASES)?,
                (_, Some(("~", pattern))) => self.add_keys(Access::BOTH, pattern)?,
                (_, Some(("%", rest))) => {
                    let (letters, pattern) = rest.split_once('~').unwrap_or((rest, ""));
                    self.add_keys(access(letters).ok_or(SYNTAX)?, pattern)?;
                }
                (_, Some(("&", pattern))) => self.add_channels(pattern)?,
                (_, Some((sign @ ("+" | "-"), _))) => self.change_commands(lower, sign == "+")?,
                _ => return Err(SYNTAX),
            },
        }
        let longest = self.keys.len().max(self.channels.len()).max(self.command_rules.len());
        if longest > ENTRIES_MAX { Err(TOO_MANY) } else { Ok(()) }
    }

    fn add_keys(&mut self, access: Access, pattern: &str) -> Result<(), &'static str> {
        if self.allows_all_keys(Access::BOTH) {
            return Err(AFTER_ALL_KEYS);
        }
        match self.keys.iter_mut().find(|(_, known)| known.text() == pattern) {
            Some((known, _)) => *known = known.with(access),
            None => self.keys.push((access, Pattern::new(pattern))),
        }
        if self.allows_all_keys(Access::BOTH) {
            self.keys.retain(|(_, pattern)| pattern.matches_all());
        }
        Ok(())
    }

    fn add_channels(&mut self, pattern: &str) -> Result<(), &'static str> {
        if self.allows_all_channels() {
            return Err(AFTER_ALL_CHANNELS);
        }
        if !self.channels.iter().any(|known| known.text() == pattern) {
            self.channels.push(Pattern::new(pattern));
        }
        Ok(())
    }

    fn reset_commands(&mut self, allow: bool) {
        spec::all().iter().for_each(|spec| self.set_command(spec, allow));
        self.starts_with_all = allow;
        self.command_rules.clear();
    }

    /// Applies a lower-case rule that begins with `+` or `-`.
    fn change_commands(&mut self, rule: &str, allow: bool) -> Result<(), &'static str> {
        let name = &rule[1..];
        if let Some(members) = name.strip_prefix('@').and_then(|it| category_members(it.as_bytes()))
        {
            members.into_iter().for_each(|spec| self.set_command(spec, allow));
        } else if let Some(spec) = spec::lookup_full(name.as_bytes()) {
            spec.subcommands().iter().chain([spec]).for_each(|spec| self.set_command(spec, allow));
            // PUT is another form of SET, which a deny list from Redis cannot know.
            if rule == "-set" && !self.command_rules.iter().any(|earlier| earlier == "+put") {
                spec::lookup_full(b"put").into_iter().for_each(|put| self.set_command(put, false));
            }
        } else if !is_foreign(name) {
            let (command, argument) = name.rsplit_once('|').filter(|_| allow).ok_or(UNKNOWN)?;
            let spec = spec::lookup_full(command.as_bytes()).ok_or(UNKNOWN)?;
            match (spec.is_command(), spec.subcommands(), argument) {
                (false, ..) => return Err(FIRST_ARG),
                (_, [_, ..], _) => return Err(UNKNOWN),
                (.., "") => return Err(SYNTAX),
                _ if self.allows_first_arg(spec, argument.as_bytes()) => {}
                _ => self.first_args.push((spec.id, argument.into())),
            }
        }
        // A rule replaces earlier ones about the same name and about its subcommands.
        let is_replaced = |earlier: &str| {
            earlier[1..].strip_prefix(name).is_some_and(|it| it.is_empty() || it.starts_with('|'))
        };
        self.command_rules.retain(|earlier| !is_replaced(earlier));
        self.command_rules.push(rule.into());
        Ok(())
    }

    fn set_command(&mut self, spec: &Spec, allow: bool) {
        let (word, bit) = (&mut self.commands[spec.id.index() / 64], 1 << (spec.id.index() % 64));
        *word = if allow { *word | bit } else { *word & !bit };
        self.first_args.retain(|(id, _)| *id != spec.id);
    }

    /// Its command rules, as ACL GETUSER shows them.
    pub fn command_rules(&self) -> String {
        let first = if self.starts_with_all { "+@all" } else { "-@all" };
        joined([first.into()].into_iter().chain(self.command_rules.iter().cloned()))
    }

    /// Its key patterns, as ACL GETUSER shows them.
    pub fn key_rules(&self) -> String {
        joined(self.keys.iter().map(|(access, pattern)| match *access {
            Access::READ => format!("%R~{}", pattern.text()),
            Access::WRITE => format!("%W~{}", pattern.text()),
            _ => format!("~{}", pattern.text()),
        }))
    }

    /// Its channel patterns, as ACL GETUSER shows them.
    pub fn channel_rules(&self) -> String {
        joined(self.channels.iter().map(|pattern| format!("&{}", pattern.text())))
    }

    /// Its database rule; empty if it allows all databases.
    pub fn database_rule(&self) -> String {
        let numbers = (0..u32::BITS).filter(|number| self.databases & 1 << number != 0);
        match self.databases {
            ALL_DATABASES => String::new(),
            0 => "resetdbs".into(),
            _ => format!("db={}", numbers.map(|n| n.to_string()).collect::<Vec<_>>().join(",")),
        }
    }

    /// All its rules, as ACL LIST shows them.
    pub(super) fn describe(&self) -> String {
        let reset = if self.allows_all_channels() { "" } else { "resetchannels" };
        let (channels, databases) = (self.channel_rules(), self.database_rule());
        joined([self.key_rules(), reset.into(), channels, databases, self.command_rules()])
    }

    /// Whether it allows everything.
    pub(super) fn is_unrestricted(&self) -> bool {
        self.sees_everything()
            && self.allows_all_keys(Access::BOTH)
            && spec::all().iter().all(|spec| self.allows_command(spec.id))
    }

    /// Whether it may read all keys and channels, in all databases.
    pub(super) fn sees_everything(&self) -> bool {
        self.allows_all_keys(Access::READ)
            && self.allows_all_channels()
            && self.allows_database(None)
    }

    #[inline]
    pub(super) fn allows_command(&self, id: CommandId) -> bool {
        self.commands[id.index() / 64] & 1 << (id.index() % 64) != 0
    }

    pub(super) fn allows_first_arg(&self, spec: &Spec, argument: &[u8]) -> bool {
        let mut allowed = self.first_args.iter().filter(|(id, _)| *id == spec.id);
        allowed.any(|(_, allowed)| allowed.as_bytes().eq_ignore_ascii_case(argument))
    }

    /// Whether it allows a database; `None` stands for all of them.
    #[inline]
    pub(super) fn allows_database(&self, database: Option<Database>) -> bool {
        let needed = database.map_or(ALL_DATABASES, |database| 1 << database.number());
        self.databases & needed == needed
    }

    #[inline]
    pub(super) fn allows_key(&self, key: &[u8], needed: Access) -> bool {
        self.keys.iter().any(|(access, pattern)| access.includes(needed) && pattern.matches(key))
    }

    pub(super) fn allows_all_keys(&self, needed: Access) -> bool {
        self.keys.iter().any(|(access, pattern)| access.includes(needed) && pattern.matches_all())
    }

    pub(super) fn allows_prefix(&self, prefix: &[u8], needed: Access) -> bool {
        self.keys.iter().any(|(access, it)| access.includes(needed) && it.matches_all_under(prefix))
    }

    pub(super) fn allows_all_channels(&self) -> bool {
        self.channels.iter().any(Pattern::matches_all)
    }

    /// Whether it allows a channel. A pattern of PSUBSCRIBE must equal an allowed one.
    pub(super) fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.channels.iter().any(|allowed| match is_pattern {
            true => allowed.matches_all() || allowed.text().as_bytes() == name,
            false => allowed.matches(name),
        })
    }
}

/// The letters between `%` and `~`.
fn access(letters: &str) -> Option<Access> {
    let one = |letter| match letter {
        'R' | 'r' => Some(Access::READ),
        'W' | 'w' => Some(Access::WRITE),
        _ => None,
    };
    let all = letters.chars().try_fold(Access::ANY, |all, letter| Some(all.with(one(letter)?)));
    all.filter(|all| *all != Access::ANY)
}

fn databases(numbers: &str) -> Option<u32> {
    let add = |bits: u32, text: &str| Some(bits | 1 << Database::new(text.parse().ok()?)?.number());
    numbers.split(',').try_fold(0, add)
}

/// Joins the words that are not empty with spaces.
pub(super) fn joined(words: impl IntoIterator<Item = String>) -> String {
    words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}
