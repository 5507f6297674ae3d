//! Why a connection executes no further command for now. The value is made where execution stops
//! and goes unchanged up to the event loop; each layer on the way acts on the pauses that concern
//! it.

use crabcache_protocol::resp::ProtocolError;

/// What a connection waits for before its next command, or why there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// Its next event: the client sends or receives something, or the log has synced.
    Event,
    /// Nothing, but replies are sent first, and other connections have their turn.
    Yield,
    /// The reply set by [`Session::answer_later`](crate::worker::Session::answer_later).
    Reply,
    /// The same, for a command that needs the reply and is then executed again.
    Answer,
    /// The end of a pause that a client or the node has asked for.
    Resume,
    /// A primary for the group of the next command.
    Primary,
    /// The tokens of a rate limit.
    Throttled,
    /// Replicas that lack too many of the last writes.
    Replicas,
    /// A key that its command can take something from.
    Keys,
    /// Blocked clients that its last command has woken, which go first.
    Woken,
    /// Space for a long command beside what other clients have waiting. Without it for long, the
    /// connection ends with an error.
    NoRoom,
    /// Another worker, which serves it from now on.
    Move(usize),
    /// It ends because its node sheds clients, unless the client is still writing a pipeline.
    Shed,
    /// It ends after it has sent its replies.
    Close,
    /// It ends at once: the socket failed, or nobody may see its replies.
    Gone,
    /// It ends with an error: what the client sent is not RESP.
    Broken(ProtocolError),
    /// It ends with an error: a command is longer than the settings allow.
    TooLong,
    /// It ends with an error: it has not read its messages.
    Behind,
    /// It ends with an error: there is no memory for a large value.
    NoMemory,
}

impl Pause {
    /// Whether the command at which execution stopped was not executed, and is tried again after
    /// the pause.
    pub(crate) fn retries(self) -> bool {
        match self {
            Pause::Answer | Pause::Resume | Pause::Primary => true,
            Pause::Event
            | Pause::Yield
            | Pause::Reply
            | Pause::Throttled
            | Pause::Replicas
            | Pause::Keys
            | Pause::Woken
            | Pause::Move(_)
            | Pause::Shed
            | Pause::Close
            | Pause::Gone
            | Pause::Broken(_)
            | Pause::TooLong
            | Pause::NoRoom
            | Pause::Behind
            | Pause::NoMemory => false,
        }
    }
}

/// How a connection goes on once the replies to a buffer are sent. Reading is not a [`Pause`],
/// because it happens in the same turn: only a socket without input ends that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// It reads more, because the rest is not a complete command.
    Read,
    /// It reads a value of `len` bytes into a buffer of its own. The value begins after `kept` more
    /// bytes.
    ReadValue { kept: usize, len: usize },
    /// It executes nothing for now.
    Pause(Pause),
}
