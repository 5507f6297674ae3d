//! The endpoints for one key: values, TTLs and counters.

use super::decode::{self, GZIP_SUFFIX, Tags};
use super::json::{self, INVALID_TTL, Integer, Object, Ttl};
use super::operation::{Condition, Operation, Outcome, condition_failed, digest};
use super::problem::Problem;
use super::reply::Commands;
use super::request::Request;
use super::response::{self, JSON, Response};
use crate::limits::api::{READ_BYTES_MIN, SMALL_JSON_BYTES_MAX};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use crabcache_protocol::limits::VALUE_BYTES_MAX_RELAXED;
use serde::Deserialize;
use serde::de::IgnoredAny;

const TTL_MS: HeaderName = HeaderName::from_static("crab-ttl-ms");
const BINARY: &str = "application/octet-stream";
const TEXT: &str = "text/plain; charset=utf-8";

/// GET and HEAD.
pub(super) async fn get(request: &mut Request) -> Result<Response, Problem> {
    let kind = match request.query_value("as")? {
        None => BINARY,
        Some(b"text") => TEXT,
        Some(b"json") => JSON,
        Some(_) => return Err(Problem::invalid("`as` must be text or json")),
    };
    let (wanted, known) = (tags(request, header::IF_MATCH)?, tags(request, header::IF_NONE_MATCH)?);
    let Outcome::Value { value, ttl_ms } = perform(request, &Operation::Get).await? else {
        return Err(Problem::uncertain("the reply is not a value"));
    };
    check_format(&value, kind)?;
    let digest = digest(&value);
    let matches = |tags: Tags| match tags {
        Tags::Any => true,
        Tags::Digests(digests) => digests.contains(&digest),
    };
    if !wanted.is_none_or(matches) {
        return Err(condition_failed());
    }
    let is_compressed = kind != BINARY && request.compresses(value.len());
    let mut response = match kind {
        _ if known.is_some_and(matches) => response::empty(StatusCode::NOT_MODIFIED),
        BINARY => request.respond(kind, value),
        _ => request.respond_text(kind, value),
    };
    set_etag(&mut response, &digest, is_compressed);
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
    if let Some(ms) = ttl_ms {
        headers.insert(TTL_MS, ms.into());
    }
    Ok(response)
}

fn check_format(value: &[u8], kind: &str) -> Result<(), Problem> {
    let format = match kind {
        TEXT | JSON if str::from_utf8(value).is_err() => "UTF-8",
        JSON if serde_json::from_slice::<IgnoredAny>(value).is_err() => "JSON",
        _ => return Ok(()),
    };
    let detail = format!("the value is not {format}: omit `as` to read its bytes");
    Err(Problem::new(StatusCode::CONFLICT, "WRONGTYPE", detail))
}

/// PUT.
pub(super) async fn put(request: &mut Request) -> Result<Response, Problem> {
    let ttl = |text| decode::ttl_ms(text).map(Ttl).ok_or_else(|| Problem::invalid(INVALID_TTL));
    let ttl = request.query_value("ttl")?.map(ttl).transpose()?;
    // Each tag would need a command with a copy of the value.
    let single = |tags: Option<Tags>| match tags {
        Some(Tags::Digests(digests)) if digests.len() > 1 => {
            Err(Problem::invalid("PUT supports one entity tag or * in a condition"))
        }
        tags => Ok(tags),
    };
    let wanted = single(tags(request, header::IF_MATCH)?)?;
    let condition = match (wanted, single(tags(request, header::IF_NONE_MATCH)?)?) {
        (None, None) => None,
        (Some(tags), None) => Some(Condition::Matches(tags)),
        (None, Some(Tags::Any)) => Some(Condition::IsAbsent),
        (None, Some(Tags::Digests(digests))) => {
            digests.first().copied().map(Condition::DiffersFrom)
        }
        (Some(_), Some(_)) => {
            let detail = "PUT cannot check both If-Match and If-None-Match: send one of them";
            return Err(Problem::new(StatusCode::PRECONDITION_FAILED, "PRECONDITION", detail));
        }
    };
    let value = request.body(request.api.shared.status.settings().validation.value_bytes_max());
    let value = value.await?;
    perform(request, &Operation::Put { value, ttl, condition }).await.map(respond)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Expiry {
    // Required, although it may be null.
    #[serde(deserialize_with = "Option::deserialize")]
    ttl: Option<Ttl>,
}

/// PATCH.
pub(super) async fn expire(request: &mut Request) -> Result<Response, Problem> {
    let Object(Expiry { ttl }) = json::parse(&request.body(SMALL_JSON_BYTES_MAX).await?)?;
    perform(request, &Operation::Expire(ttl)).await.map(respond)
}

/// DELETE.
pub(super) async fn delete(request: &mut Request) -> Result<Response, Problem> {
    let operation = Operation::Delete(tags(request, header::IF_MATCH)?);
    perform(request, &operation).await.map(respond)
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Increment {
    #[serde(default, deserialize_with = "json::present")]
    by: Option<Integer>,
    ttl: Option<Ttl>,
}

/// POST to a counter.
pub(super) async fn increment(request: &mut Request) -> Result<Response, Problem> {
    let body = request.body(SMALL_JSON_BYTES_MAX).await?;
    let Object(Increment { by, ttl }) =
        if body.is_empty() { Object(Increment::default()) } else { json::parse(&body)? };
    perform(request, &Operation::Increment { by: by.map_or(1, |by| by.0), ttl }).await.map(respond)
}

async fn perform(request: &mut Request, operation: &Operation) -> Result<Outcome, Problem> {
    let (user, mut commands) = (request.log_in().await?, Commands::default());
    operation.encode(&request.parameter, Some(&user), &mut commands);
    let replies = request.execute_up_to(&commands, VALUE_BYTES_MAX_RELAXED + READ_BYTES_MIN);
    let outcome = operation.outcome(replies.await?);
    if outcome.is_err() && operation.has_transaction() {
        request.disconnect();
    }
    outcome
}

/// The response to a write.
fn respond(outcome: Outcome) -> Response {
    if let Outcome::Counter(value) = outcome {
        return response::json(StatusCode::OK, &serde_json::json!({ "value": value }));
    }
    let mut response = response::empty(StatusCode::NO_CONTENT);
    if let Outcome::Stored(digest) = outcome {
        set_etag(&mut response, &digest, false);
    }
    response
}

fn tags(request: &Request, name: HeaderName) -> Result<Option<Tags>, Problem> {
    let lines = request.head.headers.get_all(&name).into_iter().map(HeaderValue::as_bytes);
    let lines: Vec<&[u8]> = lines.collect();
    if lines.is_empty() {
        return Ok(None);
    }
    let invalid = || Problem::invalid(format!("{name} must be *, or an ETag with its quotes"));
    decode::tags(&lines.join(&b',')).map(Some).ok_or_else(invalid)
}

fn set_etag(response: &mut Response, digest: &[u8], is_compressed: bool) {
    let suffix = if is_compressed { GZIP_SUFFIX } else { "" };
    if let Ok(tag) = HeaderValue::try_from([b"\"", digest, suffix.as_bytes(), b"\""].concat()) {
        response.headers_mut().insert(header::ETAG, tag);
    }
}
