//! SAVE, BGSAVE, BGREWRITEAOF and LASTSAVE, with Redis's replies. A snapshot also shortens the log,
//! so saving and rewriting are the same operation.

use super::{Ending, Server};
use crate::dispatch::{Answer, encoded};
use crate::worker::{Client, Pause, Session, Shared};
use bytes::Bytes;
use cluster::record::Seq;
use cluster::slot::Group;
use crabcache_common::config::WalPolicy;
use crabcache_common::metrics::SaveFacts;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::session::SaveOp;
use crabcache_wal::wal::snapshotter::{Busy, Purpose, Snapshotter};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What follows a snapshot that a client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Then {
    /// Send a reply.
    Answer,
    /// Stop the node, unless the snapshot failed.
    End,
    /// Stop the node in any case.
    EndAnyway,
}

/// Makes writes wait while it exists. Otherwise the last snapshot could miss writes that are
/// acknowledged while it is written.
struct HeldWrites(Arc<Shared>);

impl HeldWrites {
    /// Returns once no worker is executing a write.
    async fn hold(shared: Arc<Shared>) -> HeldWrites {
        shared.status.hold();
        let held = HeldWrites(shared);
        held.0.inboxes.all_have_turned().await;
        held
    }
}

impl Drop for HeldWrites {
    fn drop(&mut self) {
        self.0.status.release();
    }
}

/// On a node of a cluster, hands over the groups it leads.
async fn leave(shared: &Shared) {
    if let Some(copies) = shared.copies() {
        copies.leave().await;
    }
}

/// Like [`shed`], without the client that sent SHUTDOWN, which cannot close while it waits.
async fn shed_others(shared: &Shared, sender: &Client) {
    sender.set_closes_in_outage(false);
    shed(shared).await;
}

/// On a node of a cluster, sends the clients of pinned databases and Sentinel to other nodes.
async fn shed(shared: &Shared) {
    if shared.copies().is_some() {
        shared.shed_clients().await;
    }
}

/// Cancels the stop of a node.
fn stay(shared: &Shared, then: Then) {
    if let Some(copies) = shared.copies().filter(|_| then == Then::End) {
        copies.stay();
    }
}

/// Writes a snapshot that contains all acknowledged writes; no more are acknowledged while the
/// returned guard exists. A node that no longer leads any group acknowledges none anyway and
/// redirects its clients.
async fn save_last(
    shared: Arc<Shared>,
    snapshots: &Snapshotter,
) -> (Option<HeldWrites>, Result<(), String>) {
    let leads = Group::with_pinned().any(|group| shared.engine.try_serves(group) != Some(false));
    let held = if leads { Some(HeldWrites::hold(shared).await) } else { None };
    let saved = snapshots.written(snapshots.begin_last(Purpose::Save)).await;
    (held, saved)
}

impl Ending {
    /// Records that the node stops although its final snapshot has failed.
    pub(super) fn note_unsaved(&self, error: &str) {
        tracing::error!("stopping without saving: {error}");
        self.save_error.get_or_init(|| error.to_owned());
    }
}

pub(super) const OFF: &str = "ERR persistence is disabled: set data.dir";
const SAVING: &str = "ERR Background save already in progress";
const REWRITING: &str = "ERR Background append only file rewriting already in progress";
const SAVE_LATER: &str = "ERR Another child process is active (AOF?): can't BGSAVE right now. Use \
                          BGSAVE SCHEDULE in order to schedule a BGSAVE whenever possible.";

impl Server {
    /// Executes a command about snapshots; `args` exclude its name.
    pub(super) fn saving(
        &self,
        op: SaveOp,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        if op != SaveOp::Save {
            self.save_at_once(op, args, out);
            return None;
        }
        self.save(Then::Answer, session).map_err(|error| out.error(error)).ok()
    }

    /// Executes LASTSAVE, BGSAVE or BGREWRITEAOF, which do not wait for a snapshot.
    pub(super) fn save_at_once(&self, op: SaveOp, args: Args<'_>, out: &mut Answer<'_>) {
        let last_save = || i64::try_from(self.save_facts().last_unix).unwrap_or(i64::MAX);
        let schedule = args.len() == 1 && args.get(0).eq_ignore_ascii_case(b"schedule");
        match (op, &self.snapshots) {
            (SaveOp::LastSave, _) => out.integer(last_save()),
            _ if args.len() > usize::from(schedule) => out.error(errors::SYNTAX),
            (_, None) => out.error(OFF),
            (SaveOp::Save | SaveOp::BgSave, Some(snapshots)) => {
                save_later(snapshots, schedule, out)
            }
            (SaveOp::BgRewriteAof, Some(snapshots)) => rewrite_later(snapshots, out),
        }
    }

