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
use cluster::control::Position;
use cluster::node::NodeId;
use cluster::slot::Group;
use cluster::time::Millis;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

/// [`Answer::Busy`] between nodes. No [`Positions`] are encoded like this, so a node that does not
/// know it takes it for no answer.
const BUSY: &[u8] = b"\xff";

/// What a node answers when it is asked for its log positions.
pub(super) enum Answer {
    /// Those of its complete replicas.
    Positions(Positions),
    /// It has its replicas, but cannot look at them now: a script holds their shards.
    Busy,
    /// Nothing, in time.
    Silent,
}

/// A read of this node's positions. There is one at a time.
pub(super) struct Reading {
    groups: Vec<Group>,
    /// When it was last asked for.
    asked: Millis,
    task: JoinHandle<Vec<(Group, Position)>>,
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
            return self.positions(ask).await.map_or(Answer::Busy, Answer::Positions);
        }
        let bound = Duration::from_millis(CONTROL_POSITIONS_MS_MAX + 2 * self.round_trip_ms());
        let (Some(transport), Ok(body)) = (self.transport(), codec::encode(&ask)) else {
            return Answer::Silent;
        };
        match transport.call(node, Kind::Positions as u8, body.into(), bound).await {
            Ok(answer) if answer == BUSY => Answer::Busy,
            Ok(answer) => codec::decode(&answer).map_or(Answer::Silent, Answer::Positions),
            Err(_) => Answer::Silent,
        }
    }

    /// The encoded answer to another node.
    pub(super) async fn tell_positions(&self, ask: AskPositions) -> Bytes {
        match self.positions(ask).await {
            Some(positions) => encoded(&positions),
            None => Bytes::from_static(BUSY),
        }
    }

    /// Log positions of this node's complete replicas; `None` while they are being read. Another
    /// thread waits for the shards, since heartbeats and votes must go on meanwhile. The same
    /// question, asked again soon, continues to wait for that thread.
    async fn positions(&self, ask: AskPositions) -> Option<Positions> {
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
        let copies = timeout(longest, read).await.ok()??;
        let copies = copies.into_iter().map(|(group, at)| (group, at.epoch, at.seq)).collect();
        Some(Positions { start: self.registration.start, copies })
    }
}
