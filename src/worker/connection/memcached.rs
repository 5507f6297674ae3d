//! Recognises memcached's binary protocol on a port for Redis clients.

use super::Connection;
use crabcache_protocol::memcached::BINARY_MAGIC;

impl Connection {
    /// Switches to memcached's protocol if the first request is a binary one, and returns whether
    /// it has.
    pub(super) fn switch_to_memcached(&mut self) -> bool {
        let client = self.client();
        let is_first = client.commands.get() == 0 && client.last_command().is_none();
        if !is_first || client.is_sentinel() || self.rest.first() != Some(&BINARY_MAGIC) {
            return false;
        }
        client.speak_memcached();
        self.state.session.prefer_forwarding(true);
        self.state.is_memcached = true;
        self.state.renew();
        true
    }

    /// Size of a memcached client's requests that were translated but not answered.
    pub(super) fn translated_bytes(&self) -> usize {
        if self.state.is_memcached { self.client().translated_bytes() } else { 0 }
    }
}
