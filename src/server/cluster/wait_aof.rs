//! WAITAOF: waits until earlier writes are synced to the log of their primaries and replicas.
//!
//! It covers the writes of all clients to the groups that INFO describes, and to those that the
//! connection has written to. The node first collects the last record of each group from its
//! primary, then polls all nodes until enough of them have these records on disk.

use super::super::deployment::groups_in_scope;
use super::super::peers::{PeerQuery, Peers};
use super::wait::{TAKEN, parse_timeout};
use crate::dispatch::{Answer, encoded};
use crate::limits::{WAIT_REASK_MS, WAIT_STEP_MS, WAIT_SYNC_MS_MAX};
use crate::worker::{Call, Pause, Session, Shared};
use cluster::group_set::GroupSet;
use cluster::record::Seq;
use cluster::slot::Group;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_wal::wal::log::LogState;
use futures_util::future::OptionFuture;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The last log record of a group at its primary: group, epoch and sequence number.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::server) struct LastRecord(u16, u64, u64);

/// How many nodes have synced the records; the smallest numbers of any group.
#[derive(Clone, Copy, Debug, Default)]
struct Synced {
    /// 1 or 0.
    primaries: u64,
    replicas: u64,
}

impl Synced {
    fn write(self, out: &mut impl ReplyWriter) {
        out.array(2);
        out.integer(self.primaries.cast_signed());
        out.integer(self.replicas.cast_signed());
    }
}

/// Executes WAITAOF.
pub(in crate::server) fn execute(
    peers: Peers,
    call: &Call<'_>,
    session: &mut Session,
    out: &mut Answer<'_>,
) -> Option<Pause> {
    let (wanted, longest) = parse(call.args).map_err(|text| out.error(text)).ok()?;
    if wanted.primaries > 0 && peers.shared.log.is_none() {
        out.error("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.");
        return None;
    }
    let groups = covered_groups(&peers.shared, session);
    if !call.may_wait {
        synced_now(&peers.shared, &groups).write(out);
        return None;
    }
    let version = session.version;
    let wrote = session.wrote().map(|groups| (groups, session.wrote_nanos()));
    let forget_writes = session.forget_writes_later();
    session.answer_while_there(async move {
        let mut synced = Synced::default();
        // After a timeout the reply has the numbers of the last round.
        let _ = timeout(longest, wait(&peers, &groups, wanted, &mut synced)).await;
        let copies = peers.shared.copies();
        if copies.zip(wrote).is_some_and(|(copies, (groups, at))| copies.took(&groups, at)) {
            forget_writes();
            return encoded(version, |out| out.error(TAKEN));
        }
        encoded(version, |out| synced.write(out))
    });
    Some(Pause::Reply)
}

