//! Reads a backup from a node or a whole cluster, and tells the nodes once it is safe.

use super::sections::{self, Section};
use super::whole_cluster::Nodes;
use super::{BackupFailure, Progress, is_single_node, pace};
use crate::cli::client::{Client, ClientLimits, Target, call_within_rate};
use crate::cli::cluster::document::{self, Status};
use crate::cli::cluster::wait::pause;
use crate::cli::completeness::{Evidence, Policy, Recovery, check_source};
use crate::limits::operators::{BACKUP_PAUSE_MS, BACKUP_RETRY_MS_MAX};
use crabcache_common::clock;
use crabcache_common::vitals::StandbyFacts;
use crabcache_wal::wal::backup::{Appendix, BackupFacts, BackupWriter};
use std::io::Write;
use std::path::Path;

/// What is backed up.
pub(in crate::cli) enum Source<'a> {
    /// What one node stores.
    Node(Box<Client>),
    /// Each group of a cluster, from its primary.
    Cluster(Box<Nodes<'a>>),
}

impl<'a> Source<'a> {
    pub(super) fn node(target: &Target) -> Result<Source<'a>, BackupFailure> {
        Ok(Source::Node(Box::new(target.connect(ClientLimits::TRANSFER)?)))
    }

    /// The node's cluster, or the node if it has none.
    pub(in crate::cli) fn everything(target: &'a Target) -> Result<Source<'a>, BackupFailure> {
        let mut client = target.connect(ClientLimits::TRANSFER)?;
        match client.call(&[b"CRABCACHE", b"STATUS"]) {
            Err(error) if is_single_node(&error) => Ok(Source::Node(Box::new(client))),
            reply => {
                let status = document::read(&reply?.into_text()?)?;
                Ok(Source::Cluster(Box::new(Nodes::new(target, status, client)?)))
            }
        }
    }

    /// See [`sections::read`].
    pub(in crate::cli) fn sections(
        &mut self,
        without: &[Section],
    ) -> Result<Appendix, BackupFailure> {
        match self {
            Source::Node(client) => sections::read(client, without, false),
            Source::Cluster(nodes) => nodes.ask_a_primary(|it| sections::read(it, without, true)),
        }
    }

    /// Reads all keys and completes the backup. A standby must be complete before and afterwards,
    /// or else the policy decides between an error and the warning that is returned.
    pub(in crate::cli) fn copy(
        &mut self,
        mut download: Download<'_>,
        policy: Policy,
    ) -> Result<(BackupFacts, Option<String>), BackupFailure> {
        let (before, _) = settled_standby(policy, || self.standby(policy))?;
        let mut warning = check_standby(before.as_ref(), policy)?;
        match self {
            Source::Node(client) => download.read(client, &[], &mut None)?,
            Source::Cluster(nodes) => nodes.copy(&mut download)?,
        }
        // Before the end marker, so that a piped backup cannot pass for a complete one.
        if let Some(before) = before {
            let (after, has_waited) = settled_standby(policy, || self.standby(policy))?;
            warning = check_standby(after.as_ref(), policy)?.or(warning);
            // A superseded cluster has all of its own writes, which are what its backup is for.
            let is_incomplete =
                |it: &StandbyFacts| it.role == "standby" && Recovery::of(it).is_some();
            if is_incomplete(&before) || after.as_ref().is_some_and(is_incomplete) {
                download.writer.mark_incomplete_source();
            }
            // Unlike a failover, a new copy of a group may have been read while it was incomplete.
            if has_waited && after.is_some_and(|after| after.copies > before.copies) {
                let reason = "the source is a standby that copied groups from the active cluster \
                    while it was read: run the command again";
                return Err(BackupFailure::Behind(reason.into()));
            }
        }
        Ok((download.writer.finish()?, warning))
    }

    /// What the source reports about its pair, if it is known to be part of one.
    fn standby(&mut self, policy: Policy) -> Result<Option<StandbyFacts>, BackupFailure> {
        let client = match self {
            Source::Cluster(nodes) => return Ok(nodes.status()?.standby),
            Source::Node(client) => client,
        };
        let reply = call_within_rate(client, &[b"CRABCACHE", b"STATUS"])?;
        let mut is_denied = false;
        let status = Status::of_reply(reply, || is_denied = true)?;
        if is_denied {
            let verdict = check_source(Evidence::DeniedStatus, policy);
            let warning = verdict.map_err(BackupFailure::Incomplete)?;
            warning.iter().for_each(|warning| eprintln!("crabcache: {warning}"));
        }
        Ok(status.and_then(|status| status.standby))
    }

    /// Updates the metric for the last backup. A failure shows as an old backup, so errors are
    /// ignored.
    pub(super) fn record_success(&mut self) {
        let record = |client: &mut Client| drop(client.call(&[b"BACKUP", b"DONE"]));
        match self {
            Source::Node(client) => record(client),
            Source::Cluster(nodes) => nodes.for_each_live(record),
        }
    }
}

