//! The user of a connection: how it logs in, and how it follows changes of the users.

use super::{Client, Session};
use crate::acl::{Acl, Deleted, User, UserId};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The user of a client, as other threads see it.
#[derive(Debug, Default)]
pub(super) struct Login {
    /// `None` before the client has logged in. The users are read under this lock, and a change
    /// takes it after they are replaced, so that no client keeps an outdated user.
    user: Mutex<Option<Arc<User>>>,
    is_restricted: AtomicBool,
}

impl Client {
    /// Its user; `None` before it has logged in.
    pub fn user(&self) -> Option<Arc<User>> {
        self.login.user.lock().clone()
    }

    /// Its user, if its commands must be checked.
    #[inline]
    pub fn restricted_user(&self) -> Option<Arc<User>> {
        if self.login.is_restricted.load(Ordering::Acquire) { self.user() } else { None }
    }

    /// Replaces its user by the current form, and returns whether that differs.
    ///
    /// # Errors
    /// If the user was deleted. The client keeps the old form, and must be closed.
    pub fn refresh_user(&self, acl: &Acl) -> Result<bool, Deleted> {
        let mut slot = self.login.user.lock();
        let Some(old) = &*slot else { return Ok(false) };
        let new = acl.user(old.id()).ok_or(Deleted)?;
        let differs = !Arc::ptr_eq(old, &new);
        self.store_user(&mut slot, Some(new));
        Ok(differs)
    }

    pub(super) fn set_user(&self, user: Option<Arc<User>>) {
        self.store_user(&mut self.login.user.lock(), user);
    }

    fn store_user(&self, slot: &mut Option<Arc<User>>, user: Option<Arc<User>>) {
        // The Sentinel port has only commands that use no data.
        let is_restricted = |user: &Arc<User>| !user.is_unrestricted() && !self.is_sentinel();
        self.login.is_restricted.store(user.as_ref().is_some_and(is_restricted), Ordering::Release);
        *slot = user;
    }
}

impl Session {
    /// Logs in as a user whose credentials were checked.
    ///
    /// # Errors
    /// If the user was deleted meanwhile. Nothing has changed then.
    pub fn log_in(&mut self, acl: &Acl, id: UserId) -> Result<(), Deleted> {
        let mut slot = self.client.login.user.lock();
        self.client.store_user(&mut slot, Some(acl.user(id).ok_or(Deleted)?));
        drop(slot);
        (self.user, self.authenticated) = (id, true);
        self.client.set_authenticated(true);
        Ok(())
    }

    /// Logs in as `default` if that needs no password, and logs out otherwise.
    pub fn reset_login(&mut self, acl: &Acl) {
        let mut slot = self.client.login.user.lock();
        let user = acl.user(UserId::DEFAULT).filter(|user| user.is_open());
        (self.user, self.authenticated) = (UserId::DEFAULT, user.is_some());
        self.client.store_user(&mut slot, user);
        self.client.set_authenticated(self.authenticated);
    }
}
