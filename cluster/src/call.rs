//! The kinds of calls that nodes make to each other on the data plane.

/// Declares the enum and its decoder from one list, so that no kind can be missing from either.
macro_rules! call_kinds {
    ($($(#[$doc:meta])* $name:ident = $number:literal,)*) => {
        /// The kind of a call. Its number is sent with the call, and must never change. The unused
        /// numbers below the highest are reserved.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub enum CallKind {
            $($(#[$doc])* $name = $number,)*
        }

        impl CallKind {
            /// Decodes a number. Returns `None` for a call that this release does not have.
            pub const fn from_number(number: u8) -> Option<CallKind> {
                match number {
                    $($number => Some(CallKind::$name),)*
                    _ => None,
                }
            }

            /// The number that is sent.
            pub const fn number(self) -> u8 {
                self as u8
            }
        }
    };
}

call_kinds! {
    /// Carries forwarded commands.
    Forward = 13,
    /// Counts the replicas that have received certain writes.
    Replicas = 14,
    /// Reports a node's capacity and the lag of its replicas: free bytes u64 | (node u64 | groups
    /// u32 | records u64 | ms u64)*. 0 u64 and the node's memory shares may follow. The reply is
    /// empty.
    Lags = 15,
    /// Waits until a node uses a version of the topology.
    View = 16,
    /// Announces a shutdown (1 u8), so that the sender is given no replicas, or cancels it (0 u8).
    /// The reply is empty.
    Farewell = 17,
    /// Carries published messages and notifications.
    Messages = 18,
    /// Requests a node's subscriptions.
    Subscribers = 19,
    /// Registers keys for client-side caching.
    Track = 20,
    /// Carries a JSON query about the receiving node, for a command or the dashboard.
    Query = 21,
    /// Waits until a node has a version of the function libraries.
    Functions = 22,
    /// Subscribes to keyspace notifications and changes of keys.
    Relay = 23,
    /// Carries a segment of an invalidation feed.
    Feed = 27,
    /// Carries a request about event streams.
    Streams = 28,
    /// Adds groups to the filter for sharded messages.
    Shards = 29,
    /// Asks the primary of a key in database 0 to evict it, because its replica fills the sender.
    /// The body is the key, and the reply is empty.
    Evict = 35,
    /// Requests the positions of groups from their primary, and reports reads of their replicas;
    /// see [`crate::freshness`].
    Freshness = 37,
    /// Waits until a node has a version (u64) of the index definitions. The reply is empty.
    Indexes = 44,
}

#[cfg(test)]
mod tests {
    use super::CallKind;

    #[test]
    fn released_numbers_do_not_change() {
        let released = [
            (13, CallKind::Forward),
            (14, CallKind::Replicas),
            (15, CallKind::Lags),
            (16, CallKind::View),
            (17, CallKind::Farewell),
            (18, CallKind::Messages),
            (19, CallKind::Subscribers),
            (20, CallKind::Track),
            (21, CallKind::Query),
            (22, CallKind::Functions),
            (23, CallKind::Relay),
            (27, CallKind::Feed),
            (28, CallKind::Streams),
            (29, CallKind::Shards),
            (35, CallKind::Evict),
            (37, CallKind::Freshness),
            (44, CallKind::Indexes),
        ];
        let known =
            (0..=u8::MAX).filter_map(|number| Some((number, CallKind::from_number(number)?)));
        assert_eq!(Vec::from_iter(known), released);
        assert!(released.iter().all(|(number, kind)| kind.number() == *number));
    }
}
