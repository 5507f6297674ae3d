//! The dashboard's files and JSON routes. Translates between HTTP and the `Board`, which
//! authenticates visitors and checks their permissions.
//!
//! The files are public, since they contain the login form. Where no password is needed, only host
//! names that no stranger can point at this address are served. Otherwise any website could use the
//! dashboard of a node on loopback through DNS rebinding.

mod operators;
mod visitor;

pub(super) use visitor::Peer;

use super::Pages;
use super::headers::has_local_host;
use crate::limits::HTTP_WRONG_TOKEN_MS;
use crate::limits::board::{BODY_BYTES_MAX, BODY_MS_MAX};
use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::rejection::QueryRejection;
use axum::extract::{FromRequestParts, Path, Query, State};
use axum::http::header::{self, HeaderMap, HeaderName};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use crabcache_common::vitals::{Question, Refusal, Reply, Request};
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

const INDEX: &str = include_str!("board/index.html");
/// The files that the page loads from `/dashboard/`, with their content types.
const FILES: [(&str, &str, &str); 17] = [
    ("board.css", CSS, include_str!("board/board.css")),
    ("charts.css", CSS, include_str!("board/charts.css")),
    ("data.css", CSS, include_str!("board/data.css")),
    ("admin.js", SCRIPT, include_str!("board/admin.js")),
    ("axes.js", SCRIPT, include_str!("board/axes.js")),
    ("board.js", SCRIPT, include_str!("board/board.js")),
    ("chart.js", SCRIPT, include_str!("board/chart.js")),
    ("heatmap.js", SCRIPT, include_str!("board/heatmap.js")),
    ("history.js", SCRIPT, include_str!("board/history.js")),
    ("hosts.js", SCRIPT, include_str!("board/hosts.js")),
    ("indexes.js", SCRIPT, include_str!("board/indexes.js")),
    ("insight.js", SCRIPT, include_str!("board/insight.js")),
    ("key.js", SCRIPT, include_str!("board/key.js")),
    ("keys.js", SCRIPT, include_str!("board/keys.js")),
    ("metrics.js", SCRIPT, include_str!("board/metrics.js")),
    ("outage.js", SCRIPT, include_str!("board/outage.js")),
    ("playbook.js", SCRIPT, include_str!("board/playbook.js")),
];
/// What to do about each finding.
const PLAYBOOKS: &str = concat!(
    include_str!("../../docs/operate/playbooks.md"),
    include_str!("../../docs/operate/playbooks-load.md"),
    include_str!("../../docs/operate/playbooks-standby.md"),
);

/// Nothing comes from elsewhere, and text is never read as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'";

const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
];

const CHALLENGE: &str = "Basic realm=\"CrabCache: a user and its password, or a token\"";
const FOREIGN_HOST: &str = "without a password, the dashboard is not served under a domain name: \
                            use the IP address, such as http://127.0.0.1:9090/";

/// The paths of the dashboard.
pub(super) fn routes() -> Router<Pages> {
    let ask = |question: Question| get(move |visit: Visit| visit.serve(Request::Ask(question)));
    let with_body = |request: fn(Bytes) -> Request| {
        post(move |visit: Visit, body: Body| visit.serve_body(body, request))
    };
    let file = |kind: &'static str, text: &'static str| {
        get(move |State(pages): State<Pages>, headers: HeaderMap| file(pages, headers, kind, text))
    };
    let mut router = operators::routes();
    for (name, kind, text) in FILES {
        router = router.route(&format!("/dashboard/{name}"), file(kind, text));
    }
    router
        .route("/", file(HTML, INDEX))
        .route("/dashboard", file(HTML, INDEX))
        .route("/dashboard/playbooks.md", file(TEXT, PLAYBOOKS))
        .route("/v1/vitals", ask(Question::Overview))
        .route("/v1/findings", ask(Question::Findings))
        .route("/v1/clients", ask(Question::Clients))
        .route("/v1/traffic", ask(Question::Traffic))
        .route("/v1/databases", get(databases))
        .route("/v1/insight", get(insight).post(insight))
        .route("/v1/nodes/{node}", get(node))
        .route("/v1/key", get(key))
        .route("/v1/browse", get(browse))
        .route("/v1/indexes", get(|visit: Visit| visit.serve(Request::Indexes)))
        .route("/v1/session", get(|visit: Visit| visit.serve(Request::Session)))
        .route("/v1/users", get(|visit: Visit| visit.serve(Request::Users)))
        .route("/v1/audit", get(|visit: Visit| visit.serve(Request::Audit)))
        .route("/v1/login", with_body(Request::Login))
        .route("/v1/logout", post(logout))
        .route("/v1/value", with_body(Request::Value))
        .route("/v1/plan", with_body(Request::Plan))
        .route("/v1/actions", with_body(Request::Act))
        .fallback(unknown_route)
}

