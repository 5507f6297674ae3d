//! Commands about the node as a whole: INFO, STATS, TIME, ROLE and SHUTDOWN.

use super::Server;
use super::deployment::{Deployment, Progress};
use super::facts::VERSION;
use super::info::{self, Report};
use super::keyspace::{self, NodeKeys};
use super::primary::{self, PeerCommand, Primary};
use super::saving::Then;
use super::stats;
use crate::dispatch::{Answer, encoded};
use crate::worker::{Call, Pause, Session};
use bytes::Bytes;
use cluster::database::Database;
use crabcache_common::clock;
use crabcache_common::metrics::{Reading, thread_cpu_seconds};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::session::NodeOp;
use crabcache_protocol::resp::{Version, number};
use futures_util::future::{OptionFuture, join3};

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
            NodeOp::Role => self.role(&self.deployment(session), out),
            NodeOp::Lolwut => out.verbatim(&format!("{CRAB}\nCrabCache {VERSION}\n")),
        }
        None
    }

    /// These sections of INFO, without asking other nodes.
    pub(super) fn own_info(&self, deployment: &Deployment, sections: Args<'_>) -> String {
        let (reading, progress) = (
            self.info_reading(deployment, sections.iter()),
            self.info_progress(deployment, sections),
        );
        info::render(
            &Report { reading: &reading, deployment, progress: &progress },
            sections.iter(),
        )
    }

    /// The offsets for INFO, if these sections show them. Finding them takes a shard's lock.
    fn info_progress(&self, deployment: &Deployment, sections: Args<'_>) -> Progress {
        match info::has_replication(sections.iter()) {
            true => self.progress(deployment),
            false => Progress::default(),
        }
    }

    /// The numbers for these sections of INFO.
    pub(super) fn info_reading<'n>(
        &self,
        deployment: &Deployment,
        sections: impl Iterator<Item = &'n [u8]> + Clone,
    ) -> Reading {
        let mut reading =
            self.statistics.reading_with(self.facts(), info::detail(sections.clone()));
        reading.facts.policy = self.config.lock().policy_of(deployment.database).redis_name();
        reading.facts.cluster_enabled = deployment.is_cluster();
        reading.facts.blocking_keys = self.shared.waiters.keys_anywhere(false) as u64;
        if let Some(thread) = self.first_worker.get().filter(|_| info::has_cpu(sections)) {
            reading.facts.first_worker_cpu_seconds = thread_cpu_seconds(*thread);
        }
        reading
    }

    /// INFO. It never blocks on a shard. If its command may wait, a forwarding connection gets the
    /// keys of all nodes, and in a pinned database the primary's figures about data.
    fn info(&self, call: &Call<'_>, session: &mut Session, out: &mut Answer<'_>) -> Option<Pause> {
        let (sections, peers) = (call.args.from(1), self.peers());
        if call.may_wait && super::evictions::is_requested(sections) {
            let (text, version) = (self.evictions_info(), session.version);
            session.answer_later(async move {
                let text = text.await;
                encoded(version, |out| out.verbatim(&text))
            });
            return Some(Pause::Reply);
        }
        let deployment = self.deployment(session);
        let mut reading = self.info_reading(&deployment, sections.iter());
        let mut progress = self.info_progress(&deployment, sections);
        reading.facts.numbering = session.numbering;
        if session.database.is_pinned() {
            // A single Redis would have replied to these clients.
            let counted = &mut reading.counted;
            counted.connections_blocked =
                counted.connections_blocked.saturating_sub(counted.connections_forwarding);
        }
        // Memcached's tools add up the `stats` of all servers, so a node counts only its own keys.
        let is_share = session.client.is_memcached() && !session.database.is_pinned();
        let asks_all = info::has_keyspace(sections.iter()) && !is_share;
        let remote = self.remote_info(sections, session.database);
        let calls = self.primary_of(session.database).filter(|primary| !primary.is_here());
        let calls = calls.filter(|_| info::has_counts(sections.iter())).map(Primary::script_calls);
        let asks =
            session.forwards && call.may_wait && (asks_all || remote.is_some() || calls.is_some());
        let Some(server) = self.itself.upgrade().filter(|_| asks && !peers.up().is_empty()) else {
            let report = Report { reading: &reading, deployment: &deployment, progress: &progress };
            out.verbatim(&info::render(&report, sections.iter()));
            return None;
        };
        let (own, version) = (asks_all.then(|| NodeKeys::of(&self.shard_stats)), session.version);
        let sections: Vec<Vec<u8>> = sections.iter().map(<[u8]>::to_vec).collect();
        session.answer_later(async move {
            let keys = OptionFuture::from(own.map(|own| keyspace::of_cluster(&peers, own)));
            let (keys, remote, calls) =
                join3(keys, OptionFuture::from(remote), OptionFuture::from(calls)).await;
            let remote = remote.flatten().unwrap_or_default();
            if primary::is_error(&remote) {
                return remote;
            }
            reading.facts.cluster_keyspace = keys;
            calls.unwrap_or_default().add_to(&mut reading.counted);
            let remote = bulk_text(&remote).unwrap_or_default();
            server.learn_progress(&mut progress, &deployment, remote);
            let report = Report { reading: &reading, deployment: &deployment, progress: &progress };
            let text = info::render(&report, sections.iter().map(Vec::as_slice));
            let text = info::merge(&text, remote);
            encoded(version, |out| out.verbatim(&text))
        });
        Some(Pause::Reply)
    }

    /// The reply of a database's primary for its part in these sections of INFO; `None` if no other
    /// node has a part.
    fn remote_info(
        &self,
        sections: Args<'_>,
        database: Database,
    ) -> Option<impl Future<Output = Option<Bytes>> + use<>> {
        let primary = self.primary_of(database).filter(|primary| !primary.is_here())?;
        let names = Some(info::of_primary(sections.iter())).filter(|names| !names.is_empty())?;
        let words = ["INFO"].into_iter().chain(names).map(str::as_bytes);
        let command = PeerCommand::new(database, Version::Resp2, words)?;
        Some(async move { primary.ask(command).await })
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
        if !has("now") && self.shared.copies().is_some() {
            return self.end_later(session);
        }
        self.end();
        Some(Pause::Close)
    }
}

/// The text of a reply that is a bulk string.
fn bulk_text(reply: &[u8]) -> Option<&str> {
    let (len, from) = number(reply, 0, b'$')?;
    str::from_utf8(reply.get(from..)?.get(..usize::try_from(len).ok()?)?).ok()
}
