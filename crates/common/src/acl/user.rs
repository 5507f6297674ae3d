//! A user: credentials, limits and selectors. Parses and prints its rules.

use super::password::Password;
use super::quoted;
use super::selector::{SYNTAX, Selector, TOO_MANY, joined};
use crate::limits::acl::{ENTRIES_MAX, NAME_BYTES_MAX, RULES_BYTES_MAX, SELECTORS_MAX};
use std::borrow::Cow;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The user of connections that name no other.
pub const DEFAULT_USER: &str = "default";

const BAD_DIGEST: &str = "The password hash must be exactly 64 characters and contain only \
                          lowercase hexadecimal characters";
const NO_PASSWORD: &str = "The password you are trying to remove from the user does not exist";
const BAD_RATE: &str = "Expected commands per second, such as rate:1000/s, or rate:0 for no limit";
const BAD_CONNECTIONS: &str = "Expected a number, such as connections:100, or 0 for no limit";
const NOT_UTF8: &str = "Rules must be UTF-8; use ? in a pattern for other bytes";
const AMBIGUOUS: &str = "A pattern in a selector must not end with a parenthesis; write [)]";

/// Identifies a user within this process. A deleted user's ID is never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UserId(pub(super) u32);

impl UserId {
    /// Not a user: the node itself, or a caller whom another node has found unrestricted.
    pub const NODE: UserId = UserId(0);
    /// The user [`DEFAULT_USER`].
    pub const DEFAULT: UserId = UserId(1);
}

/// A [`UserId`] that can be changed through a shared reference; at first [`UserId::NODE`].
#[derive(Debug, Default)]
pub struct UserIdCell(AtomicU32);

impl UserIdCell {
    /// The ID.
    #[inline]
    pub fn get(&self) -> UserId {
        UserId(self.0.load(Ordering::Relaxed))
    }

    /// Replaces the ID.
    pub fn set(&self, id: UserId) {
        self.0.store(id.0, Ordering::Relaxed);
    }
}

/// A user. A change creates a new value with the same ID.
#[derive(Clone, Debug)]
pub struct User {
    pub(super) id: UserId,
    name: String,
    is_on: bool,
    needs_no_password: bool,
    /// Kept only to be shown: RESTORE always validates its payload.
    skips_sanitizing: bool,
    pub(super) passwords: Vec<Password>,
    certificates: Vec<String>,
    rate: Option<NonZeroU32>,
    connections: Option<NonZeroU32>,
    /// Its connections on this node; shared with its earlier and later forms.
    pub(super) open: Arc<AtomicU32>,
    pub(super) root: Selector,
    selectors: Vec<Selector>,
    is_unrestricted: bool,
}

impl User {
    /// A user that is off and may do nothing.
    pub(super) fn blank(name: &str) -> User {
        User {
            id: UserId::NODE,
            name: name.into(),
            is_on: false,
            needs_no_password: false,
            skips_sanitizing: false,
            passwords: Vec::new(),
            certificates: Vec::new(),
            rate: None,
            connections: None,
            open: Arc::default(),
            root: Selector::default(),
            selectors: Vec::new(),
            is_unrestricted: false,
        }
    }

    /// Parses rules that are separated by blanks.
    ///
    /// # Errors
    /// The invalid rule and the reason.
    pub fn parse(name: &str, rules: &str) -> Result<User, String> {
        let words = rules.split_ascii_whitespace().map(str::as_bytes);
        User::blank(name).with(words.clone()).map_err(|reason| {
            // Blanks split a password into words, which the error must not quote.
            let mut later = words.skip_while(|word| !word.starts_with(b">")).skip(1);
            let is_quoted = |word: &[u8]| reason.contains(&format!("'{}'", shown(word)));
            let is_command_rule = |word: &[u8]| matches!(word, [b'+' | b'-', ..]);
            match later.position(|word| is_quoted(word) && !is_command_rule(word)) {
                Some(at) => format!(
                    "Word {} after the password is not a valid rule. A password with blanks must \
                     be written as #DIGEST",
                    at + 1
                ),
                None => reason,
            }
        })
    }

