//! `get_or_set`: one task of the process, and one process, loads a key while the others wait.

use super::Entry;
use super::entries::{Entries, Found};
use super::entry::Attributes;
use super::loads::{self, Outcome};
use super::ticket::Ticket;
use crate::error::{BoxError, LoadError};
use crate::key::Key;
use crate::limits::{LEASE_POLL, LOAD_ERROR_MS};
use crate::single_flight::Leader;
use crate::store::in_batches;
use std::collections::HashMap;
use std::time::Duration;

/// The wait for another process's load.
struct LeaseWait {
    until_ms: u64,
    pause: Duration,
}

impl LeaseWait {
    fn new(until_ms: u64) -> LeaseWait {
        LeaseWait { until_ms, pause: LEASE_POLL.0 }
    }

    async fn pause(&mut self) {
        tokio::time::sleep(self.pause).await;
        self.pause = (2 * self.pause).min(LEASE_POLL.1);
    }
}

#[expect(clippy::large_enum_variant, reason = "a lease is the usual case")]
enum Step<'a, V> {
    Serve(V),
    /// With the value to serve if the load fails.
    Load(Ticket<'a>, Option<V>),
    Wait,
}

async fn next_step<'a, V: Clone + Send + Sync + 'static>(
    entries: &'a Entries<V>,
    key: &[u8],
    found: Found<V>,
    wait: &LeaseWait,
) -> Step<'a, V> {
    let ticket = Ticket::take(entries, key, &found).await;
    if let Some(Ticket::Local(_)) = ticket
        && let Some(value) = entries.loads.fallback_value(key, entries.now_ms())
    {
        return Step::Serve(value);
    }
    match (found, ticket) {
        (Found::Aging { value, .. }, Some(ticket @ Ticket::Leased(_))) => {
            Step::Load(ticket, Some(value))
        }
        (Found::Fresh(value) | Found::Aging { value, .. }, _) => Step::Serve(value),
        (_, Some(ticket)) => Step::Load(ticket, None),
        _ if entries.now_ms() >= wait.until_ms => Step::Load(Ticket::Local(None), None),
        _ => Step::Wait,
    }
}

/// Continues a call whose first read has `found` this.
pub(super) async fn resolve<V, E, F>(
    entries: &Entries<V>,
    key: &[u8],
    mut found: Found<V>,
    loader: impl FnOnce(Entry) -> F,
) -> Result<V, LoadError>
where
    V: Clone + Send + Sync + 'static,
    F: Future<Output = Result<V, E>>,
    E: Into<BoxError>,
{
    // Any later flight has begun after this call, so its result needs no check.
    let mut is_first_flight = true;
    loop {
        let follower = match (found, entries.loads.errors.get(key, entries.now_ms())) {
            (Found::Fresh(value), _) | (Found::Aging { value, .. }, Some(_)) => return Ok(value),
            (_, Some(error)) => return Err(error),
            (found, None) => match (entries.loads.flights.join(key), found) {
                (Ok(leader), found) => return lead(entries, key, (leader, found), loader).await,
                (Err(_), Found::Aging { value, .. }) => return Ok(value),
                (Err(follower), _) => follower,
            },
        };
        match follower.result().await {
            Some(outcome) if !(outcome.is_verifiable && is_first_flight) => return outcome.result,
            _ => is_first_flight = false,
        }
        found = entries.look_again(key).await;
    }
}

