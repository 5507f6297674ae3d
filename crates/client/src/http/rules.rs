//! Decides which requests and responses may share a page. No I/O; time is an argument.
//!
//! `http-cache-semantics` decides what is storable and fresh. The rules here are stricter wherever
//! HTTP would let one user's response reach another.

use super::page::Page;
use crate::clock::millis;
use axum::body::Body;
use axum::extract::OriginalUri;
use axum::http::header::{self, AsHeaderName};
use axum::http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, request,
};
use http_cache_semantics::{CacheOptions, CachePolicy};
use sha1_smol::Sha1;
use std::time::{Duration, SystemTime};

/// Only the handler can answer requests with these headers.
const UNSUPPORTED: [&str; 4] = ["range", "upgrade", "if-match", "if-unmodified-since"];
/// Behind a proxy, these are part of the URL.
const ORIGIN: [&str; 3] = ["x-forwarded-host", "x-forwarded-proto", "x-forwarded-prefix"];
/// These describe one connection.
const HOP_BY_HOP: [&str; 5] =
    ["connection", "keep-alive", "proxy-authenticate", "transfer-encoding", "upgrade"];

#[derive(Clone, Debug)]
pub(super) struct Rules {
    pub(super) ttl_max: Duration,
    pub(super) default_ttl: Option<Duration>,
    pub(super) body_bytes_max: usize,
    pub(super) private_headers: Vec<HeaderName>,
}

impl Rules {
    /// Whether a request may use the cache at all.
    pub(super) fn admits(&self, request: &request::Parts) -> bool {
        let mut excluded = self.private_headers.iter().map(HeaderName::as_str).chain(UNSUPPORTED);
        request.method == Method::GET
            && !excluded.any(|name| request.headers.contains_key(name))
            && !has_directive(&request.headers, "no-store")
    }

    /// How long the response to an admitted request may be served; `None` if not at all.
    pub(super) fn lifetime(&self, response: &Response<Body>, now_ms: u64) -> Option<Duration> {
        let headers = response.headers();
        let is_readable = |name| headers.get_all(name).iter().all(|value| value.to_str().is_ok());
        let is_shareable = !headers.contains_key(header::SET_COOKIE)
            && is_readable(header::CACHE_CONTROL)
            && is_readable(header::VARY)
            && list(headers, header::VARY).all(|it| it != "*" && HeaderName::try_from(it).is_ok());
        let ttl = self.policy(response.status(), headers, now_ms).time_to_live(time(now_ms));
        (is_shareable && !ttl.is_zero()).then_some(ttl.min(self.ttl_max))
    }

    /// Whether a page is as fresh as the request demands.
    pub(super) fn satisfies(&self, page: &Page, headers: &HeaderMap, now_ms: u64) -> bool {
        if !headers.contains_key(header::CACHE_CONTROL) && !headers.contains_key(header::PRAGMA) {
            return true;
        }
        let mut request = Request::new(());
        *request.headers_mut() = freshness_headers(headers);
        let policy = self.policy(page.status, &page.headers, page.stored_ms);
        policy.before_request(&request, time(now_ms)).satisfies_without_revalidation()
    }

    fn policy(&self, status: StatusCode, headers: &HeaderMap, received_ms: u64) -> CachePolicy {
        let mut response = Response::new(());
        (*response.status_mut(), *response.headers_mut()) = (status, freshness_headers(headers));
        response.headers_mut().insert(header::AGE, initial_age(headers, received_ms).into());
        let states_lifetime = ["max-age", "s-maxage"].iter().any(|it| has_directive(headers, it))
            || headers.contains_key(header::EXPIRES)
            || headers.contains_key(header::PRAGMA);
        if let Some(ttl) = self.default_ttl.filter(|_| status == StatusCode::OK && !states_lifetime)
            && let Ok(directive) = HeaderValue::try_from(format!("max-age={}", ttl.as_secs()))
        {
            response.headers_mut().append(header::CACHE_CONTROL, directive);
        }
        let options =
            CacheOptions { immutable_min_time_to_live: Duration::ZERO, ..Default::default() };
        CachePolicy::new_options(&Request::new(()), &response, time(received_ms), options)
    }
}

/// What the policy gets to see. It compares directives by case, and would guess a lifetime from
/// `Last-Modified`.
fn freshness_headers(headers: &HeaderMap) -> HeaderMap {
    let mut kept = HeaderMap::new();
    for name in [header::CACHE_CONTROL, header::PRAGMA] {
        let lower = list(headers, &name).filter_map(|it| it.to_ascii_lowercase().parse().ok());
        kept.extend(lower.map(|value| (name.clone(), value)));
    }
    for name in [header::EXPIRES, header::DATE] {
        kept.extend(headers.get(&name).map(|value| (name, value.clone())));
    }
    kept
}

