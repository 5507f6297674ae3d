//! The users that are in force on a node.

use super::definitions::DEFAULT_RULES;
use super::{DEFAULT_USER, Definitions, DenialLog, User, UserId};
use arc_swap::ArcSwap;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// All users at one time.
#[derive(Debug, Default)]
pub struct Users {
    /// Counts the installed definitions.
    generation: u64,
    definitions: Definitions,
    by_name: BTreeMap<String, Arc<User>>,
    by_id: BTreeMap<UserId, Arc<User>>,
    by_certificate: HashMap<String, Arc<User>>,
    last_id: u32,
}

impl Users {
    /// The rules that these users were compiled from.
    pub fn definitions(&self) -> &Definitions {
        &self.definitions
    }

    /// The users in the order of their names.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Arc<User>> {
        self.by_name.values()
    }

    /// The user with this name.
    pub fn by_name(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.by_name.get(str::from_utf8(name).ok()?)
    }

    /// The user with this ID, unless it was deleted.
    pub fn by_id(&self, id: UserId) -> Option<&Arc<User>> {
        self.by_id.get(&id)
    }

    /// The user that has the rule `cert:<name>`, if it is on.
    pub fn by_certificate(&self, name: &str) -> Option<&Arc<User>> {
        self.by_certificate.get(name).filter(|user| user.is_on())
    }
}

/// A user no longer exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deleted;

/// The users of a node, and its log of denials.
#[derive(Debug)]
pub struct Acl {
    users: ArcSwap<Users>,
    /// Spares the lookup for nodes that do not use ACLs.
    is_default_unrestricted: AtomicBool,
    /// Whether `nopass` has no effect for `default` on this node.
    requires_password: bool,
    /// Whether `default` has its initial rules on this node, whatever is stored.
    resets_default: bool,
    /// The entries of ACL LOG.
    pub log: DenialLog,
}

impl Acl {
    /// Creates the users of a node. With `requires_password`, `nopass` has no effect for `default`.
    /// With `resets_default`, that user keeps its initial rules.
    pub fn new(definitions: Definitions, requires_password: bool, resets_default: bool) -> Acl {
        let acl = Acl {
            users: ArcSwap::from_pointee(Users { last_id: UserId::DEFAULT.0, ..Users::default() }),
            is_default_unrestricted: AtomicBool::new(false),
            requires_password,
            resets_default,
            log: DenialLog::default(),
        };
        acl.install(definitions);
        acl
    }

    /// Puts users into force. Callers must take turns. Rules that this version cannot read leave
    /// their user without any rights; their names and the reasons are returned.
    pub fn install(&self, definitions: Definitions) -> Vec<(String, String)> {
        let before = self.users.load_full();
        let unchanged: HashMap<&str, &str> = before.definitions.iter().collect();
        let (mut next, mut unreadable) = (Users::default(), Vec::new());
        (next.generation, next.last_id) = (before.generation + 1, before.last_id);
        for (name, rules) in definitions.iter() {
            let user = match before.by_name.get(name) {
                Some(known) if unchanged.get(name) == Some(&rules) => known.clone(),
                known => {
                    let mut user = self.compile(name, rules).unwrap_or_else(|reason| {
                        unreadable.push((name.into(), reason));
                        User::blank(name)
                    });
                    inherit(&mut user, known.map(|known| &**known), &mut next.last_id);
                    Arc::new(user)
                }
            };
            let certificates = user.certificates().iter();
            next.by_certificate.extend(certificates.map(|name| (name.clone(), user.clone())));
            next.by_id.insert(user.id, user.clone());
            next.by_name.insert(name.into(), user);
        }
        let is_unrestricted = next.by_id(UserId::DEFAULT).is_some_and(|it| it.is_unrestricted());
        self.users.store(Arc::new(Users { definitions, ..next }));
        self.is_default_unrestricted.store(is_unrestricted, Ordering::Release);
        unreadable
    }

    fn compile(&self, name: &str, rules: &str) -> Result<User, String> {
        let is_default = name == DEFAULT_USER;
        let rules = if is_default && self.resets_default { DEFAULT_RULES } else { rules };
        let mut user = User::parse(name, rules)?;
        if is_default && self.requires_password {
            user.require_password();
        }
        Ok(user)
    }

    /// The current users.
    pub fn users(&self) -> Arc<Users> {
        self.users.load_full()
    }

    /// A number that changes with the users.
    pub fn generation(&self) -> u64 {
        self.users.load().generation
    }

    /// The current form of a user, unless it was deleted.
    pub fn user(&self, id: UserId) -> Option<Arc<User>> {
        self.users.load().by_id(id).cloned()
    }

    /// Whether new connections are logged in as `default` without a password.
    pub fn is_open(&self) -> bool {
        self.users.load().by_id(UserId::DEFAULT).is_some_and(|user| user.is_open())
    }

    /// Whether `nopass` has no effect for `default` on this node.
    pub fn requires_password(&self) -> bool {
        self.requires_password
    }

    /// The user against which a caller's commands must be checked; `None` if it is unrestricted.
    ///
    /// # Errors
    /// If the user was deleted.
    #[inline]
    pub fn restricted_user(&self, id: UserId) -> Result<Option<Arc<User>>, Deleted> {
        match id {
            UserId::NODE => Ok(None),
            UserId::DEFAULT if self.is_default_unrestricted.load(Ordering::Acquire) => Ok(None),
            _ => Ok(Some(self.user(id).ok_or(Deleted)?).filter(|user| !user.is_unrestricted())),
        }
    }
}

/// Gives a user the ID of its earlier form, or a new one, and the times of its passwords' use.
fn inherit(user: &mut User, earlier: Option<&User>, last_id: &mut u32) {
    user.id = match earlier {
        Some(earlier) => earlier.id,
        None if user.name() == DEFAULT_USER => UserId::DEFAULT,
        None => {
            *last_id += 1;
            UserId(*last_id)
        }
    };
    user.open = earlier.map(|earlier| earlier.open.clone()).unwrap_or_default();
    let known = earlier.map_or(&[][..], User::passwords);
    for password in &mut user.passwords {
        if let Some(same) = known.iter().find(|known| *known == password) {
            password.clone_from(same);
        }
    }
}
