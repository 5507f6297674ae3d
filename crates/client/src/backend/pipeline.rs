//! Sends many requests without waiting for each reply, and keeps their order through retries.

use super::slots::slot_of;
use super::{Request, Router, Value};
use crate::error::{CacheError, Result};
use crate::limits::{BATCH_BYTES_MAX, BATCH_KEYS_MAX};
use futures_util::future::join_all;
use std::collections::HashMap;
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

async fn send_together(router: &Router, requests: &[Request<'_>]) -> Vec<Result<Value>> {
    let nodes: Vec<_> = {
        let slots = router.slots.read();
        requests.iter().map(|request| slots.node_for(request.key)).collect()
    };
    let ready = join_all(nodes.iter().map(|node| node.ready(router))).await;
    // Nothing is awaited here, so each connection gets its requests in order.
    let replies: Vec<_> = (ready.into_iter().enumerate())
        .map(|(at, ready)| ready.and_then(|()| nodes[at].enqueue(router, &requests[at])))
        .collect();

    // Requests have an order within a slot, or without a cluster among all of them.
    let is_cluster = router.is_cluster.load(Relaxed);
    let sequence_of = |at: usize| requests[at].key.filter(|_| is_cluster).map(slot_of);
    let (mut attempts, mut last_executed) = (Vec::new(), HashMap::new());
    for (at, reply) in replies.into_iter().enumerate() {
        let attempt = match reply {
            Ok(reply) => nodes[at].finish(router, &requests[at], reply.await.ok()),
            Err(error) => Err(error),
        };
        if !was_refused(&attempt) {
            last_executed.insert(sequence_of(at), at);
        }
        attempts.push(attempt);
    }

    let mut results = Vec::new();
    for (at, attempt) in attempts.into_iter().enumerate() {
        let is_overtaken = last_executed.get(&sequence_of(at)).is_some_and(|last| *last > at);
        results.push(match attempt {
            _ if was_refused(&attempt) && !is_overtaken => router.send(requests[at]).await,
            Ok(Value::Error(text)) => Err(router.error_of(&text, &nodes[at])),
            attempt => attempt,
        });
        router.note_write(&requests[at]);
    }
    results
}

/// Whether a request has certainly not been executed, and may succeed if it is sent again.
fn was_refused(attempt: &Result<Value>) -> bool {
    match attempt {
        Ok(Value::Error(text)) => {
            let error = CacheError::of_reply(text);
            error.is_transient() || ["MOVED", "ASK", "READONLY"].iter().any(|it| error.has_code(it))
        }
        other => matches!(other, Err(CacheError::Unavailable { .. })),
    }
}
