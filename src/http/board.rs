//! The dashboard: three files that are part of the program, and the JSON behind them. Knows no
//! number by name.
//!
//! Where the node has tokens, the browser asks for one of them. Where it has none, only names that
//! no stranger can give to this address are answered: otherwise any page that somebody visits could
//! read the dashboard of a node on loopback, by a name that first leads elsewhere.

use super::Pages;
use crate::limits::HTTP_WRONG_TOKEN_MS;
use crate::vitals::{Question, Reply};
use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::header::{self, HeaderMap, HeaderName};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde::Deserialize;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::sleep;

const HTML: &str = include_str!("board/index.html");
const CSS: &str = include_str!("board/board.css");
const SCRIPT: &str = include_str!("board/board.js");
/// What to do about each finding.
const PLAYBOOKS: &str = include_str!("../../docs/playbooks.md");

/// Nothing comes from elsewhere, and text is never read as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'";

const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
];

/// The paths of the dashboard.
pub(super) fn routes() -> Router<Pages> {
    Router::new()
        .route("/", get(file))
        .route("/dashboard", get(file))
        .route("/dashboard/board.css", get(file))
        .route("/dashboard/board.js", get(file))
        .route("/dashboard/playbooks.md", get(file))
        .route("/v1/vitals", get(|pages, headers| answer(pages, headers, Question::Overview)))
        .route("/v1/findings", get(|pages, headers| answer(pages, headers, Question::Findings)))
        .route("/v1/clients", get(|pages, headers| answer(pages, headers, Question::Clients)))
        .route("/v1/traffic", get(|pages, headers| answer(pages, headers, Question::Traffic)))
        .route("/v1/events", get(|pages, headers| answer(pages, headers, Question::Events)))
        .route("/v1/databases", get(|pages, headers| answer(pages, headers, Question::Databases)))
        .route("/v1/nodes/{node}", get(node))
        .route("/v1/key", get(key))
}

async fn file(State(pages): State<Pages>, headers: HeaderMap, uri: Uri) -> Response {
    let (kind, text) = match uri.path() {
        "/dashboard/board.css" => ("text/css; charset=utf-8", CSS),
        "/dashboard/playbooks.md" => ("text/plain; charset=utf-8", PLAYBOOKS),
        "/dashboard/board.js" => ("text/javascript; charset=utf-8", SCRIPT),
        _ => ("text/html; charset=utf-8", HTML),
    };
    let page = || (HEADERS, [(header::CONTENT_TYPE, kind)], text).into_response();
    refusal(&pages, &headers).await.unwrap_or_else(page)
}

async fn node(pages: State<Pages>, headers: HeaderMap, Path(node): Path<u64>) -> Response {
    answer(pages, headers, Question::Node(node)).await
}

/// Which key is asked for.
#[derive(Deserialize)]
struct Named {
    name: String,
    /// The real number of its database.
    #[serde(default)]
    db: u8,
}

async fn key(pages: State<Pages>, headers: HeaderMap, Query(named): Query<Named>) -> Response {
    answer(pages, headers, Question::key(named.db, named.name.into_bytes())).await
}

async fn answer(State(pages): State<Pages>, headers: HeaderMap, question: Question) -> Response {
    if let Some(refusal) = refusal(&pages, &headers).await {
        return refusal;
    }
    let (status, text) = match pages.state.board.ask(question).await {
        Reply::Json(text) => (StatusCode::OK, text),
        Reply::Nothing(why) => {
            (StatusCode::NOT_FOUND, serde_json::json!({ "error": why }).to_string())
        }
    };
    (status, HEADERS, [(header::CONTENT_TYPE, "application/json")], text).into_response()
}

