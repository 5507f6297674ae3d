//! Commands that are carried out only where this node is to their groups what they need it to be:
//! asked under the locks that they are carried out under. Knows neither topology nor nodes.

use super::{Access, Engine, Shard};
use cluster::group_set::GroupSet;
use cluster::slot::Group;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::{Command, SpaceOp, Time};

/// The role that a node needs for the groups of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Duty {
    /// Any role, as on a node without a cluster.
    #[default]
    Any,
    /// Primary, without a handover in progress, in a cluster that accepts writes.
    Primary,
    /// Primary, or replica with a complete copy.
    Copy,
}

/// This node does not serve a group that a command needs. Nothing was executed or answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unserved(pub Group);

impl Duty {
    /// Whether a shard may execute commands on one of its groups.
    #[inline]
    pub fn allows(self, shard: &Shard, group: Group) -> bool {
        match self {
            Duty::Any => true,
            Duty::Primary => shard.accepts_writes(group),
            Duty::Copy => shard.serves_reads(group),
        }
    }

    #[inline]
    pub(super) fn check(self, shard: &Shard, group: Group) -> Result<(), Unserved> {
        if self.allows(shard, group) { Ok(()) } else { Err(Unserved(group)) }
    }
}

impl Engine {
    /// Executes a command on keys if this node has the required role for all their groups.
    ///
    /// # Errors
    /// When it is not: then nothing was done.
    pub fn execute_for<W: ReplyWriter>(
        &self,
        command: &Command<'_>,
        duty: Duty,
        now: Time,
        access: Access,
        out: &mut W,
    ) -> Result<(), Unserved> {
        if let Some(mut rest) = self.begin(command, duty, now, access, out)? {
            while self.go_on(command, &mut rest, duty, now, access, out)? {}
        }
        Ok(())
    }

    /// Executes a command on all keys of some groups that this node is primary of. What empties
    /// them needs groups that are not about to go; what looks at them does not.
    ///
    /// # Errors
    /// When it is not primary of one of them. Nothing was answered then, and what was done may be
    /// done again.
    pub fn execute_within<W: ReplyWriter>(
        &self,
        op: &SpaceOp<'_>,
        groups: &GroupSet,
        now: Time,
        out: &mut W,
    ) -> Result<(), Unserved> {
        let command = Command::Space(*op);
        if let Some(mut rest) = self.begin_within(op, groups, now, out)? {
            while self.go_on(&command, &mut rest, Duty::Any, now, Access::Counted, out)? {}
        }
        Ok(())
    }
}
