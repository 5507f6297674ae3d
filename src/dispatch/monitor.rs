//! Shows commands to clients that have sent MONITOR.

use super::Dispatch;
use crate::command::session::{ConnectionOp, SessionOp};
use crate::command::spec::{Flag, Spec};
use crate::command::{Args, migrate};
use crate::messages::{Audience, Kind, Message};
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
            let secrets = match spec.session_op() {
                Some(SessionOp::Connection(ConnectionOp::Auth | ConnectionOp::Hello)) => {
                    (0..args.len()).map(|i| i > 0).collect()
                }
                Some(SessionOp::Migrate) => migrate::secrets(args),
                _ => Vec::new(),
            };
            self.send_to_monitors(source, args, &secrets);
        }
    }

    /// Shows a command that is about to run a script.
    #[cold]
    pub(crate) fn show_script(&self, source: &dyn Display, args: Args<'_>) {
        self.send_to_monitors(source, args, &[]);
    }

    fn send_to_monitors(&self, source: &dyn Display, args: Args<'_>, secrets: &[bool]) {
        let (seconds, micros) = (self.now.0 / 1000, self.now.0 % 1000 * 1000);
        for (number, to) in Audience::ALL.by_number_of(self.caller.database) {
            let mut line = format!("{seconds}.{micros:06} [{number} {source}]").into_bytes();
            quote_all(args, secrets, &mut line);
            self.node.channels.send(to, Kind::Monitor, b"", &Message::line(&line));
        }
    }
}

fn quote_all(args: Args<'_>, secrets: &[bool], out: &mut Vec<u8>) {
    for (i, word) in args.iter().enumerate() {
        let word = if secrets.get(i) == Some(&true) { &b"(redacted)"[..] } else { word };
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
