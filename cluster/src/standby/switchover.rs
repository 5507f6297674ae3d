//! The steps with which a node of the standby conducts a switchover. `pairing` describes the
//! protocol. The caller performs each [`Action`], and reports its result as an [`Event`].

use super::{Change, Pairing, Refusal, Role, Side};
use crate::discard::{Grounds, may_discard};
use crate::mutant::Mutant;
use crate::time::Millis;

/// What the operator has requested.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// A random number other than 0. See [`Role::Draining`].
    pub id: u64,
    /// How long the standby may take to catch up.
    pub timeout_ms: u64,
    /// Whether keys that the standby has evicted, or would evict, may be lost.
    pub accepts_loss: bool,
}

/// The state of the standby's groups, as their primaries report it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Groups {
    /// Before the switchover, the groups that do not follow. During it, those that lack its seal on
    /// an in-sync replica.
    pub waiting: u32,
    /// The groups that have evicted keys.
    pub partial: u32,
    /// Whether a node would evict keys once it is active, for which the other cluster has memory.
    pub would_evict: bool,
}

/// What the caller does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send this request to the active cluster, and report [`Event::Reply`].
    Send(Change),
    /// Ask all primaries for their seals, and report [`Event::Seals`].
    CollectSeals,
    /// Commit this pairing, which completes the switchover.
    TakeOver(Pairing),
    /// Give up.
    Fail(Failure),
}

/// The result of an action.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// The other cluster's state after the request; `None` if it refused or did not reply.
    Reply(Option<Side>),
    /// The reports of the primaries.
    Seals(Groups),
}

/// Why a switchover has not completed. Except after `Uncertain`, the roles are unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// This cluster has to follow the other one first.
    Superseded,
    /// This cluster has no peer.
    Unpaired,
    /// The other cluster is not this one's source.
    Refused(Refusal),
    /// This many groups do not follow.
    NotFollowing(u32),
    /// This many groups lack keys, which the switchover would delete from the other cluster too.
    WouldLoseKeys(u32),
    /// See [`Groups::would_evict`].
    WouldEvict,
    /// The other cluster has not confirmed that it stops writes.
    NotDrained,
    /// This many groups did not catch up in time.
    TimedOut(u32),
    /// The other cluster may have yielded. If so, this one takes over once it learns of that.
    Uncertain,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Draining,
    Sealing,
    Yielding,
    Resuming(Failure),
}

/// One attempt at a switchover.
#[derive(Clone, Copy, Debug)]
pub struct Switchover {
    own: Side,
    options: Options,
    deadline: Millis,
    phase: Phase,
}

impl Switchover {
    /// Creates an attempt by the cluster `own`, and returns it with its first action.
    pub fn begin(
        (own, peer): (Side, &Side),
        groups: Groups,
        options: Options,
        now: Millis,
    ) -> (Switchover, Action) {
        let deadline = now.after(options.timeout_ms);
        let switchover = Switchover { own, options, deadline, phase: Phase::Draining };
        let drain = Change::Drain { id: options.id, timeout_ms: options.timeout_ms };
        // An earlier attempt may have lost its connection after the peer had yielded.
        let action = switchover.take_over(peer).unwrap_or_else(|| {
            switchover.check(peer, groups).map_or_else(Action::Fail, |()| Action::Send(drain))
        });
        (switchover, action)
    }

    /// Returns the action that follows an event.
    pub fn advance(&mut self, event: Event, now: Millis) -> Action {
        match (self.phase, event) {
            (Phase::Draining, Event::Reply(Some(_))) => {
                self.phase = Phase::Sealing;
                Action::CollectSeals
            }
            (Phase::Draining | Phase::Sealing, Event::Reply(_)) => self.resume(Failure::NotDrained),
            (Phase::Draining | Phase::Sealing, Event::Seals(groups)) => self.on_seals(groups, now),
            (Phase::Yielding, Event::Reply(Some(peer))) => {
                self.take_over(&peer).unwrap_or(Action::Fail(Failure::Uncertain))
            }
            (Phase::Yielding, _) => Action::Fail(Failure::Uncertain),
            // If the request has failed, the peer resumes after the timeout.
            (Phase::Resuming(failure), _) => Action::Fail(failure),
        }
    }

    fn check(&self, peer: &Side, groups: Groups) -> Result<(), Failure> {
        if self.own.pairing.role == Role::Superseded {
            return Err(Failure::Superseded);
        }
        if self.own.pairing.peer.is_none() {
            return Err(Failure::Unpaired);
        }
        peer.check_source_of(&self.own).map_err(Failure::Refused)?;
        if groups.waiting > 0 {
            return Err(Failure::NotFollowing(groups.waiting));
        }
        self.check_loss(groups)
    }

    fn check_loss(&self, groups: Groups) -> Result<(), Failure> {
        let grounds = Grounds::Operator { accepts_loss: self.options.accepts_loss };
        match groups {
            _ if may_discard(grounds) => Ok(()),
            Groups { partial: count @ 1.., .. } => Err(Failure::WouldLoseKeys(count)),
            Groups { would_evict: true, .. } => Err(Failure::WouldEvict),
            _ => Ok(()),
        }
    }

    fn on_seals(&mut self, groups: Groups, now: Millis) -> Action {
        // The last writes may have caused the first evictions.
        match self.check_loss(groups) {
            Err(failure) if !Mutant::LossCheckedOnlyAtStart.is_on() => self.resume(failure),
            _ if groups.waiting == 0 => {
                self.phase = Phase::Yielding;
                Action::Send(Change::Yield(self.options.id))
            }
            _ if now >= self.deadline => self.resume(Failure::TimedOut(groups.waiting)),
            _ => Action::CollectSeals,
        }
    }

    fn resume(&mut self, failure: Failure) -> Action {
        self.phase = Phase::Resuming(failure);
        Action::Send(Change::Resume(self.options.id))
    }

    fn take_over(&self, peer: &Side) -> Option<Action> {
        self.own.react(peer).filter(|next| next.role == Role::Active).map(Action::TakeOver)
    }
}
