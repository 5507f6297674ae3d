//! Answers one request: from the cache, by loading its page, or by passing it to the handler.
//!
//! The key of a URL holds the first variant that was loaded. That page's `Vary` header leads the
//! requests for other variants to keys of their own.

use super::page::{Page, Refusal, Stored};
use super::{CacheLayer, PageTags, body, rules};
use crate::cache::Entry;
use crate::clock::token;
use crate::limits::PAGE_REFUSAL_TTL;
use axum::body::Body;
use axum::http::{HeaderValue, Response, StatusCode, header, request};
use axum::response::IntoResponse;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::sync::Arc;

type Reply<E> = Result<Response<Body>, E>;

/// The inner service, with the body of the request.
pub(super) type Handler<E> = Box<dyn FnOnce(request::Parts) -> BoxFuture<'static, Reply<E>> + Send>;

/// Values of the `Cache-Status` header.
const HIT: &str = "crabcache; hit";
const MISS: &str = "crabcache; fwd=miss";
const BYPASS: &str = "crabcache; fwd=bypass";

enum Lookup<E> {
    /// This request has run the handler.
    Loaded(Reply<E>),
    /// The handler is still unused. `None` means that the wait for another request has ended.
    Found(Option<Stored>, Handler<E>),
}

pub(super) async fn respond<E>(
    layer: CacheLayer,
    head: request::Parts,
    has_body: bool,
    handler: Handler<E>,
) -> Reply<E> {
    if !has_body && layer.rules.admits(&head) {
        return through_cache(&layer, head, handler).await;
    }
    if head.method.is_safe() {
        return Ok(with_status(handler(head).await?, BYPASS));
    }
    let key = rules::key(&head);
    // A handler that ends without a response may have made its change already.
    let guard = layer.cache.removal_guard(&key);
    let response = handler(head).await?;
    guard.disarm();
    if (200..400).contains(&response.status().as_u16()) {
        // The change has succeeded, and a failed removal is repeated.
        let _ = layer.cache.remove(&key).await;
    }
    Ok(with_status(response, BYPASS))
}

async fn through_cache<E>(
    layer: &CacheLayer,
    head: request::Parts,
    mut handler: Handler<E>,
) -> Reply<E> {
    let (mut key, mut stored) = (rules::key(&head), None);
    for _url_then_variant in 0..2 {
        (stored, handler) = match look_up(layer, &key, &head, handler).await {
            Lookup::Loaded(reply) => return reply,
            Lookup::Found(stored, handler) => (stored, handler),
        };
        let Some(Stored::Page(page)) = &stored else { break };
        let (variant, now_ms) =
            (rules::variant(&page.headers, &head.headers), layer.cache.server_ms());
        if variant != page.variant {
            key = format!("{key}:{:x}:{variant}", page.id);
        } else if layer.rules.satisfies(page, &head.headers, now_ms) {
            return Ok(with_status(rules::response(page, &head.headers, now_ms), HIT));
        } else {
            break;
        }
    }
    let response = handler(head).await?;
    // One error or cookie must not keep a page out of the cache for long.
    let is_refusal = |stored: &Stored| matches!(stored, Stored::Refused(Refusal::Headers));
    if stored.as_ref().is_some_and(is_refusal)
        && layer.rules.lifetime(&response, layer.cache.server_ms()).is_some()
    {
        layer.cache.evict_if(&key, is_refusal).await;
    }
    Ok(with_status(response, BYPASS))
}

async fn look_up<E>(
    layer: &CacheLayer,
    key: &str,
    head: &request::Parts,
    handler: Handler<E>,
) -> Lookup<E> {
    let (handler, reply) = (Mutex::new(Some(handler)), Mutex::new(None));
    let found = layer.cache.get_or_set_with(key, |entry| async {
        let handler = handler.lock().take().expect("a loader runs once");
        let (stored, loaded) = load(layer, head, handler, entry).await;
        *reply.lock() = Some(loaded);
        Ok::<_, Infallible>(stored)
    });
    // Another request may be a long poll, whose response could never be shared anyway.
    let end_of_wait = async {
        tokio::time::sleep(layer.cache.lease_wait()).await;
        if handler.lock().is_none() {
            std::future::pending().await
        }
    };
    let stored = tokio::select! {
        biased;
        found = found => found.ok(),
        () = end_of_wait => None,
    };
    match (handler.into_inner(), reply.into_inner()) {
        (Some(handler), _) => Lookup::Found(stored, handler),
        (None, Some(reply)) => Lookup::Loaded(reply),
        // The cache's `hard_timeout` has cancelled the handler.
        (None, None) => Lookup::Loaded(Ok(StatusCode::GATEWAY_TIMEOUT.into_response())),
    }
}

/// Runs the handler. Returns what other requests may see, and the reply for this one.
async fn load<E>(
    layer: &CacheLayer,
    head: &request::Parts,
    handler: Handler<E>,
    entry: Entry,
) -> (Stored, Reply<E>) {
    let mut request = head.clone();
    // A 304 would be of no use to the requests that wait.
    request.headers.remove(header::IF_NONE_MATCH);
    request.headers.remove(header::IF_MODIFIED_SINCE);
    request.extensions.insert(PageTags(Some(entry.clone())));
    let refuse = |refusal, reply: Reply<E>| {
        entry.ttl(PAGE_REFUSAL_TTL.min(layer.rules.ttl_max));
        (Stored::Refused(refusal), reply.map(|response| with_status(response, BYPASS)))
    };
    let (reply, stored_ms) = (handler(request).await, layer.cache.server_ms());
    let ttl = reply.as_ref().ok().and_then(|response| layer.rules.lifetime(response, stored_ms));
    let ((parts, body), ttl) = match (reply, ttl) {
        (Ok(response), Some(ttl)) => (response.into_parts(), ttl),
        (reply, _) => return refuse(Refusal::Headers, reply),
    };
    let body = match body::buffer(body, layer.rules.body_bytes_max).await {
        Ok(content) => content,
        Err(body) => return refuse(Refusal::Body, Ok(Response::from_parts(parts, body))),
    };
    entry.ttl(ttl);
    let page = Page {
        id: u64::from_le_bytes(token()),
        variant: rules::variant(&parts.headers, &head.headers),
        stored_ms,
        status: parts.status,
        headers: rules::end_to_end(&parts.headers),
        body: body.clone(),
    };
    (Stored::Page(Arc::new(page)), Ok(with_status(Response::from_parts(parts, body.into()), MISS)))
}

fn with_status(mut response: Response<Body>, status: &'static str) -> Response<Body> {
    response.headers_mut().append("cache-status", HeaderValue::from_static(status));
    response
}
