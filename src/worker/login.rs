//! The user of a connection: how it logs in, and how it follows changes of the users.

use super::{Client, Session, Shared};
use crate::audit::{Event, Kind, OK, Via};
use crabcache_common::acl::{
    Acl, ConnectionPermit, Deleted, TooManyConnections, User, UserId, UserIdCell,
};
use parking_lot::Mutex;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// The user of a client, as other threads see it.
#[derive(Debug, Default)]
pub(super) struct Login {
    /// `None` before the client has logged in. The users are read under this lock, and a change
    /// takes it after they are replaced, so that no client keeps an outdated user.
    user: Mutex<Option<Arc<User>>>,
    /// The ID of that user; `default` before the client has logged in.
    id: UserIdCell,
    is_restricted: AtomicBool,
    /// The user's rate limit; 0: none.
    rate: AtomicU32,
    /// Counts the connection for its user.
    permit: Mutex<Option<ConnectionPermit>>,
    /// A login without a command that was over the limit. The first command that needs it fails.
    refused: Mutex<Option<Box<(TooManyConnections, Via)>>>,
}

/// Why a client with valid credentials is not logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginError {
    /// The user was deleted meanwhile.
    Deleted,
    /// The user has reached its connection limit.
    OverLimit(TooManyConnections),
}

impl Client {
    /// Its user; `None` before it has logged in.
    pub fn user(&self) -> Option<Arc<User>> {
        self.login.user.lock().clone()
    }

    /// The ID of its user.
    #[inline]
    pub(super) fn user_id(&self) -> UserId {
        self.login.id.get()
    }

    /// Its user, if its commands must be checked.
    #[inline]
    pub fn restricted_user(&self) -> Option<Arc<User>> {
        if self.login.is_restricted.load(Ordering::Acquire) { self.user() } else { None }
    }

    /// The most commands per second of its user.
    pub(super) fn rate(&self) -> Option<NonZeroU32> {
        NonZeroU32::new(self.login.rate.load(Ordering::Acquire))
    }

    /// Stops counting the connection for its user.
    pub(super) fn release_user(&self) {
        *self.login.permit.lock() = None;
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
        let rate = user.as_ref().and_then(|user| user.rate());
        self.login.rate.store(rate.map_or(0, u32::from), Ordering::Release);
        self.login.id.set(user.as_ref().map_or(UserId::DEFAULT, |user| user.id()));
        *slot = user;
    }
}

impl Session {
    /// Logs in as a user whose credentials were checked.
    ///
    /// # Errors
    /// If the user was deleted meanwhile, or has too many connections. Nothing has changed then.
    pub fn log_in(&mut self, acl: &Acl, id: UserId) -> Result<(), LoginError> {
        let (client, mut slot) = (&self.client, self.client.login.user.lock());
        let user = acl.user(id).ok_or(LoginError::Deleted)?;
        if slot.as_ref().is_none_or(|known| known.id() != id) && !client.is_of_other_node() {
            *client.login.permit.lock() = Some(user.connect().map_err(LoginError::OverLimit)?);
        }
        client.store_user(&mut slot, Some(user));
        *client.login.refused.lock() = None;
        self.authenticated = true;
        client.set_authenticated(true);
        Ok(())
    }

    /// Logs in as `default` if that needs no password and is within its connection limit, and logs
    /// out otherwise.
    pub fn reset_login(&mut self, acl: &Acl) {
        // Checked again afterwards, since a password may be set in between.
        match acl.is_open().then(|| self.log_in(acl, UserId::DEFAULT)) {
            Some(Ok(())) if acl.is_open() => {}
            Some(Err(LoginError::OverLimit(error))) => self.log_out(Some((error, Via::Resp))),
            _ => self.log_out(None),
        }
    }

    /// Logs in as the user that has the rule `cert:<name>` for a name in the client's certificate.
    pub(super) fn log_in_by_certificate(&mut self, shared: &Shared) {
        let (acl, mut names) = (&shared.acl, self.client.certificate_names().iter());
        let Some(user) = names.find_map(|name| acl.users().by_certificate(name).cloned()) else {
            return;
        };
        match self.log_in(acl, user.id()) {
            Ok(()) => self.audit_connect(shared, user.name(), Via::Certificate, OK),
            Err(LoginError::OverLimit(error)) => self.log_out(Some((error, Via::Certificate))),
            // The client has to authenticate like any other.
            Err(LoginError::Deleted) => {}
        }
    }

    /// If the client is logged out only because of a connection limit, counts and records that, and
    /// returns the error with which the connection ends. Until then it may log in as another user.
    pub fn take_login_refusal(&self, shared: &Shared, worker: usize) -> Option<String> {
        let (error, via) = *self.client.login.refused.lock().take()?;
        let text = error.to_string();
        shared.metrics.worker(worker).logins_over_limit.add(1);
        self.audit_connect(shared, &error.user, via, &text);
        Some(text)
    }

    fn log_out(&mut self, refused: Option<(TooManyConnections, Via)>) {
        self.client.set_user(None);
        self.client.release_user();
        *self.client.login.refused.lock() = refused.map(Box::new);
        self.authenticated = false;
        self.client.set_authenticated(false);
    }

    fn audit_connect(&self, shared: &Shared, user: &str, via: Via, outcome: &str) {
        shared.record(&Event {
            kind: if outcome == OK { Kind::Login } else { Kind::Denial },
            user: Some(user),
            address: Some(self.client.peer),
            via,
            command: "connect",
            request_id: self.client.request_id().as_deref(),
            object: None,
            outcome,
        });
    }
}
