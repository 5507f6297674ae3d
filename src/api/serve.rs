//! What happens to every request before and after its handler.

use super::auth::Login;
use super::buffers::Reservation;
use super::endpoints::{self, Endpoint};
use super::problem::Problem;
use super::request::Request;
use super::response::{self, Response};
use super::{Api, decode, headers};
use crate::http::OpenConnection;
use crate::limits::api::{LINKS_KEPT_MAX, LINKS_MAX};
use crate::trace::{Span, SpanKind, TraceContext};
use crate::worker::RemoteClient;
use axum::http::{HeaderValue, Method, StatusCode, header};
use hyper::body::Incoming;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;

/// The label in metrics of requests that have no endpoint.
const NO_ENDPOINT: &str = "none";

/// An HTTP connection. It serves one request at a time.
pub(super) struct Connection {
    pub(super) api: Arc<Api>,
    /// The other end, which may be a proxy.
    pub(super) client: RemoteClient,
    pub(super) activity: Arc<OpenConnection>,
    /// The login of the previous request.
    pub(super) login: Mutex<Option<Login>>,
    /// The client that a proxy has reported for an event stream.
    pub(super) proxied: Mutex<Option<SocketAddr>>,
}

impl Connection {
    /// Serves a request, and counts and logs it.
    pub(super) async fn serve(&self, request: hyper::Request<Incoming>) -> Response {
        let (api, login) = (&self.api, self.login.lock().take());
        let reservation = Reservation::new(api.buffers.clone(), self.activity.clone());
        let mut request =
            Request::new(api.clone(), request, self.client.clone(), login, reservation);
        let id = headers::request_id(&request.head.headers);
        id.to_str().unwrap_or_default().clone_into(&mut self.client.request.lock().id);
        let origin = headers::check_origin(&request.head.headers, &api.settings.origins);
        let found = endpoints::find(request.head.method.as_str(), request.head.uri.path());
        let found = found.map(|(endpoint, text)| (endpoint, decode::percent(text.as_bytes())));
        let endpoint = found.as_ref().map_or(NO_ENDPOINT, |(endpoint, _)| endpoint.name);
        let span = self.begin_span(&request, found.as_ref().map(|(endpoint, _)| *endpoint));
        let result = match (check_address(&mut request).and(origin.clone()), found) {
            (Err(problem), _) => Err(problem),
            (Ok(_), Some((endpoint, parameter))) => handle(&mut request, endpoint, parameter).await,
            (Ok(origin), None) => without_endpoint(&request, origin.is_some()),
        };
        let mut response = result.unwrap_or_else(|problem| problem.response());
        let (status, client) = (response.status().as_u16(), request.client.peer);
        api.shared.metrics.requests.add(endpoint, status, 1);
        if let Some(mut span) = span {
            span.number("http.response.status_code", status.into());
            if response.status().is_server_error() {
                span.fail();
            }
        }
        tracing::debug!(request_id = ?id, %client, endpoint, status, "API request");
        headers::finish(response.headers_mut(), id, origin.ok().flatten());
        if !api.settings.origins.is_empty() {
            response.headers_mut().append(header::VARY, HeaderValue::from_static("Origin"));
        }
        if response::is_stream(&response) {
            *self.proxied.lock() = request.client.is_proxied.then_some(client);
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        } else if LINKS_MAX - api.links.available_permits() <= LINKS_KEPT_MAX {
            *self.login.lock() = request.into_login();
        }
        response
    }

    /// Begins the request's span, and makes it the parent of the worker's spans.
    fn begin_span(&self, request: &Request, endpoint: Option<&Endpoint>) -> Option<Span> {
        let tracer = &self.api.shared.tracer;
        let Endpoint { method, path, .. } = endpoint.filter(|_| tracer.is_on())?;
        let parent = request.head.headers.get("traceparent");
        let span = tracer
            .sampled(SpanKind::Server, parent.and_then(|it| TraceContext::parse(it.as_bytes())));
        self.client.request.lock().trace =
            Some(span.as_ref().map_or(TraceContext::UNSAMPLED, Span::context));
        let mut span = span?;
        span.name(format!("{method} {path}"))
            .text("http.request.method", method)
            .text("http.route", path);
        Some(span)
    }
}

/// Replaces a trusted proxy's address by its client's, and applies the address lists.
fn check_address(request: &mut Request) -> Result<(), Problem> {
    let (guard, client) = (&request.api.shared.guard, &mut request.client);
    let rules = guard.addresses.rules();
    if let Some(address) = headers::forwarded_for(&request.head.headers, client.peer.ip(), &rules)?
    {
        (client.peer, client.is_proxied) = (SocketAddr::new(address, 0), true);
        // The certificate is the proxy's.
        client.certificate_names.clear();
    }
    rules.check(client.peer.ip(), client.is_proxied).map_err(|refusal| {
        guard.report_refusal(&refusal);
        Problem::new(StatusCode::FORBIDDEN, "DENIED", refusal.to_string())
    })
}

async fn handle(
    request: &mut Request,
    endpoint: &Endpoint,
    parameter: Option<Vec<u8>>,
) -> Result<Response, Problem> {
    if endpoint.needs_login {
        request.log_in().await?;
    }
    let escape = |place| Problem::invalid(format!("invalid escape in the {place}: write % as %25"));
    request.parameter = parameter.ok_or_else(|| escape("path"))?;
    if let Some(query) = request.head.uri.query() {
        request.query = decode::query(query).ok_or_else(|| escape("query"))?;
    }
    if let Some((name, _)) = request.query.iter().find(|it| !endpoint.query.contains(&&*it.0)) {
        let known = endpoint.query;
        return Err(Problem::invalid(format!("unknown parameter {name:?}: expected {known:?}")));
    }
    if endpoint.has_database_in_path() {
        request.query.push(("db".into(), std::mem::take(&mut request.parameter)));
    }
    request.database()?;
    // Ignoring a condition would turn a guarded write into an unguarded one.
    for name in ["If-Match", "If-None-Match"] {
        let is_ignored = || endpoint.method != "GET" && !endpoint.headers.contains(&name);
        if is_ignored() && request.head.headers.contains_key(name) {
            return Err(Problem::invalid(format!("this endpoint does not support {name}")));
        }
    }
    (endpoint.handler)(request).await
}

/// Serves OPTIONS, and refuses unknown paths and methods.
fn without_endpoint(request: &Request, has_origin: bool) -> Result<Response, Problem> {
    let mut methods = endpoints::methods(request.head.uri.path());
    if methods.is_empty() {
        let detail = "there is no such endpoint: /v1/openapi.json lists them";
        return Err(Problem::new(StatusCode::NOT_FOUND, "ERR", detail));
    }
    methods.push("OPTIONS");
    let methods = methods.join(", ");
    let mut response = if request.head.method == Method::OPTIONS {
        response::empty(StatusCode::NO_CONTENT)
    } else {
        let detail = format!("this path supports {methods}");
        Problem::new(StatusCode::METHOD_NOT_ALLOWED, "ERR", detail).response()
    };
    if let Ok(methods) = HeaderValue::try_from(methods) {
        if has_origin {
            headers::allow_preflight(response.headers_mut(), methods.clone());
        }
        response.headers_mut().insert(header::ALLOW, methods);
    }
    Ok(response)
}
