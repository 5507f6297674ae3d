//! Refuses a source that would count the replication link towards `min-replicas-to-write`.
//!
//! The link cannot avoid being counted. Redis counts every online replica for
//! `min-replicas-max-lag` seconds after it came online or last acknowledged, whatever its offset,
//! and closes a PSYNC link that stays silent. A SYNC link may stay silent, but it also counts at
//! first, has no offset and cannot resume.

use crate::cli::client::Reply;
use crate::cli::migrate::MigrateError;
use crate::cli::migrate::server::Server;

/// Reads the setting of one primary, in the cheapest way that its user is allowed.
#[derive(Default)]
pub(super) struct MinReplicas {
    refuses_config: bool,
    refuses_info: bool,
}

impl MinReplicas {
    /// Whether the primary needs replicas to accept writes; `None` if it does not report that.
    pub(super) fn is_set(&mut self, source: &mut Server) -> Result<Option<bool>, MigrateError> {
        if !self.refuses_config {
            let reply = source.call(&[b"CONFIG", b"GET", b"min-replicas-*"])?;
            self.refuses_config = !is_temporary(source, &reply);
            let text = reply.into_text().unwrap_or_default();
            // A 0 in either of the two settings turns the feature off.
            if let [_, first, _, second] = text.lines().collect::<Vec<_>>()[..] {
                self.refuses_config = false;
                return Ok(Some(first != "0" && second != "0"));
            }
        }
        if self.refuses_info {
            return Ok(None);
        }
        let reply = source.call(&[b"INFO", b"replication"])?;
        self.refuses_info = matches!(reply, Reply::Error(_)) && !is_temporary(source, &reply);
        Ok(reply.into_text().ok().map(|text| text.contains("\nmin_slaves_good_slaves:")))
    }
}

fn is_temporary(source: &Server, reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if source.is_temporary(text))
}

/// Why a source with this setting is not followed.
pub(super) fn refusal(source: &Server) -> String {
    format!(
        "{source} has min-replicas-to-write set and counts --follow as a replica, so it would \
         accept writes with one real replica too few. Add --count-as-replica to accept that, and \
         raise the setting by one while you follow; or run migrate without --follow"
    )
}

/// The warning for a source whose setting cannot be read.
pub(super) fn warning(source: &Server) -> String {
    format!(
        "not checked: whether {source} has min-replicas-to-write set, for which it counts --follow \
         as a replica; allow INFO or CONFIG GET"
    )
}