async fn file(
    pages: Pages,
    headers: HeaderMap,
    kind: &'static str,
    text: &'static str,
) -> Response {
    if pages.state.board.is_open() && !has_local_host(&headers) {
        return (StatusCode::MISDIRECTED_REQUEST, format!("{FOREIGN_HOST}\n")).into_response();
    }
    (HEADERS, [(header::CONTENT_TYPE, kind)], text).into_response()
}

async fn node(visit: Visit, Path(node): Path<u64>) -> Response {
    visit.serve(Request::Ask(Question::Node(node))).await
}

async fn unknown_route() -> Response {
    let reason = "no such route on http.port, which serves the dashboard and metrics; \
                  the REST API for keys, commands and channels is on api.port";
    error(StatusCode::NOT_FOUND, reason)
}

#[derive(Deserialize)]
struct DatabasesQuery {
    #[serde(default)]
    all: bool,
}

async fn databases(visit: Visit, query: Result<Query<DatabasesQuery>, QueryRejection>) -> Response {
    match query {
        Ok(query) if query.all => visit.serve(Request::Ask(Question::AllDatabases)).await,
        Ok(_) => visit.serve(Request::Ask(Question::Databases)).await,
        Err(rejection) => error(StatusCode::BAD_REQUEST, &rejection.body_text()),
    }
}

#[derive(Deserialize)]
struct InsightQuery {
    db: Option<u8>,
}

/// Returns the latest report. POST also starts a new scan.
async fn insight(
    visit: Visit,
    method: Method,
    query: Result<Query<InsightQuery>, QueryRejection>,
) -> Response {
    let refresh = method == Method::POST;
    match query {
        Ok(query) => visit.serve(Request::Insight { database: query.db, refresh }).await,
        Err(rejection) => error(StatusCode::BAD_REQUEST, &rejection.body_text()),
    }
}

/// Which key is asked for.
#[derive(Deserialize)]
struct Named {
    name: String,
    /// The real number of its database.
    #[serde(default)]
    db: u8,
    /// Whether the name is written as `/v1/browse` returns it.
    #[serde(default)]
    escaped: bool,
}

async fn key(visit: Visit, query: Result<Query<Named>, QueryRejection>) -> Response {
    let request = match query {
        Ok(Query(Named { name, db, escaped: true })) => Request::EscapedKey { database: db, name },
        Ok(Query(Named { name, db, .. })) => Request::Ask(Question::key(db, name.into_bytes())),
        Err(rejection) => return error(StatusCode::BAD_REQUEST, &rejection.body_text()),
    };
    visit.serve(request).await
}

#[derive(Deserialize)]
struct BrowseQuery {
    db: Option<u8>,
    pattern: Option<String>,
    cursor: Option<String>,
    count: Option<usize>,
}

async fn browse(visit: Visit, query: Result<Query<BrowseQuery>, QueryRejection>) -> Response {
    match query {
        Ok(Query(BrowseQuery { db, pattern, cursor, count })) => {
            let pattern = pattern.unwrap_or_else(|| "*".into());
            visit.serve(Request::Browse { database: db, pattern, cursor, count }).await
        }
        Err(rejection) => error(StatusCode::BAD_REQUEST, &rejection.body_text()),
    }
}

async fn logout(visit: Visit) -> Response {
    visit.with_cookie(None)
}

/// A request to a JSON route that no other website has caused.
struct Visit {
    pages: Pages,
    headers: HeaderMap,
    peer: Peer,
}

