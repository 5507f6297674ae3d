//! Asks other nodes, all at once and at most once a second, however many people look. Waits for a
//! short time only: a late answer serves the next question.

use crate::limits::board::{NEIGHBOURS_ASK_MS, NEIGHBOURS_FRESH_MS, NEIGHBOURS_MS_MAX};
use crate::server::queries::QueryChannel;
use bytes::Bytes;
use crabcache_common::clock;
use crabcache_common::vitals::Question;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The other nodes, with what they said last.
#[derive(Default)]
pub(super) struct Others {
    rounds: Mutex<BTreeMap<&'static str, Arc<Round>>>,
}

/// The answers to one question.
#[derive(Default)]
struct Round {
    /// When it was asked last, in monotonic nanoseconds. Locked while somebody waits for answers.
    asked: tokio::sync::Mutex<Option<u64>>,
    heard: Mutex<BTreeMap<u64, (u64, Bytes)>>,
    /// Nodes that have not answered yet.
    pending: Mutex<BTreeSet<u64>>,
}

/// The name of a question that many ask, and whose answers are kept.
fn name(question: &Question) -> Option<&'static str> {
    match question {
        Question::Overview => Some("overview"),
        Question::Findings => Some("findings"),
        Question::Clients => Some("clients"),
        Question::Traffic => Some("traffic"),
        Question::Events => Some("events"),
        Question::Databases => Some("databases"),
        Question::AllDatabases => Some("all_databases"),
        Question::Node(_) | Question::Key(_) | Question::KeyIn(..) => None,
    }
}

impl Others {
    /// Asks these nodes, unless that was done in the last second, and returns their latest answers.
    pub(super) async fn ask_all(
        &self,
        channel: &QueryChannel,
        nodes: Vec<u64>,
        question: Question,
    ) -> Vec<(u64, Bytes)> {
        let Some(name) = name(&question).filter(|_| channel.is_open()) else {
            return Vec::new();
        };
        let round = self.rounds.lock().entry(name).or_default().clone();
        let mut asked = round.asked.lock().await;
        let now = clock::monotonic_nanos();
        let is_due = |at: u64| now.saturating_sub(at) > NEIGHBOURS_ASK_MS * 1_000_000;
        if asked.is_none_or(is_due) {
            round.run(channel, &nodes, &question).await;
            *asked = Some(clock::monotonic_nanos());
        }
        drop(asked);
        round.fresh(&nodes)
    }
}

impl Round {
    async fn run(self: &Arc<Round>, channel: &QueryChannel, nodes: &[u64], question: &Question) {
        let mut asked = Vec::new();
        for node in nodes.iter().copied().filter(|node| self.pending.lock().insert(*node)) {
            let (round, channel, question) = (self.clone(), channel.clone(), question.clone());
            // Not aborted when nobody waits any more.
            asked.push(tokio::spawn(async move {
                let answer = channel.ask_patiently(node, &question).await;
                round.pending.lock().remove(&node);
                if let Some(answer) = answer {
                    round.heard.lock().insert(node, (clock::monotonic_nanos(), answer));
                }
            }));
        }
        let all = async {
            for one in asked {
                let _ = one.await;
            }
        };
        let _ = tokio::time::timeout(Duration::from_millis(NEIGHBOURS_MS_MAX), all).await;
    }

    /// Answers of these nodes that are not too old.
    fn fresh(&self, nodes: &[u64]) -> Vec<(u64, Bytes)> {
        let now = clock::monotonic_nanos();
        let mut heard = self.heard.lock();
        heard.retain(|node, (at, _)| {
            nodes.contains(node) && now.saturating_sub(*at) < NEIGHBOURS_FRESH_MS * 1_000_000
        });
        heard.iter().map(|(node, (_, answer))| (*node, answer.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Others, QueryChannel};
    use bytes::Bytes;
    use crabcache_common::vitals::{Later, Neighbours, Question};
    use std::future;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Node 2 answers, node 3 never does.
    #[derive(Default)]
    struct Two(AtomicUsize);

    impl Neighbours for Two {
        fn ask(&self, node: u64, question: Bytes) -> Later<Option<Bytes>> {
            self.0.fetch_add(1, Ordering::Relaxed);
            match node {
                2 => Box::pin(async move { Some(question) }),
                _ => Box::pin(future::pending()),
            }
        }
    }

    #[tokio::test]
    async fn a_silent_node_delays_nobody_twice_and_is_asked_once() {
        let (others, two) = (Others::default(), Arc::new(Two::default()));
        let channel = QueryChannel::default();
        let asks = || others.ask_all(&channel, vec![2, 3], Question::Overview);
        assert!(asks().await.is_empty(), "no neighbours yet");
        channel.open(two.clone());
        let (one, other) = tokio::join!(asks(), asks());
        assert_eq!((one.len(), other.len()), (1, 1));
        assert_eq!(one[0], (2, Bytes::from_static(br#""overview""#)));
        assert_eq!(two.0.load(Ordering::Relaxed), 2, "the second took what the first had asked");
        assert_eq!(channel.ask_one(3, &Question::Node(3)).await, None, "a bounded wait");
    }
}
