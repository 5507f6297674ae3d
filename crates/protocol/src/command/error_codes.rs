//! The table of error codes and their classes, from which retries, HTTP statuses, memcached
//! statuses and metrics are derived.

use super::reply::errors::HANDED_OVER;

/// What an error reply means for the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorClass {
    /// The error concerns only this command or its keys. Unknown codes have this class.
    Request,
    /// Another node serves the key.
    Redirect,
    /// The client has not logged in, or its password is wrong.
    Unauthenticated,
    /// The user lacks a permission.
    Forbidden,
    /// The node does not accept this connection.
    ConnectionRefused,
    /// The command exceeded a rate limit and was not executed.
    Throttled,
    /// The node cannot execute the command at the moment.
    Unavailable,
    /// The cluster cannot serve the keys at the moment. The command was not executed.
    Outage,
    /// The command may or may not have been executed.
    Uncertain,
    /// The node rejects all writes.
    WritesDisabled,
    /// The node has no memory for the command.
    OutOfMemory,
}

/// Where a code occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// Nodes send it, and export its counter from the start, so that the first error shows as an
    /// increase.
    Common,
    /// Nodes send it, and export its counter after the first error.
    Other,
    /// Its class applies only if Redis sends it, to the migration tools or the Rust client. From a
    /// node it reports a client's mistake, such as a write to a replica's address.
    RedisOnly,
}

/// All error codes, in alphabetical order. A code is the first word of an error reply.
pub const ERROR_CODES: &[(&str, ErrorClass, Usage)] = &[
    ("ASK", ErrorClass::Redirect, Usage::RedisOnly),
    ("BUSY", ErrorClass::Unavailable, Usage::Other),
    ("BUSYGROUP", ErrorClass::Request, Usage::Other),
    ("BUSYKEY", ErrorClass::Request, Usage::Other),
    ("CLUSTERDOWN", ErrorClass::Outage, Usage::Common),
    ("CROSSSLOT", ErrorClass::Request, Usage::Common),
    ("DENIED", ErrorClass::ConnectionRefused, Usage::Other),
    ("ERR", ErrorClass::Request, Usage::Common),
    ("EXECABORT", ErrorClass::Request, Usage::Common),
    ("INVALIDOBJ", ErrorClass::Request, Usage::Other),
    ("IOERR", ErrorClass::Request, Usage::Other),
    ("LOADING", ErrorClass::Unavailable, Usage::Common),
    ("MASTERDOWN", ErrorClass::Outage, Usage::RedisOnly),
    ("MISCONF", ErrorClass::WritesDisabled, Usage::Common),
    ("MOVED", ErrorClass::Redirect, Usage::Common),
    ("NOAUTH", ErrorClass::Unauthenticated, Usage::Common),
    ("NOGROUP", ErrorClass::Request, Usage::Other),
    ("NOPERM", ErrorClass::Forbidden, Usage::Common),
    ("NOPROTO", ErrorClass::Request, Usage::Common),
    ("NOREPLICAS", ErrorClass::Outage, Usage::Other),
    ("NOSCRIPT", ErrorClass::Request, Usage::Other),
    ("NOTBUSY", ErrorClass::Request, Usage::Other),
    ("OOM", ErrorClass::OutOfMemory, Usage::Common),
    ("READONLY", ErrorClass::WritesDisabled, Usage::RedisOnly),
    ("THROTTLED", ErrorClass::Throttled, Usage::Common),
    ("TRYAGAIN", ErrorClass::Unavailable, Usage::Common),
    ("UNBLOCKED", ErrorClass::Request, Usage::Common),
    ("UNCERTAIN", ErrorClass::Uncertain, Usage::Common),
    ("UNKILLABLE", ErrorClass::Request, Usage::Other),
    ("WRONGPASS", ErrorClass::Unauthenticated, Usage::Common),
    ("WRONGTYPE", ErrorClass::Request, Usage::Common),
];

/// A forwarded write for which the primary's log has no space.
pub const LOG_FULL: &str = "TRYAGAIN The WAL buffer of the node that owns the slot is full";
/// A forwarded command that CLIENT PAUSE or a script has delayed for too long.
pub const PAUSED: &str = "TRYAGAIN The node that owns the slot is paused";
/// A command that does not fit into the queue for its primary.
pub const QUEUE_FULL: &str =
    "TRYAGAIN Too many commands are queued for the node that owns the slot";