/// Reads a cluster's facts until they show no failover within a standby, for a limited time. Also
/// returns whether it has waited.
pub(in crate::cli) fn settled_standby<E>(
    policy: Policy,
    mut read: impl FnMut() -> Result<Option<StandbyFacts>, E>,
) -> Result<(Option<StandbyFacts>, bool), E> {
    let (end_ms, mut has_waited) = (clock::boot_millis() + BACKUP_RETRY_MS_MAX, false);
    loop {
        let facts = read()?;
        let is_settled = facts.as_ref().and_then(Recovery::of) != Some(Recovery::Soon);
        if is_settled || policy == Policy::Accept || clock::boot_millis() >= end_ms {
            return Ok((facts, has_waited));
        }
        has_waited = true;
        pause(BACKUP_PAUSE_MS);
    }
}

fn check_standby(
    facts: Option<&StandbyFacts>,
    policy: Policy,
) -> Result<Option<String>, BackupFailure> {
    check_source(Evidence::Pair(facts), policy).map_err(|text| match facts.and_then(Recovery::of) {
        Some(Recovery::Soon | Recovery::Later) => BackupFailure::Behind(text),
        Some(Recovery::Manual) | None => BackupFailure::Incomplete(text),
    })
}

/// A backup that is written at a limited rate.
pub(in crate::cli) struct Download<'a> {
    pub(super) writer: BackupWriter<'a>,
    progress: Progress,
    began_nanos: u64,
    bytes_per_second: u64,
}

impl<'a> Download<'a> {
    pub(in crate::cli) fn new(
        out: &'a mut dyn Write,
        name: &'a Path,
        appendix: Appendix,
        rate_mib: u64,
        quiet: bool,
    ) -> Download<'a> {
        Download {
            writer: BackupWriter::new(out, name, appendix),
            progress: Progress::new(quiet, "read"),
            began_nanos: clock::monotonic_nanos(),
            bytes_per_second: rate_mib.saturating_mul(1 << 20),
        }
    }

    /// Adds the part that BACKUP START returns for these arguments. A node serves one backup at a
    /// time, so `open` keeps the ID of one that a broken connection has left on this node.
    pub(super) fn read(
        &mut self,
        client: &mut Client,
        arguments: &[&[u8]],
        open: &mut Option<Vec<u8>>,
    ) -> Result<(), BackupFailure> {
        let id = start(client, arguments, open)?;
        match self.read_to_end(client, id) {
            Err(error @ BackupFailure::Transfer(_)) => Err(error),
            result => result.and(end(client, open)),
        }
    }

    fn read_to_end(&mut self, client: &mut Client, id: &[u8]) -> Result<(), BackupFailure> {
        let mut offset = 0;
        loop {
            let at = offset.to_string();
            let bytes =
                client.call(&[b"BACKUP", b"READ", id, at.as_bytes()])?.into_bulks()?.concat();
            match offset {
                0 => self.writer.begin_part(&bytes)?,
                _ if bytes.is_empty() => return Ok(()),
                _ => self.writer.append(&bytes)?,
            }
            offset += bytes.len();
            self.progress.report(self.writer.bytes());
            pace(self.began_nanos, self.writer.bytes(), self.bytes_per_second);
        }
    }
}

/// Starts a backup in place of the open one, and returns its ID.
fn start<'a>(
    client: &mut Client,
    arguments: &[&[u8]],
    open: &'a mut Option<Vec<u8>>,
) -> Result<&'a [u8], BackupFailure> {
    end(client, open)?;
    let words = [&[b"BACKUP".as_slice(), b"START"], arguments].concat();
    Ok(open.insert(client.call(&words)?.into_bulk()?).as_slice())
}

/// Ends the open backup, if there is one. The node may have dropped it already.
fn end(client: &mut Client, open: &mut Option<Vec<u8>>) -> Result<(), BackupFailure> {
    if let Some(id) = open {
        call_within_rate(client, &[b"BACKUP", b"END", id])?;
    }
    *open = None;
    Ok(())
}
