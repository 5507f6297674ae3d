//! Builds responses.

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};

pub(super) type Response = axum::http::Response<Body>;

pub(super) const JSON: &str = "application/json";

/// A response without a body.
pub(super) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// A response with a body of this media type.
pub(super) fn with_body(status: StatusCode, kind: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    // Growing the map for the headers that every response gets would cost more.
    response.headers_mut().reserve(10);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

/// A response with a small JSON body.
pub(super) fn json(status: StatusCode, value: &serde_json::Value) -> Response {
    with_body(status, JSON, value.to_string())
}

/// Whether the response is an event stream, which ends only with its connection.
pub(super) fn is_stream(response: &Response) -> bool {
    let kind = response.headers().get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"))
}
