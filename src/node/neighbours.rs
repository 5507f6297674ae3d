//! Carries the dashboard's questions between nodes, over the data plane. Knows none of them.

use crate::limits::board::NEIGHBOURS_CALL_MS_MAX;
use crate::peer::{Answer, Endpoint};
use crate::server::Server;
use crate::vitals::{Later, Neighbours};
use bytes::Bytes;
use cluster::node::NodeId;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Kind of the calls that carry questions and answers, both in JSON.
pub(super) const BOARD_CALL: u8 = 21;

/// The other nodes.
pub(super) struct Neighbourhood(pub(super) Endpoint);

impl Neighbours for Neighbourhood {
    fn ask(&self, node: u64, question: Bytes) -> Later<Option<Bytes>> {
        let endpoint = self.0.clone();
        Box::pin(async move {
            let time = Duration::from_millis(NEIGHBOURS_CALL_MS_MAX);
            endpoint.call(NodeId::new(node)?, BOARD_CALL, question, time).await.ok()
        })
    }
}

/// Answers the questions of other nodes.
pub(super) struct Answerer {
    server: Weak<Server>,
    /// Held by the thread that answers, so that there is at most one.
    turn: Arc<Mutex<()>>,
    /// The same for SCRIPT KILL and FUNCTION KILL, which overtake other queries.
    urgent_turn: Arc<Mutex<()>>,
}

impl Answerer {
    pub(super) fn new(server: Weak<Server>) -> Answerer {
        Answerer { server, turn: Arc::default(), urgent_turn: Arc::default() }
    }

    /// Answers on another thread: listing many clients takes too long for the thread that drives
    /// the links to other nodes. There is no reply to a question of a later version.
    pub(super) fn answer(&self, question: Bytes) -> Answer {
        let turn = if Server::is_urgent(&question) { &self.urgent_turn } else { &self.turn };
        let (server, turn) = (self.server.clone(), turn.clone());
        Box::pin(async move {
            let longest = Duration::from_millis(NEIGHBOURS_CALL_MS_MAX);
            let turn = timeout(longest, turn.lock_owned()).await.ok()?;
            let answered = spawn_blocking(move || {
                let _turn = turn;
                server.upgrade()?.answer_neighbour(&question)
            });
            answered.await.ok()?
        })
    }
}
