//! Notices a failover by Sentinel, which demotes the old primary only seconds after it has promoted
//! a replica. Sentinels publish the current primary on every server, so the stream has it. Pure.

use super::topology::join_address;
use bytes::Bytes;

/// What Sentinels have announced.
#[derive(Default)]
pub(super) struct Sentinels {
    /// The highest configuration epoch, and the primary that it has.
    latest: Option<(u64, String)>,
    /// Whether that primary has changed while one server was followed.
    pub(super) has_switched: bool,
}

impl Sentinels {
    /// Whether Sentinels watch the source.
    pub(super) fn are_present(&self) -> bool {
        self.latest.is_some()
    }

    /// Examines a command from the primary at `followed`, and returns the primary that it newly
    /// announces.
    pub(super) fn observe(&mut self, words: &[Bytes], followed: &str) -> Option<String> {
        let [command, channel, message] = words else { return None };
        if channel != "__sentinel__:hello" || !command.eq_ignore_ascii_case(b"PUBLISH") {
            return None;
        }
        let fields: Vec<_> = std::str::from_utf8(message).ok()?.split(',').collect();
        let [.., host, port, epoch] = fields[..] else { return None };
        let (epoch, primary) = (epoch.parse().ok()?, join_address(host, port));
        if self.latest.as_ref().is_some_and(|(latest, _)| epoch <= *latest) {
            return None;
        }
        let before = self.latest.replace((epoch, primary.clone()));
        self.has_switched |= before.is_some_and(|it| it.1 != primary) && primary != followed;
        Some(primary)
    }
}
