//! Items of earlier releases that the engine no longer needs, kept so that programs still compile.

use super::{Engine, Reservation, Store};
use cluster::slot::Group;

/// The former name of [`Reservation`].
#[deprecated(note = "use `Reservation`")]
pub type Landing<'a> = Reservation<'a>;

impl Engine {
    /// Does nothing, since any shard can use all free memory of the engine.
    #[deprecated(note = "shards take memory from a shared pool as they need it; remove the call")]
    pub fn widen(&self, _shard: usize) {}

    /// The former name of [`Engine::is_incomplete`].
    #[deprecated(note = "use `is_incomplete`")]
    pub fn lacks(&self, group: Group) -> bool {
        self.is_incomplete(group)
    }

    /// The former name of [`Engine::set_incomplete`].
    #[deprecated(note = "use `set_incomplete`")]
    pub fn set_lacks(&self, group: Group) {
        self.set_incomplete(group);
    }

    /// The former name of [`Engine::log_has_restarted`].
    #[deprecated(note = "use `log_has_restarted`")]
    pub fn log_began_anew(&self, group: Group) -> bool {
        self.log_has_restarted(group)
    }
}

impl Store {
    /// Returns `false`, since a shard never needs [`Engine::widen`] in order to grow.
    #[deprecated(note = "shards take memory from a shared pool as they need it; remove the call")]
    pub fn take_tight(&mut self) -> bool {
        false
    }
}
