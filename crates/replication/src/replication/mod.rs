//! Carries out the decisions of `cluster::replication` on the engine. Has no thread, socket or
//! clock of its own: a [`Host`] provides them, so a node and the simulation run the same code. See
//! `docs/internals/replication.md`.
//!
//! Any thread may call the free functions, which apply records and handle messages. One thread
//! owns the [`Driver`], which changes roles and copies groups. It runs each [`Task`] of the driver
//! in steps, so that no step delays the others for long.

mod apply;
mod busy;
mod commits;
mod driver;
mod failures;
mod followers;
mod host;
mod incoming;
mod lags;
mod memory;
mod messages;
mod outgoing;
mod pace;
mod peers;
mod positions;
mod prefetch;
mod roles;
mod shared;
mod staging;
mod standby;
mod unsent;
mod verify;
mod walk;

pub use apply::{Applier, Origin, Progress, acknowledge, acknowledge_when_due, apply};
pub use driver::{Driver, DriverOptions, ResyncId, Task, World};
pub use followers::{Followers, Lags};
pub use host::{Host, Link};
pub use incoming::{IncomingResync, Next};
pub use messages::{DiscardReply, Invalid, receive};
pub use pace::Traffic;
pub use peers::{Peer, Peers};
pub use positions::replicas;
pub use shared::{Core, Shared, State, collected, settle};
pub use standby::StandbyBacklog;
pub use verify::Verification;
pub use walk::{Step, Walk};
