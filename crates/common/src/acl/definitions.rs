//! The rules of all users as text: how they are read from files, and changed by commands.

use super::user::user_name;
use super::{DEFAULT_USER, Password, User, quoted};
use cluster::control::{Rules, USERS_BYTES_MAX, UsersChange};
use std::collections::{BTreeMap, BTreeSet};
use zeroize::Zeroizing;

/// The rules of `default` until they are changed.
pub(super) const DEFAULT_RULES: &str = "on nopass sanitize-payload ~* &* +@all";

/// The rules of all users by name, as ACL LIST shows them. Always includes `default`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definitions(BTreeMap<String, Rules>);

/// A change of the users.
pub enum Edit {
    /// ACL SETUSER: applies rules to a user, which is created if necessary.
    Set {
        /// The user.
        name: Vec<u8>,
        /// The rules, which may contain passwords.
        rules: Zeroizing<Vec<Vec<u8>>>,
    },
    /// ACL DELUSER.
    Delete(Vec<Vec<u8>>),
    /// ACL LOAD.
    Replace(Definitions),
    /// Changes nothing.
    Keep,
}

impl Edit {
    /// Replaces the passwords of `default`, as `requirepass` does. An empty one removes them.
    pub fn default_password(password: &[u8]) -> Edit {
        let rule = if password.is_empty() { b"nopass".into() } else { [b">", password].concat() };
        Edit::Set { name: DEFAULT_USER.into(), rules: vec![b"resetpass".into(), rule].into() }
    }
}

impl Default for Definitions {
    fn default() -> Definitions {
        Definitions::stored(BTreeMap::new())
    }
}

impl Definitions {
    /// Wraps rules that were checked before they were stored.
    pub fn stored(mut rules: BTreeMap<String, Rules>) -> Definitions {
        rules.entry(DEFAULT_USER.into()).or_insert_with(|| Rules(DEFAULT_RULES.into()));
        Definitions(rules)
    }

    /// Parses an ACL file: a line `user NAME RULE…` for each user, blank lines and `#` comments.
    ///
    /// # Errors
    /// The number of the first invalid line, and the reason.
    pub fn parse_file(text: &str) -> Result<Definitions, (usize, String)> {
        let lines = (1..).zip(text.lines().map(str::trim));
        let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let entry = |(number, line)| match first_word(line) {
            (keyword, entry) if keyword.eq_ignore_ascii_case("user") => Ok((number, entry)),
            _ => Err((number, "expected a line such as: user NAME on >PASSWORD ~* +@all".into())),
        };
        Definitions::parse_entries(lines.map(entry).collect::<Result<Vec<_>, _>>()?)
    }

    /// Parses numbered entries of the form `NAME RULE…`.
    ///
    /// # Errors
    /// The number of the first invalid entry, and the reason.
    pub fn parse_entries<'t>(
        entries: impl IntoIterator<Item = (usize, &'t str)>,
    ) -> Result<Definitions, (usize, String)> {
        let (mut users, mut last) = (BTreeMap::new(), 0);
        for (number, entry) in entries {
            let (name, rules) = first_word(entry);
            let user = user_name(name.as_bytes()).and_then(|name| User::parse(name, rules));
            let rules = Rules(user.map_err(|reason| (number, reason))?.describe());
            if users.insert(name.to_owned(), rules).is_some() {
                return Err((number, format!("Duplicate user '{name}' found")));
            }
            last = number;
        }
        Definitions::stored(users).checked().map_err(|reason| (last, reason))
    }

    /// The users after a change.
    ///
    /// # Errors
    /// Why the change is invalid.
    pub fn edited(&self, edit: &Edit) -> Result<Definitions, String> {
        let mut next = self.clone();
        match edit {
            Edit::Set { name, rules } => {
                let name = user_name(name)?;
                let known = self.0.get(name).map_or("", |rules| &rules.0);
                // `reset` must be able to repair rules that only another version can read.
                let user = User::parse(name, known).or_else(|reason| match rules.first() {
                    Some(first) if first.eq_ignore_ascii_case(b"reset") => Ok(User::blank(name)),
                    _ => Err(reason),
                })?;
                let user = user.with(rules.iter().map(Vec::as_slice))?;
                let rules = user.describe();
                // What is stored must be within the limits when it is read back.
                User::parse(name, &rules)?;
                next.0.insert(name.into(), Rules(rules));
            }
            Edit::Delete(names) if names.iter().any(|name| name == DEFAULT_USER.as_bytes()) => {
                return Err("The 'default' user cannot be removed".into());
            }
            Edit::Delete(names) => {
                for name in names.iter().filter_map(|name| str::from_utf8(name).ok()) {
                    next.0.remove(name);
                }
            }
            Edit::Replace(all) => next = all.clone(),
            Edit::Keep => {}
        }
        next.checked()
    }

    /// Checks what concerns several users.
    fn checked(self) -> Result<Definitions, String> {
        if self.iter().map(|(name, rules)| name.len() + rules.len()).sum::<usize>()
            > USERS_BYTES_MAX
        {
            return Err(format!("The rules of all users would exceed {USERS_BYTES_MAX} bytes"));
        }
        let words = self.iter().flat_map(|(_, rules)| rules.split(' '));
        let mut seen = BTreeSet::new();
        let repeated = words.filter(|word| word.starts_with("cert:")).find(|it| !seen.insert(*it));
        match repeated.map(|rule| quoted(rule.as_bytes())) {
            Some(rule) => Err(format!("Only one user can have the rule '{rule}'")),
            None => Ok(self),
        }
    }

    /// The change that turns `before` into these definitions.
    pub fn change_from(&self, before: &BTreeMap<String, Rules>) -> UsersChange {
        let deleted = before.keys().filter(|name| !self.0.contains_key(*name));
        let changed = self.0.iter().filter(|(name, rules)| before.get(*name) != Some(rules));
        let rules = changed.map(|(name, rules)| (name.clone(), Some(rules.clone())));
        let rules = rules.chain(deleted.map(|name| (name.clone(), None))).collect();
        UsersChange { rules, login_key: None }
    }

    /// The names with their rules, in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, rules)| (name.as_str(), rules.0.as_str()))
    }

    /// The text of an ACL file with these users.
    pub fn file(&self) -> String {
        self.iter().flat_map(|(name, rules)| ["user ", name, " ", rules, "\n"]).collect()
    }

    /// Whether `default` needs no password by its rules.
    pub fn is_default_open(&self) -> bool {
        self.default_user().is_some_and(|user| user.is_open())
    }

    /// The passwords that the rules give `default`.
    pub fn default_passwords(&self) -> Vec<Password> {
        self.default_user().map(|user| user.passwords).unwrap_or_default()
    }

    fn default_user(&self) -> Option<User> {
        User::parse(DEFAULT_USER, &self.0.get(DEFAULT_USER)?.0).ok()
    }
}

fn first_word(text: &str) -> (&str, &str) {
    let text = text.trim();
    text.split_once(|c: char| c.is_ascii_whitespace()).unwrap_or((text, ""))
}
