//! Forwards EVALSHA without the script's source, and sends the source if the primary lacks it.
//!
//! The request begins with `BYHASH token hash…`. Before it executes anything, the primary
//! replaces each EVALSHA of these hashes by an EVAL, so that a transaction cannot lose a script
//! halfway. If it lacks one, it replies `-NOSCRIPT token`, and the sender makes the same
//! replacement. A script can return a NOSCRIPT error after it has written, but it cannot know the
//! token.

use super::forwarded::REQUEST_BYTES_MAX;
use super::script::TOO_LONG;
use crate::clock;
use crate::command::session::RunOp;
use crate::dispatch::Caller;
use crate::resp::{Forwarding, split_command, value_end, write_command};
use crate::script::Scripting;
use crate::worker::{Client, Later, Shared, traced};
use futures_util::{StreamExt, stream};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

const BY_HASH: &[u8] = b"BYHASH";

/// The sources of scripts, by their hashes as the request spells them.
type Sources = BTreeMap<Vec<u8>, Arc<[u8]>>;

/// Forwards any commands. The primary can run all scripts among them that this node knows.
pub(super) fn forward(
    shared: &Arc<Shared>,
    client: &Client,
    mut caller: Caller,
    forwarding: Forwarding,
) -> Later {
    let span = shared.trace_forward(client, &mut caller, &forwarding);
    traced::until_replied(span, send_by_hash(shared, caller, forwarding))
}

fn send_by_hash(shared: &Arc<Shared>, caller: Caller, forwarding: Forwarding) -> Later {
    let sources = match forwarding.is_transaction {
        true => known_sources(&shared.scripting, &forwarding.requests),
        false => Sources::new(),
    };
    if sources.is_empty() {
        return send(shared, caller, forwarding);
    }
    let (token, mut request) = (clock::random_u64().to_string(), Vec::new());
    let mut header = vec![BY_HASH, token.as_bytes()];
    header.extend(sources.keys().map(Vec::as_slice));
    write_command(header.into_iter(), &mut request);
    request.extend_from_slice(&forwarding.requests);
    if request.len() > REQUEST_BYTES_MAX {
        return too_long();
    }
    let mut attempt = send(shared, caller, with_request(forwarding.clone(), request));
    let shared = shared.clone();
    let replies = async move {
        match attempt.next().await {
            Some(reply) if reply == missing(token.as_bytes()) => {
                send_with_sources(&shared, caller, forwarding, &sources)
            }
            first => Box::pin(stream::iter(first).chain(attempt)),
        }
    };
    Box::pin(stream::once(replies).flatten())
}

/// The commands that the primary executes for a request.
///
/// # Errors
/// The reply, if it lacks a script.
pub(super) fn resolve<'r>(
    scripting: &Scripting,
    request: &'r [u8],
) -> Result<Cow<'r, [u8]>, Vec<u8>> {
    let (first, words) = commands(request).next().unwrap_or_default();
    let [BY_HASH, token, hashes @ ..] = &words[..] else { return Ok(Cow::Borrowed(request)) };
    let source = |hash: &&[u8]| Some((hash.to_vec(), scripting.source(RunOp::EvalSha, hash)?));
    let sources: Option<Sources> = hashes.iter().map(source).collect();
    let resolved = sources.and_then(|sources| with_sources(&request[first.len()..], &sources));
    resolved.map(Cow::Owned).ok_or_else(|| missing(token))
}

fn missing(token: &[u8]) -> Vec<u8> {
    [b"-NOSCRIPT ", token, b"\r\n"].concat()
}

fn send(shared: &Shared, caller: Caller, forwarding: Forwarding) -> Later {
    match shared.others.forwarder.get() {
        Some(forwarder) => forwarder.forward(caller, forwarding),
        None => Box::pin(stream::empty()),
    }
}

fn send_with_sources(
    shared: &Shared,
    caller: Caller,
    forwarding: Forwarding,
    sources: &Sources,
) -> Later {
    match with_sources(&forwarding.requests, sources) {
        Some(request) => send(shared, caller, with_request(forwarding, request)),
        None => too_long(),
    }
}

fn too_long() -> Later {
    Box::pin(stream::iter([format!("-{TOO_LONG}\r\n").into()]))
}

/// Replaces the bytes of a script or transaction.
fn with_request(mut forwarding: Forwarding, request: Vec<u8>) -> Forwarding {
    forwarding.commands.iter_mut().for_each(|only| only.end = request.len());
    forwarding.requests = request;
    forwarding
}

/// The scripts that a request names by their hashes, as far as this node knows them.
fn known_sources(scripting: &Scripting, request: &[u8]) -> Sources {
    let source = |(_, words): (_, Vec<&[u8]>)| {
        let (_, hash) = by_hash(&words)?;
        Some((hash.to_vec(), scripting.source(RunOp::EvalSha, hash)?))
    };
    commands(request).filter_map(source).collect()
}

/// Replaces the hashes of these scripts by their sources; `None` if the result is too long.
fn with_sources(request: &[u8], sources: &Sources) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(request.len());
    for (bytes, mut words) in commands(request) {
        match by_hash(&words).and_then(|(name, hash)| Some((name, sources.get(hash)?))) {
            Some((name, source)) => {
                (words[0], words[1]) = (name, source);
                write_command(words.into_iter(), &mut out);
            }
            None => out.extend_from_slice(bytes),
        }
        if out.len() > REQUEST_BYTES_MAX {
            return None;
        }
    }
    Some(out)
}

/// If a command names a script by its hash: the command that takes the source, and the hash.
fn by_hash<'w>(words: &[&'w [u8]]) -> Option<(&'static [u8], &'w [u8])> {
    match words {
        [name, hash, ..] if name.eq_ignore_ascii_case(b"EVALSHA") => Some((b"EVAL", hash)),
        [name, hash, ..] if name.eq_ignore_ascii_case(b"EVALSHA_RO") => Some((b"EVAL_RO", hash)),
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
