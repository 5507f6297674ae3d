//! Decides what a worker does next: its event loop, its background maintenance, and which worker
//! serves which connection.

pub(crate) mod connections;
pub(crate) mod demand;
mod dormant;
pub(crate) mod event_loop;
pub(crate) mod forward_window;
pub(crate) mod handover;
mod lanes;
pub(crate) mod load;
mod read_ahead;
pub(crate) mod relief;
mod signals;
pub(crate) mod steering;
mod sweep;
pub(crate) mod timers;
mod upkeep;
mod wait;
pub(crate) mod waiting_tasks;
