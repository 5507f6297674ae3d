//! Changes users: at once on a single node, through Raft in a cluster.

use super::revoke::{has_lost_access, install_users};
use crate::dispatch::{Answer, encoded};
use crate::server::Server;
use crate::worker::{Pause, Session};
use crabcache_common::acl::{Definitions, Edit};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::ReplyWriter;
use std::sync::atomic::Ordering;

const REQUIREPASS: &[u8] = b"requirepass";
const UNPROTECTED: &str = "ERR the default user needs a password, since this node listens on an \
                           address other than loopback and server.protected is true";

impl Server {
    /// Carries out a command that changes users. A client that loses access by its own change gets
    /// the reply before it is closed.
    pub(super) fn change_users(
        &self,
        edit: Edit,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let (client, counts) = (session.client.clone(), matches!(edit, Edit::Delete(_)));
        let reply = move |result: Result<usize, String>, out: &mut dyn ReplyWriter| match result {
            Ok(deleted) if counts => out.integer(deleted as i64),
            Ok(_) => out.simple("OK"),
            Err(text) => out.error(&text),
        };
        if !self.is_cluster_enabled {
            client.set_changes_users(true);
            reply(self.change_own_users(&edit), out);
            client.set_changes_users(false);
            return has_lost_access(&self.shared, &client).then_some(Pause::Close);
        }
        let Some(server) = self.itself.upgrade() else {
            out.error(super::cluster::NO_MEMBER);
            return None;
        };
        let (version, after) = (session.version, (server.clone(), client.clone()));
        let answer = async move {
            client.set_changes_users(true);
            let result = server.change_cluster_users(&edit, None).await;
            encoded(version, |out| reply(result, out))
        };
        session.answer_then(answer, move || {
            let (server, client) = after;
            client.set_changes_users(false);
            if has_lost_access(&server.shared, &client) {
                client.abort();
            }
        });
        Some(Pause::Reply)
    }

    /// Changes the users of a single node, and returns how many were deleted.
    fn change_own_users(&self, edit: &Edit) -> Result<usize, String> {
        let _turn = self.changing_config.lock();
        let users = self.shared.acl.users();
        let (next, deleted) = self.plan_users(users.definitions(), edit)?;
        if next != *users.definitions() {
            install_users(&self.shared, next);
            self.has_changed_users.store(true, Ordering::Relaxed);
        }
        Ok(deleted)
    }

    /// The users after a change and the number of deleted ones, or the error reply.
    pub(super) fn plan_users(
        &self,
        before: &Definitions,
        edit: &Edit,
    ) -> Result<(Definitions, usize), String> {
        let next = before.edited(edit).map_err(|reason| format!("ERR {reason}"))?;
        // Such a node ignores `nopass`, so nobody could log in as `default` any more.
        let is_exposed = self.shared.acl.requires_password() && self.tokens.is_empty();
        if is_exposed && next.is_default_open() && !before.is_default_open() {
            return Err(UNPROTECTED.into());
        }
        let deleted = before.iter().len().saturating_sub(next.iter().len());
        Ok((next, deleted))
    }

    /// Whether the arguments of CONFIG SET, without both names, change `requirepass`.
    pub(in crate::server) fn sets_password(&self, args: Args<'_>) -> bool {
        let is_open = || self.shared.acl.users().definitions().is_default_open();
        let mut names = (0..args.len().saturating_sub(1)).step_by(2);
        names.any(|at| {
            // Tools that restore a whole configuration send an empty value among the others.
            args.get(at).eq_ignore_ascii_case(REQUIREPASS)
                && !(args.len() > 2 && args.get(at + 1).is_empty() && is_open())
        })
    }

    /// CONFIG SET requirepass.
    pub(in crate::server) fn set_password(
        &self,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        if args.len() != 2 {
            out.error(
                "ERR CONFIG SET failed (possibly related to argument 'requirepass') - it must be \
                 set on its own",
            );
            return None;
        }
        self.change_users(Edit::default_password(args.get(1)), session, out)
    }
}
