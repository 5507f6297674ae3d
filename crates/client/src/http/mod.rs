//! A tower layer that caches HTTP responses, for axum 0.8 and other services. Feature `http`.
//!
//! ```
//! use axum::{Router, extract::Path, routing::get};
//! use crabcache_client::http::{CacheLayer, PageTags};
//! use crabcache_client::{Client, minutes};
//!
//! async fn product(Path(id): Path<u64>, tags: PageTags) -> impl axum::response::IntoResponse {
//!     tags.add(format!("product:{id}")).await; // before reading the database
//!     ([("cache-control", "max-age=0, s-maxage=300")], format!("product {id}"))
//! }
//!
//! # let client = Client::in_memory();
//! let pages = CacheLayer::new(client.cache("page").ttl(minutes(10)));
//! let app: Router = Router::new().route("/products/{id}", get(product)).layer(pages);
//! ```
//!
//! When a page is missing, only one request runs its handler. Other requests for that page, in any
//! process, wait for the result. While the server is down, requests go to their handlers.
//!
//! - Only GET requests without credentials, cookies or a range use the cache.
//! - A response is stored for as long as its `Cache-Control` or `Expires` allows a shared cache
//!   to, unless it sets a cookie. `Vary` selects among the responses of a URL.
//! - [`Client::invalidate_tag`](crate::Client::invalidate_tag) removes the pages with a tag, and a
//!   successful or cancelled POST, PUT, PATCH or DELETE those of its URL.
//!
//! # Order of layers
//!
//! A hit skips everything inside this layer, which cannot see what outer layers add to a response.
//! With axum's `Router::layer`, a layer that is added later is further outside.
//!
//! - **Session and CSRF layers belong inside**, as does any layer that sets a cookie, `Vary` or
//!   `Cache-Control`. Otherwise a page with one visitor's token is served to other visitors.
//! - Access checks, rate limits and request IDs belong outside, so that they also run for hits.
//! - If an access check needs the session, do not put this layer on its routes.

mod body;
mod exchange;
mod page;
mod rules;

use crate::cache::{Cache, CacheBuilder, Entry};
use crate::error::BoxError;
use crate::limits::{OUTAGE_LOADS_MAX, PAGE_BYTES_DEFAULT, PAGE_BYTES_MAX};
use crate::stats::CacheStats;
use axum::body::{Body, HttpBody};
use axum::extract::FromRequestParts;
use axum::http::{HeaderName, Request, Response, header, request};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use page::{PageCodec, Stored};
use rules::Rules;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tower_service::Service;

/// Caches the responses of the service that it wraps. Clones share their cache.
#[derive(Clone, Debug)]
#[must_use]
pub struct CacheLayer {
    cache: Cache<str, Stored>,
    rules: Arc<Rules>,
}

impl CacheLayer {
    /// Stores pages in this cache. Its `ttl` is the longest time for which a page is kept, and its
    /// `lease_wait` the longest that a request waits before it runs the handler itself.
    ///
    /// # Panics
    /// If a setting of the cache is wrong.
    #[track_caller]
    pub fn new(cache: CacheBuilder<str, ()>) -> CacheLayer {
        // In an outage every request is a load, so a few long polls would use up a small limit.
        let cache = cache.with_codec(PageCodec).default_outage_loads(OUTAGE_LOADS_MAX).build();
        let rules = Rules {
            ttl_max: cache.ttl(),
            default_ttl: None,
            body_bytes_max: PAGE_BYTES_DEFAULT,
            private_headers: vec![
                header::AUTHORIZATION,
                header::PROXY_AUTHORIZATION,
                header::COOKIE,
                HeaderName::from_static("x-api-key"),
            ],
        };
        CacheLayer { cache, rules: Arc::new(rules) }
    }

    /// Also stores responses with status 200 that state no lifetime, for this long, rounded down
    /// to seconds. By default they are not stored.
    pub fn default_ttl(mut self, ttl: Duration) -> Self {
        Arc::make_mut(&mut self.rules).default_ttl = Some(ttl);
        self
    }

    /// Larger bodies are passed on without being stored. Default: 1 MiB; at most 15 MiB.
    pub fn max_body_size(mut self, bytes: usize) -> Self {
        Arc::make_mut(&mut self.rules).body_bytes_max = bytes.min(PAGE_BYTES_MAX);
        self
    }

    /// Lets requests with this header bypass the cache, as those with `Authorization`,
    /// `Proxy-Authorization`, `Cookie` or `X-Api-Key` do. Name every header that identifies a user.
    pub fn private_header(mut self, name: HeaderName) -> Self {
        Arc::make_mut(&mut self.rules).private_headers.push(name);
        self
    }

    /// Lets requests with cookies use the cache. If a page depends on a cookie, all its responses
    /// must then have `Cache-Control: private` or `Vary: Cookie`, also for anonymous visitors.
    pub fn allow_cookies(mut self) -> Self {
        Arc::make_mut(&mut self.rules).private_headers.retain(|name| name != header::COOKIE);
        self
    }

    /// Invalidates all pages. Errors are as for [`Cache::remove`].
    pub async fn clear(&self) -> Result<(), crate::CacheError> {
        self.cache.clear().await
    }

    /// The statistics of its cache. A request for a page with `Vary` can count as two reads.
    pub fn stats(&self) -> CacheStats {
        self.cache.stats()
    }
}

impl<S> tower_layer::Layer<S> for CacheLayer {
    type Service = CacheService<S>;

    fn layer(&self, inner: S) -> CacheService<S> {
        CacheService { inner, layer: self.clone() }
    }
}

/// A service inside a [`CacheLayer`].
#[derive(Clone, Debug)]
pub struct CacheService<S> {
    inner: S,
    layer: CacheLayer,
}

impl<S, In, Out> Service<Request<In>> for CacheService<S>
where
    S: Service<Request<In>, Response = Response<Out>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    In: HttpBody + Send + 'static,
    Out: HttpBody<Data = Bytes> + Send + 'static,
    Out::Error: Into<BoxError>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        // Only the original is known to be ready, so the clone stays behind.
        let clone = self.clone();
        let CacheService { mut inner, layer } = std::mem::replace(self, clone);
        let (head, body) = request.into_parts();
        let has_body = !body.is_end_stream() && body.size_hint().exact() != Some(0);
        let handler: exchange::Handler<S::Error> = Box::new(move |head| {
            let response = inner.call(Request::from_parts(head, body));
            Box::pin(async move { Ok(response.await?.map(Body::new)) })
        });
        Box::pin(exchange::respond(layer, head, has_body, handler))
    }
}

/// Tags the page that a handler is producing. It is an axum extractor, which does nothing if the
/// response will not be stored. Other services find it in the request's extensions if it may be.
#[derive(Clone, Default)]
pub struct PageTags(Option<Entry>);

impl PageTags {
    /// Adds a tag. As with [`Entry::tag`], await it before reading the data that the tag covers.
    pub async fn add(&self, name: impl AsRef<str>) {
        if let Some(entry) = &self.0 {
            entry.tag(name).await;
        }
    }
}

impl std::fmt::Debug for PageTags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PageTags").finish_non_exhaustive()
    }
}

impl<S: Sync> FromRequestParts<S> for PageTags {
    type Rejection = Infallible;

    async fn from_request_parts(head: &mut request::Parts, _: &S) -> Result<PageTags, Infallible> {
        Ok(head.extensions.get().cloned().unwrap_or_default())
    }
}
