//! Ends connections that exceed a time limit or whose address is no longer allowed. A check each
//! second replaces timers for each command. The same check publishes long waits, and frees the
//! unused memory of scripts.

use crate::dispatch::Settings;
use crate::worker::Worker;
use crate::worker::clients::Client;
use crate::worker::connection::outage::LeaseWatch;
use crabcache_common::clock;
use std::sync::Arc;
use std::time::Duration;

/// Checks all connections once.
pub(super) fn sweep(worker: &Worker, lease: &mut LeaseWatch) {
    let settings = worker.shared.status.settings();
    let now = clock::monotonic_nanos();
    // These clients wait for the node, so they are not idle.
    worker.window.for_each_queued(|(_, client)| client.heard_nanos.set(now));
    let late = worker.shared.clients.late(worker.index, |client| overdue(client, &settings, now));
    for (client, reason) in late {
        close(worker, &client, reason, now);
    }
    close_denied(worker);
    worker.update_read_bytes();
    lease.check(worker);
    worker.publish_waits(now);
    worker.scripts.maintain(&worker.shared.scripting);
}

/// Closes the connections that a change of the address lists has excluded.
fn close_denied(worker: &Worker) {
    let (guard, clients) = (&worker.shared.guard, &worker.shared.clients);
    let rules = guard.addresses.rules();
    if rules.allows_all() {
        return;
    }
    let judge = |client: &Client| rules.check(client.peer.ip(), client.is_proxied()).err();
    for (client, refusal) in clients.late(worker.index, judge) {
        guard.report_refusal(&refusal);
        client.abort();
    }
}

fn close(worker: &Worker, client: &Arc<Client>, reason: &str, now: u64) {
    worker.metrics().connections_timed_out.add(1);
    if let Some(more) = worker.log_limiter.pass(now) {
        tracing::warn!(id = client.id, peer = %client.peer, more, "closing a connection: {reason}");
    }
    client.abort();
}

/// The time limit that a client has exceeded, if any.
fn overdue(client: &Client, settings: &Settings, now: u64) -> Option<&'static str> {
    let late = |limit: Duration, since: u64| {
        !limit.is_zero() && Duration::from_nanos(now.saturating_sub(since)) > limit
    };
    if !client.is_authenticated() && late(settings.auth, client.opened_nanos) {
        return Some("authentication timeout");
    }
    if client.is_held() {
        return None;
    }
    if client.output_bytes.get() > 0 {
        return late(settings.write, client.sent_nanos.get())
            .then_some("write timeout: the client is not reading its replies");
    }
    if client.is_waiting() {
        return None;
    }
    let heard = client.heard_nanos.get();
    if client.query_bytes.get() > 0 {
        return late(settings.partial, heard).then_some("timeout in the middle of a command");
    }
    // A subscriber is there to listen.
    (late(settings.idle, heard) && !client.is_subscriber()).then_some("idle timeout")
}

#[cfg(test)]
mod tests {
    use super::overdue;
    use crate::dispatch::Settings;
    use crate::worker::clients::{Clients, Opening};
    use crabcache_common::config::Config;
    use std::sync::Arc;
    use std::time::Duration;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn each_standstill_has_its_limit() {
        let mut settings = Settings::of(&Config::default());
        settings.idle = Duration::from_secs(300);
        let addr = "127.0.0.1:1".parse().expect("an address");
        let opening =
            Opening { peer: addr, local: addr, fd: 3, worker: 0, nanos: 0, authenticated: false };
        let entry = Arc::new(Clients::new(1, None)).open(opening, 1).expect("room");
        let client = entry.client();
        let late = |seconds: u64| overdue(client, &settings, seconds * SECOND).is_some();
        assert!(!late(10) && late(11), "authentication");
        client.set_authenticated(true);
        assert!(!late(300) && late(301), "idle");
        client.query_bytes.set(1);
        assert!(!late(30) && late(31), "half a command");
        client.set_waiting(true);
        assert!(!late(1000), "a pause");
        client.output_bytes.set(1);
        client.sent_nanos.set(1000 * SECOND);
        assert!(!late(1060) && late(1061), "answers not taken");
        client.set_held(true);
        assert!(!late(5000), "answers that wait for the disk");
    }
}
