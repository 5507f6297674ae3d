//! Forwards EVALSHA without the script's source, and sends the source if the primary lacks it.
//!
//! The request begins with `BYHASH token hash…`. Before it executes anything, the primary pins the
//! compiled scripts with these hashes, so that a transaction cannot lose a script halfway. If it
//! lacks one, it replies `-NOSCRIPT token`, and the sender replaces each EVALSHA by an EVAL. A
//! script can return a NOSCRIPT error after it has written, but it cannot know the token.

use super::forwarded::REQUEST_BYTES_MAX;
use super::script::TOO_LONG;
use crate::dispatch::{Caller, first_name};
use crate::forward::Started;
use crate::script::Scripting;
use crate::worker::{Later, Shared, Worker};
use crabcache_common::clock;
use crabcache_engine::engine::MemoryClass;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::session::RunOp;
use crabcache_protocol::resp::{Forwarding, split_command, value_end, write_command};
use futures_util::{StreamExt, stream};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::Arc;

const BY_HASH: &[u8] = b"BYHASH";
/// The error if this node has forgotten a script by the time the primary asks for its source.
const FORGOTTEN: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// Begins the request for these commands, if they name scripts that this node knows by hash.
pub(super) fn write_header<'a>(
    scripting: &Scripting,
    commands: impl Iterator<Item = Args<'a>>,
    request: &mut Vec<u8>,
) {
    let hash = |args: Args<'a>| source_command(args.get(0)).and(args.iter().nth(1));
    let mut hashes: SmallVec<&[u8], 4> = commands.filter_map(hash).collect();
    hashes.sort_unstable();
    hashes.dedup();
    hashes.retain(|hash| scripting.source(RunOp::EvalSha, hash).is_some());
    if !hashes.is_empty() {
        let mut digits = itoa::Buffer::new();
        let mut words = SmallVec::<&[u8], 6>::new();
        words.extend([BY_HASH, digits.format(clock::random_u64()).as_bytes()]);
        words.extend(hashes);
        write_command(words.iter().copied(), request);
    }
}

/// The start of a request that names scripts by hash.
struct Header<'r> {
    token: &'r [u8],
    hashes: Vec<&'r [u8]>,
    /// The rest of the request.
    commands: &'r [u8],
}

impl Header<'_> {
    fn of(request: &[u8]) -> Option<Header<'_>> {
        (first_name(request) == BY_HASH).then_some(())?;
        let (bytes, mut hashes) = commands(request).next()?;
        let token = *hashes.get(1)?;
        hashes.drain(..2);
        Some(Header { token, hashes, commands: &request[bytes.len()..] })
    }

    /// The commands with sources in place of these hashes. The error is the text of a reply.
    fn with_sources(&self, scripting: &Scripting) -> Result<Vec<u8>, &'static str> {
        let source = |hash| Some((hash, scripting.source(RunOp::EvalSha, hash)?));
        let sources: Option<BTreeMap<_, _>> = self.hashes.iter().copied().map(source).collect();
        let (sources, mut out) = (sources.ok_or(FORGOTTEN)?, Vec::new());
        for (bytes, mut words) in commands(self.commands) {
            let name = words.first().and_then(|name| source_command(name));
            match name.zip(words.get(1).and_then(|hash| sources.get(hash))) {
                Some((name, source)) => {
                    (words[0], words[1]) = (name, source);
                    write_command(words.into_iter(), &mut out);
                }
                None => out.extend_from_slice(bytes),
            }
            if out.len() > REQUEST_BYTES_MAX {
                return Err(TOO_LONG);
            }
        }
        Ok(out)
    }
}

/// Resumes a request, and sends it again with the sources of its scripts if the primary lacks any.
pub(crate) fn resume(
    shared: &Arc<Shared>,
    started: Started,
    caller: Caller,
    forwarding: Forwarding,
) -> Later {
    if !forwarding.is_transaction || first_name(&forwarding.requests) != BY_HASH {
        return shared.resume(started, caller, forwarding);
    }
    let copy = shared.engine.charges().counted(MemoryClass::Transfers, forwarding.requests.len());
    let (mut attempt, shared) =
        (shared.resume(started, caller, forwarding.clone()), shared.clone());
    let replies = async move {
        let (reply, _copy) = (attempt.next().await, copy);
        let is_missing = |it: &Header<'_>| reply.as_deref() == Some(&missing(it.token)[..]);
        let Some(header) = Header::of(&forwarding.requests).filter(is_missing) else {
            return Box::pin(stream::iter(reply).chain(attempt)) as Later;
        };
        match header.with_sources(&shared.scripting) {
            Ok(request) => shared.forward(caller, with_request(forwarding, request)),
            Err(text) => Box::pin(stream::iter([format!("-{text}\r\n").into()])),
        }
    };
    Box::pin(stream::once(replies).flatten())
}

/// Pins the scripts that a request names by hash, and returns its commands.
///
/// # Errors
/// The reply, if this node lacks a script.
pub(super) fn pin<'r>(worker: &Worker, request: &'r [u8]) -> Result<&'r [u8], Vec<u8>> {
    let Some(Header { token, hashes, commands }) = Header::of(request) else { return Ok(request) };
    let has_all = hashes.iter().all(|hash| worker.scripts.pin(&worker.shared.scripting, hash));
    if has_all { Ok(commands) } else { Err(missing(token)) }
}

fn missing(token: &[u8]) -> Vec<u8> {
    [b"-NOSCRIPT ", token, b"\r\n"].concat()
}

/// Replaces the bytes of a script or transaction.
fn with_request(mut forwarding: Forwarding, request: Vec<u8>) -> Forwarding {
    forwarding.commands.iter_mut().for_each(|only| only.end = request.len());
    forwarding.requests = request;
    forwarding
}

/// For a command that names a script by its hash, the command that takes the source instead.
fn source_command(name: &[u8]) -> Option<&'static [u8]> {
    match name {
        _ if name.eq_ignore_ascii_case(b"EVALSHA") => Some(b"EVAL"),
        _ if name.eq_ignore_ascii_case(b"EVALSHA_RO") => Some(b"EVAL_RO"),
        _ => None,
    }
}

/// The bytes and the words of each command of a request.
pub(super) fn commands(mut request: &[u8]) -> impl Iterator<Item = (&[u8], Vec<&[u8]>)> {
    std::iter::from_fn(move || {
        let (bytes, rest) = request.split_at_checked(value_end(request, 0)?)?;
        request = rest;
        Some((bytes, split_command(bytes)?))
    })
}
