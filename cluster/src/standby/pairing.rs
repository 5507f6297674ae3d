//! A cluster's role in its pair, and all transitions between roles.
//!
//! A switchover from A to B takes these steps:
//! 1. A commits [`Role::Draining`]. Its primaries stop writes and log a seal in each group.
//! 2. B applies each group up to its seal, and waits until its replicas have that.
//! 3. A commits [`Role::Standby`] with the next term, unless it has returned to [`Role::Active`].
//! 4. B sees that commit and becomes active.

use crate::control::HistoryId;
use crate::database::DatabaseSet;
use crate::mutant::Mutant;
use serde::{Deserialize, Serialize};

/// What a cluster does with writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// It executes them.
    #[default]
    Active,
    /// They wait, because a switchover is in progress.
    Draining {
        /// Identifies the switchover and its seals. It becomes the next link.
        id: u64,
        /// After this time the cluster returns to [`Role::Active`].
        timeout_ms: u64,
    },
    /// It refuses them, and applies the records of its peer.
    Standby,
    /// It refuses them, because its peer was promoted. It keeps its data.
    Superseded,
}

/// A cluster's part in a pair. The default is a cluster that has never had a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pairing {
    /// Incremented by every transition, so that a delayed proposal is rejected.
    pub version: u64,
    /// The cluster's role.
    pub role: Role,
    /// Incremented whenever the other cluster becomes active. The higher term wins.
    pub term: u64,
    /// The other cluster.
    pub peer: Option<HistoryId>,
    /// A random number that both clusters share while one follows the other. Positions that were
    /// stored under another link do not count.
    pub link: u64,
    /// A standby copies a recreated group only while its peer has lost at most this many groups.
    pub accepted_losses: u64,
    /// The databases that the last promotion empties.
    pub flush: DatabaseSet,
}

/// A cluster as its peer sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Side {
    /// Identifies the cluster.
    pub history: HistoryId,
    /// Its part in the pair.
    pub pairing: Pairing,
    /// How many times it has recreated a group empty.
    pub losses: u64,
}

/// What a cluster requests from its peer. Only a standby sends any other than `Observe`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Accept the sender as the standby, under a new link.
    Attach {
        /// The new link.
        link: u64,
    },
    /// Begin a switchover.
    Drain {
        /// See [`Role::Draining`].
        id: u64,
        /// See [`Role::Draining`].
        timeout_ms: u64,
    },
    /// Cancel this switchover.
    Resume(u64),
    /// Complete this switchover, because the sender has all seals.
    Yield(u64),
    /// React to the sender's state, as after a poll.
    Observe,
}

/// What a cluster does after it has polled its peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// It commits this pairing.
    Commit(Pairing),
    /// It sends [`Change::Observe`], because the peer's own polls may be failing.
    Inform,
}

/// Why a transition or a read is not allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Both sides are the same cluster.
    Itself,
    /// The cluster that should be active is not.
    NotActive,
    /// The active cluster has another standby.
    OtherStandby,
    /// The cluster that would become a standby has one itself.
    HasStandby,
    /// The peer is another cluster than the one that was paired, or was formed again.
    OtherHistory,
    /// The clusters were paired, but the link has ended.
    OtherLink,
    /// A switchover is in progress.
    Draining,
    /// The switchover has been cancelled or has timed out.
    Cancelled,
    /// The cluster cannot be promoted while its peer responds as active.
    PeerIsActive,
    /// A promotion would make the other cluster read-only, which responds as active and has not
    /// ended the pairing.
    PeerIsAttached,
}

impl Role {
    /// Whether the cluster's data is the one that counts.
    pub fn is_source(self) -> bool {
        matches!(self, Role::Active | Role::Draining { .. })
    }

    /// The name for operators.
    pub fn name(self) -> &'static str {
        match self {
            Role::Active => "active",
            Role::Draining { .. } => "draining",
            Role::Standby => "standby",
            Role::Superseded => "superseded",
        }
    }

    /// The ID of the switchover in progress.
    pub fn switchover(self) -> Option<u64> {
        if let Role::Draining { id, .. } = self { Some(id) } else { None }
    }
}

impl Pairing {
    fn with_role(self, role: Role) -> Pairing {
        Pairing { version: self.version + 1, role, ..self }
    }

    /// Cancels this switchover, if it is in progress.
    pub fn resume(self, id: u64) -> Option<Pairing> {
        (self.role.switchover() == Some(id)).then(|| self.with_role(Role::Active))
    }

    /// Forgets the peer, and cancels a switchover. A standby stays read-only.
    #[must_use]
    pub fn detach(self) -> Pairing {
        let role = if self.role.is_source() { Role::Active } else { self.role };
        Pairing { peer: None, ..self.with_role(role) }
    }
}

