//! `/v1/batch`: operations on several keys in one request.

use super::json::{self, Integer, List, Object, Ttl, Word};
use super::operation::{Operation, Outcome, digest};
use super::problem::Problem;
use super::render::{Array, Output, Source};
use super::reply::Commands;
use super::request::Request;
use super::response::Response;
use crate::limits::api::JSON_BYTES_MAX;
use serde::Deserialize;
use serde_json::json;

/// An element of the body. A tagged enum would make serde buffer any JSON before checking it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    op: String,
    key: Word,
    #[serde(default, deserialize_with = "json::present")]
    value: Option<Word>,
    #[serde(default, deserialize_with = "json::present")]
    ttl: Option<Option<Ttl>>,
    #[serde(default, deserialize_with = "json::present")]
    by: Option<Integer>,
}

const OPERATIONS: &str = "expected `op` get or delete; put with `value` and optionally `ttl`; \
                          expire with `ttl`; or increment, optionally with `by` and `ttl`";

/// The keys and operations in a body.
fn parse(body: &[u8]) -> Result<Vec<(Vec<u8>, Operation)>, Problem> {
    let List(entries) = json::parse(body)?;
    let convert = |(index, Object(Entry { op, key, value, ttl, by })): (usize, Object<Entry>)| {
        let operation = match (&*op, value, ttl, by) {
            ("get", None, None, None) => Operation::Get,
            ("delete", None, None, None) => Operation::Delete(None),
            ("put", Some(Word(value)), ttl, None) => {
                Operation::Put { value, ttl: ttl.flatten(), condition: None }
            }
            ("expire", None, Some(ttl), None) => Operation::Expire(ttl),
            ("increment", None, ttl, by) => {
                Operation::Increment { by: by.map_or(1, |by| by.0), ttl: ttl.flatten() }
            }
            _ => return Err(Problem::invalid(format!("operation at index {index}: {OPERATIONS}"))),
        };
        Ok((key.0, operation))
    };
    entries.into_iter().enumerate().map(convert).collect()
}

/// The encoded commands for the body of a batch, and their number; `None` if it is refused.
pub fn batch_commands(body: &[u8]) -> Option<(Vec<u8>, usize)> {
    let mut commands = Commands::default();
    for (key, operation) in parse(body).ok()? {
        operation.encode(&key, None, &mut commands);
    }
    Some((commands.bytes, commands.count))
}

/// Performs all operations, or none if the body is invalid.
pub(super) async fn batch(request: &mut Request) -> Result<Response, Problem> {
    let operations = parse(&request.body(JSON_BYTES_MAX).await?)?;
    let (user, mut commands) = (request.log_in().await?, Commands::default());
    let encode =
        |(key, operation): &(Vec<u8>, Operation)| operation.encode(key, Some(&user), &mut commands);
    let counts: Vec<usize> = operations.iter().map(encode).collect();
    let mut replies = request.execute(&commands).await?;
    let mut outcomes = Vec::with_capacity(operations.len());
    for ((_, operation), count) in operations.iter().zip(counts) {
        let outcome = operation.outcome(replies.split(count));
        if outcome.is_err() && operation.has_transaction() {
            request.disconnect();
        }
        outcomes.push(outcome);
    }
    Ok(request.respond_json(Array::new(outcomes.into_iter())).await)
}

impl Source for Result<Outcome, Problem> {
    fn step(&mut self, out: &mut Output) -> bool {
        let etag = |digest: &[u8]| json!(format!("\"{}\"", digest.escape_ascii()));
        let rest = match &*self {
            Ok(Outcome::Value { value, ttl_ms }) => {
                out.raw(r#"{"status":200,"value":"#);
                out.bytes(value.clone());
                format!(r#","etag":{},"ttl_ms":{}}}"#, etag(&digest(value)), json!(ttl_ms))
            }
            Ok(Outcome::Stored(digest)) => format!(r#"{{"status":204,"etag":{}}}"#, etag(digest)),
            Ok(Outcome::Done) => r#"{"status":204}"#.into(),
            Ok(Outcome::Counter(value)) => format!(r#"{{"status":200,"value":{value}}}"#),
            Err(problem) => {
                format!(r#"{{"status":{},"problem":{}}}"#, problem.status.as_u16(), problem.json())
            }
        };
        out.raw(rest);
        false
    }
}
