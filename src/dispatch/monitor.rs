//! Shows commands to clients that have sent MONITOR.

use super::Dispatch;
use crate::messages::{Audience, Kind, Message};
use crabcache_common::acl::User;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::secrets::redacted;
use crabcache_protocol::command::spec::{Flag, Spec};
use std::fmt::Display;

impl Dispatch<'_> {
    /// Whether any client has sent MONITOR.
    #[inline]
    pub(crate) fn is_monitored(&self) -> bool {
        self.rules.flags.is_observed() && self.node.channels.count(Kind::Monitor) > 0
    }

    /// Shows a command from a client's address or from a script. Commands that run scripts are
    /// skipped here, because [`Dispatch::show_script`] shows them before the commands they call.
    #[cold]
    pub(crate) fn show(&self, source: &dyn Display, spec: &Spec, args: Args<'_>) {
        if ![Flag::SkipMonitor, Flag::Admin].iter().any(|flag| spec.flags.contains(*flag)) {
            self.send_to_monitors(source, spec, args);
        }
    }

    /// Shows a command that is about to run a script.
    #[cold]
    pub(crate) fn show_script(&self, source: &dyn Display, spec: &Spec, args: Args<'_>) {
        self.send_to_monitors(source, spec, args);
    }

    fn send_to_monitors(&self, source: &dyn Display, spec: &Spec, args: Args<'_>) {
        let (seconds, micros) = (self.now.0 / 1000, self.now.0 % 1000 * 1000);
        let database = self.caller.database;
        let may_see = |user: &User| user.may_observe(spec, args, Some(database));
        for (number, to) in Audience::ALL.of_users(&may_see).by_number_of(database) {
            let mut line = format!("{seconds}.{micros:06} [{number} {source}]").into_bytes();
            quote_all(redacted(spec, args), &mut line);
            self.node.channels.send(to, Kind::Monitor, b"", &Message::line(&line));
        }
    }
}

fn quote_all<'w>(words: impl Iterator<Item = &'w [u8]>, out: &mut Vec<u8>) {
    for word in words {
        out.extend_from_slice(b" \"");
        for byte in word {
            match byte {
                b'"' | b'\\' => out.extend_from_slice(&[b'\\', *byte]),
                7 => out.extend_from_slice(b"\\a"),
                8 => out.extend_from_slice(b"\\b"),
                b' '..=b'~' => out.push(*byte),
                byte => out.extend(byte.escape_ascii()),
            }
        }
        out.push(b'"');
    }
}