impl Side {
    /// Checks that `standby` may read this cluster's log.
    ///
    /// # Errors
    /// Why it may not.
    pub fn check_source_of(&self, standby: &Side) -> Result<(), Refusal> {
        let (own, theirs) = (self.pairing, standby.pairing);
        if !own.role.is_source() {
            return Err(Refusal::NotActive);
        }
        match (theirs.peer == Some(self.history), own.peer == Some(standby.history)) {
            _ if Mutant::IgnoredHistory.is_on() => Ok(()),
            (false, _) => Err(Refusal::OtherHistory),
            (true, true) if own.link == theirs.link => Ok(()),
            (true, _) => Err(Refusal::OtherLink),
        }
    }

    /// This cluster's state after a request of `standby`.
    ///
    /// # Errors
    /// Why the request is refused.
    pub fn change(&self, standby: &Side, change: Change) -> Result<Pairing, Refusal> {
        let own = self.pairing;
        match change {
            // 0 stands for a group's own log, which no switchover could continue.
            Change::Attach { link: 0 } | Change::Drain { id: 0, .. } => Err(Refusal::OtherLink),
            // This changes the version even if it is repeated. So of two clusters that try to
            // follow each other at the same time, at most one succeeds.
            Change::Attach { link } => {
                standby.check_follow(self)?;
                let (peer, term) = (Some(standby.history), own.term.max(standby.pairing.term));
                Ok(Pairing { peer, term, link, ..own.with_role(Role::Active) })
            }
            Change::Drain { id, timeout_ms } => {
                self.check_source_of(standby)?;
                let draining = own.with_role(Role::Draining { id, timeout_ms });
                (own.role == Role::Active).then_some(draining).ok_or(Refusal::Draining)
            }
            Change::Resume(id) => own.resume(id).ok_or(Refusal::Cancelled),
            Change::Yield(id) if own.role.switchover() == Some(id) => Ok(Pairing {
                term: own.term + 1,
                link: id,
                accepted_losses: standby.losses,
                ..own.with_role(Role::Standby)
            }),
            Change::Yield(_) => Err(Refusal::Cancelled),
            Change::Observe => Ok(self.react(standby).unwrap_or(own)),
        }
    }

    /// Checks that this cluster may become the standby of `source`.
    ///
    /// # Errors
    /// Why it may not.
    pub fn check_follow(&self, source: &Side) -> Result<(), Refusal> {
        let has_other = |side: &Side, other: &Side| {
            side.pairing.role.is_source() && side.pairing.peer.is_some_and(|it| it != other.history)
        };
        match (self.pairing.role, source.pairing.role) {
            _ if self.history == source.history => Err(Refusal::Itself),
            (Role::Draining { .. }, _) | (_, Role::Draining { .. }) => Err(Refusal::Draining),
            (_, Role::Standby | Role::Superseded) => Err(Refusal::NotActive),
            _ if has_other(source, self) => Err(Refusal::OtherStandby),
            _ if has_other(self, source) => Err(Refusal::HasStandby),
            _ => Ok(()),
        }
    }

    /// This cluster as `standby` may attach to it. `responder` is the cluster that responds at the
    /// peer's address. If that is `standby`, it replaces a peer that is gone.
    #[must_use]
    pub fn replacing_peer(mut self, responder: Option<HistoryId>, standby: &Side) -> Side {
        self.pairing
            .peer
            .take_if(|peer| *peer != standby.history && responder == Some(standby.history));
        self
    }

    /// Whether this cluster has never been paired, although `peer` is the active half of a pair.
    /// It was then probably formed again, and has no data that counts.
    pub fn is_unpaired_half(&self, peer: &Side) -> bool {
        let theirs = peer.pairing;
        self.pairing == Pairing::default() && theirs.role.is_source() && theirs.peer.is_some()
    }

    /// Whether this cluster is the standby of `source` already.
    pub fn follows(&self, source: &Side) -> bool {
        self.pairing.role == Role::Standby && source.check_source_of(self).is_ok()
    }

    /// This cluster's state as the standby of `source`, which has attached it. It accepts the
    /// groups that the source has lost so far.
    pub fn follow(&self, source: &Side) -> Pairing {
        Pairing {
            peer: Some(source.history),
            term: source.pairing.term,
            link: source.pairing.link,
            accepted_losses: source.losses,
            ..self.pairing.with_role(Role::Standby)
        }
    }

    /// This cluster's state after a promotion. `peer` is what responds at the peer's address.
    ///
    /// # Errors
    /// If the peer responds as active, and either cluster regards the other as its peer.
    pub fn promote(&self, peer: Option<&Side>, flush: DatabaseSet) -> Result<Pairing, Refusal> {
        let own = self.pairing;
        let is_attached = |peer: &Side| {
            peer.pairing.peer == Some(self.history) && !Mutant::GuardIgnoresDetached.is_on()
        };
        let peer = peer.filter(|peer| own.peer == Some(peer.history) || is_attached(peer));
        if let Some(peer) = peer.filter(|peer| peer.pairing.role.is_source()) {
            let is_paired = own.peer == Some(peer.history);
            return Err(if is_paired { Refusal::PeerIsActive } else { Refusal::PeerIsAttached });
        }
        let term = own.term.max(peer.map_or(0, |peer| peer.pairing.term)) + 1;
        Ok(Pairing { term, flush, ..own.with_role(Role::Active) })
    }

