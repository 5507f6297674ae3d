//! Errors as RFC 9457 problem details, and the HTTP status of each error reply.

use super::response::{self, Response};
use crate::limits::api::DETAIL_BYTES_MAX;
use axum::http::{HeaderValue, StatusCode, header};
use crabcache_protocol::command::error_codes::{ErrorClass, retry_after_ms};
use serde_json::{Value, json};

/// Why a request or an operation has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) status: StatusCode,
    /// A code as in error replies, such as `WRONGTYPE`.
    pub(super) code: String,
    /// What is wrong, and what to do.
    pub(super) detail: String,
}

impl Problem {
    pub(super) fn new(status: StatusCode, code: &str, detail: impl Into<String>) -> Problem {
        Problem { status, code: code.into(), detail: detail.into() }
    }

    /// 400. The detail is cut, since it may repeat the client's text.
    pub(super) fn invalid(detail: impl Into<String>) -> Problem {
        let mut detail = detail.into();
        detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
        Problem::new(StatusCode::BAD_REQUEST, "ERR", detail)
    }

    /// 503: nothing was executed, and a later attempt may succeed.
    pub(super) fn unavailable(detail: impl Into<String>) -> Problem {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "TRYAGAIN", detail)
    }

    /// 504: commands were sent, and their outcome is unknown.
    pub(super) fn uncertain(reason: &str) -> Problem {
        let detail = format!("{reason}: the request may or may not have been executed");
        Problem::new(StatusCode::GATEWAY_TIMEOUT, "UNCERTAIN", detail)
    }

    /// The problem that an error reply stands for. `text` begins with its code.
    pub(super) fn of_reply(text: &str) -> Problem {
        let is_code = |word: &str| word.bytes().all(|byte| byte.is_ascii_uppercase());
        let (code, detail) = match text.split_once(' ') {
            Some((code, detail)) if !code.is_empty() && is_code(code) => (code, detail),
            _ => ("ERR", text),
        };
        let is_err = |start| code == "ERR" && detail.starts_with(start);
        let status = match ErrorClass::of(code) {
            ErrorClass::Unauthenticated => StatusCode::UNAUTHORIZED,
            ErrorClass::ConnectionRefused if detail.contains("too many connections") => {
                StatusCode::TOO_MANY_REQUESTS
            }
            ErrorClass::Forbidden | ErrorClass::ConnectionRefused => StatusCode::FORBIDDEN,
            ErrorClass::Throttled => StatusCode::TOO_MANY_REQUESTS,
            ErrorClass::Unavailable | ErrorClass::Outage | ErrorClass::WritesDisabled => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            ErrorClass::Uncertain => StatusCode::GATEWAY_TIMEOUT,
            ErrorClass::OutOfMemory => StatusCode::INSUFFICIENT_STORAGE,
            _ if code == "WRONGTYPE" => StatusCode::CONFLICT,
            // This is a standby. A load balancer may send the next attempt to the active cluster.
            _ if code == "READONLY" => StatusCode::SERVICE_UNAVAILABLE,
            _ if is_err("max number of clients") => StatusCode::SERVICE_UNAVAILABLE,
            _ if is_err("max number of conn") => StatusCode::TOO_MANY_REQUESTS,
            _ if is_err("too many failed AUTH") => StatusCode::TOO_MANY_REQUESTS,
            ErrorClass::Request | ErrorClass::Redirect => StatusCode::BAD_REQUEST,
        };
        Problem::new(status, code, detail)
    }

    /// The problem as JSON. `error` is the member that Upstash's clients read.
    pub(super) fn json(&self) -> Value {
        json!({
            "type": "about:blank",
            "title": self.status.canonical_reason(),
            "status": self.status.as_u16(),
            "code": self.code,
            "detail": self.detail,
            "error": format!("{} {}", self.code, self.detail),
        })
    }

    /// Seconds until another attempt: what a reply with "retry in 250 ms" says, and at least one.
    fn retry_seconds(&self) -> u64 {
        retry_after_ms(&self.detail).map_or(1, |ms| ms.div_ceil(1000).max(1))
    }

    pub(super) fn response(&self) -> Response {
        let body = self.json().to_string();
        let mut response = response::with_body(self.status, "application/problem+json", body);
        let headers = response.headers_mut();
        match self.status {
            // A Basic challenge would make browsers prompt, and then send the password unasked.
            StatusCode::UNAUTHORIZED => {
                let challenge = HeaderValue::from_static("Bearer realm=\"CrabCache\"");
                headers.insert(header::WWW_AUTHENTICATE, challenge);
            }
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                headers.insert(header::RETRY_AFTER, self.retry_seconds().into());
            }
            _ => {}
        }
        // After many wrong passwords, each further guess needs a new connection.
        if self.status == StatusCode::TOO_MANY_REQUESTS && self.code == "ERR" {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::Problem;

    #[test]
    fn replies_have_a_status() {
        for (text, status, code) in [
            ("WRONGTYPE Operation against a key", 409, "WRONGTYPE"),
            ("OOM command not allowed", 507, "OOM"),
            ("UNCERTAIN The write may have happened", 504, "UNCERTAIN"),
            ("LOADING data", 503, "LOADING"),
            ("READONLY This cluster is a standby", 503, "READONLY"),
            ("ERR max number of clients reached", 503, "ERR"),
            ("ERR syntax error", 400, "ERR"),
            ("a script's own error", 400, "ERR"),
        ] {
            let problem = Problem::of_reply(text);
            assert_eq!((problem.status.as_u16(), &*problem.code), (status, code));
        }
        let response = Problem::of_reply("THROTTLED retry in 2500 ms: user app").response();
        assert_eq!(response.status(), 429);
        assert_eq!(response.headers()["retry-after"], "3");
    }
}
