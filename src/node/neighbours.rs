//! Carries queries between nodes over the data plane, and runs the queues of received queries.

use crate::limits::board::NEIGHBOURS_CALL_MS_MAX;
use crate::server::QueryQueue;
use bytes::Bytes;
use cluster::call::CallKind;
use cluster::node::NodeId;
use crabcache_common::vitals::{Later, Neighbours};
use crabcache_control::peer::{Answer, Endpoint};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// The other nodes.
pub(super) struct Neighbourhood(pub(super) Endpoint);

impl Neighbours for Neighbourhood {
    fn ask(&self, node: u64, question: Bytes) -> Later<Option<Bytes>> {
        let endpoint = self.0.clone();
        Box::pin(async move {
            let time = Duration::from_millis(NEIGHBOURS_CALL_MS_MAX);
            endpoint.call(NodeId::new(node)?, CallKind::Query.number(), question, time).await.ok()
        })
    }
}

/// Replies to the queries of other nodes. Each [`QueryQueue`] is a fair lock, held by the one
/// thread that serves it.
pub(super) struct Answerer<F> {
    reply: Arc<F>,
    kill: Arc<Mutex<()>>,
    commands: Arc<Mutex<()>>,
    dashboard: Arc<Mutex<()>>,
}

impl<F: Fn(&[u8]) -> Option<Bytes> + Send + Sync + 'static> Answerer<F> {
    pub(super) fn new(reply: F) -> Answerer<F> {
        let (kill, commands, dashboard) = Default::default();
        Answerer { reply: Arc::new(reply), kill, commands, dashboard }
    }

    /// Answers on another thread: listing many clients takes too long for the thread that drives
    /// the links to other nodes. There is no reply to a question of a later version.
    pub(super) fn answer(&self, question: Bytes) -> Answer {
        let turn = match QueryQueue::of(&question) {
            QueryQueue::Kill => &self.kill,
            QueryQueue::Commands => &self.commands,
            QueryQueue::Dashboard => &self.dashboard,
        };
        let (reply, turn) = (self.reply.clone(), turn.clone());
        Box::pin(async move {
            let longest = Duration::from_millis(NEIGHBOURS_CALL_MS_MAX);
            let turn = timeout(longest, turn.lock_owned()).await.ok()?;
            let answered = spawn_blocking(move || {
                let _turn = turn;
                reply(&question)
            });
            answered.await.ok()?
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Answerer, Bytes};
    use futures_util::FutureExt;

    #[tokio::test]
    async fn busy_dashboard_does_not_delay_commands() {
        let answerer = Answerer::new(|_| Some(Bytes::new()));
        let slow_query = answerer.dashboard.lock().await;
        let mut waiting = answerer.answer(r#""clients""#.into());
        assert!((&mut waiting).now_or_never().is_none());
        for query in [r#""last_records""#, r#""users_version""#, r#""load""#] {
            assert!(answerer.answer(query.into()).await.is_some(), "{query}");
        }
        drop(slow_query);
        assert!(waiting.await.is_some());
    }
}
