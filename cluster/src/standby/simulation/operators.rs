//! The commands of operators and the reactions of nodes, which act on outdated states.

use super::Bug;
use super::checks::Violation;
use super::world::{GROUPS, World};
use crate::database::DatabaseSet;
use crate::standby::{Change, Cursor, Pairing, Role, Side};

/// A transition on its way into a cluster's Raft log.
pub(super) struct Proposal {
    pub(super) cluster: usize,
    pairing: Pairing,
    is_promotion: bool,
}

/// A node of the standby that runs a switchover.
#[derive(Clone, Copy)]
pub(super) struct Switchover {
    cluster: usize,
    side: Side,
    id: u64,
    /// The groups that were found sealed, each at another time.
    sealed: [bool; GROUPS],
}

impl World {
    pub(super) fn operate(&mut self, cluster: usize) {
        let (own, peer) = (self.recent(cluster), self.recent(1 - cluster));
        match self.random.below(400) {
            0..120 if !self.proposals.is_empty() => {
                let index = self.pick(self.proposals.len());
                let proposal = self.proposals.swap_remove(index);
                self.commit(&proposal);
            }
            120..220 => self.propose(cluster, own.react(&peer)),
            220..340 => self.continue_switchover(),
            340..381 if self.switchover.is_none() => self.begin_switchover(cluster, own, peer),
            381..384 => {
                let resumed = own.pairing.role.switchover().and_then(|id| own.pairing.resume(id));
                self.propose(cluster, resumed);
            }
            384 => self.switchover = None,
            386 => self.proposals.clear(),
            387 if !own.pairing.role.is_source() && self.random.one_in(2) => {
                self.promote(cluster, own)
            }
            388..396 if !own.follows(&peer) && !peer.follows(&own) => self.follow(cluster),
            396 if self.random.one_in(2) => self.follow(cluster),
            397 if self.random.one_in(8) => self.propose(cluster, Some(own.pairing.detach())),
            _ => {}
        }
    }

    /// The cluster's state as one of its nodes knows it.
    fn recent(&mut self, cluster: usize) -> Side {
        let lag = if self.random.one_in(4) { self.pick(4) } else { 0 };
        let states = &self.clusters[cluster].states;
        states[(states.len() - 1).saturating_sub(lag)]
    }

    fn propose(&mut self, cluster: usize, pairing: Option<Pairing>) {
        let is_promotion = false;
        self.proposals.extend(pairing.map(|pairing| Proposal { cluster, pairing, is_promotion }));
    }

    fn commit(&mut self, proposal: &Proposal) {
        let cluster = &mut self.clusters[proposal.cluster];
        let (before, pairing) = (cluster.latest(), proposal.pairing);
        if pairing.version != before.pairing.version + 1 {
            return;
        }
        cluster.states.push(Side { pairing, ..before });
        if proposal.is_promotion {
            self.promotions += 1;
            self.checks.note_promotion();
        } else if before.pairing.role.switchover().is_some() && pairing.role == Role::Standby {
            self.switchovers += 1;
            self.checks.note_yield(proposal.cluster, cluster, pairing.link);
        }
    }

    pub(super) fn commit_all(&mut self) {
        std::mem::take(&mut self.proposals).iter().for_each(|proposal| self.commit(proposal));
    }

    fn promote(&mut self, cluster: usize, own: Side) {
        let flush = if self.random.one_in(4) { DatabaseSet::ALL } else { DatabaseSet::default() };
        let pairing = own.promote(None, flush).expect("the peer does not respond");
        self.proposals.push(Proposal { cluster, pairing, is_promotion: true });
    }

    /// `standby follow --discard`.
    pub(super) fn follow(&mut self, cluster: usize) {
        let (own, mut peer) =
            (self.clusters[cluster].latest(), self.clusters[1 - cluster].latest());
        peer = peer.replacing_peer(Some(own.history), &own);
        if own.check_follow(&peer).is_err() {
            return;
        }
        if !own.follows(&peer) {
            let attach = Change::Attach { link: self.random.next() };
            peer.pairing = peer.change(&own, attach).expect("it was checked");
            self.commit(&Proposal {
                cluster: 1 - cluster,
                pairing: peer.pairing,
                is_promotion: false,
            });
        }
        self.checks.accept_losses();
        self.propose(cluster, Some(own.follow(&peer)));
    }

