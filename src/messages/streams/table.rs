//! The logs of many channels, within one memory limit.

use super::log::Log;
use crate::limits::streams::{CHANNEL_BYTES, CHANNELS_BYTES_MAX, REPLAY_BYTES_MAX, REPLAY_MS_MAX};
use bytes::Bytes;
use std::collections::HashMap;

/// A log and further state for each channel.
#[derive(Debug)]
pub(super) struct Table<T> {
    channels: HashMap<Bytes, (Log, T)>,
    /// Memory of all entries.
    entry_bytes: usize,
    /// Memory of the channels themselves.
    channel_bytes: usize,
}

impl<T> Default for Table<T> {
    fn default() -> Table<T> {
        Table { channels: HashMap::new(), entry_bytes: 0, channel_bytes: 0 }
    }
}

impl<T> Table<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.channels.is_empty()
    }

    pub(super) fn is_half_full(&self) -> bool {
        self.channel_bytes > CHANNELS_BYTES_MAX / 2
    }

    #[cfg(test)]
    pub(super) fn entry_bytes(&self) -> usize {
        self.entry_bytes
    }

    /// A channel, with the table's own copy of its name.
    pub(super) fn get(&self, name: &[u8]) -> Option<(&Bytes, &Log, &T)> {
        self.channels.get_key_value(name).map(|(name, (log, state))| (name, log, state))
    }

    /// Adds a channel unless it exists. Returns the table's copy of its name, or `None` without
    /// memory for it.
    pub(super) fn add(&mut self, name: &[u8], new: impl FnOnce() -> (Log, T)) -> Option<Bytes> {
        if let Some((name, ..)) = self.get(name) {
            return Some(name.clone());
        }
        let bytes = self.channel_bytes + name.len() + CHANNEL_BYTES;
        (bytes <= CHANNELS_BYTES_MAX).then(|| {
            // A slice would keep the whole request alive.
            let name = Bytes::copy_from_slice(name);
            self.channel_bytes = bytes;
            self.channels.insert(name.clone(), new());
            name
        })
    }

    /// Changes a channel. Call [`Table::fit`] after adding entries.
    pub(super) fn update<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut Log, &mut T) -> R,
    ) -> Option<R> {
        let (log, state) = self.channels.get_mut(name)?;
        self.entry_bytes -= log.bytes();
        let result = change(log, state);
        self.entry_bytes += log.bytes();
        Some(result)
    }

    /// Changes all channels, and removes those for which `keep` returns false.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(&Bytes, &mut Log, &mut T) -> bool) {
        let (mut entry_bytes, mut channel_bytes) = (0, 0);
        self.channels.retain(|name, (log, state)| {
            let is_kept = keep(name, log, state);
            if is_kept {
                entry_bytes += log.bytes();
                channel_bytes += name.len() + CHANNEL_BYTES;
            }
            is_kept
        });
        (self.entry_bytes, self.channel_bytes) = (entry_bytes, channel_bytes);
        if self.channels.capacity() > 4 * self.channels.len() {
            self.channels.shrink_to(2 * self.channels.len());
        }
    }

    /// Frees a quarter of the memory for entries if it is full. The size and the age that a log may
    /// have are halved until that is enough, so one busy channel does not displace the quiet ones.
    pub(super) fn fit(&mut self, now: u64) {
        if self.entry_bytes <= REPLAY_BYTES_MAX {
            return;
        }
        let (mut bytes_max, mut age_max) = (REPLAY_BYTES_MAX / 2, REPLAY_MS_MAX);
        while self.entry_bytes > REPLAY_BYTES_MAX / 4 * 3 {
            self.retain(|_, log, _| {
                log.cut(bytes_max, age_max, now);
                true
            });
            (bytes_max, age_max) = (bytes_max / 2, age_max / 2);
        }
    }
}