/// A response's age in seconds when it was received, by `Age` or `Date` (RFC 9111, section 4.2.3).
fn initial_age(headers: &HeaderMap, received_ms: u64) -> u64 {
    let stated: Option<u64> = list(headers, header::AGE).find_map(|it| it.parse().ok());
    let apparent = headers.get(header::DATE).and_then(|date| {
        let date = httpdate::parse_http_date(date.to_str().ok()?).ok()?;
        Some(time(received_ms).duration_since(date).ok()?.as_secs())
    });
    stated.max(apparent).unwrap_or(0)
}

fn time(unix_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + millis(unix_ms)
}

/// The elements of a comma-separated header, from all its lines.
fn list(headers: &HeaderMap, name: impl AsHeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim).filter(|it| !it.is_empty())
}

fn has_directive(headers: &HeaderMap, name: &str) -> bool {
    let mut names = list(headers, header::CACHE_CONTROL).filter_map(|it| it.split('=').next());
    names.any(|it| it.trim().eq_ignore_ascii_case(name))
}

/// Hashes all lines of these headers. No name or value can contain the separators.
fn hash<'a>(mut sha: Sha1, names: impl Iterator<Item = &'a str>, headers: &HeaderMap) -> String {
    for name in names {
        sha.update(b"\n");
        sha.update(name.as_bytes());
        for value in headers.get_all(name) {
            sha.update(b"\r");
            sha.update(value.as_bytes());
        }
    }
    sha.digest().to_string()
}

/// The key of a request's URL. It is a hash, since URLs can be long and contain secrets.
pub(super) fn key(request: &request::Parts) -> String {
    // A nested router sees only the end of the path.
    let original = request.extensions.get().map_or(&request.uri, |OriginalUri(uri)| uri);
    let mut url = format!("{} {}", target(original), target(&request.uri));
    // The rest of this header differs for each client.
    let forwarded = list(&request.headers, header::FORWARDED).flat_map(|it| it.split(';'));
    for pair in forwarded.map(|pair| pair.trim().to_ascii_lowercase()) {
        if pair.starts_with("host=") || pair.starts_with("proto=") {
            url.extend([" ", &pair]);
        }
    }
    // HTTP/2 has the host in the URI. HTTP/1.1 has it in a header, and has no scheme.
    let authority = original.authority().map(|it| it.as_str().as_bytes());
    let hosts = request.headers.get_all(header::HOST).into_iter().map(HeaderValue::as_bytes);
    let mut hosts = hosts.peekable();
    hosts.next_if(|host| Some(*host) == authority);
    let mut sha = Sha1::from(url);
    sha.update(b"\nhost");
    for host in authority.into_iter().chain(hosts) {
        sha.update(b"\r");
        sha.update(host);
    }
    hash(sha, ORIGIN.into_iter(), &request.headers)
}

fn target(uri: &Uri) -> &str {
    uri.path_and_query().map_or("/", |it| it.as_str())
}

/// Identifies the variant that a request selects, given a response of its URL.
pub(super) fn variant(response: &HeaderMap, request: &HeaderMap) -> String {
    hash(Sha1::new(), list(response, header::VARY), request)
}

pub(super) fn end_to_end(headers: &HeaderMap) -> HeaderMap {
    let mut kept = headers.clone();
    list(headers, header::CONNECTION).chain(HOP_BY_HOP).for_each(|name| drop(kept.remove(name)));
    kept
}

/// The page as a response, or 304 if the client has it already.
pub(super) fn response(page: &Page, request: &HeaderMap, now_ms: u64) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.headers_mut() = page.headers.clone();
    let age = initial_age(&page.headers, page.stored_ms);
    let age = age.saturating_add(now_ms.saturating_sub(page.stored_ms) / 1000);
    response.headers_mut().insert(header::AGE, age.into());
    if page.status == StatusCode::OK && is_unmodified(&page.headers, request) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else {
        (*response.status_mut(), *response.body_mut()) = (page.status, page.body.clone().into());
    }
    response
}

fn is_unmodified(page: &HeaderMap, request: &HeaderMap) -> bool {
    if !request.contains_key(header::IF_NONE_MATCH) {
        let since = request.get(header::IF_MODIFIED_SINCE);
        return since.is_some() && since == page.get(header::LAST_MODIFIED);
    }
    let etag =
        page.get(header::ETAG).and_then(|it| Some(it.to_str().ok()?.trim_start_matches("W/")));
    list(request, header::IF_NONE_MATCH)
        .any(|it| it == "*" || Some(it.trim_start_matches("W/")) == etag)
}