fn parse(args: Args<'_>) -> Result<(Synced, Duration), &'static str> {
    let primaries = match number::integer(args.get(1)) {
        Some(count @ 0..=1) => count.unsigned_abs(),
        Some(_) => return Err("ERR value is out of range, value must between 0 and 1"),
        None => return Err(errors::NOT_AN_INTEGER),
    };
    let replicas = number::integer(args.get(2)).and_then(|count| u64::try_from(count).ok());
    let replicas = replicas.ok_or("ERR value is out of range, must be positive")?;
    Ok((Synced { primaries, replicas }, Duration::from_millis(parse_timeout(args.get(3))?)))
}

/// What is known without waiting for other nodes or for locked shards, in a script or transaction.
fn synced_now(shared: &Shared, groups: &BTreeSet<u16>) -> Synced {
    let synced = synced_groups(shared, &last_records(shared));
    Synced { primaries: u64::from(synced.is_superset(groups)), replicas: 0 }
}

/// Updates `synced` until it reaches `wanted`.
async fn wait(peers: &Peers, groups: &BTreeSet<u16>, wanted: Synced, synced: &mut Synced) {
    let shared = &peers.shared;
    // A node without a cluster has no replicas, however long anyone waits.
    let replicas = if shared.views.is_on() { wanted.replicas } else { 0 };
    let (mut records, mut pause_ms) = (BTreeMap::new(), WAIT_STEP_MS);
    let mut topology = None;
    shared.commits.hurry();
    loop {
        let progress = next_progress(shared);
        // A new primary may never get the last records of a failed one.
        let current = shared.views.get().map(|view| view.topology().version());
        if std::mem::replace(&mut topology, current) != current {
            records.clear();
        }
        if records.len() < groups.len() {
            let others = peers.ask_all::<Vec<LastRecord>>(&PeerQuery::LastRecords).await;
            let found = others.into_iter().flat_map(|(_, found)| found).chain(last_records(shared));
            for record in found.filter(|record| groups.contains(&record.0)) {
                records.entry(record.0).or_insert(record);
            }
        }
        if records.len() == groups.len() {
            *synced = count_synced(peers, records.values().copied().collect()).await;
        }
        if synced.primaries >= wanted.primaries && synced.replicas >= replicas {
            return;
        }
        // A wait that stays unmet must not query all nodes after every acknowledgement.
        tokio::select! {
            () = progress, if pause_ms < WAIT_REASK_MS => {}
            () = sleep(Duration::from_millis(pause_ms)) => {}
        }
        pause_ms = (2 * pause_ms).min(WAIT_REASK_MS);
    }
}

/// Completes once the log has finished a round or a replica has acknowledged records.
fn next_progress(shared: &Shared) -> impl Future<Output = ()> {
    let acknowledged = shared.commits.round_behind(shared.commits.rounds());
    let synced = shared.log.as_deref().map(|log| log.round_behind(log.rounds()));
    async {
        tokio::select! {
            () = acknowledged => {}
            Some(()) = OptionFuture::from(synced) => {}
        }
    }
}

/// The numbers of the groups that a connection's WAITAOF covers.
fn covered_groups(shared: &Shared, session: &Session) -> BTreeSet<u16> {
    let Some(view) = shared.views.get() else {
        return Group::with_pinned().map(Group::number).collect();
    };
    let scope = groups_in_scope(&view, session.database).union(&session.wrote_earlier());
    scope.union(&session.wrote().unwrap_or_default()).iter().map(Group::number).collect()
}

async fn count_synced(peers: &Peers, records: Vec<LastRecord>) -> Synced {
    let own = synced_groups(&peers.shared, &records);
    let Some(view) = peers.shared.views.get() else {
        return Synced { primaries: u64::from(own.len() == records.len()), replicas: 0 };
    };
    let covered: GroupSet = records.iter().filter_map(|it| Group::from_number(it.0)).collect();
    let others = peers.ask_all(&PeerQuery::SyncedGroups(records)).await;
    let by_node: BTreeMap<u64, BTreeSet<u16>> =
        others.into_iter().chain([(view.me().number(), own)]).collect();
    let mut least = Synced { primaries: 1, replicas: u64::MAX };
    for (group, config) in view.state().groups_with_pinned().filter(|it| covered.contains(it.0)) {
        let mut count = Synced::default();
        // A replica that is not in sync may have the record, but not the data before it.
        for member in &config.in_sync {
            let synced = by_node.get(&member.node.number());
            let has = u64::from(synced.is_some_and(|groups| groups.contains(&group.number())));
            match config.primary == Some(*member) {
                true => count.primaries = has,
                false => count.replicas += has,
            }
        }
        least.primaries = least.primaries.min(count.primaries);
        least.replicas = least.replicas.min(count.replicas);
    }
    if covered.is_empty() { Synced::default() } else { least }
}

/// The last record of each group that this node serves. Groups that a long command has locked are
/// left out.
pub(in crate::server) fn last_records(shared: &Shared) -> Vec<LastRecord> {
    let record = |group: Group| {
        let (epoch, seq) = shared.engine.try_log_position(group)?;
        let serves = shared.engine.try_serves(group)?;
        serves.then_some(LastRecord(group.number(), epoch.0, seq.0))
    };
    Group::with_pinned().filter_map(record).collect()
}

/// Like [`synced_groups`], but blocks briefly for the sync, so that the reply announces it.
pub(in crate::server) fn synced_groups_soon(
    shared: &Shared,
    records: &[LastRecord],
) -> BTreeSet<u16> {
    if let Some(log) = &shared.log {
        log.sync_within(Duration::from_millis(WAIT_SYNC_MS_MAX));
    }
    synced_groups(shared, records)
}

/// The groups whose records this node has on disk. Requests a sync if any is missing.
pub(in crate::server) fn synced_groups(shared: &Shared, records: &[LastRecord]) -> BTreeSet<u16> {
    let Some(log) = shared.log.as_ref().filter(|log| log.state() == LogState::Well) else {
        return BTreeSet::new();
    };
    let (mut synced, mut needs_sync) = (BTreeSet::new(), false);
    for &LastRecord(number, epoch, seq) in records {
        let Some(group) = Group::from_number(number) else { continue };
        // The log of an earlier epoch may have other records under the same numbers.
        let position = shared.engine.try_log_position(group);
        if position.is_none_or(|(at_epoch, at_seq)| at_epoch.0 < epoch || at_seq.0 < seq) {
            continue;
        }
        if log.is_durable(group, Seq(seq)) {
            synced.insert(number);
        } else {
            needs_sync = true;
        }
    }
    if needs_sync {
        log.request_sync();
    }
    synced
}
