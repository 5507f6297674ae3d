//! Rows of the command table: publish and subscribe.

use crate::command::session::{MessageOp, SessionOp};
use crate::command::spec::Flag::{Admin, Fast, Loading, MayReplicate, NoScript, PubSub, Stale};
use crate::command::spec::{Argument, Docs, Family, KeyFlag, KeySpec, Spec};

const fn row(name: &'static str, arity: i16, op: MessageOp) -> Spec {
    Spec::session(name, arity, Family::Connection, SessionOp::Message(op))
}

const fn docs(
    summary: &'static str,
    since: &'static str,
    complexity: &'static str,
    arguments: &'static [Argument],
) -> Docs {
    Docs::new(summary, since, "pubsub").complexity(complexity).arguments(arguments)
}

const CHANNELS: &[Argument] = &[Argument::string("channel").multiple()];
const SHARD_CHANNELS: &[Argument] = &[Argument::string("shardchannel").multiple()];
const NOT_KEY: &[KeyFlag] = &[KeyFlag::NotKey];

/// The rows; subcommands follow their command.
pub(super) const ROWS: &[Spec] = &[
    row("subscribe", -2, MessageOp::Subscribe).flags(&[PubSub, NoScript, Loading, Stale]).docs(
        &docs(
            "Listens for messages published to channels.",
            "2.0.0",
            "O(N) where N is the number of channels to subscribe to.",
            CHANNELS,
        ),
    ),
    row("unsubscribe", -1, MessageOp::Unsubscribe).flags(&[PubSub, NoScript, Loading, Stale]).docs(
        &docs(
            "Stops listening to messages posted to channels.",
            "2.0.0",
            "O(N) where N is the number of channels to unsubscribe.",
            &[Argument::string("channel").optional().multiple()],
        ),
    ),
    row("psubscribe", -2, MessageOp::PSubscribe).flags(&[PubSub, NoScript, Loading, Stale]).docs(
        &docs(
            "Listens for messages published to channels that match one or more patterns.",
            "2.0.0",
            "O(N) where N is the number of patterns to subscribe to.",
            &[Argument::pattern("pattern").multiple()],
        ),
    ),
    row("punsubscribe", -1, MessageOp::PUnsubscribe)
        .flags(&[PubSub, NoScript, Loading, Stale])
        .docs(&docs(
            "Stops listening to messages published to channels that match one or more patterns.",
            "2.0.0",
            "O(N) where N is the number of patterns to unsubscribe.",
            &[Argument::pattern("pattern").optional().multiple()],
        )),
    row("ssubscribe", -2, MessageOp::SSubscribe)
        .flags(&[PubSub, NoScript, Loading, Stale])
        .keys(&[KeySpec::at(1, NOT_KEY).to(-1, 1)])
        .docs(&docs(
            "Listens for messages published to shard channels.",
            "7.0.0",
            "O(N) where N is the number of shard channels to subscribe to.",
            SHARD_CHANNELS,
        )),
    row("sunsubscribe", -1, MessageOp::SUnsubscribe)
        .flags(&[PubSub, NoScript, Loading, Stale])
        .keys(&[KeySpec::at(1, NOT_KEY).to(-1, 1)])
        .docs(&docs(
            "Stops listening to messages posted to shard channels.",
            "7.0.0",
            "O(N) where N is the number of shard channels to unsubscribe.",
            &[Argument::string("shardchannel").optional().multiple()],
        )),
    row("publish", 3, MessageOp::Publish)
        .flags(&[PubSub, Loading, Stale, Fast, MayReplicate])
        .docs(&docs(
            "Posts a message to a channel.",
            "2.0.0",
            "O(N+M) where N is the number of clients subscribed to the receiving channel and M is \
             the total number of subscribed patterns (by any client).",
            &[Argument::string("channel"), Argument::string("message")],
        )),
    row("spublish", 3, MessageOp::SPublish)
        .flags(&[PubSub, Loading, Stale, Fast, MayReplicate])
        .keys(&[KeySpec::at(1, NOT_KEY)])
        .docs(&docs(
            "Post a message to a shard channel",
            "7.0.0",
            "O(N) where N is the number of clients subscribed to the receiving shard channel.",
            &[Argument::string("shardchannel"), Argument::string("message")],
        )),
    Spec::session("monitor", 1, Family::Server, SessionOp::Message(MessageOp::Monitor))
        .flags(&[Admin, NoScript, Loading, Stale])
        .docs(&Docs::new(
            "Listens for all requests received by the server in real-time.",
            "1.0.0",
            "server",
        )),
    Spec::container("pubsub", Family::Connection).docs(
        &Docs::new("A container for Pub/Sub commands.", "2.8.0", "pubsub")
            .complexity("Depends on subcommand."),
    ),
    row("pubsub|channels", -2, MessageOp::Channels).flags(&[PubSub, Loading, Stale]).docs(&docs(
        "Returns the active channels.",
        "2.8.0",
        "O(N) where N is the number of active channels, and assuming constant time pattern \
         matching (relatively short channels and patterns)",
        &[Argument::pattern("pattern").optional()],
    )),
    row("pubsub|numsub", -2, MessageOp::NumSub).flags(&[PubSub, Loading, Stale]).docs(&docs(
        "Returns a count of subscribers to channels.",
        "2.8.0",
        "O(N) for the NUMSUB subcommand, where N is the number of requested channels",
        &[Argument::string("channel").optional().multiple()],
    )),
    row("pubsub|numpat", 2, MessageOp::NumPat).flags(&[PubSub, Loading, Stale]).docs(&docs(
        "Returns a count of unique pattern subscriptions.",
        "2.8.0",
        "O(1)",
        &[],
    )),
    row("pubsub|shardchannels", -2, MessageOp::ShardChannels)
        .flags(&[PubSub, Loading, Stale])
        .docs(&docs(
            "Returns the active shard channels.",
            "7.0.0",
            "O(N) where N is the number of active shard channels, and assuming constant time \
             pattern matching (relatively short shard channels).",
            &[Argument::pattern("pattern").optional()],
        )),
    row("pubsub|shardnumsub", -2, MessageOp::ShardNumSub).flags(&[PubSub, Loading, Stale]).docs(
        &docs(
            "Returns the count of subscribers of shard channels.",
            "7.0.0",
            "O(N) for the SHARDNUMSUB subcommand, where N is the number of requested \
             shard channels",
            &[Argument::string("shardchannel").optional().multiple()],
        ),
    ),
    Spec::session("pubsub|help", 2, Family::Connection, SessionOp::Help)
        .flags(&[Loading, Stale])
        .docs(&docs("Returns helpful text about the different subcommands.", "6.2.0", "O(1)", &[])),
];
