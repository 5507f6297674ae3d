//! Rules for the few commands that see more than the selected database: MOVE, COPY with DB, and
//! FLUSHALL.

use super::{ClusterView, Dispatch, Plan};
use cluster::database::{Database, Numbering};
use cluster::group_set::GroupSet;
use cluster::slot::Group;
use crabcache_protocol::command::reply::errors::NO_DATABASE;
use crabcache_protocol::command::spec::{self, CommandId, Spec};
use crabcache_protocol::command::{Args, Command, KeysOp, SpaceOp};

/// The error for a pinned database in a stored cluster that has not created them yet.
pub const NOT_UPGRADED: &str =
    "ERR databases other than 0 are available once all nodes are upgraded";
/// The error for SELECT of another database inside a transaction or script.
pub const DATABASE_IS_FIXED: &str = "ERR a transaction or script cannot change the database";
const NOT_TOGETHER: &str = "ERR source and destination databases must be pinned to the same node";
/// The commands that can write to another database than the selected one.
const ACROSS_DATABASES: [CommandId; 3] =
    [spec::id_of("move"), spec::id_of("copy"), spec::id_of("flushall")];

impl Dispatch<'_> {
    /// Replaces the numbers under which the client sees databases by their real ones, and checks
    /// that a command can use them. The error is the text of the reply.
    #[inline]
    pub(super) fn resolve_databases(&self, command: &mut Command<'_>) -> Result<(), &'static str> {
        let numbering = self.caller.numbering;
        match command {
            Command::Keys(KeysOp::Transfer(op)) => {
                op.database = numbering.real(op.database.number()).ok_or(NO_DATABASE)?;
                self.check_together(op.database)
            }
            Command::Space(op @ SpaceOp::FlushAll { .. }) => {
                *op = self.flush_all();
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// What FLUSHALL does for this caller. In database 0 of a cluster it empties only that
    /// database, so that clearing a cache deletes no queue.
    pub(super) fn flush_all(&self) -> SpaceOp<'static> {
        let with_spread = self.caller.numbering.shown(Database::SPREAD).is_some();
        // A forwarded FLUSHALL names no database, only the groups that it covers.
        let is_forwarded_for_pinned = self.scope.is_some_and(|it| it.iter().any(Group::is_pinned));
        match self.view.is_some() && !self.caller.database.is_pinned() && !is_forwarded_for_pinned {
            true => SpaceOp::Flush,
            false => SpaceOp::FlushAll { with_spread },
        }
    }

    /// Checks that one node has both the selected database and this one.
    fn check_together(&self, other: Database) -> Result<(), &'static str> {
        let own = self.caller.database;
        let Some(view) = self.view.filter(|_| own != other) else { return Ok(()) };
        let (Some(own), Some(other)) = (own.group(), other.group()) else {
            return Err(NOT_TOGETHER);
        };
        // Without a primary, the command waits for one like any other.
        match (view.topology().owner(own), view.topology().owner(other)) {
            (Some(a), Some(b)) if a != b => Err(NOT_TOGETHER),
            _ => Ok(()),
        }
    }

    /// The groups that a command on all keys is about, wherever they are.
    pub(super) fn covered_groups(&self, op: &SpaceOp<'_>) -> GroupSet {
        match (op, self.view) {
            (SpaceOp::FlushAll { .. }, Some(view)) => view.groups_seen_by(self.caller.numbering),
            (SpaceOp::FlushAll { .. }, None) => GroupSet::of_all(self.caller.numbering.databases()),
            _ => GroupSet::of(self.caller.database),
        }
    }

    /// The groups that a MOVE, COPY or FLUSHALL writes to, also in other databases; none for any
    /// other command.
    pub(crate) fn groups_across_databases(&self, spec: &Spec, args: Args<'_>) -> GroupSet {
        if !ACROSS_DATABASES.contains(&spec.id) {
            return GroupSet::default();
        }
        match self.check_rules(args, 0) {
            Plan::Data { command: Command::Keys(KeysOp::Transfer(op)), .. } => {
                [op.database.group_of(op.to)].into_iter().collect()
            }
            Plan::Data { command: Command::Space(op), .. } => self.covered_groups(&op),
            _ => GroupSet::default(),
        }
    }

    /// Whether this node is the primary of all groups that a command on all keys is about.
    pub(crate) fn leads_all(&self, op: &SpaceOp<'_>) -> bool {
        self.view.is_none_or(|view| self.covered_groups(op).is_subset(view.primary_of()))
    }
}

impl ClusterView {
    /// Whether the cluster has pinned databases.
    pub fn has_databases(&self) -> bool {
        self.state().has_databases()
    }

    /// The groups of all existing databases that the clients of a listener can select.
    pub fn groups_seen_by(&self, numbering: Numbering) -> GroupSet {
        let exists = |database: &Database| !database.is_pinned() || self.has_databases();
        GroupSet::of_all(numbering.databases().filter(exists))
    }
}