    /// The user after these rules.
    pub(super) fn with<'r>(
        mut self,
        mut words: impl Iterator<Item = &'r [u8]> + Clone,
    ) -> Result<User, String> {
        if words.clone().map(|word| word.len() + 1).sum::<usize>() > RULES_BYTES_MAX {
            return Err(format!("The rules are longer than {RULES_BYTES_MAX} bytes"));
        }
        while let Some(word) = words.next() {
            // A selector may be spread over several words.
            let mut rule = Cow::Borrowed(word);
            while word.starts_with(b"(") && !rule.ends_with(b")") {
                let next = words.next().ok_or_else(|| {
                    format!("Unmatched parenthesis in acl selector starting at '{}'.", shown(word))
                })?;
                rule.to_mut().extend(b" ".iter().chain(next));
            }
            self.apply(&rule).map_err(|reason| {
                format!("Error in ACL SETUSER modifier '{}': {reason}", shown(&rule))
            })?;
        }
        let is_unrestricted = self.all_selectors().any(Selector::is_unrestricted);
        Ok(User { is_unrestricted, ..self })
    }

    fn apply(&mut self, rule: &[u8]) -> Result<(), &'static str> {
        match rule {
            [] => {}
            [b'>', text @ ..] => self.add_password(Password::of(text)),
            [b'#', digits @ ..] => self.add_password(Password::from_hex(digits).ok_or(BAD_DIGEST)?),
            [b'<', text @ ..] => self.remove_password(&Password::of(text))?,
            [b'!', digits @ ..] => {
                self.remove_password(&Password::from_hex(digits).ok_or(BAD_DIGEST)?)?;
            }
            [b'(', inner @ .., b')'] => self.selectors.push(selector(inner)?),
            _ => self.apply_word(word(rule)?)?,
        }
        let entries = self.passwords.len().max(self.certificates.len());
        let fits = entries <= ENTRIES_MAX && self.selectors.len() <= SELECTORS_MAX;
        fits.then_some(()).ok_or(TOO_MANY)
    }

    fn apply_word(&mut self, rule: &str) -> Result<(), &'static str> {
        let lower = rule.to_ascii_lowercase();
        match lower.split_once(':').map_or((&lower[..], None), |(key, value)| (key, Some(value))) {
            (state @ ("on" | "off"), None) => self.is_on = state == "on",
            (kind @ ("nopass" | "resetpass"), None) => {
                self.needs_no_password = kind == "nopass";
                self.passwords.clear();
            }
            ("sanitize-payload", None) => self.skips_sanitizing = false,
            ("skip-sanitize-payload", None) => self.skips_sanitizing = true,
            ("clearselectors", None) => self.selectors.clear(),
            ("reset", None) => *self = User::blank(&self.name),
            ("resetcerts", None) => self.certificates.clear(),
            ("cert", Some(lower)) if !lower.is_empty() => {
                let name = &rule[rule.len() - lower.len()..];
                if !self.certificates.iter().any(|known| known == name) {
                    self.certificates.push(name.into());
                }
            }
            ("rate", Some(rate)) => {
                let rate = rate.strip_suffix("/s").unwrap_or(rate);
                self.rate = NonZeroU32::new(rate.parse().map_err(|_| BAD_RATE)?);
            }
            ("connections", Some(count)) => {
                self.connections = NonZeroU32::new(count.parse().map_err(|_| BAD_CONNECTIONS)?);
            }
            _ => self.root.apply(rule)?,
        }
        Ok(())
    }

    fn add_password(&mut self, password: Password) {
        self.needs_no_password = false;
        if !self.passwords.contains(&password) {
            self.passwords.push(password);
        }
    }

    fn remove_password(&mut self, password: &Password) -> Result<(), &'static str> {
        let at = self.passwords.iter().position(|known| known == password).ok_or(NO_PASSWORD)?;
        self.passwords.remove(at);
        Ok(())
    }

    /// Its rules as ACL LIST shows them, which [`User::parse`] reads back.
    pub fn describe(&self) -> String {
        let words = self.flags().map(String::from);
        let words = words
            .chain(self.skips_sanitizing.then(|| "skip-sanitize-payload".into()))
            .chain((!self.skips_sanitizing).then(|| "sanitize-payload".into()))
            .chain(self.passwords.iter().map(|password| format!("#{}", password.digest_hex())))
            .chain(self.certificates.iter().map(|name| format!("cert:{name}")))
            .chain(self.rate.map(|rate| format!("rate:{rate}/s")))
            .chain(self.connections.map(|count| format!("connections:{count}")))
            .chain([self.root.describe()]);
        joined(words.chain(self.selectors.iter().map(|one| format!("({})", one.describe()))))
    }

    /// `on` or `off`, and `nopass` if it applies.
    pub fn flags(&self) -> impl Iterator<Item = &'static str> + use<> {
        let state = if self.is_on { "on" } else { "off" };
        [state].into_iter().chain(self.needs_no_password.then_some("nopass"))
    }

    /// Makes `nopass` ineffective.
    pub(super) fn require_password(&mut self) {
        self.needs_no_password = false;
    }

    /// Whether it may log in with this password, whose use is then recorded. All passwords are
    /// compared, each in constant time.
    pub fn accepts(&self, candidate: &Password, now_ms: u64) -> bool {
        let matches = self.passwords.iter().filter(|known| *known == candidate && self.is_on);
        matches.inspect(|known| known.note_use(now_ms)).count() > 0 || self.is_open()
    }

    /// Whether every login that an earlier form of the user accepted is still valid.
    pub fn accepts_logins_of(&self, earlier: &User) -> bool {
        let has_passwords = !earlier.needs_no_password
            && earlier.passwords.iter().all(|password| self.passwords.contains(password));
        self.is_on
            && (self.needs_no_password || has_passwords)
            && earlier.certificates.iter().all(|name| self.certificates.contains(name))
    }

    /// Whether anyone may log in as this user.
    pub fn is_open(&self) -> bool {
        self.is_on && self.needs_no_password
    }

    /// Whether it may log in at all.
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Whether it may run every command on everything.
    pub fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// Its ID in this process.
    pub fn id(&self) -> UserId {
        self.id
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its passwords.
    pub fn passwords(&self) -> &[Password] {
        &self.passwords
    }

    /// The names of the client certificates that log in as this user.
    pub fn certificates(&self) -> &[String] {
        &self.certificates
    }

    /// Most commands per second on each node.
    pub fn rate(&self) -> Option<NonZeroU32> {
        self.rate
    }

    /// Most connections on each node.
    pub fn connections(&self) -> Option<NonZeroU32> {
        self.connections
    }

    /// The rules outside parentheses.
    pub fn root(&self) -> &Selector {
        &self.root
    }

    /// The rules in parentheses.
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    pub(super) fn all_selectors(&self) -> impl Iterator<Item = &Selector> {
        [&self.root].into_iter().chain(&self.selectors)
    }
}

