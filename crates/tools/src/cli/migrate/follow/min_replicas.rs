//! Refuses a source that would meet `min-replicas-to-write` only by counting the replication link.
//!
//! The link cannot avoid being counted. Redis counts every online replica for
//! `min-replicas-max-lag` seconds after it came online or last acknowledged, whatever its offset,
//! and closes a PSYNC link that stays silent. A SYNC link may stay silent, but it also counts at
//! first, has no offset and cannot resume.

use crate::cli::client::Reply;
use crate::cli::migrate::MigrateError;
use crate::cli::migrate::server::Server;

/// The values of `min-replicas-to-write` and `min-replicas-max-lag`.
#[derive(Clone, Copy)]
struct Requirement {
    replicas: usize,
    lag_seconds: usize,
}

/// Reads the setting of one primary, in the cheapest way that its user is allowed.
#[derive(Default)]
pub(super) struct MinReplicas {
    refuses_config: bool,
    refuses_info: bool,
}

impl MinReplicas {
    /// Whether the primary has fewer real replicas than it needs for writes, or needs some and does
    /// not list them. `None` if it does not report how many it needs.
    pub(super) fn is_unmet(&mut self, source: &mut Server) -> Result<Option<bool>, MigrateError> {
        let requirement = self.requirement(source)?;
        // A 0 in either of the two settings turns the feature off.
        if requirement.is_some_and(|it| it.replicas == 0 || it.lag_seconds == 0) {
            return Ok(Some(false));
        }
        if !self.refuses_info {
            let reply = source.call(&[b"INFO", b"replication"])?;
            if is_temporary(source, &reply) {
                return Ok(Some(false));
            }
            match reply.into_text() {
                Ok(info) => return Ok(lacks_replicas(&info, requirement)),
                Err(_) => self.refuses_info = true,
            }
        }
        Ok(requirement.map(|_| true))
    }

    fn requirement(&mut self, source: &mut Server) -> Result<Option<Requirement>, MigrateError> {
        if self.refuses_config {
            return Ok(None);
        }
        let reply = source.call(&[b"CONFIG", b"GET", b"min-replicas-*"])?;
        if is_temporary(source, &reply) {
            return Ok(None);
        }
        let text = reply.into_text().unwrap_or_default();
        let value = |name| text.lines().skip_while(|line| *line != name).nth(1)?.parse().ok();
        let values = value("min-replicas-to-write").zip(value("min-replicas-max-lag"));
        self.refuses_config = values.is_none();
        Ok(values.map(|(replicas, lag_seconds)| Requirement { replicas, lag_seconds }))
    }
}

/// Decides [`MinReplicas::is_unmet`] from the text of `INFO replication`.
fn lacks_replicas(info: &str, requirement: Option<Requirement>) -> Option<bool> {
    if !info.contains("role:master") || !info.contains("\nmin_slaves_good_slaves:") {
        return Some(false);
    }
    let is_good = |line: &&str| {
        let field = |name| line.split(',').find_map(|field| field.strip_prefix(name));
        let lag = field("lag=").and_then(|lag| lag.parse::<usize>().ok());
        // The link of `--follow` has port 0.
        field("port=") != Some("0")
            && field("state=") == Some("online")
            && lag.is_some_and(|lag| requirement.is_none_or(|it| lag <= it.lag_seconds))
    };
    let good = info.lines().filter(is_good).count();
    requirement.map(|it| good < it.replicas).or((good == 0).then_some(true))
}

fn is_temporary(source: &Server, reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if source.is_temporary(text))
}

/// Why a source with too few replicas is not followed.
pub(super) fn refusal(source: &Server) -> String {
    format!(
        "{source} does not report the replicas that its min-replicas-to-write requires. It counts \
         --follow as one, so it could accept writes that it should refuse. Run again when it has \
         enough replicas, or add --count-as-replica to accept that"
    )
}

/// The warning for a source whose setting cannot be read.
pub(super) fn warning(source: &Server) -> String {
    format!(
        "not checked: whether {source} has enough replicas for min-replicas-to-write, for which it \
         counts --follow as one; allow INFO and CONFIG GET"
    )
}

#[cfg(test)]
mod tests {
    use super::{Requirement, lacks_replicas};

    #[test]
    fn only_real_replicas_that_are_up_to_date_count() {
        let links = "role:master\r\nmin_slaves_good_slaves:2\r\n\
                     slave0:ip=::1,port=0,state=online,offset=0,lag=0\r\n\
                     slave1:ip=::1,port=1,state=wait_bgsave,offset=0,lag=0\r\n";
        let info = format!(
            "{links}slave2:ip=::1,port=2,state=online,offset=9,lag=10\r\n\
             slave3:ip=::1,port=3,state=online,offset=9,lag=11\r\n"
        );
        let needs = |replicas| Some(Requirement { replicas, lag_seconds: 10 });
        assert_eq!(lacks_replicas(&info, needs(1)), Some(false));
        assert_eq!(lacks_replicas(&info, needs(2)), Some(true));
        assert_eq!(lacks_replicas(&info, None), None);
        assert_eq!(lacks_replicas(links, None), Some(true));
        assert_eq!(lacks_replicas("role:master\r\n", None), Some(false));
        assert_eq!(lacks_replicas(&links.replace("master", "slave"), needs(1)), Some(false));
    }
}
