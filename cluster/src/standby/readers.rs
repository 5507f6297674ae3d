//! Decides which message version the records of a primary may use.
//!
//! They reach its replicas, and unchanged also all nodes of a standby cluster. A standby reports
//! its version with each request. That version never falls, and a new link begins with copies or
//! seals, so no standby receives a record that was written for a newer one.

use super::Pairing;
use crate::features::STANDBY_PROTOCOL;

/// What a node knows about the nodes that may receive its records.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecordReaders {
    /// The message version of the node's own cluster.
    own: u16,
    /// The link to the other cluster of a pair, and the newest version reported under that link.
    standby: Option<(u64, Option<u16>)>,
}

impl RecordReaders {
    /// Notes a new state of the cluster. Call this before any standby can read under `pairing`.
    pub fn observe(&mut self, protocol: u16, pairing: &Pairing) {
        let known = self.standby.filter(|(link, _)| *link == pairing.link);
        self.own = protocol;
        self.standby = pairing.peer.map(|_| known.unwrap_or((pairing.link, None)));
    }

    /// Notes the message version that a standby has reported under `link`.
    pub fn note_reported(&mut self, link: u64, protocol: u16) {
        if let Some((_, known)) = self.standby.as_mut().filter(|(current, _)| *current == link) {
            *known = Some(protocol.max(STANDBY_PROTOCOL)).max(*known);
        }
    }

    /// The newest message version that all of them support.
    pub fn protocol(&self) -> u16 {
        self.own.min(self.standby.map_or(u16::MAX, |(_, it)| it.unwrap_or(STANDBY_PROTOCOL)))
    }

    /// Like [`RecordReaders::protocol`], but without a standby that has not reported. This is for
    /// commands that must keep working while the other cluster is down. If they were used, a
    /// standby that turns out to be older has to be refused.
    pub fn reported_protocol(&self) -> u16 {
        self.own.min(self.standby.and_then(|(_, it)| it).unwrap_or(u16::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::{Pairing, RecordReaders};
    use crate::control::HistoryId;

    #[test]
    fn standby_counts_as_old_until_it_reports_under_the_current_link() {
        let peer = Some(HistoryId::from_random(9));
        let paired = |link| Pairing { peer, link, ..Pairing::default() };
        let mut readers = RecordReaders::default();
        readers.observe(16, &Pairing::default());
        assert_eq!(readers.protocol(), 16);
        readers.observe(16, &paired(1));
        assert_eq!((readers.protocol(), readers.reported_protocol()), (15, 16));
        readers.note_reported(1, 0);
        assert_eq!((readers.protocol(), readers.reported_protocol()), (15, 15));
        readers.note_reported(1, 17);
        readers.note_reported(1, 15);
        readers.observe(16, &paired(1));
        assert_eq!(readers.protocol(), 16);
        readers.observe(16, &paired(2));
        readers.note_reported(1, 16);
        assert_eq!(readers.protocol(), 15);
        readers.observe(16, &Pairing::default());
        assert_eq!(readers.protocol(), 16);
    }
}