/// Checks the name of a user.
pub(super) fn user_name(name: &[u8]) -> Result<&str, String> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(format!("Usernames must have 1 to {NAME_BYTES_MAX} bytes"));
    }
    word(name).map_err(|reason| match reason {
        NOT_UTF8 => "Usernames must be UTF-8".into(),
        _ => "Usernames can't contain spaces or null characters".into(),
    })
}

/// The text of a rule that can be stored on one line between spaces.
fn word(bytes: &[u8]) -> Result<&str, &'static str> {
    let text = str::from_utf8(bytes).map_err(|_| NOT_UTF8)?;
    if text.contains(|c: char| c.is_whitespace() || c.is_control()) {
        Err(SYNTAX)
    } else {
        Ok(text)
    }
}

/// Parses the rules between parentheses.
fn selector(rules: &[u8]) -> Result<Selector, &'static str> {
    let mut selector = Selector::default();
    for rule in rules.split(|byte| *byte == b' ').filter(|rule| !rule.is_empty()) {
        selector.apply(word(rule)?)?;
    }
    // It would end the selector when the stored rules are read back.
    if selector.describe().split(' ').any(|rule| rule.ends_with(')')) {
        return Err(AMBIGUOUS);
    }
    Ok(selector)
}

/// A rule for an error message, without passwords.
fn shown(rule: &[u8]) -> String {
    let is_secret = |at: &usize| {
        matches!(rule[*at], b'>' | b'<') && (*at == 0 || matches!(rule[*at - 1], b' ' | b'('))
    };
    match (0..rule.len()).find(is_secret) {
        Some(at) => format!("{}(redacted)", quoted(&rule[..=at])),
        None => quoted(rule),
    }
}
