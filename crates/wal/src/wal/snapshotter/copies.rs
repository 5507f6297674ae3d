//! Writes snapshots of single groups that were received as copies. Until that is done, the log has
//! nothing to continue from, and the node must not announce the group. A separate thread does this,
//! so that it does not wait for a snapshot of all groups.

use super::{Desk, Snapshotter, SnapshotterOptions, write};
use crate::wal::snapshot::Host;
use cluster::record::{Epoch, Seq};
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_common::logging;
use crabcache_protocol::command::Time;
use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::sync::oneshot;

/// A group to write, and a channel for the result.
pub(super) type Copy = (Group, oneshot::Sender<bool>);

impl Snapshotter {
    /// Writes a group that was received as a copy, and sends whether it is on disk. Nothing is sent
    /// if the node stops.
    pub fn save_copy(&self, group: Group) -> oneshot::Receiver<bool> {
        let (tell, told) = oneshot::channel();
        let mut state = self.desk.state.lock();
        if !state.stop {
            state.copies.push((group, tell));
        }
        drop(state);
        self.desk.changed.notify_all();
        told
    }
}

/// State of the thread.
pub(super) struct CopyClerk {
    pub(super) desk: Arc<Desk>,
    pub(super) options: Arc<SnapshotterOptions>,
}

impl CopyClerk {
    pub(super) fn work(self) {
        clock::give_way();
        let mut fails = false;
        while let Some(copies) = self.next() {
            let groups: BTreeSet<Group> = copies.iter().map(|(group, _)| *group).collect();
            let mut host = Unpaced { clerk: &self };
            let written = write(&self.desk, &self.options, groups.iter().copied(), &mut host);
            match &written {
                Ok(done) => {
                    let groups = done.groups.len();
                    logging::debug!(
                        number = done.number,
                        groups,
                        "synced replicas written to disk"
                    );
                    if fails {
                        logging::info!("synced replicas can be written to disk again");
                    }
                }
                // They are tried again and again, for the same reason.
                Err(_) if fails => {}
                Err(error) => logging::error!("cannot write synced replicas to disk: {error}"),
            }
            fails = written.is_err();
            if !self.desk.state.lock().stop {
                // The caller may have gone.
                let written = written.is_ok();
                for (_, tell) in copies {
                    let _ = tell.send(written);
                }
            }
        }
    }

    /// Waits for groups; `None` if there will be no more.
    fn next(&self) -> Option<Vec<Copy>> {
        let mut state = self.desk.state.lock();
        while !state.stop && state.copies.is_empty() {
            self.desk.changed.wait(&mut state);
        }
        let copies = std::mem::take(&mut state.copies);
        (!state.stop).then_some(copies)
    }
}

/// Writes without pauses, since someone is waiting.
struct Unpaced<'a> {
    clerk: &'a CopyClerk,
}

impl Host for Unpaced<'_> {
    fn now(&self) -> Time {
        clock::now()
    }

    fn pace(&mut self, _: u64) -> ControlFlow<()> {
        if self.clerk.desk.state.lock().stop {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    fn wait_durable(&mut self, groups: &[(Group, Epoch, Seq)]) -> io::Result<()> {
        (self.clerk.options.wait_durable)(groups)
    }
}
