//! Reads and writes what memcached clients store beside a string, which DUMP leaves out.

use super::MigrateError;
use super::outcome::Outcome;
use super::server::Server;
use crate::cli::client::Reply;
use crabcache_protocol::command::Metadata;
use crabcache_protocol::command::memcached::{
    Details, IMPORT_CLAIMED, IMPORT_PREFIX, IMPORT_STALE,
};

/// The metadata of these strings, given as names and values, or why it is unknown.
pub(super) fn read(
    source: &mut Server,
    strings: &[(&[u8], &[u8])],
) -> Result<Vec<Result<Metadata, Outcome>>, MigrateError> {
    if !source.is_crabcache || strings.is_empty() {
        return Ok(vec![Ok(Metadata::NONE); strings.len()]);
    }
    let command = format!("{IMPORT_PREFIX}get c");
    let commands: Vec<_> = strings.iter().map(|(name, _)| [command.as_bytes(), name]).collect();
    let replies = source.read(&commands)?;
    let is_refused = replies.iter().any(|reply| matches!(reply, Reply::Error(_)));
    let is_unused = is_refused && !may_serve_memcached(source)?;
    let parse = |(reply, (_, value)): (Reply, &(&[u8], &[u8]))| match reply {
        Reply::Error(_) if is_unused => Ok(Metadata::NONE),
        Reply::Error(text) => {
            Err(Outcome::Failed(format!("its memcached flags cannot be read: {text}")))
        }
        reply => decode(reply, value).ok_or(Outcome::Gone),
    };
    Ok(replies.into_iter().zip(strings).map(parse).collect())
}

fn decode(reply: Reply, value: &[u8]) -> Option<Metadata> {
    let [details] = reply.into_tuple().ok()?;
    let Details { flags, cas, is_stale, was_claimed, .. } =
        Details::decode(&details.into_bulk().ok()?)?;
    let plain = Metadata { flags, is_stale, is_claimed: was_claimed, ..Metadata::NONE };
    // A token that is computed from the value need not be stored.
    Some(if plain.token(value) == cas { plain } else { Metadata { cas, ..plain } })
}

fn may_serve_memcached(source: &mut Server) -> Result<bool, MigrateError> {
    let listeners = source.call(&[b"CONFIG", b"GET", b"server.listeners"])?.into_text();
    Ok(listeners.map_or(true, |text| text.contains("memcached")))
}

/// The first word of the command that stores a string with its metadata.
pub(super) fn store_command(metadata: Metadata, deadline_ms: Option<u64>, replace: bool) -> String {
    let Metadata { flags, cas, is_stale, is_claimed, .. } = metadata;
    let (verb, seconds) =
        (if replace { "set" } else { "add" }, deadline_ms.unwrap_or(0).div_ceil(1000));
    let stale = if is_stale { IMPORT_STALE } else { "" };
    let claimed = if is_claimed { IMPORT_CLAIMED } else { "" };
    format!("{IMPORT_PREFIX}{verb} F{flags} T{seconds} E{cas}{stale}{claimed}")
}