    /// Whether both clusters accept writes, although they are or were a pair.
    pub fn conflicts_with(&self, peer: &Side) -> bool {
        let (own, theirs) = (self.pairing, peer.pairing);
        let is_pair = own.peer == Some(peer.history) && theirs.peer == Some(self.history)
            || self.is_unpaired_half(peer)
            || peer.is_unpaired_half(self);
        is_pair && own.role == Role::Active && theirs.role == Role::Active
    }

    /// What to do about the peer's state. One working direction of the link is thus enough for both
    /// clusters to learn their roles.
    pub fn after_poll(&self, peer: &Side) -> Option<Reaction> {
        let is_needed = peer.react(self).is_some() || self.conflicts_with(peer);
        let informs = is_needed && !Mutant::FenceOnlyByPolling.is_on();
        self.react(peer).map(Reaction::Commit).or(informs.then_some(Reaction::Inform))
    }

    /// The transition that follows from the peer's state, if any. The state may be outdated.
    pub fn react(&self, peer: &Side) -> Option<Pairing> {
        let (own, theirs) = (self.pairing, peer.pairing);
        if own.peer != Some(peer.history) {
            return None;
        }
        let has_yielded = theirs.role == Role::Standby
            && theirs.peer == Some(self.history)
            && theirs.term > own.term
            || Mutant::ActivateBeforeYield.is_on() && theirs.role.switchover().is_some();
        let is_ahead = theirs.role.is_source() && theirs.term > own.term;
        match own.role {
            Role::Standby if has_yielded => Some(Pairing {
                term: theirs.term,
                link: theirs.link,
                flush: DatabaseSet::default(),
                ..own.with_role(Role::Active)
            }),
            // The term is adopted, so that a later promotion outranks the peer.
            role if is_ahead => {
                let role = if role.is_source() { Role::Superseded } else { role };
                Some(Pairing { term: theirs.term, ..own.with_role(role) })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Change, DatabaseSet, HistoryId, Pairing, Refusal, Role, Side};

    fn side(history: u64) -> Side {
        Side { history: HistoryId::from_random(history), pairing: Pairing::default(), losses: 0 }
    }

    fn pair() -> (Side, Side) {
        let (mut active, mut standby) = (side(10), side(20));
        active.pairing = active.change(&standby, Change::Attach { link: 7 }).unwrap();
        standby.pairing = standby.follow(&active);
        (active, standby)
    }

    #[test]
    fn only_one_standby_follows_and_nothing_follows_a_standby() {
        let ((active, standby), third) = (pair(), side(30));
        assert_eq!(third.check_follow(&third), Err(Refusal::Itself));
        assert_eq!(third.check_follow(&active), Err(Refusal::OtherStandby));
        assert_eq!(third.check_follow(&standby), Err(Refusal::NotActive));
        assert_eq!(active.check_follow(&third), Err(Refusal::HasStandby));
        assert!(standby.follows(&active) && !standby.follows(&third));
    }

    #[test]
    fn a_cluster_that_was_formed_again_replaces_the_peer_at_its_address() {
        let ((active, standby), third) = (pair(), side(30));
        let check = |responder| third.check_follow(&active.replacing_peer(responder, &third));
        assert_eq!(check(Some(third.history)), Ok(()));
        assert_eq!([check(None), check(Some(standby.history))], [Err(Refusal::OtherStandby); 2]);
        assert!(third.is_unpaired_half(&active));
        assert!(!third.is_unpaired_half(&standby) && !third.is_unpaired_half(&side(40)));
    }

    #[test]
    fn a_switchover_that_was_cancelled_cannot_complete() {
        let (mut active, standby) = pair();
        active.pairing = active.change(&standby, Change::Drain { id: 9, timeout_ms: 1 }).unwrap();
        assert_eq!(standby.react(&active), None);
        active.pairing = active.pairing.resume(9).unwrap();
        assert_eq!(active.change(&standby, Change::Yield(9)), Err(Refusal::Cancelled));
    }

    #[test]
    fn promotion_needs_a_silent_peer_and_supersedes_it() {
        let ((mut active, mut standby), none) = (pair(), DatabaseSet::default());
        assert_eq!(standby.promote(Some(&active), none), Err(Refusal::PeerIsActive));
        // A cluster that was formed again at the peer's address is not the peer.
        standby.pairing = standby.promote(Some(&side(30)), none).unwrap();
        assert_eq!(standby.react(&active), None);
        active.pairing = active.react(&standby).unwrap();
        assert_eq!(active.pairing.role, Role::Superseded);
        active.pairing = active.promote(None, none).unwrap();
        assert_eq!(standby.react(&active).map(|it| it.role), Some(Role::Superseded));
    }
}
