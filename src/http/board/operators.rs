//! Routes for operators' programs, built on the dashboard's requests and permissions.

use super::{HEADERS, Pages, Visit, error, json_response, read_body, visitor};
use crate::limits::board::EVENTS_POLL_MS;
use axum::Router;
use axum::body::Body;
use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use crabcache_common::vitals::{Question, Reply, Request};
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::fmt::Write;
use std::time::Duration;
use tokio::time::sleep;

const EVENT_STREAM: &str = "text/event-stream";

pub(super) fn routes() -> Router<Pages> {
    let mut router = Router::new()
        .route("/v1/cluster", get(|visit: Visit| visit.serve(Request::Cluster)))
        .route("/v1/slow", get(slow))
        .route("/v1/events", get(events));
    for action in ["drain", "undrain", "remove", "failover"] {
        let handler = move |visit, Path(node), body| change_node(visit, node, action, body);
        router = router.route(&format!("/v1/nodes/{{node}}/{action}"), post(handler));
    }
    router
}

impl Visit {
    /// The reply to a question as JSON, or the reply that is no answer.
    async fn ask(&self, question: Question) -> Result<Value, Reply> {
        let visitor = visitor::visitor(&self.headers, self.peer);
        match self.pages.state.board.serve(visitor, Request::Ask(question)).await {
            Reply::Json(text) => Ok(serde_json::from_str(&text).unwrap_or_default()),
            other => Err(other),
        }
    }
}

async fn slow(visit: Visit) -> Response {
    match visit.ask(Question::Traffic).await {
        Ok(traffic) => json_response(StatusCode::OK, traffic["slow"].to_string()),
        Err(reply) => visit.respond(reply).await,
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Change {
    revision: u64,
    #[serde(default)]
    force: bool,
}

async fn change_node(visit: Visit, node: u64, action: &str, body: Body) -> Response {
    let Change { revision, force } = match read_body(body).await {
        Ok(body) => match serde_json::from_slice(&body) {
            Ok(change) => change,
            Err(why) => return error(StatusCode::BAD_REQUEST, &format!("invalid request: {why}")),
        },
        Err((status, reason)) => return error(status, &reason),
    };
    // Typing the node's name protects people from a wrong click. The path names it already.
    let confirm = format!("node {node}");
    let request = json!({
        "action": action, "node": node, "revision": revision, "force": force, "confirm": confirm,
    });
    let mut response = visit.serve(Request::Act(request.to_string().into())).await;
    if response.status() == StatusCode::OK {
        *response.status_mut() = StatusCode::ACCEPTED;
    }
    response
}

/// The recent events as JSON, or as a stream that ends when its user loses access.
async fn events(visit: Visit) -> Response {
    let text = |name| visit.headers.get(name).and_then(|value| value.to_str().ok());
    if !text("accept").is_some_and(|types| types.contains(EVENT_STREAM)) {
        return visit.serve(Request::Ask(Question::Events)).await;
    }
    let last_ms: Option<u64> = text("last-event-id").and_then(|id| id.parse().ok());
    let known = match visit.ask(Question::Events).await {
        Ok(events) => events,
        Err(reply) => return visit.respond(reply).await,
    };
    let first = frames(&known, |event| event["at_ms"].as_u64() > last_ms);
    let later = stream::unfold((visit, known), |(visit, known)| async move {
        sleep(Duration::from_millis(EVENTS_POLL_MS)).await;
        let events = visit.ask(Question::Events).await.ok()?;
        let text = frames(&events, |event| !list(&known).contains(event));
        Some((text, (visit, events)))
    });
    let body = stream::once(async { first }).chain(later).map(Ok::<_, Infallible>);
    let kind = [(header::CONTENT_TYPE, EVENT_STREAM)];
    (HEADERS, kind, [("x-accel-buffering", "no")], Body::from_stream(body)).into_response()
}

fn list(events: &Value) -> &[Value] {
    events.as_array().map_or(&[], Vec::as_slice)
}

/// A comment that keeps the connection alive, and the new events, oldest first.
fn frames(events: &Value, is_new: impl Fn(&Value) -> bool) -> String {
    let mut text = String::from(":\n\n");
    for event in list(events).iter().rev().filter(|event| is_new(event)) {
        let _ = write!(text, "id: {}\ndata: {event}\n\n", event["at_ms"]);
    }
    text
}
