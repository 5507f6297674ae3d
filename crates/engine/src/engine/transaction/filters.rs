//! Predicts the layers that a transaction adds to Bloom filters, assuming that all items are new.

use crate::engine::types::bloom::Layer;
use crabcache_protocol::command::types::TypedOp;
use crabcache_protocol::command::types::bloom::BloomOp;
use crabcache_protocol::command::{Command, KeyOp, KeysOp};
use std::collections::BTreeMap;

/// Whether an operation can create a filter or add a layer to one.
#[inline]
pub(super) fn may_grow(op: &KeyOp<'_>) -> bool {
    matches!(op, KeyOp::Typed(TypedOp::Bloom(BloomOp::Reserve(_) | BloomOp::Add { .. })))
}

/// What a RESTORE puts under its key.
pub(super) struct Restored {
    /// `None` unless that is a filter.
    pub(super) last_layer: Option<Layer>,
    pub(super) replaces: bool,
}

/// The filters that the commands so far have changed.
#[derive(Default)]
pub(super) struct Filters<'c> {
    /// The last layer of each key; `None` if it has no filter.
    last_layers: BTreeMap<&'c [u8], Option<Layer>>,
    /// The most memory that any command needs only while it grows a filter.
    pub(super) temporary_bytes: u64,
}

impl<'c> Filters<'c> {
    /// Follows a command, and returns the bytes that it adds to a filter. `stored` finds the last
    /// layer that a key had before the transaction. `restored` is the result of a valid RESTORE.
    pub(super) fn follow(
        &mut self,
        command: &Command<'c>,
        bytes_max: usize,
        restored: Option<Restored>,
        stored: impl Fn(&[u8]) -> Option<Layer>,
    ) -> u64 {
        let current =
            |name: &[u8]| self.last_layers.get(name).copied().unwrap_or_else(|| stored(name));
        match *command {
            Command::Key(name, KeyOp::Typed(TypedOp::Bloom(op))) => {
                let (options, items) = match op {
                    BloomOp::Reserve(options) => (Some(options), 0),
                    BloomOp::Add { items, options, creates, .. } => {
                        (creates.then_some(options), items.len())
                    }
                    _ => return 0,
                };
                let old = current(name);
                let first = old.or_else(|| Layer::first(options?, bytes_max).ok());
                let new = first.map(|layer| layer.after(items, bytes_max));
                self.last_layers.insert(name, new);
                let [before, after] = [old, new].map(|last| last.map_or(0, |last| last.end()));
                let (growth, peak) = (after - before, new.map_or(0, |it| it.peak_bytes(before)));
                self.temporary_bytes = self.temporary_bytes.max((peak - growth) as u64);
                return growth as u64;
            }
            Command::Keys(
                KeysOp::Copy { to, replace: false, .. }
                | KeysOp::Rename { to, if_absent: true, .. },
            ) if current(to).is_some() => {}
            Command::Keys(KeysOp::Copy { from, to, .. }) => {
                self.last_layers.insert(to, current(from));
            }
            Command::Keys(KeysOp::Rename { from, to, .. }) => {
                self.last_layers.extend([(from, None), (to, current(from))]);
            }
            Command::Keys(op @ KeysOp::Delete(_)) => {
                self.last_layers.extend(op.keys().map(|it| (it, None)));
            }
            Command::Key(name, KeyOp::Delete) => _ = self.last_layers.insert(name, None),
            Command::Key(name, _) => {
                if let Some(new) = restored.filter(|it| it.replaces || current(name).is_none()) {
                    self.last_layers.insert(name, new.last_layer);
                }
            }
            _ => {}
        }
        0
    }
}