    /// The writer of snapshots, or the error for a client that cannot have one written now.
    pub(super) fn idle_snapshotter(&self) -> Result<&Arc<Snapshotter>, &'static str> {
        let snapshots = self.snapshots.as_ref().ok_or(OFF)?;
        match snapshots.status().in_progress {
            Some(Purpose::Save) => Err(SAVING),
            Some(Purpose::Rewrite) | None => Ok(snapshots),
        }
    }

    /// Writes a snapshot for which only this client waits.
    pub(super) fn save(&self, then: Then, session: &mut Session) -> Result<Pause, &'static str> {
        let snapshots = self.idle_snapshotter()?;
        let (snapshots, ending) = (snapshots.clone(), self.ending.clone());
        let (version, shared) = (session.version, self.shared.clone());
        let begun = (then == Then::Answer).then(|| snapshots.begin_next(Purpose::Save));
        let client = session.client.clone();
        let saved = async move {
            // Keep holding writes until the result is known.
            let (_held, saved) = match begun {
                Some(number) => (None, snapshots.written(number).await),
                None => {
                    leave(&shared).await;
                    save_last(shared.clone(), &snapshots).await
                }
            };
            match (saved, then) {
                (Ok(()), Then::Answer) => encoded(version, |out| out.simple("OK")),
                (Err(error), Then::Answer | Then::End) => {
                    stay(&shared, then);
                    encoded(version, |out| out.error(&format!("ERR save failed: {error}")))
                }
                (saved, Then::End | Then::EndAnyway) => {
                    if let Err(error) = saved {
                        ending.note_unsaved(&error);
                    }
                    shed_others(&shared, &client).await;
                    // The connection closes with all others, without a reply.
                    ending.end();
                    Bytes::new()
                }
            }
        };
        session.answer_later(saved);
        Ok(Pause::Reply)
    }

    /// Whether the node saves when it stops, because no log contains everything.
    pub(super) fn saves_at_end(&self) -> bool {
        self.snapshots.is_some() && self.config.lock().wal.policy == WalPolicy::None
    }

    /// The work to be done before the node stops: handing over groups and saving data. `None` if
    /// there is none.
    pub fn before_end(&self) -> Option<impl Future<Output = ()> + use<>> {
        // A snapshot would lack what is not loaded yet, and all of it is on disk anyway.
        let saves = self.saves_at_end() && !self.shared.status.flags().is_loading();
        let snapshots = self.snapshots.as_ref().filter(|_| saves).cloned();
        let (shared, ending) = (self.shared.clone(), self.ending.clone());
        (snapshots.is_some() || shared.copies().is_some()).then_some(async move {
            leave(&shared).await;
            if let Some(snapshots) = snapshots {
                let (held, saved) = save_last(shared.clone(), &snapshots).await;
                if let Err(error) = saved {
                    ending.note_unsaved(&error);
                }
                // No more writes are accepted.
                std::mem::forget(held);
            }
            shed(&shared).await;
        })
    }

    /// Why the final snapshot has failed, if that loses data because there is no log.
    pub fn final_save_error(&self) -> Option<&str> {
        self.ending.save_error.get().filter(|_| self.saves_at_end()).map(String::as_str)
    }

    /// Stops the node after other nodes have taken over its groups.
    pub(super) fn end_later(&self, session: &mut Session) -> Option<Pause> {
        let (shared, ending) = (self.shared.clone(), self.ending.clone());
        let client = session.client.clone();
        session.answer_later(async move {
            leave(&shared).await;
            shed_others(&shared, &client).await;
            // The connection closes with all others, without a reply.
            ending.end();
            Bytes::new()
        });
        Some(Pause::Reply)
    }

    /// Facts about snapshots for INFO.
    pub(super) fn save_facts(&self) -> SaveFacts {
        let started = self.started_seconds();
        let Some(snapshots) = &self.snapshots else {
            return SaveFacts { last_unix: started, ..SaveFacts::default() };
        };
        let status = snapshots.status();
        SaveFacts {
            is_there: status.last_save_unix.is_some(),
            changes: self.changes_since(&status.last_positions),
            last_unix: status.last_save_unix.unwrap_or(started),
            in_progress: status.in_progress.is_some(),
            rewrite_in_progress: status.in_progress == Some(Purpose::Rewrite),
            rewrite_scheduled: status.scheduled == Some(Purpose::Rewrite),
            current_seconds: status.current_ms.map(|ms| ms / 1000),
            last_ms: status.last_ms,
            last_error: status.last_error,
            count: status.saves,
            rewrites: status.rewrites,
            last_bytes: status.last_bytes,
        }
    }
}

impl Server {
    /// Number of changes after these records. Groups that arrived later count completely.
    fn changes_since(&self, saved: &[(Group, Seq)]) -> u64 {
        let saved: BTreeMap<Group, Seq> = saved.iter().copied().collect();
        let since = |(group, seq): (Group, Seq)| match saved.get(&group) {
            Some(saved) if *saved <= seq => seq.0 - saved.0,
            Some(_) | None => seq.0,
        };
        self.shard_stats.log_positions().into_iter().map(since).sum()
    }
}

fn save_later(snapshots: &Snapshotter, schedule: bool, out: &mut Answer<'_>) {
    match snapshots.begin(Purpose::Save) {
        Ok(()) => out.simple("Background saving started"),
        Err(Busy(Purpose::Save)) => out.error(SAVING),
        Err(Busy(Purpose::Rewrite)) if schedule => {
            snapshots.schedule(Purpose::Save);
            out.simple("Background saving scheduled");
        }
        Err(Busy(Purpose::Rewrite)) => out.error(SAVE_LATER),
    }
}

fn rewrite_later(snapshots: &Snapshotter, out: &mut Answer<'_>) {
    match snapshots.begin(Purpose::Rewrite) {
        Ok(()) => out.simple("Background append only file rewriting started"),
        Err(Busy(Purpose::Rewrite)) => out.error(REWRITING),
        Err(Busy(Purpose::Save)) => {
            snapshots.schedule(Purpose::Rewrite);
            out.simple("Background append only file rewriting scheduled");
        }
    }
}
