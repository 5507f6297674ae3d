//! Lists the users, and when each of their passwords was last used on any node.

use super::super::Operator;
use super::remote::Query;
use crate::limits::board::DIGEST_CHARS_SHOWN;
use crabcache_common::acl::{Password, User};
use crabcache_common::vitals::Reply;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Milliseconds since the Unix epoch, by [`use_key`].
type Uses = BTreeMap<String, u64>;

fn short_digest(password: &Password) -> String {
    password.digest_hex().chars().take(DIGEST_CHARS_SHOWN).collect()
}

fn use_key(user: &User, password: &Password) -> String {
    format!("{} {}", user.name(), short_digest(password))
}

impl Operator {
    /// The passwords that were used on this node since it started.
    pub(super) fn password_uses(&self) -> Uses {
        let mut uses = Uses::new();
        for user in self.shared.acl.users().all() {
            let used = |password| Some((use_key(user, password), password.last_used_ms()?));
            uses.extend(user.passwords().iter().filter_map(used));
        }
        uses
    }

    pub(super) async fn user_rows(&self) -> Reply {
        let mut reports: Vec<Uses> = self.query_others(&Query::PasswordUses).await;
        reports.push(self.password_uses());
        let row = |user: &Arc<User>| {
            let password = |password: &Password| {
                let key = use_key(user, password);
                let last_used_ms = reports.iter().filter_map(|uses| uses.get(&key)).max();
                json!({ "digest": short_digest(password), "last_used_ms": last_used_ms })
            };
            let passwords: Vec<Value> = user.passwords().iter().map(password).collect();
            let rules = user.describe();
            let is_shown = |rule: &&str| !rule.starts_with('#') && *rule != "sanitize-payload";
            let rules: Vec<&str> = rules.split(' ').filter(is_shown).collect();
            json!({ "name": user.name(), "rules": rules.join(" "), "passwords": passwords })
        };
        Reply::Json(self.shared.acl.users().all().map(row).collect::<Value>().to_string())
    }
}
