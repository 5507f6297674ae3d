//! Stores the users of a single node, and reports when a restart would undo a change.

use crate::server::Server;
use crabcache_common::acl::{Password, UserId};
use crabcache_common::config::{self, Config};
use std::path::Path;
use std::sync::atomic::Ordering;

const PASSWORD_RETURNS: &str = "the users were stored, but server.requirepass gives the user \
                                default a password again at the next start: remove that setting";
const NEEDS_ACL_SAVE: &str = "the settings were stored, but the password of the user default \
                              differs from the one in server.acl_file: store it with ACL SAVE";
const USERS_OVERRIDDEN: &str = "the settings were stored, but not the users, since the environment \
                                or --set overrides server.users: move it to the file";

impl Server {
    /// ACL SAVE.
    pub(super) fn save_users(&self, config: &Config) -> Result<(), String> {
        let _turn = self.changing_config.lock();
        let (path, users) = (&config.server.acl_file, self.shared.acl.users());
        config::replace_file(path, users.definitions().file().as_bytes())
            .map_err(|reason| format!("cannot write {}: {reason}", path.display()))?;
        self.has_changed_users.store(false, Ordering::Relaxed);
        self.check_password_stays_removed()
    }

    /// The part of CONFIG REWRITE that concerns users. The caller holds `changing_config`.
    pub(in crate::server) fn rewrite_users(
        &self,
        path: &Path,
        config: &Config,
    ) -> Result<(), String> {
        if !self.has_changed_users.load(Ordering::Relaxed) {
            return Ok(());
        }
        let users = self.shared.acl.users();
        if !config.server.acl_file.as_os_str().is_empty() {
            let is_stored =
                config.users()?.default_passwords() == users.definitions().default_passwords();
            return is_stored.then_some(()).ok_or_else(|| NEEDS_ACL_SAVE.into());
        }
        if config.given.overrides_file("server.users") {
            return Err(USERS_OVERRIDDEN.into());
        }
        config::rewrite_users(path, users.definitions())?;
        if !config.given.overrides_file("server.requirepass") {
            self.config.lock().server.requirepass = None;
        }
        self.check_password_stays_removed()?;
        self.has_changed_users.store(false, Ordering::Relaxed);
        Ok(())
    }

    fn check_password_stays_removed(&self) -> Result<(), String> {
        let returns = !self.is_cluster_enabled
            && self.config.lock().server.requirepass.is_some()
            && self.shared.acl.users().definitions().is_default_open();
        if returns { Err(PASSWORD_RETURNS.into()) } else { Ok(()) }
    }

    /// Whether `server.requirepass` is set, but is not a password of the user `default`.
    pub(in crate::server) fn ignores_password(&self, config: &Config) -> bool {
        let Some(configured) = &config.server.requirepass else { return false };
        let configured = Password::of(configured.expose().as_bytes());
        let default = self.shared.acl.user(UserId::DEFAULT);
        default.is_some_and(|user| !user.passwords().contains(&configured))
    }
}
