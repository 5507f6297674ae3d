//! Headers that apply to every request: the client's address, its origin, and the request ID.

use super::decode;
use super::problem::Problem;
use crate::guard::AddressRules;
use crate::limits::api::{PREFLIGHT_SECONDS, REQUEST_ID_BYTES_MAX};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use crabcache_common::clock;
use std::net::IpAddr;

pub(super) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
const RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");

/// The client's request ID if it is usable, or a new one.
pub(super) fn request_id(headers: &HeaderMap) -> HeaderValue {
    let is_usable = |id: &&HeaderValue| {
        (1..=REQUEST_ID_BYTES_MAX).contains(&id.len())
            && id.as_bytes().iter().all(|byte| (b' '..=b'~').contains(byte))
    };
    let own = || decode::hex(clock::random_u64());
    let given = headers.get(REQUEST_ID).filter(is_usable).cloned();
    given.or_else(|| HeaderValue::from_bytes(&own()).ok()).unwrap_or(HeaderValue::from_static(""))
}

/// Whether the request has a header that reverse proxies add.
pub(super) fn is_proxied(headers: &HeaderMap) -> bool {
    [FORWARDED_FOR, header::FORWARDED, REAL_IP].iter().any(|name| headers.contains_key(name))
}

/// The client's address if `peer` is a trusted proxy that reports one: the last address in
/// `X-Forwarded-For` that is not a trusted proxy. The client can forge those before it.
pub(super) fn forwarded_for(
    headers: &HeaderMap,
    peer: IpAddr,
    rules: &AddressRules,
) -> Result<Option<IpAddr>, Problem> {
    let mut client = None;
    let lines = headers.get_all(FORWARDED_FOR).into_iter().rev();
    for entry in lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')) {
        if rules.check_proxy(client.unwrap_or(peer)).is_err() {
            break;
        }
        let invalid = || Problem::invalid("X-Forwarded-For must be a list of IP addresses");
        client = Some(decode::address(entry).ok_or_else(invalid)?);
    }
    Ok(client)
}

/// Refuses requests of web pages, unless `origins` lists theirs or it is the API's own, as behind a
/// proxy that serves both. Returns the origin if it needs CORS headers.
pub(super) fn check_origin(
    headers: &HeaderMap,
    origins: &[String],
) -> Result<Option<HeaderValue>, Problem> {
    let Some(origin) = headers.get(header::ORIGIN) else { return Ok(None) };
    if origins.iter().any(|listed| origin == listed) {
        return Ok(Some(origin.clone()));
    }
    let host = origin.to_str().ok().and_then(|it| it.split_once("://")).map(|(_, host)| host);
    let own = headers.get(header::HOST).and_then(|own| own.to_str().ok());
    if host.zip(own).is_some_and(|(host, own)| host.eq_ignore_ascii_case(own)) {
        return Ok(None);
    }
    let detail = "web pages of this origin may not use the API: add it to api.origins";
    Err(Problem::new(StatusCode::FORBIDDEN, "DENIED", detail))
}

/// Adds what the response to a preflight request allows.
pub(super) fn allow_preflight(headers: &mut HeaderMap, methods: HeaderValue) {
    // The wildcard does not include Authorization.
    let allowed = HeaderValue::from_static("Authorization, *");
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, PREFLIGHT_SECONDS.into());
}

/// Adds the headers of every response. `origin` is that of a web page that may read it.
pub(super) fn finish(headers: &mut HeaderMap, id: HeaderValue, origin: Option<HeaderValue>) {
    let text = HeaderValue::from_static;
    headers.insert(REQUEST_ID, id);
    headers.entry(header::CACHE_CONTROL).or_insert(text("no-store"));
    // Other sites can embed a URL without sending Origin. These keep the response from them.
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, text("nosniff"));
    headers.insert(RESOURCE_POLICY, text("same-origin"));
    if let Some(origin) = origin {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        let exposed = text("ETag, Crab-Ttl-Ms, Retry-After, X-Request-Id");
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
    }
}
