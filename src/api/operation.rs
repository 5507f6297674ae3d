//! Operations on a key: the commands of each, and what their replies mean. Pure; shared by the
//! endpoints for one key and by batches.

use super::decode::{self, Tags};
use super::json::Ttl;
use super::problem::Problem;
use super::reply::{Commands, Replies, Reply};
use axum::http::StatusCode;
use bytes::Bytes;
use crabcache_common::acl::User;
use crabcache_protocol::command::spec::{self, CommandId};

const PTTL: CommandId = spec::id_of("pttl");
const TRANSACTION: [CommandId; 2] = [spec::id_of("multi"), spec::id_of("exec")];

/// What to do with a key.
#[derive(Debug)]
pub(super) enum Operation {
    Get,
    Put {
        value: Vec<u8>,
        ttl: Option<Ttl>,
        condition: Option<Condition>,
    },
    /// Sets the TTL, or removes it.
    Expire(Option<Ttl>),
    /// Deletes it, if it matches.
    Delete(Option<Tags>),
    /// The TTL applies if the counter is created.
    Increment {
        by: i64,
        ttl: Option<Ttl>,
    },
}

/// When a value is stored.
#[derive(Debug)]
pub(super) enum Condition {
    Matches(Tags),
    IsAbsent,
    DiffersFrom([u8; 16]),
}

/// The result of an operation.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Value {
        value: Bytes,
        ttl_ms: Option<u64>,
    },
    /// With the digest of the value.
    Stored([u8; 16]),
    Done,
    Counter(i64),
}

/// What DIGEST replies for a value.
pub(super) fn digest(value: &[u8]) -> [u8; 16] {
    decode::hex(xxhash_rust::xxh3::xxh3_64(value))
}

fn not_found() -> Problem {
    Problem::new(StatusCode::NOT_FOUND, "NOTFOUND", "the key does not exist")
}

pub(super) fn condition_failed() -> Problem {
    let detail = "the key does not meet If-Match or If-None-Match: read it again";
    Problem::new(StatusCode::PRECONDITION_FAILED, "PRECONDITION", detail)
}

impl Operation {
    /// Adds its commands, and returns their number. Optional ones that `user` may not run are left
    /// out, so that they are not reported as denials.
    pub(super) fn encode(&self, key: &[u8], user: Option<&User>, out: &mut Commands) -> usize {
        let before = out.count;
        let may_run = |id| user.is_none_or(|user| user.is_unrestricted() || user.may_run(id));
        let (mut ms, mut number) = (itoa::Buffer::new(), itoa::Buffer::new());
        match self {
            Operation::Get => {
                out.bytes.reserve(2 * (key.len() + 64));
                out.push(&[b"GET", key]);
                if may_run(PTTL) {
                    out.push(&[b"PTTL", key]);
                }
            }
            Operation::Put { value, ttl, condition } => {
                let mut words: Vec<&[u8]> = vec![b"SET", key, value];
                if let Some(ttl) = ttl {
                    words.extend([b"PX", ms.format(ttl.0).as_bytes()]);
                }
                let mut set = |more: &[&[u8]]| out.push(&[&words[..], more].concat());
                match condition {
                    None => set(&[]),
                    Some(Condition::IsAbsent) => set(&[b"NX"]),
                    Some(Condition::DiffersFrom(digest)) => set(&[b"IFDNE", digest]),
                    Some(Condition::Matches(Tags::Any)) => set(&[b"XX"]),
                    Some(Condition::Matches(Tags::Digests(digests))) => {
                        digests.iter().for_each(|digest| set(&[b"IFDEQ", digest]));
                    }
                }
            }
            Operation::Expire(Some(ttl)) => {
                out.push(&[b"PEXPIRE", key, ms.format(ttl.0).as_bytes()]);
            }
            Operation::Expire(None) => {
                // PERSIST replies 0 both without a key and without a TTL.
                out.push(&[b"PERSIST", key]);
                out.push(&[b"EXISTS", key]);
            }
            Operation::Delete(None | Some(Tags::Any)) => out.push(&[b"DEL", key]),
            Operation::Delete(Some(Tags::Digests(digests))) => {
                digests.iter().for_each(|digest| out.push(&[b"DELEX", key, b"IFDEQ", digest]));
            }
            Operation::Increment { by, ttl: None } => {
                out.push(&[b"INCRBY", key, number.format(*by).as_bytes()]);
            }
            // If MULTI were denied, the commands behind it would run on their own.
            Operation::Increment { .. } if !TRANSACTION.into_iter().all(may_run) => {}
            Operation::Increment { by, ttl: Some(ttl) } => {
                out.push(&[b"MULTI"]);
                out.push(&[b"SET", key, b"0", b"NX", b"PX", ms.format(ttl.0).as_bytes()]);
                out.push(&[b"INCRBY", key, number.format(*by).as_bytes()]);
                out.push(&[b"EXEC"]);
            }
        }
        out.count - before
    }

