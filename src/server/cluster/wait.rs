//! WAIT: waits until enough replicas have what a connection wrote, on this node and on others.
//! Knows no replica itself.

use super::super::deployment::groups_in_scope;
use crate::dispatch::{Answer, ClusterView, encoded};
use crate::limits;
use crate::worker::{Call, Pause, Session, Shared};
use cluster::group_set::GroupSet;
use cluster::record::Seq;
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The state of a WAIT.
struct Wait {
    shared: Arc<Shared>,
    /// Last written records of groups that this node leads. Each is read once its shard is free.
    records: Vec<(Group, OnceLock<Seq>)>,
    /// Written groups that other nodes lead.
    elsewhere: GroupSet,
    wanted: u32,
    until_nanos: u64,
    /// The groups that the connection wrote to, and since when.
    wrote: Option<(GroupSet, u64)>,
}

/// Writes that no replica had are lost when another node takes over a group, and the new primary
/// does not know of them.
pub(super) const TAKEN: &str = "UNCERTAIN Groups that this connection wrote to have failed over to \
    another node: its latest writes may be lost";

/// Parses a timeout in milliseconds, where 0 means the longest.
pub(super) fn parse_timeout(word: &[u8]) -> Result<u64, &'static str> {
    match number::integer(word) {
        Some(0) => Ok(limits::WAIT_MS_MAX),
        Some(ms @ 1..) => Ok(ms.unsigned_abs().min(limits::WAIT_MS_MAX)),
        Some(_) => Err("ERR timeout is negative"),
        None => Err("ERR timeout is not an integer or out of range"),
    }
}

/// Executes WAIT.
pub(in crate::server) fn execute(
    shared: &Arc<Shared>,
    call: &Call<'_>,
    session: &mut Session,
    out: &mut Answer<'_>,
) -> Option<Pause> {
    let args = call.args;
    let Some(wanted) = number::integer(args.get(1)) else {
        out.error(errors::NOT_AN_INTEGER);
        return None;
    };
    let nanos = parse_timeout(args.get(2)).map_err(|text| out.error(text)).ok()? * 1_000_000;
    if !call.may_wait {
        out.integer(i64::from(replicas_now(shared, session).unwrap_or(0)));
        return None;
    }
    let until_nanos = clock::monotonic_nanos().saturating_add(nanos);
    let wanted = u32::try_from(wanted.max(0)).unwrap_or(u32::MAX);
    let wait = Wait::new(shared, session, wanted, until_nanos);
    if wait.is_taken() {
        // The error is returned once, for the writes up to now.
        session.forget_writes();
        out.error(TAKEN);
        return None;
    }
    match wait.look().filter(|(_, gone)| wait.elsewhere.is_empty() && gone.is_empty()) {
        Some((copies, _)) => {
            if copies >= wanted {
                session.forget_writes();
            }
            out.integer(i64::from(copies));
        }
        None => {
            let answer = wait.answer(session.version, session.forget_writes_later());
            session.answer_while_there(answer);
            return Some(Pause::Reply);
        }
    }
    None
}

/// The number of replicas that have the connection's writes, for WAIT in a script or transaction.
/// `None` if finding out means waiting: for another node, or for a shard that the script may hold.
fn replicas_now(shared: &Shared, session: &Session) -> Option<u32> {
    let (view, known) = (shared.views.get()?, shared.copies()?);
    let wrote = session.wrote();
    if wrote.as_ref().is_some_and(|groups| known.took(groups, session.wrote_nanos())) {
        return None;
    }
    let replicas = |group| {
        let (_, seq) = shared.engine.try_log_position(group)?;
        view.primary_of().contains(group).then(|| known.copies(group, seq))
    };
    // `None` is less than any number.
    wrote.unwrap_or_else(|| unwritten_scope(&view, session)).iter().map(replicas).min()?
}

/// What WAIT covers on a connection without unconfirmed writes: the groups that INFO describes, and
/// of those only the ones that this node leads, if there are any. It also covers the groups on this
/// node that the connection wrote to earlier, in any database.
fn unwritten_scope(view: &ClusterView, session: &Session) -> GroupSet {
    let scope = groups_in_scope(view, session.database);
    let led = scope.intersection(view.primary_of());
    let scope = if led.is_empty() { scope } else { led };
    scope.union(&session.wrote_earlier().intersection(view.primary_of()))
}

