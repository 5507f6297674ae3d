//! Puts changed users into force, also for connections that are idle.

use crate::messages::{Kind, Who};
use crate::worker::{Client, Shared};
use crabcache_common::acl::{Definitions, Deleted, User};
use crabcache_protocol::command::spec::{self, CommandId};

const MONITOR: CommandId = spec::id_of("monitor");

/// Replaces the users. Callers must take turns.
pub(super) fn install_users(shared: &Shared, definitions: Definitions) {
    let before = shared.acl.users();
    for (user, reason) in shared.acl.install(definitions) {
        tracing::error!(user, reason, "this version cannot read a user's rules: it is disabled");
    }
    shared.streams.revoke_tickets(|id| {
        let forms = before.by_id(id).zip(shared.acl.user(id));
        forms.is_some_and(|(old, new)| !new.accepts_logins_of(old))
    });
    let mut changed = shared.clients.all();
    changed.retain(|client| client.refresh_user(&shared.acl) != Ok(false));
    shared.status.announce_change();
    shared.streams.wake_all();
    for client in changed {
        if has_lost_access(shared, &client) {
            // The client that made the change gets its reply first.
            if !client.changes_users() {
                client.abort();
            }
            continue;
        }
        shared.waiters.wake_client(client.id);
        if let Some(tracker) = shared.tracking.tracker(Who::Client(client.id))
            && client.restricted_user().is_some()
        {
            // It gets no more invalidations for the keys that it may no longer read.
            tracker.forget_all();
        }
    }
}

/// Whether a client's user was deleted, or may no longer have one of its subscriptions.
pub(super) fn has_lost_access(shared: &Shared, client: &Client) -> bool {
    if client.refresh_user(&shared.acl) == Err(Deleted) {
        return true;
    }
    let Some(user) = client.restricted_user() else { return false };
    let subscriber = client.subscriber.lock();
    subscriber.iter().any(|subscriber| {
        let is_lost = |kind| subscriber.names(kind).iter().any(|it| !may_keep(&user, kind, it));
        Kind::ALL.into_iter().any(is_lost)
    })
}

/// Whether a user may have a subscription.
pub(in crate::server) fn may_keep(user: &User, kind: Kind, name: &[u8]) -> bool {
    match kind {
        Kind::Monitor => user.may_run(MONITOR),
        _ => user.may_use_channel(name, kind == Kind::Pattern),
    }
}