/// Why a request is not answered, if it is not. Wrong tokens have to wait, so that they cannot be
/// guessed quickly.
async fn refusal(pages: &Pages, headers: &HeaderMap) -> Option<Response> {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let token = text(header::AUTHORIZATION).and_then(token);
    if !pages.state.board.admits(token.as_deref()) {
        if token.is_some() {
            sleep(Duration::from_millis(HTTP_WRONG_TOKEN_MS)).await;
        }
        let login = [(header::WWW_AUTHENTICATE, "Basic realm=\"CrabCache: any user, a token\"")];
        let why = "authentication required: use one of server.tokens as the password\n";
        return Some((StatusCode::UNAUTHORIZED, login, why).into_response());
    }
    let host = text(header::HOST).unwrap_or_default();
    // A node without tokens admits any header, so a token proves nothing there.
    if pages.state.board.admits(None) && !is_local(host) {
        let why = "without server.tokens, the dashboard is not served under a domain name: use the \
            IP address, such as http://127.0.0.1:9090/\n";
        return Some((StatusCode::MISDIRECTED_REQUEST, why).into_response());
    }
    None
}

/// Whether nobody outside can have given this name: an address, or a name without dots.
fn is_local(host: &str) -> bool {
    let end = host.rfind(':').filter(|at| !host[*at..].contains(']')).unwrap_or(host.len());
    let name = host[..end].trim_start_matches('[').trim_end_matches(']');
    name.parse::<IpAddr>().is_ok()
        || !name.contains('.')
        || [".localhost", ".local", ".internal"].iter().any(|end| name.ends_with(end))
}

/// The token in an Authorization header: the password of `Basic`, or what follows `Bearer`.
fn token(header: &str) -> Option<Vec<u8>> {
    let (kind, rest) = header.split_once(' ')?;
    if kind.eq_ignore_ascii_case("bearer") {
        return Some(rest.trim().as_bytes().to_vec());
    }
    let pair = kind.eq_ignore_ascii_case("basic").then(|| from_base64(rest.trim()))??;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    Some(pair[colon + 1..].to_vec())
}

fn from_base64(text: &str) -> Option<Vec<u8>> {
    let digits = text.trim_end_matches('=').bytes().map(|byte| match byte {
        b'A'..=b'Z' => Some(u32::from(byte - b'A')),
        b'a'..=b'z' => Some(u32::from(byte - b'a') + 26),
        b'0'..=b'9' => Some(u32::from(byte - b'0') + 52),
        b'+' => Some(62),
        b'/' => Some(63),
        _ => None,
    });
    let (mut bytes, mut bits, mut count) = (Vec::new(), 0_u32, 0);
    for digit in digits {
        bits = bits << 6 | digit?;
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push((bits >> count) as u8);
            bits &= (1 << count) - 1;
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::{CSS, HTML, SCRIPT, is_local, token};

    #[test]
    fn the_page_is_small_and_fetches_nothing() {
        assert!(HTML.len() + CSS.len() + SCRIPT.len() <= 40 * 1024);
        for text in [HTML, CSS, SCRIPT] {
            let urls = text.matches("http").count() - text.matches("http://www.w3.org/").count();
            assert_eq!(urls, 0, "an address elsewhere");
            for word in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval("]
            {
                assert!(!text.contains(word), "{word}");
            }
        }
    }

    #[test]
    fn strangers_cannot_name_a_node() {
        for host in ["127.0.0.1:9090", "[::1]:9090", "localhost:9090", "crab1:9090", "a.internal"] {
            assert!(is_local(host), "{host}");
        }
        for host in ["evil.example:9090", "127.0.0.1.evil.example", "a.localhost.example"] {
            assert!(!is_local(host), "{host}");
        }
    }

    #[test]
    fn tokens_come_in_two_forms() {
        assert_eq!(token("Bearer se:cret").as_deref(), Some(&b"se:cret"[..]));
        assert_eq!(token("Basic YW5hOnNlOmNyZXQ=").as_deref(), Some(&b"se:cret"[..]));
        assert_eq!(token("basic OnM=").as_deref(), Some(&b"s"[..]));
        for wrong in ["", "Basic", "Basic YW5h", "Basic ???", "Digest YW5hOnM="] {
            assert_eq!(token(wrong), None, "{wrong}");
        }
    }
}
