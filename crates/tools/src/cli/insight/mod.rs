//! `crabcache insight`: requests the report on prefixes and hit ratios, and waits for its scan.

mod text;

use super::client::{CallError, Target};
use super::cluster::document::read;
use super::cluster::wait::pause;
use super::{fail, say};
use crate::limits::operators::{INSIGHT_POLL_MS, INSIGHT_WAIT_MS_MAX};
use clap::{Args, value_parser};
use cluster::database::PINNED_DATABASES;
use crabcache_common::clock;
use crabcache_common::insight::document::Document;
use std::collections::BTreeSet;
use std::process::ExitCode;

const DISABLED: &str = "insight.enabled is false; turn it on with CONFIG SET insight.enabled true";
const UNSUPPORTED: &str =
    "no CRABCACHE INSIGHT at this address: it is a Sentinel port, or not CrabCache";

/// Options of `insight`.
#[derive(Args, Clone, Debug)]
pub(super) struct InsightOptions {
    /// Show only this database; the standalone port's database 0 is 16 [default: all in use].
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    #[arg(value_parser = value_parser!(u8).range(0..=i64::from(PINNED_DATABASES)))]
    db: Option<u8>,
    /// Scan all keys now and wait for the result. This takes up to 10 % of a core on each node.
    #[arg(long)]
    refresh: bool,
    /// Maximum time to wait for --refresh, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 600, requires = "refresh")]
    timeout: u64,
    /// Show all prefixes and large keys, not only the first ones.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    target: Target,
}

pub(super) fn run(options: &InsightOptions) -> ExitCode {
    match after_scan(options) {
        Err(error) => return fail(&error),
        Ok((_, document)) if !document.enabled => return fail(&DISABLED),
        Ok((json, _)) if options.target.json => say(&json),
        Ok((_, document)) => say(text::render(&document, options.all).trim_end()),
    }
    ExitCode::SUCCESS
}

/// Requests the report until the nodes have finished scanning. Without `--refresh` it waits only
/// briefly, which is enough for a small cache.
fn after_scan(options: &InsightOptions) -> Result<(String, Document), CallError> {
    let began = clock::monotonic_nanos();
    let (mut refresh, mut has_announced) = (options.refresh, false);
    let mut refreshed_nodes = BTreeSet::<u64>::new();
    loop {
        let waited_ms = (clock::monotonic_nanos() - began) / 1_000_000;
        let json = request(options, refresh)?;
        let document: Document = read(&json)?;
        if refresh {
            refreshed_nodes.extend(&document.nodes);
        }
        // A node may have missed the first request.
        refresh = options.refresh && !document.nodes.iter().all(|it| refreshed_nodes.contains(it));
        // On a cache that is filling, the next scan may already be running.
        let is_fresh = !document.scanning || document.age_ms.is_some_and(|age| age + 1 < waited_ms);
        let is_slow = waited_ms >= INSIGHT_WAIT_MS_MAX;
        if is_fresh && !refresh || is_slow && !options.refresh {
            return Ok((json, document));
        }
        if waited_ms / 1000 >= options.timeout {
            return Err(CallError::Other(format!(
                "the scan is still running after {} s; `crabcache insight` will show its result",
                options.timeout
            )));
        }
        if is_slow && !std::mem::replace(&mut has_announced, true) {
            eprintln!("waiting for the nodes to scan their keys");
        }
        pause(INSIGHT_POLL_MS);
    }
}

fn request(options: &InsightOptions, refresh: bool) -> Result<String, CallError> {
    let database = options.db.map(|number| number.to_string());
    let mut words = vec!["INSIGHT"];
    words.extend(database.iter().flat_map(|number| ["DB", number.as_str()]));
    words.extend(refresh.then_some("REFRESH"));
    options.target.ask(&words).map_err(|error| match error {
        CallError::Refused(text) if text.starts_with("unknown ") => {
            CallError::Other(UNSUPPORTED.into())
        }
        other => other,
    })
}
