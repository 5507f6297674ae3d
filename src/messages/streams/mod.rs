//! Numbered messages for event streams, with replay and explicit gaps. Knows nothing of HTTP.
//!
//! ```text
//! PUBLISH on any node ──► Sequencer ──── polls ────► Mirror ──────────► Reader
//!     reaches all nodes   on the primary of          on each node       a position in
//!     as it always does   the channel's slot         with a stream      each channel
//! ```
//!
//! Every node receives every published message, so any node could number a channel; the slot only
//! decides where the others look. No lease is needed, and nodes that disagree on the primary get
//! logs with different epochs, never different messages under one ID. Where a message may have
//! been lost on its way to the sequencer (`losses`), the log gets a gap as a numbered entry.
//!
//! `hub`, `calls` and `stream` lock and wait. The other files are pure, and take the time in
//! monotonic milliseconds.

mod calls;
mod hub;
mod log;
mod losses;
mod mirror;
mod position;
mod reader;
mod sequencer;
mod stream;
mod table;
#[cfg(test)]
mod tests;
mod tickets;
mod wire;

pub use calls::{Cluster, Unreachable};
pub use hub::{Streams, System};
pub use log::{Entry, GapReason};
pub use losses::Loss;
pub use position::Position;
pub use reader::Event;
pub use stream::{EventStream, TooManyStreams};
pub use tickets::{Grant, Ticket};
pub use wire::{Batch, Poll, Reply, Request};
