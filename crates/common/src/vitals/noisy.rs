//! The findings that name a client: one that sends most of a node's commands while its latency is
//! far above normal, and one that uses the cache as a job queue.

use super::{Finding, History, Series};
use crate::limits::board::{NOISY_COMMANDS_MIN, NOISY_P99_FACTOR, NOISY_POINTS_MIN};
use std::collections::BTreeMap;

/// A connection with its counter of commands.
#[derive(Clone, Debug)]
pub struct Sender {
    /// The ID of the connection.
    pub id: u64,
    /// Connections with the same name count as one client.
    pub client: String,
    /// Its commands since it was opened.
    pub commands: u64,
}

/// Compares the counters of connections from one look to the next, while latency is high.
#[derive(Debug, Default)]
pub struct NoisyClients {
    /// Commands by connection at the last look; `None` if latency was normal then.
    before: Option<BTreeMap<u64, u64>>,
}

impl NoisyClients {
    /// The finding of now, if any. `senders` is called only while latency is high.
    pub fn look(
        &mut self,
        node: Option<u64>,
        history: &History,
        senders: impl FnOnce() -> Vec<Sender>,
    ) -> Option<Finding> {
        let (before, p99) = (self.before.take(), history.now().get(Series::P99));
        let normal = normal_p99(history).filter(|normal| p99 >= NOISY_P99_FACTOR * normal)?;
        let senders = senders();
        self.before = Some(senders.iter().map(|it| (it.id, it.commands)).collect());
        let (before, mut sent) = (before?, BTreeMap::<&str, u64>::new());
        for Sender { id, client, commands } in &senders {
            let earlier = before.get(id).copied().unwrap_or(0);
            *sent.entry(client).or_default() += commands.saturating_sub(earlier);
        }
        let all: u64 = sent.values().sum();
        let (client, most) = sent.into_iter().max_by_key(|(_, commands)| *commands)?;
        (most >= NOISY_COMMANDS_MIN && most > all / 2).then(|| {
            let name = node.map_or("the node".into(), |node| format!("node {node}"));
            let title = format!("one client sends most of the commands of {name}");
            Finding::new("noisy_client", node, title).detail(format!(
                "{client} sends {} % of them, and p99 latency is {p99:.0} µs instead of \
                 {normal:.0}",
                most * 100 / all
            ))
        })
    }
}

impl Finding {
    /// Reports a blocking pop in database 0 of a cluster. `pop` names the client and its command.
    pub fn queue_in_cache(node: u64, pop: &str) -> Finding {
        let title = "a job queue uses database 0, which is meant for a cache".to_owned();
        Finding::new("queue_in_cache", Some(node), title).detail(format!(
            "{pop} there. Database 0 has no transactions across slots, and a failover can lose its \
             last writes; end the queue's URL with /1"
        ))
    }
}

/// The median of the last ten minutes, without the times that had no commands.
fn normal_p99(history: &History) -> Option<f32> {
    let mut points = history.line(Series::P99);
    points.retain(|micros| *micros > 0.0);
    points.sort_by(f32::total_cmp);
    (points.len() >= NOISY_POINTS_MIN).then(|| points[points.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::{History, NoisyClients, Sender, Series};
    use crate::vitals::Pulse;

    /// The finding after a p99 of 20 µs has changed, while three connections send at these rates.
    fn finding(p99: f64, rates: [(&str, u64); 3]) -> Option<String> {
        let (mut history, mut pulse) = (History::default(), Pulse::default());
        let (mut noisy, mut found) = (NoisyClients::default(), None);
        for step in 0..102 {
            pulse.set(Series::P99, if step < 100 { 20.0 } else { p99 });
            history.push(pulse);
            let sender = |(id, (client, rate)): (u64, (&str, u64))| Sender {
                id,
                client: client.into(),
                commands: rate * step,
            };
            found = noisy.look(Some(2), &history, || (0..).zip(rates).map(sender).collect());
        }
        found.map(|finding| finding.line())
    }

    #[test]
    fn it_takes_both_a_majority_and_high_latency() {
        let skewed = [("batch", 3000), ("web", 4000), ("batch", 3000)];
        let line = "one client sends most of the commands of node 2: batch sends 60 % of them, and \
                    p99 latency is 100 µs instead of 20";
        assert_eq!(finding(100.0, skewed).as_deref(), Some(line));
        assert_eq!(finding(99.0, skewed), None);
        assert_eq!(finding(100.0, [("a", 5000), ("b", 4000), ("c", 1000)]), None);
        assert_eq!(finding(100.0, [("a", 5), ("b", 0), ("c", 0)]), None);
    }
}
