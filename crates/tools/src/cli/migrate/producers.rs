//! Finds out whether the target has kept the idempotent producers of streams. RESTORE succeeds
//! without them on Valkey and older Redis.

use super::MigrateError;
use super::loader::Writer;
use super::outcome::Outcome;
use super::report::Report;
use super::target::Target;
use crate::cli::client::Reply;
use crate::cli::completeness::Evidence;
use crabcache_protocol::command::types::streams::PRODUCER_ID_TOO_LONG;
use crabcache_wal::wal::backup::{StoredKey, has_long_producer_id, idempotence_of};
use rdb::Idempotence;

const UNUSED_SETTINGS: &str =
    "streams that never had a producer were copied without their IDMP settings";

/// Why the target does not keep producers, if that is what its reply to XCFGSET or XIDMPRECORD
/// means. The result has no names from the command, so that the report has each reason once.
pub(super) fn refusal(error: &str) -> Option<&'static str> {
    let reasons = [
        ("ERR unknown", "it lacks XCFGSET or XIDMPRECORD"),
        ("NOPERM", "the user may not run XCFGSET or XIDMPRECORD"),
        (PRODUCER_ID_TOO_LONG, PRODUCER_ID_TOO_LONG),
    ];
    reasons.into_iter().find(|(start, _)| error.starts_with(start)).map(|(_, reason)| reason)
}

/// Compares the copied streams among these keys with what the target reports about them.
pub(super) fn check(
    writer: &mut Writer,
    keys: &[StoredKey],
    outcomes: &[Outcome],
) -> Result<(), MigrateError> {
    if writer.options.is_dry_run || writer.target.has_lost_producers {
        return Ok(());
    }
    let copied = keys.iter().zip(outcomes).filter(|(_, outcome)| **outcome == Outcome::Copied);
    let streams: Vec<_> = copied
        .filter_map(|(key, _)| {
            let idempotence = idempotence_of(key.payload.as_ref().ok()?)?;
            Some((writer.name(&key.name), idempotence))
        })
        .collect();
    if streams.is_empty() {
        return Ok(());
    }
    let commands: Vec<[&[u8]; 3]> =
        streams.iter().map(|(name, _)| [b"XINFO".as_slice(), b"STREAM", name]).collect();
    let target = &mut writer.target;
    for ((_, sent), info) in streams.iter().zip(target.server.read(&commands)?) {
        compare(target, &info, sent);
    }
    Ok(())
}

/// Notes a loss if the target's version or its reply to XINFO STREAM shows one.
pub(super) fn compare(target: &mut Target, info: &Reply, sent: &Idempotence) {
    if target.drops_producers()
        || lacks(info, sent)
        || has_long_producer_id(sent) && target.server.is_crabcache
    {
        let is_needed = sent.is_needed(target.now_ms());
        target.has_lost_producers |= is_needed;
        target.has_lost_unused_settings |= !is_needed && !sent.has_default_settings();
    }
}

/// Tells the user if any stream has lost its producers so far.
pub(super) fn report_loss(writer: &Writer, report: &mut Report) {
    if writer.target.has_lost_producers {
        report.check_source(Evidence::LostProducers, writer.options.allow_partial);
    }
    if writer.target.has_lost_unused_settings {
        report.note(UNUSED_SETTINGS.to_owned());
    }
}

/// Whether a reply to XINFO STREAM shows that the stream did not get `sent`. Messages can expire
/// meanwhile, so their total is compared. An error, as for a key that has expired, shows nothing.
fn lacks(info: &Reply, sent: &Idempotence) -> bool {
    let number = |name| info.field(name)?.into_unsigned();
    !matches!(info, Reply::Error(_))
        && (number("idmp-duration") != Some(sent.seconds)
            || number("idmp-maxsize") != Some(sent.messages_max)
            || number("iids-added") < Some(sent.added))
}
