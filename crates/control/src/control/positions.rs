//! Asks nodes, this one included, how far their replicas are. Does not know what the answers are
//! for.

use super::codec;
use super::core::{Core, encoded};
use super::message::{AskPositions, Kind, Positions};
use super::pulse::now;
use crate::limits::{
    CONTROL_POSITIONS_KEPT_MS_MAX, CONTROL_POSITIONS_MS_MAX, CONTROL_POSITIONS_READ_MS_MAX,
};
use bytes::Bytes;
use cluster::control::{Position, Replicas};
use cluster::node::NodeId;
use cluster::slot::Group;
use cluster::time::Millis;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

/// [`Answer::Busy`] between nodes. No [`Positions`] are encoded like this.
const BUSY: &[u8] = b"\xff";
/// Precedes [`Positions`] that are followed by the busy groups and those that have caught up.
/// Release 0.1.2 sends bare positions while its control state is empty or of an old version.
const EXTENDED: &[u8] = b"\xff\x01";

/// What a node answers when it is asked for its log positions.
pub(super) enum Answer {
    /// The number of its process, and its replicas.
    Replicas(u64, Replicas),
    /// It has its replicas, but cannot look at any of them now.
    Busy,
    /// Nothing, in time.
    Silent,
}

/// A read of this node's positions. There is one at a time.
pub(super) struct Reading {
    groups: Vec<Group>,
    /// When it was last asked for.
    asked: Millis,
    task: JoinHandle<Replicas>,
}

impl Reading {
    fn answers(&self, ask: &AskPositions) -> bool {
        self.groups == ask.groups && now().since(self.asked) < CONTROL_POSITIONS_KEPT_MS_MAX
    }
}

impl Core {
    /// Asks a node, which may be this one.
    pub(super) async fn positions_of(&self, node: NodeId, ask: AskPositions) -> Answer {
        if node == self.me() {
            let answer = |replicas| Answer::Replicas(self.registration.start, replicas);
            return self.positions(ask).await.map_or(Answer::Busy, answer);
        }
        let bound = Duration::from_millis(CONTROL_POSITIONS_MS_MAX + 2 * self.round_trip_ms());
        let (Some(transport), Ok(body)) = (self.transport(), codec::encode(&ask)) else {
            return Answer::Silent;
        };
        match transport.call(node, Kind::Positions as u8, body.into(), bound).await {
            Ok(answer) if answer == BUSY => Answer::Busy,
            Ok(answer) => decode(&answer).unwrap_or(Answer::Silent),
            Err(_) => Answer::Silent,
        }
    }

    /// The encoded answer to another node.
    pub(super) async fn tell_positions(&self, ask: AskPositions) -> Bytes {
        let Some(Replicas { positions, busy, caught_up }) = self.positions(ask).await else {
            return Bytes::from_static(BUSY);
        };
        let positions = Positions::new(self.registration.start, &positions);
        [EXTENDED, &encoded(&(positions, busy, caught_up))].concat().into()
    }

    /// Log positions of this node's complete replicas; `None` while they are being read. Another
    /// thread waits for the shards, since heartbeats and votes must go on meanwhile. The same
    /// question, asked again soon, continues to wait for that thread.
    async fn positions(&self, ask: AskPositions) -> Option<Replicas> {
        let read = async {
            let mut reading = self.reading.lock().await;
            if let Some(other) = reading.as_mut().filter(|reading| !reading.answers(&ask)) {
                let _ = (&mut other.task).await;
                *reading = None;
            }
            let current = reading.get_or_insert_with(|| {
                let (options, groups) = (self.options.clone(), ask.groups.clone());
                let task = spawn_blocking(move || (options.positions)(&groups));
                Reading { groups: ask.groups, asked: now(), task }
            });
            current.asked = now();
            let copies = (&mut current.task).await;
            *reading = None;
            copies.ok()
        };
        let longest = Duration::from_millis(CONTROL_POSITIONS_READ_MS_MAX);
        timeout(longest, read).await.ok()?
    }
}

impl Positions {
    pub(super) fn new(start: u64, positions: &[(Group, Position)]) -> Positions {
        let copies = positions.iter().map(|(group, at)| (*group, at.epoch, at.seq)).collect();
        Positions { start, copies }
    }
}

fn decode(answer: &[u8]) -> Option<Answer> {
    let (Positions { start, copies }, busy, caught_up) = match answer.strip_prefix(EXTENDED) {
        Some(rest) => codec::decode(rest).ok()?,
        None => (codec::decode(answer).ok()?, Vec::new(), Vec::new()),
    };
    let position = |(group, epoch, seq)| (group, Position { epoch, seq });
    let positions = copies.into_iter().map(position).collect();
    Some(Answer::Replicas(start, Replicas { positions, busy, caught_up }))
}
