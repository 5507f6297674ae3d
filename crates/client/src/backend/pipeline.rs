//! Sends many requests without waiting for each reply, and keeps their order through retries.

use super::node::Node;
use super::slots::{parse_redirect, slot_of};
use super::{Request, Router, Value};
use crate::error::{CacheError, Result};
use crate::limits::{BATCH_BYTES_MAX, BATCH_KEYS_MAX, REDIRECTS_MAX};
use futures_util::future::join_all;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tracing::Instrument;

/// Returns one result for each request.
pub(crate) async fn send_all(router: &Router, mut requests: &[Request<'_>]) -> Vec<Result<Value>> {
    let mut results = Vec::with_capacity(requests.len());
    while !requests.is_empty() {
        let (mut count, mut bytes) = (0, 0);
        while count < requests.len().min(BATCH_KEYS_MAX) && bytes < BATCH_BYTES_MAX {
            bytes += requests[count].words.iter().map(|word| word.len()).sum::<usize>();
            count += 1;
        }
        let span = tracing::debug_span!(
            "cache request",
            otel.kind = "client",
            db.system.name = "redis",
            db.namespace = router.settings.url.database,
            db.operation.name = "PIPELINE",
            db.operation.batch.size = count,
        );
        results.extend(send_together(router, &requests[..count]).instrument(span).await);
        requests = &requests[count..];
    }
    results
}

/// A request that has not been executed yet.
struct Pending<'a> {
    /// Its position among the results.
    at: usize,
    request: Request<'a>,
    /// Where its last reply has redirected it.
    redirect: Option<Arc<Node>>,
}

/// Sends the requests, and then in further rounds those that were redirected or refused.
async fn send_together(router: &Router, requests: &[Request<'_>]) -> Vec<Result<Value>> {
    let mut results = vec![Ok(Value::Null); requests.len()];
    let mut pending = Vec::new();
    for (at, request) in requests.iter().enumerate() {
        router.earn_retry();
        pending.push(Pending { at, request: *request, redirect: None });
    }
    let (mut redirects, mut retries) = (0..REDIRECTS_MAX, 0);
    while !pending.is_empty() {
        pending = send_round(router, pending, &mut results).await;
        let mut is_retry = false;
        for Pending { at, redirect, .. } in &pending {
            if let (None, Err(error)) = (redirect, &results[*at]) {
                router.refresh_soon();
                is_retry = is_retry || router.wait_for_retry(error, retries).await;
            }
        }
        if is_retry {
            retries += 1;
        } else if redirects.next().is_some() {
            pending.retain(|it| it.redirect.is_some());
        } else {
            break;
        }
    }
    results
}

/// Sends each request once and stores its result. Returns those that may be sent again.
async fn send_round<'a>(
    router: &Router,
    pending: Vec<Pending<'a>>,
    results: &mut [Result<Value>],
) -> Vec<Pending<'a>> {
    let nodes: Vec<_> = {
        let slots = router.slots.read();
        (pending.iter())
            .map(|it| it.redirect.clone().unwrap_or_else(|| slots.node_for(it.request.key)))
            .collect()
    };
    let ready = join_all(nodes.iter().map(|node| node.ready(router))).await;
    // Nothing is awaited here, so each connection gets its requests in order.
    let replies: Vec<_> = (ready.into_iter().enumerate())
        .map(|(at, ready)| ready.and_then(|()| nodes[at].enqueue(router, &pending[at].request)))
        .collect();

    // Requests have an order within a slot, or without a cluster among all of them.
    let is_cluster = router.is_cluster.load(Relaxed);
    let sequence_of = |key: Option<&[u8]>| key.filter(|_| is_cluster).map(slot_of);
    let (mut refused, mut last_executed) = (Vec::new(), HashMap::new());
    for (index, reply) in replies.into_iter().enumerate() {
        let (node, sent) = (&nodes[index], &pending[index]);
        let reply = match reply {
            Ok(reply) => node.finish(router, &sent.request, reply.await.ok()),
            Err(error) => Err(error),
        };
        router.note_write(&sent.request);
        let (at, mut request, mut redirect) =
            (sent.at, Request { is_asking: false, ..sent.request }, None);
        results[at] = match reply {
            Ok(Value::Error(text)) => Err(match parse_redirect(&text, node) {
                Some((slot, address)) => {
                    request.is_asking = text.starts_with("ASK");
                    redirect = Some(router.redirect(&request, slot, &address));
                    node.unavailable("the key's slot is moving to another node")
                }
                None => router.error_of(&text, node),
            }),
            reply => reply,
        };
        if results[at].as_ref().is_err_and(was_refused) {
            refused.push(Pending { at, request, redirect });
        } else {
            last_executed.insert(sequence_of(request.key), at);
        }
    }
    // A request must not run after a later one. After ASK, the later ones that ran had other keys.
    refused.retain(|Pending { at, request, .. }| {
        request.is_asking || last_executed.get(&sequence_of(request.key)).is_none_or(|it| it < at)
    });
    refused
}

/// Whether a request has certainly not been executed, and may succeed if it is sent again.
fn was_refused(error: &CacheError) -> bool {
    error.is_retryable() && !matches!(error, CacheError::Uncertain { .. })
}
