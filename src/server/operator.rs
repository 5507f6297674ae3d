//! The state behind operators' commands, the dashboard and the balancer.

use super::Server;
use super::balance::BalanceState;
use super::board::Notes;
use crate::limits::commands::INSIGHT_REQUESTS_MAX;
use crate::worker::Shared;
use crabcache_common::vitals::NoisyClients;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Executes CRABCACHE, STANDBY and a cluster's CONFIG SET, serves the dashboard and runs the
/// balancer.
pub struct Operator {
    pub(super) server: Arc<Server>,
    pub(super) shared: Arc<Shared>,
    pub(super) board: Notes,
    pub(super) balance: Mutex<BalanceState>,
    pub(super) noisy_clients: Mutex<NoisyClients>,
    /// Limits the queries of CRABCACHE INSIGHT, which share a queue with the dashboard's.
    pub(super) insight_requests: Arc<Semaphore>,
}

impl Operator {
    /// Completes the server and creates its operator. The server refers to the operator only
    /// weakly, so keep the result while the node runs.
    pub fn new(server: Server) -> Arc<Operator> {
        Arc::new_cyclic(|operator| Operator {
            shared: server.shared.clone(),
            server: Arc::new_cyclic(|itself| Server {
                itself: itself.clone(),
                operator: operator.clone(),
                ..server
            }),
            board: Notes::default(),
            balance: Mutex::default(),
            noisy_clients: Mutex::default(),
            insight_requests: Arc::new(Semaphore::new(INSIGHT_REQUESTS_MAX)),
        })
    }

    /// The server, which the node's threads share.
    pub fn server(&self) -> &Arc<Server> {
        &self.server
    }
}