impl FromRequestParts<Pages> for Visit {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, pages: &Pages) -> Result<Visit, Response> {
        let headers = parts.headers.clone();
        let Some(&peer) = parts.extensions.get::<Peer>() else {
            return Err(error(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the client's address is unknown",
            ));
        };
        if pages.state.board.is_open() && !has_local_host(&headers) {
            return Err(error(StatusCode::MISDIRECTED_REQUEST, FOREIGN_HOST));
        }
        if !visitor::is_same_origin(&headers, peer) {
            let reason = "Origin differs from Host; a reverse proxy must pass Host on unchanged";
            return Err(error(StatusCode::FORBIDDEN, reason));
        }
        if parts.method == Method::POST && !visitor::is_marked(&headers) {
            return Err(error(StatusCode::FORBIDDEN, "POST requires the header Crab-Request: 1"));
        }
        Ok(Visit { pages: pages.clone(), headers, peer })
    }
}

impl Visit {
    async fn serve_body(self, body: Body, request: fn(Bytes) -> Request) -> Response {
        match read_body(body).await {
            Ok(body) => self.serve(request(body)).await,
            Err((status, reason)) => error(status, &reason),
        }
    }

    async fn serve(self, request: Request) -> Response {
        let visitor = visitor::visitor(&self.headers, self.peer);
        self.respond(self.pages.state.board.serve(visitor, request).await).await
    }

    async fn respond(&self, reply: Reply) -> Response {
        match reply {
            Reply::Json(text) => json_response(StatusCode::OK, text),
            Reply::Nothing(reason) => error(StatusCode::NOT_FOUND, &reason),
            Reply::Cookie(value) => self.with_cookie(Some(&value)),
            Reply::Refused(refusal, reason) => self.refuse(refusal, &reason).await,
        }
    }

    fn with_cookie(&self, value: Option<&str>) -> Response {
        let cookie = [(header::SET_COOKIE, visitor::set_cookie(value, self.peer))];
        (cookie, json_response(StatusCode::OK, "{}".into())).into_response()
    }

    /// Wrong passwords have to wait, and after many of them each further one needs a new
    /// connection, so that they cannot be guessed quickly.
    async fn refuse(&self, refusal: Refusal, reason: &str) -> Response {
        if matches!(refusal, Refusal::WrongPassword | Refusal::TooManyAttempts) {
            sleep(Duration::from_millis(HTTP_WRONG_TOKEN_MS)).await;
        }
        match refusal {
            Refusal::Invalid => error(StatusCode::BAD_REQUEST, reason),
            Refusal::LoginRequired | Refusal::WrongPassword => {
                // The page has its own form, which the browser's prompt would cover.
                let is_page = visitor::is_marked(&self.headers);
                let challenge = (!is_page).then_some([(header::WWW_AUTHENTICATE, CHALLENGE)]);
                (challenge, error(StatusCode::UNAUTHORIZED, reason)).into_response()
            }
            Refusal::TooManyAttempts => {
                let close = [(header::CONNECTION, "close")];
                (close, error(StatusCode::TOO_MANY_REQUESTS, reason)).into_response()
            }
            Refusal::ForeignHost => error(StatusCode::MISDIRECTED_REQUEST, FOREIGN_HOST),
            Refusal::Forbidden => error(StatusCode::FORBIDDEN, reason),
            Refusal::Conflict => error(StatusCode::CONFLICT, reason),
        }
    }
}

async fn read_body(body: Body) -> Result<Bytes, (StatusCode, String)> {
    match timeout(Duration::from_millis(BODY_MS_MAX), to_bytes(body, BODY_BYTES_MAX)).await {
        Ok(Ok(body)) => Ok(body),
        Ok(Err(_)) => {
            let reason = format!("the body is incomplete or exceeds {BODY_BYTES_MAX} bytes");
            Err((StatusCode::PAYLOAD_TOO_LARGE, reason))
        }
        Err(_) => Err((StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time".into())),
    }
}

fn json_response(status: StatusCode, text: String) -> Response {
    (status, HEADERS, [(header::CONTENT_TYPE, "application/json")], text).into_response()
}

fn error(status: StatusCode, reason: &str) -> Response {
    json_response(status, json!({ "error": reason }).to_string())
}

#[cfg(test)]
mod tests {
    use super::{FILES, INDEX};

    #[test]
    fn the_page_is_small_and_fetches_nothing() {
        let files: Vec<&str> = FILES.iter().map(|(_, _, text)| *text).chain([INDEX]).collect();
        assert!(files.concat().len() <= 112 * 1024);
        for text in files {
            let urls = text.matches("http").count() - text.matches("http://www.w3.org/").count();
            assert_eq!(urls, 0, "an address elsewhere");
            for word in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval("]
            {
                assert!(!text.contains(word), "{word}");
            }
        }
    }
}
