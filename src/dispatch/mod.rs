//! The state of a node that commands depend on.

pub(crate) mod admission;
pub(crate) mod buffers;
pub(crate) mod node_status;
pub(crate) mod pressure;
pub(crate) mod view;
pub(crate) mod waiters;
