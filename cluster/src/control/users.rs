//! The users that all nodes of a cluster share. To the cluster a user is a name and a text of
//! rules, which only nodes interpret.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Most bytes of all users' names and rules. One command can replace them all, and a follower
/// receives a command in one message.
pub const USERS_BYTES_MAX: usize = 256 * 1024;

/// The users of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Users {
    /// Incremented by each change; 0 if there has been none.
    pub version: u64,
    /// Their rules by name.
    pub rules: BTreeMap<String, Rules>,
    /// The version at which each was created. A node that skips versions can so tell that a user
    /// was deleted and created again.
    pub created: BTreeMap<String, u64>,
    /// Signs dashboard logins, so that every node accepts them.
    pub login_key: Option<LoginKey>,
}

/// A user's rules as ACL LIST shows them. `Debug` omits them, since they contain password digests.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules(pub String);

/// A random secret key. `Debug` omits it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginKey(pub [u8; 32]);

/// A change of [`Users`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsersChange {
    /// New rules by name, or `None` for a user that is deleted.
    pub rules: BTreeMap<String, Option<Rules>>,
    /// Becomes the login key, unless there is one.
    pub login_key: Option<LoginKey>,
}

impl Users {
    /// The users after a change; `None` if they would exceed [`USERS_BYTES_MAX`].
    pub fn with(&self, change: &UsersChange) -> Option<Users> {
        let mut next = Users { version: self.version + 1, ..self.clone() };
        next.login_key = self.login_key.or(change.login_key);
        for (name, rules) in &change.rules {
            if let Some(rules) = rules {
                next.rules.insert(name.clone(), rules.clone());
                next.created.entry(name.clone()).or_insert(next.version);
            } else {
                next.rules.remove(name);
                next.created.remove(name);
            }
        }
        let bytes: usize = next.rules.iter().map(|(name, rules)| name.len() + rules.0.len()).sum();
        (bytes <= USERS_BYTES_MAX).then_some(next)
    }

    /// The users of an earlier version that were deleted since and then created again.
    pub fn recreated_since<'a>(&'a self, earlier: &'a Users) -> impl Iterator<Item = &'a str> {
        let is_newer = |name, version| earlier.created.get(name).is_some_and(|old| old != version);
        self.created
            .iter()
            .filter(move |(name, at)| is_newer(*name, *at))
            .map(|(name, _)| &name[..])
    }

    /// Whether a change would leave everything as it is.
    pub fn has(&self, change: &UsersChange) -> bool {
        (change.login_key.is_none() || self.login_key.is_some())
            && change.rules.iter().all(|(name, rules)| self.rules.get(name) == rules.as_ref())
    }
}

impl UsersChange {
    /// Bytes of its names and rules.
    pub fn bytes(&self) -> usize {
        let rule_bytes = |rules: &Option<Rules>| rules.as_ref().map_or(0, |rules| rules.0.len());
        self.rules.iter().map(|(name, rules)| name.len() + rule_bytes(rules)).sum()
    }
}

impl fmt::Debug for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Debug for LoginKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LoginKey")
    }
}
