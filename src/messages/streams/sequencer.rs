//! Numbers the messages of channels that some node follows, and hands them to the nodes that poll.

use super::log::Log;
use super::table::Table;
use super::wire::{Batch, Poll};
use super::{Entry, GapReason, Position};
use crate::limits::streams::{
    ENTRY_BYTES, MESSAGE_BYTES_MAX, POLL_BYTES, REPLAY_MS_MAX, SESSION_MS_MAX,
};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use xxhash_rust::xxh3::xxh3_64;

/// Epochs are short, because every event has one in its ID.
const EPOCH_BITS: u32 = 48;

/// The channels that this node numbers.
#[derive(Debug)]
pub(super) struct Sequencer {
    pub(super) table: Table<Numbered>,
    sessions: BTreeMap<u64, Session>,
    last_epoch: u64,
}

/// The state of a numbered channel.
#[derive(Debug)]
pub(super) struct Numbered {
    created: u64,
    /// When it last had a follower, or a publisher that wanted an ID.
    used: u64,
    followers: Vec<Follower>,
}

#[derive(Debug)]
struct Follower {
    session: u64,
    /// The number of the last entry that it has.
    sent: u64,
    /// Whether the channel is in the session's `pending`.
    is_pending: bool,
}

/// The polls of one node, up to the first that fails.
#[derive(Debug, Default)]
struct Session {
    /// The channels with something to send, each once.
    pending: VecDeque<Bytes>,
    polled: u64,
    /// Whether its poll must return now.
    is_interrupted: bool,
}

/// What identifies a message when its publisher asks for its ID.
pub(super) fn digest(payload: &[u8]) -> u64 {
    xxh3_64(payload)
}

impl Sequencer {
    /// `random` keeps its epochs apart from those of other processes.
    pub(super) fn new(random: u64) -> Sequencer {
        let last_epoch = random >> (u64::BITS - EPOCH_BITS);
        Sequencer { table: Table::default(), sessions: BTreeMap::new(), last_epoch }
    }

    /// Numbers a published message. Returns false if the channel has no log.
    pub(super) fn record(&mut self, channel: &[u8], payload: &[u8], now: u64) -> bool {
        let Some((name, ..)) = self.table.get(channel) else { return false };
        let (name, sessions) = (name.clone(), &mut self.sessions);
        self.table.update(channel, |log, state| {
            if payload.len() > MESSAGE_BYTES_MAX {
                log.push(Entry::Gap(GapReason::TooLarge), None, now);
            } else {
                let message = Entry::Message(Bytes::copy_from_slice(payload));
                log.push(message, Some(digest(payload)), now);
            }
            state.announce(&name, sessions);
        });
        self.table.fit(now);
        true
    }

    /// Adds a gap to the logs that existed when messages for this node were lost.
    pub(super) fn record_loss(&mut self, lost_at: u64, now: u64) {
        self.table.retain(|name, log, state| {
            if state.created <= lost_at {
                log.push(Entry::Gap(GapReason::Lost), None, now);
                state.announce(name, &mut self.sessions);
            }
            true
        });
        self.table.fit(now);
    }

    /// Numbers a channel from now on, for a publisher that wants an ID, and returns its position.
    /// `None` without memory: half of it is reserved for channels with streams.
    pub(super) fn prepare(&mut self, channel: &[u8], now: u64) -> Option<Position> {
        if !self.table.is_half_full() {
            self.add(channel, now);
        }
        self.table.update(channel, |log, state| {
            state.used = now;
            log.head()
        })
    }

    /// The position of a message that was published after [`Sequencer::prepare`] returned `after`.
    /// Equal messages get different positions.
    pub(super) fn claim(&mut self, channel: &[u8], after: Position, hash: u64) -> Option<Position> {
        self.table.update(channel, |log, _| {
            (log.head().epoch == after.epoch).then(|| log.claim(after.number, hash))?
        })?
    }