    fn begin_switchover(&mut self, cluster: usize, side: Side, peer: Side) {
        // A copy may begin just after the real command has checked for one.
        let is_copied = self.clusters[cluster]
            .groups
            .iter()
            .all(|group| group.primary.data.upstream.cursor(side.pairing.link) != Cursor::Start);
        if side.follows(&peer) && (is_copied || self.random.one_in(16)) {
            let id = self.random.next();
            self.switchover = Some(Switchover { cluster, side, id, sealed: [false; GROUPS] });
            self.checks.accept_losses();
            self.propose(1 - cluster, peer.change(&side, Change::Drain { id, timeout_ms: 0 }).ok());
        }
    }

    fn continue_switchover(&mut self) {
        let Some(Switchover { cluster, side, id, mut sealed }) = self.switchover else { return };
        let group = self.pick(GROUPS);
        // The node usually notices soon that the switchover was refused or cancelled.
        let is_running = self.clusters[1 - cluster].latest().pairing.role.switchover() == Some(id);
        if !is_running && self.proposals.is_empty() && self.random.one_in(4) {
            return self.switchover = None;
        }
        let own = &self.clusters[cluster].groups[group];
        let node =
            if self.bug == Some(Bug::UnreplicatedSeal) { &own.primary } else { &own.replica };
        sealed[group] |= [own.primary.data, node.data].iter().all(|data| {
            data.upstream.link == side.pairing.link && data.upstream.seal_of(id).is_some()
        });
        self.switchover = Some(Switchover { cluster, side, id, sealed });
        if sealed == [true; GROUPS] {
            let peer = self.recent(1 - cluster);
            self.propose(1 - cluster, peer.change(&side, Change::Yield(id)).ok());
            self.switchover = None;
        }
    }

    /// Ends all faults. The standby must then catch up, with an operator's help only where the
    /// documentation requires it.
    pub(super) fn converge(&mut self) -> Result<(), Violation> {
        (self.proposals, self.switchover) = Default::default();
        for cluster in [0, 1, 0, 1] {
            let (own, peer) =
                (self.clusters[cluster].latest(), self.clusters[1 - cluster].latest());
            let resumed = own.pairing.role.switchover().and_then(|id| own.pairing.resume(id));
            self.propose(cluster, own.react(&peer).or(resumed));
            self.commit_all();
        }
        let sides = [0, 1].map(|cluster| self.clusters[cluster].latest());
        let is_active = |own: usize| {
            sides[own].pairing.role.is_source()
                && sides[own].pairing.peer == Some(sides[1 - own].history)
        };
        // A `follow` that has failed halfway leaves different links, and has to be repeated.
        if is_active(0) && is_active(1) && sides[0].pairing.link == sides[1].pairing.link {
            return Err("both clusters stay active");
        }
        let Some(standby) = (0..2).find(|it| sides[*it].follows(&sides[1 - it])) else {
            let is_detached = sides.iter().any(|side| side.pairing.peer.is_none());
            let is_relinked = sides.iter().any(|side| side.pairing.role.is_source());
            let is_explained = self.checks.may_be_split() || is_detached || is_relinked;
            return is_explained.then_some(()).ok_or("neither cluster is active");
        };
        if sides[1 - standby].losses > sides[standby].pairing.accepted_losses {
            self.follow(standby);
            self.commit_all();
        }
        self.drain()?;
        let (own, source) = (&self.clusters[standby], &self.clusters[1 - standby]);
        let is_current = own.groups.iter().zip(&source.groups).all(|(group, of_source)| {
            let cursor = group.primary.data.upstream.cursor(own.latest().pairing.link);
            cursor == Cursor::After(of_source.primary.data.position)
        });
        is_current.then_some(()).ok_or("the standby does not catch up")
    }
}
