//! Commands about the node as a whole: INFO, STATS, TIME, ROLE and SHUTDOWN.

use super::Server;
use super::facts::VERSION;
use super::info;
use super::keyspace::{self, NodeKeys};
use super::saving::Then;
use super::stats;
use crate::clock;
use crate::command::Args;
use crate::command::reply::{ReplyWriter, errors};
use crate::command::session::NodeOp;
use crate::dispatch::{Answer, encoded};
use crate::metrics::thread_cpu_seconds;
use crate::worker::{Call, Pause, Session};

const CRAB: &str = "
    _~^~^~_
\\) /  o o  \\ (/
  '_   -   _'
  / '-----' \\
";

impl Server {
    /// Executes a command that reports on the node.
    pub(super) fn node(
        &self,
        op: NodeOp,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        match op {
            NodeOp::Info if session.client.is_sentinel() => {
                out.verbatim(&self.sentinel_info(call.args.from(1), session));
            }
            NodeOp::Role if session.client.is_sentinel() => self.sentinels.role(out),
            NodeOp::Info => return self.info(call, session, out),
            NodeOp::Stats => {
                let text = stats::json(&self.statistics.reading(self.facts()));
                out.bulk(text.as_bytes());
            }
            NodeOp::Time => {
                // The time of the batch has only milliseconds.
                let micros = clock::now_micros();
                out.array(2);
                out.bulk((micros / 1_000_000).to_string().as_bytes());
                out.bulk((micros % 1_000_000).to_string().as_bytes());
            }
            NodeOp::Role => {
                out.array(3);
                out.bulk(b"master");
                out.integer(0);
                out.array(0);
            }
            NodeOp::Lolwut => out.verbatim(&format!("{CRAB}\nCrabCache {VERSION}\n")),
        }
        None
    }

    /// INFO. It never blocks on a shard. A forwarding connection gets the keys of all nodes, if its
    /// command may wait.
    fn info(&self, call: &Call<'_>, session: &mut Session, out: &mut Answer<'_>) -> Option<Pause> {
        let (sections, peers) = (call.args.from(1), self.peers());
        let mut reading = self.statistics.reading(self.facts());
        reading.facts.cluster_enabled &= !session.forwards;
        reading.facts.numbering = session.numbering;
        reading.facts.policy = self.config.lock().policy_of(session.database).name();
        if let Some(thread) = self.first_worker.get() {
            reading.facts.first_worker_cpu_seconds = thread_cpu_seconds(*thread);
        }
        let asks_all = session.forwards && call.may_wait && info::has_keyspace(sections.iter());
        if !asks_all || peers.up().is_empty() {
            out.verbatim(&info::render(&reading, sections.iter()));
            return None;
        }
        let (own, version) = (NodeKeys::of(&self.shard_stats), session.version);
        let sections: Vec<Vec<u8>> = sections.iter().map(<[u8]>::to_vec).collect();
        session.answer_later(async move {
            reading.facts.cluster_keyspace = Some(keyspace::of_cluster(&peers, own).await);
            let text = info::render(&reading, sections.iter().map(Vec::as_slice));
            encoded(version, |out| out.verbatim(&text))
        });
        Some(Pause::Reply)
    }

    /// Stops the node after saving what must be saved. There is no reply: the connection closes, as
    /// clients expect.
    pub(super) fn shutdown(
        &self,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let has = |name: &str| args.iter().any(|w| w.eq_ignore_ascii_case(name.as_bytes()));
        let known = ["nosave", "save", "now", "force", "abort"];
        let is_known = |w: &[u8]| known.iter().any(|n| w.eq_ignore_ascii_case(n.as_bytes()));
        let abort = has("abort");
        if !args.iter().all(is_known) || has("save") && has("nosave") || abort && args.len() > 1 {
            out.error(errors::SYNTAX);
            return None;
        }
        if abort {
            out.error("ERR No shutdown in progress.");
            return None;
        }
        // A snapshot would lack what is not loaded yet, and all of it is on disk anyway.
        let is_loading = self.shared.status.flags().is_loading();
        let save = !is_loading && (has("save") || !has("nosave") && self.saves_at_end());
        let client = &session.client;
        tracing::info!(id = client.id, peer = %client.peer, save, "SHUTDOWN requested by a client");
        if save {
            let then = if has("force") { Then::EndAnyway } else { Then::End };
            match self.save(then, session) {
                Ok(pause) => return Some(pause),
                Err(error) if has("force") => self.ending.note_unsaved(error),
                Err(error) => {
                    out.error(error);
                    return None;
                }
            }
        }
        if !has("now") && self.shared.others.copies.get().is_some() {
            return self.end_later(session);
        }
        self.end();
        Some(Pause::Close)
    }
}