impl Wait {
    /// Waits for the session's unconfirmed writes, or, without any, for the [`unwritten_scope`].
    fn new(shared: &Arc<Shared>, session: &Session, wanted: u32, until_nanos: u64) -> Wait {
        let wrote = session.wrote().map(|groups| (groups, session.wrote_nanos()));
        let (mut records, mut elsewhere) = (Vec::new(), GroupSet::default());
        if let Some(view) = shared.views.get() {
            let written = wrote.as_ref().map(|(groups, _)| groups.clone());
            let groups = written.unwrap_or_else(|| unwritten_scope(&view, session));
            let led = groups.intersection(view.primary_of());
            records.extend(led.iter().map(|group| (group, OnceLock::new())));
            elsewhere = groups.difference(&led);
        }
        Wait { shared: shared.clone(), records, elsewhere, wanted, until_nanos, wrote }
    }

    /// Whether another node took over groups after the connection had written to them.
    fn is_taken(&self) -> bool {
        let (Some(known), Some((groups, since))) = (self.shared.copies(), &self.wrote) else {
            return false;
        };
        known.took(groups, *since)
    }

    /// Number of replicas that have the writes to groups led by this node, if it is time to return
    /// it, and groups that are led elsewhere by now.
    fn look(&self) -> Option<(u32, GroupSet)> {
        // A node without a cluster has no replicas, however long anyone waits.
        let Some(known) = self.shared.copies() else {
            return Some((0, GroupSet::default()));
        };
        let gone = self.gone();
        let here = self.records.iter().filter(|(group, _)| !gone.contains(*group));
        let of_each = here.map(|(group, seq)| {
            self.last_record(*group, seq).map_or(0, |seq| known.copies(*group, seq))
        });
        let all_here = self.elsewhere.is_empty() && gone.is_empty();
        let none = if all_here { 0 } else { u32::MAX };
        let copies = of_each.min().unwrap_or(none);
        let over = copies >= self.wanted || clock::monotonic_nanos() >= self.until_nanos;
        over.then_some((copies, gone))
    }

    /// The record to wait for; `None` while a long command holds the group's shard.
    fn last_record(&self, group: Group, known: &OnceLock<Seq>) -> Option<Seq> {
        known.get().copied().or_else(|| {
            let (_, seq) = self.shared.engine.try_log_position(group)?;
            Some(*known.get_or_init(|| seq))
        })
    }

    /// Groups that this node led when they were written, but no longer leads.
    fn gone(&self) -> GroupSet {
        let Some(view) = self.shared.views.get() else { return GroupSet::default() };
        let groups = self.records.iter().map(|(group, _)| *group);
        groups.filter(|group| !view.primary_of().contains(*group)).collect()
    }

    async fn here(&self) -> (u32, GroupSet) {
        let commits = &self.shared.commits;
        commits.hurry();
        loop {
            let round = commits.rounds();
            if let Some(found) = self.look() {
                return found;
            }
            commits.round_until(round, self.until_nanos).await;
        }
    }

    async fn there(&self, groups: &GroupSet) -> u32 {
        let asked = self.shared.copies().filter(|_| !groups.is_empty());
        let Some(known) = asked else { return u32::MAX };
        let nanos = self.until_nanos.saturating_sub(clock::monotonic_nanos());
        known.elsewhere(groups.clone(), self.wanted, Duration::from_nanos(nanos)).await
    }

    /// Waits and returns the reply. Calls `settled` if no other WAIT needs to cover these writes.
    async fn answer(
        self,
        version: crabcache_protocol::resp::Version,
        forget_writes: impl FnOnce(),
    ) -> bytes::Bytes {
        let ((here, gone), there) = tokio::join!(self.here(), self.there(&self.elsewhere));
        // Their new primaries must answer for groups that left during the wait.
        let gone = self.there(&gone).await;
        let copies = here.min(there).min(gone);
        let is_taken = self.is_taken();
        if is_taken || copies >= self.wanted {
            forget_writes();
        }
        encoded(version, |out| match is_taken {
            true => out.error(TAKEN),
            false => out.integer(i64::from(copies)),
        })
    }
}
