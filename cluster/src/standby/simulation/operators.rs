//! The commands of operators and the reactions of nodes, which act on outdated states.

use super::Bug;
use super::checks::Violation;
use super::world::{GROUPS, World};
use crate::database::DatabaseSet;
use crate::standby::switchover::{Action, Event, Groups, Options, Switchover};
use crate::standby::{Change, Cursor, Pairing, Reaction, Role, Side};
use crate::time::Millis;

/// A transition on its way into a cluster's Raft log.
pub(super) struct Proposal {
    pub(super) cluster: usize,
    pairing: Pairing,
    is_promotion: bool,
}

/// A node of the standby that runs a switchover.
pub(super) struct Attempt {
    cluster: usize,
    side: Side,
    options: Options,
    switchover: Switchover,
    action: Action,
    /// Whether its timeout has passed.
    is_late: bool,
    /// The reports of the current round, each from another time: whether a group is sealed, and
    /// whether it is partial.
    reports: [Option<(bool, bool)>; GROUPS],
}

impl World {
    pub(super) fn operate(&mut self, cluster: usize) -> Result<(), Violation> {
        let (own, peer) = (self.recent(cluster), self.recent(1 - cluster));
        match self.random.below(400) {
            0..60 if !self.proposals.is_empty() => {
                let index = self.pick(self.proposals.len());
                let proposal = self.proposals.swap_remove(index);
                self.commit(&proposal);
            }
            60..120 => self.poll(cluster, own, peer),
            120..350 => self.continue_switchover()?,
            350..381 if self.switchover.is_none() => self.begin_switchover(cluster, own, peer),
            381..384 => {
                let resumed = own.pairing.role.switchover().and_then(|id| own.pairing.resume(id));
                self.propose(cluster, resumed);
            }
            384 if self.random.one_in(2) => self.switchover = None,
            386 => self.proposals.clear(),
            387 if !own.pairing.role.is_source() => {
                self.promote(cluster, own)?;
            }
            388..396 if !own.follows(&peer) && !peer.follows(&own) => self.follow(cluster),
            385 | 398 | 399 if self.clusters[cluster].has_diverged() => self.follow(cluster),
            396 if self.random.one_in(2) => self.follow(cluster),
            397 if self.random.one_in(8) => self.propose(cluster, Some(own.pairing.detach())),
            _ => {}
        }
        Ok(())
    }

