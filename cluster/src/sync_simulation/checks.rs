//! The clients, and the invariants that their replies must meet. No lost write is excused.

use super::Bug;
use super::world::{Scenario, World, group};
use crate::control::Position;
use crate::record::Kind;
use crate::replication::{DELAY_MS_STOPPED, ReplyState};
use crate::time::Millis;
use std::collections::BTreeMap;

pub(super) type Checked = Result<(), &'static str>;

pub(super) fn check(holds: bool, violation: &'static str) -> Checked {
    holds.then_some(()).ok_or(violation)
}

/// The length and hash of a log.
type Prefix = (usize, u64);

/// The reply to a command that was executed.
#[derive(Clone, Copy)]
pub(super) struct HeldReply {
    at: Position,
    began: Millis,
    sees: Prefix,
    is_write: bool,
    /// The longest log in any reply before this request.
    length_min: usize,
}

/// What clients have observed.
#[derive(Default)]
pub(super) struct History {
    longest: Prefix,
    /// For each record, a bit for each node that has ever had it.
    holders: BTreeMap<u64, u8>,
    pub(super) replies: u64,
    /// When a write was last acknowledged.
    pub(super) written_at: u64,
}

impl World {
    /// Executes a command, even without a lease: the reply gate alone must keep the promises.
    pub(super) fn execute(&mut self, index: usize) {
        let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        let is_promised = processes.all(|process| self.states[process.applied].is_sync(group()));
        let node = &mut self.nodes[index];
        let (began, is_write) = (node.clock(self.now), self.random.one_in(self.write_odds));
        let Some(process) = node.process.as_mut().filter(|process| process.serves) else { return };
        let is_write = is_write && process.core.delay_ms() < DELAY_MS_STOPPED;
        if is_write {
            let epoch = node.store.position().epoch;
            node.store.append(Kind::Effects, epoch, &self.random.next().to_le_bytes());
            process.drive(&mut node.store, began);
        }
        let (log, at, length_min) =
            (&node.store.log, node.store.position(), self.history.longest.0);
        let sees = (log.len(), log[log.len() - 1].1);
        let reply = HeldReply { at, began, sees, is_write, length_min };
        process.held.extend(is_promised.then_some(reply));
    }

    /// Sends the node's replies that have become ready.
    pub(super) fn release(&mut self, index: usize) -> Checked {
        let node = &mut self.nodes[index];
        let (store, mut ready, mut is_lost) = (&node.store, Vec::new(), false);
        let Some(process) = &mut node.process else { return Ok(()) };
        process.held.retain(|reply| {
            let mut at = reply.at;
            if self.bug == Some(Bug::UngatedReads) && !reply.is_write {
                at.seq.0 = 0;
            }
            let is_synced = !process.is_gating || at.seq.0 <= store.synced as u64;
            match process.commit.judge(at, reply.began) {
                ReplyState::Ready if is_synced => ready.push(*reply),
                ReplyState::Lost => is_lost = true,
                ReplyState::Ready | ReplyState::Waiting => return true,
            }
            false
        });
        check(!is_lost || self.scenario != Scenario::Planned, "a planned change lost a reply")?;
        ready.into_iter().try_for_each(|reply| self.observe(reply))
    }

    fn observe(&mut self, reply: HeldReply) -> Checked {
        check(reply.sees.0 >= reply.length_min, "a stale reply")?;
        for (index, node) in self.nodes.iter_mut().enumerate() {
            for hash in node.store.received.drain(..) {
                *self.history.holders.entry(hash).or_default() |= 1 << index;
            }
        }
        let copies = self.history.holders[&reply.sees.1].count_ones();
        check(
            copies >= self.state().settings.extended.min_isr.into(),
            "fewer copies than min_isr",
        )?;
        self.check_members_have(reply.sees)?;
        self.history.longest = self.history.longest.max(reply.sees);
        self.history.replies += 1;
        if reply.is_write {
            self.history.written_at = self.now;
        }
        Ok(())
    }

    pub(super) fn check_members(&self) -> Checked {
        self.check_members_have(self.history.longest)
    }

    /// No running member of a synchronous group's in-sync set has given up its data.
    pub(super) fn check_discards(&mut self) -> Checked {
        let state = self.states[self.states.len() - 1].clone();
        let config = state.group(group());
        self.nodes.iter_mut().try_for_each(|node| {
            let is_member = node.process.as_ref().is_some_and(|it| {
                // A recreated group begins with a primary that may have nothing.
                let is_founder = config.epoch == config.emptied && config.primary == Some(it.me);
                config.in_sync.contains(&it.me) && !is_founder
            });
            node.store.was_discarded &=
                node.store.log.is_empty() && node.process.is_some() && state.is_sync(group());
            check(!(is_member && node.store.was_discarded), "a member has discarded its copy")
        })
    }

    fn check_members_have(&self, (length, hash): Prefix) -> Checked {
        let has = |index: usize| {
            self.nodes[index].store.log.get(length - 1).is_some_and(|record| record.1 == hash)
        };
        check(length == 0 || self.promotable().all(has), "a member lacks an observed record")
    }

    /// The running members of the in-sync set that have a replica.
    pub(super) fn promotable(&self) -> impl Iterator<Item = usize> {
        let members = self.config().in_sync.iter().map(|it| (it, it.node.number() as usize - 1));
        members.filter_map(|(member, index)| {
            let node = &self.nodes[index];
            (node.process.as_ref()?.me == *member && !node.store.log.is_empty()).then_some(index)
        })
    }

    /// Forgets what clients have seen, because an operator has accepted its loss.
    pub(super) fn accept_loss(&mut self) {
        self.history.longest = (0, 0);
    }
}
