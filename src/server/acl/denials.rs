//! Records denied commands and failed logins, and replies to ACL LOG.

use super::show::field;
use crate::dispatch::Answer;
use crate::server::{Server, client};
use crate::worker::{Call, Denied, Pause, Session};
use crabcache_common::acl::{Context, DEFAULT_USER, LogEntry, Reason, User};
use crabcache_common::clock;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use futures_util::FutureExt;
use std::cmp::Reverse;

/// Default number of entries in ACL LOG.
const LOG_DEFAULT: i64 = 10;

impl Server {
    /// Counts and logs a command that the session's user may not run.
    pub(in crate::server) fn record_denial(&self, denied: &Denied<'_>, session: &Session) {
        let metrics = self.shared.metrics.worker(denied.worker);
        let (reason, counter) = match denied.denial.reason {
            Reason::Command => ("command", &metrics.denied_commands),
            Reason::Database(_) => ("database", &metrics.denied_keys),
            Reason::Key | Reason::SortPattern => ("key", &metrics.denied_keys),
            Reason::Channel => ("channel", &metrics.denied_channels),
        };
        counter.add(1);
        let user = session.client.user();
        let name = user.as_ref().map_or(DEFAULT_USER, |user| user.name()).into();
        self.log_denial((reason, denied.context), denied.denial.object(), name, session);
    }

    /// Adds an entry to ACL LOG.
    pub(in crate::server) fn log_denial(
        &self,
        (reason, context): (&'static str, Context),
        object: String,
        user: String,
        session: &Session,
    ) {
        let line = client::line(&session.client, &self.shared.tracking, clock::monotonic_nanos());
        let now = clock::now().0;
        self.shared.acl.log.add(LogEntry {
            id: 0,
            count: 1,
            reason: reason.into(),
            context,
            object,
            user,
            client: line.trim_end().into(),
            created_ms: now,
            updated_ms: now,
        });
    }

    /// ACL LOG. In a pinned database it includes the scripts that have run on the primary.
    pub(super) fn denial_log(
        &self,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let (log, word) = (&self.shared.acl.log, call.args.from(2).iter().next());
        let resets = word.is_some_and(|word| word.eq_ignore_ascii_case(b"reset"));
        if resets {
            log.clear();
        }
        let Some(count) = word.filter(|_| !resets).map_or(Some(LOG_DEFAULT), number::integer)
        else {
            out.error(errors::NOT_AN_INTEGER);
            return None;
        };
        let count = usize::try_from(count).unwrap_or(0);
        let (own, viewer, version) =
            (log.latest(count), session.client.restricted_user(), session.version);
        let reply = move |mut entries: Vec<LogEntry>| {
            entries.extend(own);
            entries.sort_by_key(|entry| Reverse(entry.updated_ms));
            entries.truncate(count);
            Answer::encode(version, |out| {
                if resets {
                    return out.simple("OK");
                }
                out.array(entries.len());
                entries.iter().for_each(|entry| write_entry(entry, viewer.as_deref(), out));
            })
        };
        let primary = self.primary_of(session.database).filter(|it| call.may_wait && !it.is_here());
        let Some(primary) = primary else {
            out.raw(&reply(Vec::new()));
            return None;
        };
        session.answer_later(primary.script_denials(resets).map(reply));
        Some(Pause::Reply)
    }
}

fn write_entry(entry: &LogEntry, viewer: Option<&User>, out: &mut Answer<'_>) {
    let object = entry.object.as_bytes();
    let may_see = |viewer: &User| match &*entry.reason {
        _ if entry.user == viewer.name() => true,
        "key" => viewer.may_read(None, object),
        "channel" => viewer.may_use_channel(object, false),
        _ => true,
    };
    out.map(10);
    out.bulk(b"count");
    out.integer(entry.count.cast_signed());
    field("reason", &entry.reason, out);
    field("context", entry.context.name(), out);
    field("object", if viewer.is_none_or(may_see) { &entry.object } else { "(redacted)" }, out);
    field("username", &entry.user, out);
    out.bulk(b"age-seconds");
    out.double(clock::now().0.saturating_sub(entry.updated_ms) as f64 / 1000.0);
    field("client-info", &entry.client, out);
    for (name, number) in [
        ("entry-id", entry.id),
        ("timestamp-created", entry.created_ms),
        ("timestamp-last-updated", entry.updated_ms),
    ] {
        out.bulk(name.as_bytes());
        out.integer(number.cast_signed());
    }
}
