//! The thread `cluster`: publishes the control plane's decisions and lease to the workers and to
//! replication, and passes replication's proposals back.

use super::Glue;
use crate::dispatch::{ClusterView, Entrance, ViewParts};
use crate::limits;
use crate::messenger::streams;
use crate::node::{NodeError, handovers, returned};
use cluster::control::GroupChange;
use cluster::node::NodeId;
use cluster::slot::Group;
use cluster::topology::Topology;
use crabcache_common::clock;
use crabcache_control::control::{self, Published};
use crabcache_engine::nonblocking::NonBlocking;
use crabcache_replication::replication::World;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

impl Glue {
    /// Publishes the initial state, and continues on a thread of its own.
    pub(super) fn start(
        self,
        proposals: mpsc::Receiver<Vec<GroupChange>>,
        stopped: watch::Receiver<bool>,
    ) -> Result<JoinHandle<()>, NodeError> {
        self.follow(&self.control.published());
        let thread = thread::Builder::new().name("cluster".into());
        thread.spawn(move || self.run(proposals, stopped)).map_err(NodeError::System)
    }

    fn run(self, proposals: mpsc::Receiver<Vec<GroupChange>>, stopped: watch::Receiver<bool>) {
        let _nonblocking = NonBlocking::enter();
        clock::give_way();
        match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                clock::ticks::Origin::now().align_ticks();
                runtime.block_on(self.serve(proposals, stopped));
            }
            Err(error) => tracing::error!(%error, "cannot start the cluster thread's runtime"),
        }
        self.lease.set(0, 0);
    }

    async fn serve(
        &self,
        mut proposals: mpsc::Receiver<Vec<GroupChange>>,
        mut stopped: watch::Receiver<bool>,
    ) {
        let mut changes = self.control.changes();
        // Something may have been published before anyone listened.
        changes.mark_changed();
        let mut settings = self.server.applied_shared_settings();
        let mut ticks = tokio::time::interval(Duration::from_millis(limits::LEASE_LOOK_MS));
        let mut tells = tokio::time::interval(Duration::from_millis(limits::LAG_TELL_MS));
        let mut asked = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                _ = stopped.wait_for(|stop| *stop) => return,
                _ = ticks.tick() => {
                    let lease = self.control.lease();
                    self.extend_lease(lease);
                    self.check_fitness();
                    if self.withdrawal.borrow().is_holding() {
                        ticks.reset();
                    } else {
                        let pause = lease_look(lease.until_ms, clock::boot_millis());
                        ticks.reset_at(clock::ticks::within(pause));
                    }
                }
                _ = tells.tick() => {
                    tells.reset_at(clock::ticks::next(limits::LAG_TELL_MS).deadline());
                    self.copies.tell(self.control.leader().filter(|id| *id != self.me));
                    self.report_refusal();
                    self.look_at_copies(&self.control.published());
                }
                Ok(()) = changes.changed() => {
                    changes.borrow_and_update();
                    // Roles may have changed by what is published next, or was before.
                    let lease = self.control.lease();
                    let published = self.control.published();
                    published.must_end.iter().for_each(|reason| self.end(reason));
                    let version = published.topology.version();
                    let lease_ms = u64::from(published.state.settings.lease_ms);
                    for node in self.follow(&published) {
                        let endpoint = self.copies.endpoint.clone();
                        asked.spawn(handovers::ask(endpoint, node, version, lease_ms));
                    }
                    self.extend_lease(lease);
                }
                // The state that had to wait for these settings can be followed now.
                Ok(()) = settings.changed() => changes.mark_changed(),
                Some(Ok((node, version))) = asked.join_next() => {
                    self.confirm_handover(node, version);
                }
                Some(changes) = proposals.recv() => {
                    self.propose(changes);
                    if self.withdrawal.borrow().is_holding() {
                        ticks.reset_immediately();
                    }
                }
            }
        }
    }

    /// Reports whether the node can store replicas, which is impossible while the log cannot be
    /// written or memory is full.
    fn report_refusal(&self) {
        let refuses = self.shared.status.flags().is_refusing()
            || self.shared.log.as_ref().is_some_and(|log| log.is_stalled())
            || self.copies.followers.is_full();
        if (refuses || self.pressed.get()) && self.control.set_refuses_replicas(refuses).is_ok() {
            self.pressed.set(refuses);
        }
    }

    /// Ends the node, once, because it cannot take part in the cluster.
    fn end(&self, reason: &str) {
        if self.refused.set(reason.to_owned()).is_ok() {
            tracing::error!(reason, "stopping");
            self.server.end();
        }
    }

    /// Applies the cluster's current state. Returns the nodes that received groups from this one
    /// and may not know it yet.
    fn follow(&self, published: &Arc<Published>) -> BTreeSet<NodeId> {
        if let Some(history) = self.history.as_ref().filter(|_| published.me.is_some())
            && let Err(reason) = history.accept(&published.state)
        {
            self.end(&reason);
            return BTreeSet::new();
        }
        self.functions.replicated.observe(published);
        self.indexes.replicated.observe(published);
        // First, so that the node serves no data with outdated users or settings.
        self.server.follow_users(published);
        if !self.server.follow_shared_settings(published) {
            return BTreeSet::new();
        }
        self.withdrawal.borrow_mut().follow(published);
        self.spans.borrow_mut().observe(&self.shared.tracer, published);
        let state = &published.state;
        let before = self.worlds.borrow().as_ref().map(|world| world.state.clone());
        let before = before.filter(|_| published.me.is_some());
        let followers = &self.copies.followers;
        let note = || {
            before.iter().any(|it| followers.note_takeovers(it, state, clock::monotonic_nanos()))
        };
        let given = self.shared.views.get().map(|view| {
            let led = |group| view.topology().holders(group).epoch;
            let was_taken = |group| state.group(group).taken_over > led(group);
            let topologies = (view.topology(), &*published.topology);
            self.handovers.borrow_mut().note(self.me, topologies, was_taken)
        });
        let previous = self.shared.views.get();
        let moved = previous.as_ref().map(|view| moved(view.topology(), &published.topology));
        // Record takeovers first, so that anyone who learns of one, or wrote just before it, finds
        // it.
        let survivors = note().then(|| crate::worker::Survivors::find(&self.shared));
        self.publish(published);
        note();
        if let Some(survivors) = survivors {
            survivors.clear();
        }
        // Copies of values that the new primary does not know of.
        self.shared.tracking.forget_groups(moved.into_iter().flatten());
        // A replica that has left the in-sync set may never report another change.
        if let Some((previous, view)) = previous.zip(self.shared.views.get()) {
            let replicas = previous.keeps().difference(previous.primary_of());
            self.shared.tracking.forget_replicas(&replicas.difference(view.keeps()));
        }
        if let Some(me) = published.me {
            self.worlds.send_replace(Some(World { me, state: state.clone() }));
        } else if self.shared.views.get().is_some_and(|view| view.is_removed()) {
            // The members refuse this node's data connections from now on.
            self.copies.endpoint.set_peers(Vec::new());
        }
        given.unwrap_or_default()
    }

    /// Publishes the state to the workers.
    fn publish(&self, published: &Arc<Published>) {
        self.served.set(published.me.is_some() && returned::is_served(published));
        let entrances: Arc<[Entrance]> = self.shared.entrances.clone();
        self.shared.views.publish(Some(Arc::new(ClusterView::new(ViewParts {
            me: self.me,
            published: published.clone(),
            handovers: self.handovers.borrow().groups(),
            lease: self.lease.clone(),
            entrances,
        }))));
        streams::follow_view(&self.shared);
        if published.me.is_some() {
            self.standby.observe(published.state.pairing);
        }
        self.told_index.set(published.applied_index);
        self.look_at_copies(published);
    }

    /// Notes whether this node has its copies.
    fn look_at_copies(&self, published: &Published) {
        let before = self.returned.get();
        let now = before.look(published, self.control.lease_ok(), clock::boot_millis());
        if now.is_settled && !before.is_settled {
            tracing::info!("settled: all replicas on this node are in sync");
        }
        if !before.is_settled {
            self.announce_address(published);
        }
        self.returned.set(now);
        self.copies.settled.store(now.is_settled, Ordering::Release);
    }

    /// Connects to all members after a restart, because their DNS caches may still have this node's
    /// previous address. In a large cluster, most of them would not hear from it otherwise.
    fn announce_address(&self, published: &Published) {
        let nodes = &published.state.nodes;
        let may_have_moved = nodes.get(&self.me).is_some_and(|node| {
            node.incarnation.0 > 1 && node.addresses.data.parse::<SocketAddr>().is_err()
        });
        if may_have_moved {
            nodes.keys().for_each(|node| drop(self.copies.endpoint.ready(*node)));
        }
    }

    /// Sends clients after what went to a node that knows of it.
    fn confirm_handover(&self, node: NodeId, version: u64) {
        let Some(view) = self.shared.views.get() else { return };
        let mut handovers = self.handovers.borrow_mut();
        if handovers.confirm_handover(node, version) {
            self.shared.views.publish(Some(Arc::new(view.with_handovers(handovers.groups()))));
        }
    }

    /// Publishes the lease to the workers, unless they do not know this node's latest roles yet.
    /// The node is ready while it has a lease and all slots have a primary, since an isolated node
    /// answers nothing.
    fn extend_lease(&self, lease: control::Lease) {
        let leased = clock::boot_millis() < lease.until_ms;
        self.shared.tracking.set_served(leased);
        let stays = !self.shared.status.flags().may_close_connections();
        let serves = self.served.get() && leased && stays;
        let is_leaving = self.copies.leaving.load(Ordering::Acquire);
        let serves = serves && self.returned.get().admits && !is_leaving;
        let published = self.control.published();
        let serves = serves && self.control.reachability().admits_clients(&published);
        // Until then, a node that has just started would report existing indexes as unknown.
        let serves = serves && self.indexes.replicated.is_adopted(&published.state);
        self.ready.store(serves, Ordering::Release);
        if lease.until_ms > 0 && lease.applied_index > self.told_index.get() {
            return;
        }
        let [since, until] = [lease.since_ms, lease.until_ms].map(clock::nanos_at_boot_millis);
        self.lease.set(since, until);
    }
}

/// Groups that have another primary, or the same one again.
fn moved(before: &Topology, after: &Topology) -> Vec<Group> {
    let led = |topology: &Topology, group| {
        let holders = topology.holders(group);
        (holders.primary, holders.epoch)
    };
    Group::with_pinned().filter(|group| led(before, *group) != led(after, *group)).collect()
}

/// When to look at a lease again: long before it ends, and soon where there is none.
fn lease_look(until_ms: u64, now_ms: u64) -> Duration {
    let look_ms = until_ms.saturating_sub(now_ms) / limits::LEASE_LOOKS;
    Duration::from_millis(look_ms.clamp(limits::LEASE_LOOK_MS, limits::LEASE_LOOK_MS_MAX))
}