    fn add(&mut self, channel: &[u8], now: u64) -> Option<Bytes> {
        self.table.add(channel, || {
            self.last_epoch += 1;
            let log = Log::after(Position { epoch: self.last_epoch, number: 0 });
            (log, Numbered { created: now, used: now, followers: Vec::new() })
        })
    }

    /// Applies the changes in a poll. Returns false if its session has expired.
    pub(super) fn begin_poll(&mut self, poll: &Poll, now: u64) -> bool {
        let session = poll.session;
        if poll.is_first {
            self.sessions.entry(session).or_default();
        }
        let Some(known) = self.sessions.get_mut(&session) else { return false };
        known.polled = now;
        for channel in &poll.unfollow {
            self.table.update(channel, |_, it| it.followers.retain(|it| it.session != session));
        }
        for (channel, has) in &poll.follow {
            // Without memory the node gets no batch, and its streams end with a gap.
            let Some(name) = self.add(channel, now) else { continue };
            self.table.update(channel, |log, state| {
                let sent = if has.epoch == log.head().epoch { has.number } else { 0 };
                if let Some(follower) = state.follower(session) {
                    follower.sent = sent;
                } else {
                    state.followers.push(Follower { session, sent, is_pending: false });
                }
                state
                    .follower(session)
                    .into_iter()
                    .for_each(|it| it.queue(&name, &mut self.sessions));
            });
        }
        true
    }

    /// Makes the current or next poll of a session return.
    pub(super) fn interrupt(&mut self, session: u64) {
        self.sessions.entry(session).and_modify(|session| session.is_interrupted = true);
    }

    /// The reply to a poll; `None` while it should wait.
    pub(super) fn collect(&mut self, session: u64) -> Option<Vec<Batch>> {
        let known = self.sessions.get_mut(&session)?;
        let (mut batches, mut bytes) = (Vec::new(), 0);
        while bytes < POLL_BYTES
            && let Some(channel) = known.pending.pop_front()
        {
            self.table.update(&channel.clone(), |log, state| {
                let Some(follower) = state.follower(session) else { return };
                let head = log.head();
                let after = follower.sent.clamp(log.tail().number, head.number);
                bytes += channel.len() + ENTRY_BYTES;
                let fitting = log.entries_after(after).map(|it| &it.entry).take_while(|entry| {
                    bytes += entry.bytes();
                    bytes - entry.bytes() < POLL_BYTES
                });
                let entries: Vec<Entry> = fitting.cloned().collect();
                follower.sent = after + entries.len() as u64;
                follower.is_pending = follower.sent < head.number;
                if follower.is_pending {
                    known.pending.push_back(channel.clone());
                }
                batches.push(Batch { channel, head, after, entries });
            });
        }
        (std::mem::take(&mut known.is_interrupted) || !batches.is_empty()).then_some(batches)
    }

    /// Drops old messages, silent sessions and unused channels.
    pub(super) fn tick(&mut self, now: u64) {
        self.sessions.retain(|_, session| now < session.polled + SESSION_MS_MAX);
        self.table.retain(|_, log, state| {
            log.expire(now);
            if !state.followers.is_empty() {
                state.used = now;
            }
            state.followers.retain(|follower| self.sessions.contains_key(&follower.session));
            now < state.used + REPLAY_MS_MAX
        });
    }
}

impl Numbered {
    fn follower(&mut self, session: u64) -> Option<&mut Follower> {
        self.followers.iter_mut().find(|follower| follower.session == session)
    }

    fn announce(&mut self, name: &Bytes, sessions: &mut BTreeMap<u64, Session>) {
        self.followers.iter_mut().for_each(|follower| follower.queue(name, sessions));
    }
}

impl Follower {
    /// Includes the channel in a reply to its session.
    fn queue(&mut self, name: &Bytes, sessions: &mut BTreeMap<u64, Session>) {
        if !std::mem::replace(&mut self.is_pending, true)
            && let Some(session) = sessions.get_mut(&self.session)
        {
            session.pending.push_back(name.clone());
        }
    }
}