    /// Whether it may leave a transaction open if it fails.
    pub(super) fn has_transaction(&self) -> bool {
        matches!(self, Operation::Increment { ttl: Some(_), .. })
    }

    /// Interprets the replies to its commands.
    pub(super) fn outcome(&self, mut replies: Replies) -> Result<Outcome, Problem> {
        match self {
            Operation::Get => {
                let Reply::String(value) = replies.next_ok()? else { return Err(not_found()) };
                let ttl_ms = match replies.next() {
                    // The key has expired or was deleted since.
                    Some(Reply::Integer(-2)) => Some(0),
                    Some(Reply::Integer(ms)) => u64::try_from(ms).ok(),
                    Some(Reply::Error(text)) if !text.starts_with("NOPERM") => {
                        return Err(Problem::of_reply(&text));
                    }
                    _ => None,
                };
                Ok(Outcome::Value { value, ttl_ms })
            }
            Operation::Put { value, .. } => match any_succeeded(replies)? {
                true => Ok(Outcome::Stored(digest(value))),
                false => Err(condition_failed()),
            },
            Operation::Expire(_) | Operation::Delete(None) => {
                any_succeeded(replies)?.then_some(Outcome::Done).ok_or_else(not_found)
            }
            Operation::Delete(Some(_)) => {
                let is_deleted = any_succeeded(replies).map_err(as_conflict)?;
                is_deleted.then_some(Outcome::Done).ok_or_else(condition_failed)
            }
            Operation::Increment { .. } if replies.0.is_empty() => Err(Problem::of_reply(
                "NOPERM a counter with a ttl needs the commands MULTI and EXEC: allow +multi +exec",
            )),
            Operation::Increment { .. } => counter(replies).map_err(as_conflict),
        }
    }
}

/// Whether a command has had an effect before any has failed.
fn any_succeeded(replies: Replies) -> Result<bool, Problem> {
    for reply in replies {
        match reply {
            Reply::Null | Reply::Integer(0) => {}
            Reply::Error(text) => return Err(Problem::of_reply(&text)),
            _ => return Ok(true),
        }
    }
    Ok(false)
}

/// The reply of INCRBY, which is the only integer, or the first error.
fn counter(mut replies: Replies) -> Result<Outcome, Problem> {
    loop {
        match replies.next_ok()? {
            Reply::Integer(value) => return Ok(Outcome::Counter(value)),
            Reply::Array(executed) => replies = executed,
            _ => {}
        }
    }
}

/// Blames the stored value for the errors that it causes, although their code is `ERR`.
fn as_conflict(mut problem: Problem) -> Problem {
    let causes = ["value is not an integer", "increment or decrement", "Key should be of string"];
    if causes.iter().any(|cause| problem.detail.starts_with(cause)) {
        problem.status = StatusCode::CONFLICT;
    }
    problem
}