/// A transaction or script whose FLUSHALL could not empty all other databases at its end.
pub const FLUSH_INTERRUPTED: &str =
    "UNCERTAIN FLUSHALL has emptied only some databases, and other commands may have been executed";

/// The TRYAGAIN replies that report an outage. The others concern functions, users and operators.
const TRYAGAIN_OUTAGES: [&str; 4] = [HANDED_OVER, LOG_FULL, PAUSED, QUEUE_FULL];

impl ErrorClass {
    /// Classifies a node's error reply, without the leading `-`, or a bare code.
    pub fn of(reply: impl AsRef<[u8]>) -> ErrorClass {
        match look_up(reply.as_ref()) {
            None | Some((_, Usage::RedisOnly)) => ErrorClass::Request,
            Some((class, _)) => class,
        }
    }

    /// Classifies an error reply of a server that may also be Redis.
    pub fn of_any_server(reply: &str) -> ErrorClass {
        look_up(reply.as_bytes()).map_or(ErrorClass::Request, |(class, _)| class)
    }

    /// Whether the command can be sent again after a pause, and may succeed then.
    pub fn is_retryable(self) -> bool {
        matches!(self, ErrorClass::Throttled | ErrorClass::Unavailable | ErrorClass::Outage)
    }
}

fn look_up(reply: &[u8]) -> Option<(ErrorClass, Usage)> {
    let code = code_of(reply);
    let &(_, class, usage) = ERROR_CODES.iter().find(|(name, ..)| name.as_bytes() == code)?;
    let is_outage = TRYAGAIN_OUTAGES.iter().any(|text| reply.starts_with(text.as_bytes()));
    Some((if is_outage { ErrorClass::Outage } else { class }, usage))
}

/// The code of an error reply.
pub fn code_of(reply: &[u8]) -> &[u8] {
    reply.split(|byte| *byte == b' ').next().unwrap_or_default()
}

/// The pause that a THROTTLED reply asks for. `message` is the text after the code.
pub fn retry_after_ms(message: &str) -> Option<u64> {
    message.strip_prefix("retry in ")?.split_once(" ms")?.0.parse().ok()
}

/// Whether an error reply is the last thing that a server sends on a connection that it refuses.
pub fn ends_connection(reply: impl AsRef<[u8]>) -> bool {
    ErrorClass::of(&reply) == ErrorClass::ConnectionRefused
        || reply.as_ref().starts_with(b"ERR max number of ")
}

#[cfg(test)]
mod tests {
    use super::{ERROR_CODES, ErrorClass, TRYAGAIN_OUTAGES, retry_after_ms};

    #[test]
    fn codes_are_sorted_and_unique() {
        assert!(ERROR_CODES.is_sorted_by(|a, b| a.0 < b.0));
    }

    #[test]
    fn only_the_whole_first_word_is_the_code() {
        assert_eq!(ErrorClass::of("BUSY running a script"), ErrorClass::Unavailable);
        assert_eq!(ErrorClass::of("OOM"), ErrorClass::OutOfMemory);
        for reply in ["", "BUSYKEY exists", "OOMPH", "ERR CLUSTERDOWN", "MASTERDOWN of a script"] {
            assert_eq!(ErrorClass::of(reply), ErrorClass::Request, "{reply}");
        }
        assert!(ErrorClass::of_any_server("MASTERDOWN Link is down").is_retryable());
    }

    #[test]
    fn capitalization_does_not_make_an_outage() {
        assert_eq!(TRYAGAIN_OUTAGES.map(ErrorClass::of), [ErrorClass::Outage; 4]);
        for reply in ["TRYAGAIN The group has changed", "TRYAGAIN the group has changed"] {
            assert_eq!(ErrorClass::of(reply), ErrorClass::Unavailable);
        }
    }

    #[test]
    fn throttled_reply_names_its_pause() {
        assert_eq!(retry_after_ms("retry in 250 ms: user app, 4 commands/s"), Some(250));
        assert_eq!(retry_after_ms("retry in a moment"), None);
    }
}
