//! Decides which error replies are failures of the server, and not mistakes of the client.

use crabcache_protocol::command::error_codes::{ErrorClass, PAUSED, code_of};

/// Why the server could not serve a valid command. Each reason has its own error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Failure {
    /// A long script blocks the node.
    Busy,
    /// The primary is missing or unreachable, or has no lease.
    ClusterDown,
    /// The node is starting or stopping.
    Loading,
    /// The log cannot be written.
    Misconf,
    /// A synchronous group has too few in-sync replicas.
    NoReplicas,
    /// The node or the database is full.
    OutOfMemory,
    /// The primary did not accept the command in time.
    TryAgain,
    /// The command may or may not have taken effect.
    Uncertain,
}

/// The start of the reply to an EXEC that was refused. The reason follows it.
const REFUSED_EXEC: &str = "EXECABORT Transaction discarded because of: ";

impl Failure {
    /// All reasons, in the order of their declaration.
    pub const ALL: [Failure; 8] = [
        Failure::Busy,
        Failure::ClusterDown,
        Failure::Loading,
        Failure::Misconf,
        Failure::NoReplicas,
        Failure::OutOfMemory,
        Failure::TryAgain,
        Failure::Uncertain,
    ];

    /// The error code that clients receive.
    pub fn code(self) -> &'static str {
        match self {
            Failure::Busy => "BUSY",
            Failure::ClusterDown => "CLUSTERDOWN",
            Failure::Loading => "LOADING",
            Failure::Misconf => "MISCONF",
            Failure::NoReplicas => "NOREPLICAS",
            Failure::OutOfMemory => "OOM",
            Failure::TryAgain => "TRYAGAIN",
            Failure::Uncertain => "UNCERTAIN",
        }
    }

    /// Classifies an error reply, without the leading `-`. Returns `None` for a client's mistake, a
    /// redirect, and a limit or pause that an operator has set.
    pub fn of(reply: &str) -> Option<Failure> {
        let reply = reply.strip_prefix(REFUSED_EXEC).unwrap_or(reply);
        let begins_with = |starts: &[&str]| starts.iter().any(|start| reply.starts_with(start));
        let is_failure = match ErrorClass::of(reply) {
            ErrorClass::Uncertain | ErrorClass::WritesDisabled => true,
            ErrorClass::Outage => !reply.starts_with(PAUSED),
            // Applications' scripts use these common words for their own errors.
            ErrorClass::Unavailable => {
                begins_with(&["BUSY Redis is", "LOADING CrabCache is", "LOADING This node"])
            }
            // The other OOM replies refuse a request that is too large, however empty the node is.
            ErrorClass::OutOfMemory => begins_with(&["OOM command not allowed", "OOM allow-oom"]),
            ErrorClass::Request
            | ErrorClass::Redirect
            | ErrorClass::Unauthenticated
            | ErrorClass::Forbidden
            | ErrorClass::ConnectionRefused
            | ErrorClass::Throttled => false,
        };
        let code = is_failure.then(|| code_of(reply.as_bytes()))?;
        Failure::ALL.into_iter().find(|failure| failure.code().as_bytes() == code)
    }
}

#[cfg(test)]
mod tests {
    use super::{Failure, REFUSED_EXEC};
    use crabcache_protocol::command::error_codes::{ERROR_CODES, ErrorClass, LOG_FULL, PAUSED};
    use crabcache_protocol::command::reply::errors::{
        MANY_NAMES, NO_LEASE, NO_REPLICAS, OUT_OF_MEMORY,
    };

    #[test]
    fn every_code_of_a_server_side_class_has_a_reason() {
        use ErrorClass::{OutOfMemory, Outage, Unavailable, Uncertain, WritesDisabled};
        let classes = [OutOfMemory, Outage, Unavailable, Uncertain, WritesDisabled];
        let codes = ERROR_CODES.iter().map(|(code, ..)| *code);
        let codes: Vec<_> = codes.filter(|code| classes.contains(&ErrorClass::of(code))).collect();
        assert_eq!(codes, Failure::ALL.map(Failure::code));
        assert!(Failure::ALL.is_sorted());
    }

    #[test]
    fn refused_commands_and_transactions_are_failures() {
        for (reply, failure) in [
            (OUT_OF_MEMORY, Failure::OutOfMemory),
            (NO_LEASE, Failure::ClusterDown),
            (NO_REPLICAS, Failure::NoReplicas),
            (LOG_FULL, Failure::TryAgain),
        ] {
            assert_eq!(Failure::of(reply), Some(failure));
            assert_eq!(Failure::of(&format!("{REFUSED_EXEC}{reply}")), Some(failure));
        }
    }

    #[test]
    fn mistakes_redirects_and_limits_are_not_failures() {
        let spoiled = "EXECABORT Transaction discarded because of previous errors.";
        for reply in
            ["", "ERR OOM", "MOVED 1 a:1", "THROTTLED", "BUSY lock", spoiled, MANY_NAMES, PAUSED]
        {
            assert_eq!(Failure::of(reply), None, "{reply}");
        }
    }
}