    fn poll(&mut self, cluster: usize, own: Side, peer: Side) {
        match own.after_poll(&peer).filter(|_| self.locked_out != Some(cluster)) {
            Some(Reaction::Commit(pairing)) => self.propose(cluster, Some(pairing)),
            Some(Reaction::Inform) => {
                let next = peer.change(&own, Change::Observe).ok();
                self.propose(1 - cluster, next.filter(|next| *next != peer.pairing));
            }
            None => {}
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

    fn promote(&mut self, cluster: usize, own: Side) -> Result<(), Violation> {
        let flush = if self.random.one_in(4) { DatabaseSet::ALL } else { DatabaseSet::default() };
        let responder = self.random.one_in(4).then(|| self.clusters[1 - cluster].latest());
        let Ok(pairing) = own.promote(responder.as_ref(), flush) else { return Ok(()) };
        let reaction = responder.and_then(|peer| peer.react(&Side { pairing, ..own }));
        if responder.is_some_and(|peer| peer.pairing.role.is_source()) && reaction.is_some() {
            return Err("a promotion supersedes a cluster that responds");
        }
        self.proposals.push(Proposal { cluster, pairing, is_promotion: true });
        Ok(())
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
        self.checks.note_discard(&own);
        self.propose(cluster, Some(own.follow(&peer)));
    }

    fn begin_switchover(&mut self, cluster: usize, side: Side, peer: Side) {
        if side.pairing.role.is_source() {
            return;
        }
        let mut groups = Groups::default();
        // A group may change just after it has reported.
        for group in self.clusters[cluster].groups.iter().filter(|_| !self.random.one_in(16)) {
            let upstream = group.primary.data.upstream;
            let is_copied = upstream.cursor(side.pairing.link) != Cursor::Start;
            groups.waiting += u32::from(!is_copied || upstream.is_diverged());
            groups.partial += u32::from(upstream.is_partial);
        }
        let (id, accepts_loss) = (self.random.next(), !self.random.one_in(8));
        let options = Options { id, timeout_ms: 1, accepts_loss };
        let (switchover, action) = Switchover::begin((side, &peer), groups, options, Millis(0));
        if let Action::Send(_) = action {
            self.checks.accept_losses();
        }
        let (is_late, reports) = (false, [None; GROUPS]);
        self.switchover =
            Some(Attempt { cluster, side, options, switchover, action, is_late, reports });
        self.switchover.take_if(|_| matches!(action, Action::Fail(_)));
    }

    fn continue_switchover(&mut self) -> Result<(), Violation> {
        let Some(mut attempt) = self.switchover.take() else { return Ok(()) };
        let event = match attempt.action {
            Action::Send(change) => Some(Event::Reply(self.request(&attempt, change))),
            Action::CollectSeals => self.collect_seal(&mut attempt).map(Event::Seals),
            Action::TakeOver(pairing) => {
                self.propose(attempt.cluster, Some(pairing));
                return Ok(());
            }
            Action::Fail(_) => return Ok(()),
        };
        if let Some(event) = event {
            attempt.action = attempt.switchover.advance(event, Millis(attempt.is_late.into()));
            let is_partial = matches!(event, Event::Seals(groups) if groups.partial > 0);
            let yields = matches!(attempt.action, Action::Send(Change::Yield(_)));
            if yields && is_partial && !attempt.options.accepts_loss {
                return Err("a switchover loses evicted keys");
            }
        }
        self.switchover = Some(attempt);
        Ok(())
    }

    /// Sends a request to the other cluster. It may be committed after the sender has given up.
    fn request(&mut self, attempt: &Attempt, change: Change) -> Option<Side> {
        let (cluster, peer) = (1 - attempt.cluster, self.recent(1 - attempt.cluster));
        let pairing = peer.change(&attempt.side, change).ok()?;
        if self.random.one_in(8) {
            self.propose(cluster, Some(pairing));
            return None;
        }
        self.commit(&Proposal { cluster, pairing, is_promotion: false });
        Some(self.clusters[cluster].latest()).filter(|latest| latest.pairing == pairing)
    }

    /// Asks one more group for its seal, and returns the result once all have reported.
    fn collect_seal(&mut self, attempt: &mut Attempt) -> Option<Groups> {
        let other = self.clusters[1 - attempt.cluster].latest().pairing;
        let group = attempt.reports.iter().position(Option::is_none)?;
        // The attempt times out soon after the other cluster has ended the switchover.
        let is_running = other.role.switchover() == Some(attempt.options.id);
        attempt.is_late |= !is_running && self.random.one_in(4);
        let own = &self.clusters[attempt.cluster].groups[group];
        let node =
            if self.bug == Some(Bug::UnreplicatedSeal) { &own.primary } else { &own.replica };
        let is_sealed = [own.primary.data, node.data].iter().all(|data| {
            data.upstream.link == attempt.side.pairing.link
                && data.upstream.seal_of(attempt.options.id).is_some()
        });
        attempt.reports[group] = Some((is_sealed, own.primary.data.upstream.is_partial));
        let mut groups = Groups::default();
        for report in attempt.reports {
            let (is_sealed, is_partial) = report?;
            groups.waiting += u32::from(!is_sealed);
            groups.partial += u32::from(is_partial);
        }
        attempt.reports = [None; GROUPS];
        Some(groups)
    }

    /// Ends all faults. The standby must then catch up, with an operator's help only where the
    /// documentation requires it.
    pub(super) fn converge(&mut self) -> Result<(), Violation> {
        (self.proposals, self.switchover) = Default::default();
        for cluster in [0, 1, 0, 1] {
            let (own, peer) =
                (self.clusters[cluster].latest(), self.clusters[1 - cluster].latest());
            let resumed = own.pairing.role.switchover().and_then(|id| own.pairing.resume(id));
            self.poll(cluster, own, peer);
            self.propose(cluster, resumed);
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
        self.drain()?;
        if self.clusters[standby].has_diverged() {
            self.follow(standby);
            self.commit_all();
            self.drain()?;
        }
        let (own, source) = (&self.clusters[standby], &self.clusters[1 - standby]);
        let is_current = own.groups.iter().zip(&source.groups).all(|(group, of_source)| {
            let cursor = group.primary.data.upstream.cursor(own.latest().pairing.link);
            let data = of_source.primary.data;
            cursor
                == Cursor::After(data.upstream.log_ids().unwrap_or_default().label(data.position))
        });
        is_current.then_some(()).ok_or("the standby does not catch up")
    }
}