/// Loads a key for all tasks of the process, or waits for the process that does.
pub(super) async fn lead<V, E, F>(
    entries: &Entries<V>,
    key: &[u8],
    (leader, mut found): (Leader<Outcome<V>>, Found<V>),
    loader: impl FnOnce(Entry) -> F,
) -> Result<V, LoadError>
where
    V: Clone + Send + Sync + 'static,
    F: Future<Output = Result<V, E>>,
    E: Into<BoxError>,
{
    let mut wait = LeaseWait::new(entries.now_ms() + entries.options.lease_wait_ms);
    let (ticket, stale) = loop {
        match next_step(entries, key, found, &wait).await {
            // The followers read it themselves.
            Step::Serve(value) => return Ok(value),
            Step::Load(ticket, stale) => break (ticket, stale),
            Step::Wait => wait.pause().await,
        }
        found = entries.look_again(key).await;
    };
    let entry = Entry::new((!matches!(ticket, Ticket::Local(_))).then(|| entries.store.clone()));
    let (errors, stamp) = (&entries.loads.errors, entries.loads.errors.stamp(key));
    let outcome =
        match loads::run(entries, std::slice::from_ref(&ticket), || loader(entry.clone())).await {
            Ok((value, load_ms)) => {
                let is_decided =
                    ticket.store(entries, key, (&value, load_ms), entry.attributes()).await;
                Outcome {
                    result: Ok(value),
                    is_verifiable: is_decided || !entries.loads.is_limited(entries.now_ms()),
                }
            }
            Err(error) => {
                if !matches!(error, LoadError::Overloaded) {
                    errors.insert(key, stamp, error.clone(), 0, entries.now_ms() + LOAD_ERROR_MS);
                }
                ticket.release(&entries.store).await;
                Outcome { result: Err(error), is_verifiable: false }
            }
        };
    leader.finish(outcome.clone());
    outcome.result.or_else(|error| stale.ok_or(error))
}

/// Finds or loads distinct keys. Each round loads those that it can lease, and only then waits for
/// the others, so that two batches never wait for each other.
pub(super) async fn resolve_many<V, E, F>(
    entries: &Entries<V>,
    mut keys: Vec<Key>,
    mut loader: impl FnMut(Vec<Key>) -> F,
) -> Result<HashMap<Key, V>, LoadError>
where
    V: Clone + Send + Sync + 'static,
    F: Future<Output = Result<HashMap<Key, V>, E>>,
    E: Into<BoxError>,
{
    let (mut values, mut is_first) = (HashMap::new(), true);
    let mut wait = LeaseWait::new(entries.now_ms() + entries.options.lease_wait_ms);
    loop {
        let steps = keys.iter().map(|key| find_step(entries, key, is_first, &wait)).collect();
        let steps = in_batches(steps).await;
        let (mut missing, mut tickets, mut stale) = (Vec::new(), Vec::new(), Vec::new());
        for (key, step) in std::mem::take(&mut keys).into_iter().zip(steps) {
            match step {
                Step::Serve(value) => drop(values.insert(key, value)),
                Step::Wait => keys.push(key),
                Step::Load(ticket, old) => {
                    stale.push(old.map(|old| (key.clone(), old)));
                    missing.push(key);
                    tickets.push(ticket);
                }
            }
        }
        if !missing.is_empty() {
            match loads::run(entries, &tickets, || loader(missing.clone())).await {
                Ok((loaded, load_ms)) => {
                    let stores = tickets
                        .into_iter()
                        .zip(&missing)
                        .map(|(ticket, key)| store(entries, ticket, key, loaded.get(key), load_ms))
                        .collect();
                    in_batches(stores).await;
                    values.extend(loaded);
                }
                Err(error) => {
                    let releases =
                        tickets.into_iter().map(|it| it.release(&entries.store)).collect();
                    in_batches(releases).await;
                    values.extend(stale.into_iter().collect::<Option<Vec<_>>>().ok_or(error)?);
                }
            }
        }
        if keys.is_empty() {
            return Ok(values);
        }
        is_first = false;
        wait.pause().await;
    }
}

async fn find_step<'a, V: Clone + Send + Sync + 'static>(
    entries: &'a Entries<V>,
    key: &[u8],
    is_first: bool,
    wait: &LeaseWait,
) -> Step<'a, V> {
    let found = match is_first.then(|| entries.near_hit(key)) {
        Some(Some(value)) => return Step::Serve(value),
        Some(None) => entries.look_up(key).await,
        None => entries.look_again(key).await,
    };
    next_step(entries, key, found, wait).await
}

async fn store<V: Clone + Send + Sync + 'static>(
    entries: &Entries<V>,
    ticket: Ticket<'_>,
    key: &[u8],
    value: Option<&V>,
    load_ms: u64,
) {
    match value {
        Some(value) => {
            _ = ticket.store(entries, key, (value, load_ms), Ok(Attributes::default())).await
        }
        None => ticket.remove_old(entries, key).await,
    }
}
