//! `/v1/commands`: any command that a single request can complete, in Upstash's REST format.

use super::json::{self, List, Word};
use super::problem::Problem;
use super::render::{Array, CommandResult};
use super::reply::{Commands, Replies, Reply};
use super::request::Request;
use super::response::Response;
use crate::limits::api::{ARGUMENT_BYTES, BLOCK_MS_MAX, JSON_BYTES_MAX};
use axum::http::StatusCode;
use crabcache_protocol::command::session::{
    BackupOp, ClientOp, ClusterOp, ConnectionOp, MessageOp, SessionOp, StandbyOp,
};
use crabcache_protocol::command::spec::{self, Flag, Spec};
use serde::de::{self, Deserialize, DeserializeOwned, Deserializer, SeqAccess, Visitor};
use std::fmt;

/// The words of a command, stored together since there may be millions.
#[derive(Debug, Default)]
struct Command {
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Command, D::Error> {
        input.deserialize_seq(Command::default())
    }
}

impl<'de> Visitor<'de> for Command {
    type Value = Command;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a command such as [\"GET\", \"key\"]")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut words: A) -> Result<Command, A::Error> {
        while let Some(Word(word)) = words.next_element()? {
            self.bytes.extend_from_slice(&word);
            self.ends.push(u32::try_from(self.bytes.len()).map_err(de::Error::custom)?);
        }
        if self.ends.is_empty() { Err(de::Error::invalid_length(0, &self)) } else { Ok(self) }
    }
}

impl Command {
    /// A word; empty if there are fewer.
    fn word(&self, index: usize) -> &[u8] {
        let Some(&end) = self.ends.get(index) else { return &[] };
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bytes[start as usize..end as usize]
    }

    fn spec(&self) -> Option<&'static Spec> {
        let command = spec::lookup(self.word(0))?;
        Some(spec::subcommand(command, self.word(1)).unwrap_or(command))
    }

    /// How long it may block, in milliseconds; infinite if its timeout is 0 or not a number.
    fn block_ms(&self, spec: &Spec) -> f64 {
        let ms = |index: usize, unit_ms: f64| {
            let number = str::from_utf8(self.word(index)).ok().and_then(|it| it.parse().ok());
            number.filter(|it: &f64| *it > 0.0).map_or(f64::INFINITY, |it| it * unit_ms)
        };
        let last = self.ends.len() - 1;
        match spec.name {
            _ if !spec.takes(self.ends.len()) => 0.0,
            "wait" | "waitaof" => ms(last, 1.0),
            "blmpop" | "bzmpop" => ms(1, 1000.0),
            "xread" | "xreadgroup" => self.block_option().map_or(0.0, |index| ms(index, 1.0)),
            _ if spec.flags.contains(Flag::Blocking) => ms(last, 1000.0),
            _ => 0.0,
        }
    }

    /// The position of the argument of the last BLOCK of XREAD or XREADGROUP.
    fn block_option(&self) -> Option<usize> {
        let (mut index, mut found) = (1, None);
        loop {
            index += match &self.word(index).to_ascii_lowercase()[..] {
                b"" | b"streams" => return found,
                b"block" => {
                    found = Some(index + 1);
                    2
                }
                b"group" => 3,
                _ => 1,
            };
        }
    }
}

/// What to do instead of a command that would outlast its request or change the connection, which
/// later requests use.
fn alternative(spec: &Spec) -> Option<&'static str> {
    const STATE: &str = "it needs a connection of its own, so use a Redis client";
    Some(match spec.session_op()? {
        SessionOp::Connection(ConnectionOp::Ping | ConnectionOp::Echo) => return None,
        SessionOp::Message(op) if op.subscribes() => "use /v1/channels/NAME/events",
        SessionOp::Connection(ConnectionOp::Auth) => "send the header Authorization",
        SessionOp::Connection(ConnectionOp::Select) => {
            "add ?db=N to the URL, or use /v1/db/N/commands"
        }
        SessionOp::Transaction(_) => "send transactions to /v1/commands/multi-exec",
        SessionOp::Client(
            ClientOp::Help
            | ClientOp::Id
            | ClientOp::Info
            | ClientOp::List
            | ClientOp::GetName
            | ClientOp::Kill
            | ClientOp::Pause
            | ClientOp::Unpause
            | ClientOp::Unblock,
        ) => return None,
        SessionOp::Message(op) if op.changes_subscriptions() => STATE,
        SessionOp::Connection(_)
        | SessionOp::Client(_)
        | SessionOp::Message(MessageOp::Monitor)
        | SessionOp::Backup(BackupOp::Start | BackupOp::Read | BackupOp::End | BackupOp::Done)
        | SessionOp::Standby(StandbyOp::Read)
        | SessionOp::Cluster(ClusterOp::ReadOnly | ClusterOp::ReadWrite | ClusterOp::Asking) => {
            STATE
        }
        _ => return None,
    })
}

/// Adds commands to `out`, unless one of them is not available over HTTP.
fn encode(commands: Vec<Command>, out: &mut Commands) -> Result<(), Problem> {
    let mut block_ms = 0.0;
    for command in commands {
        if let Some(spec) = command.spec() {
            let name = || spec.name.replace('|', " ").to_uppercase();
            if let Some(advice) = alternative(spec) {
                let detail = format!("{} is not available over HTTP: {advice}", name());
                return Err(Problem::invalid(detail));
            }
            block_ms += command.block_ms(spec);
            if block_ms > BLOCK_MS_MAX as f64 {
                return Err(Problem::invalid(format!(
                    "{} needs a timeout above 0, and a request may block for at most {} seconds",
                    name(),
                    BLOCK_MS_MAX / 1000
                )));
            }
        }
        out.push_words((0..command.ends.len()).map(|index| command.word(index)));
    }
    Ok(())
}

/// The encoded commands for the body of a pipeline, and their number; `None` if it is refused.
pub fn pipeline_commands(body: &[u8]) -> Option<(Vec<u8>, usize)> {
    let (List(list), mut commands) = (json::parse(body).ok()?, Commands::default());
    encode(list, &mut commands).ok()?;
    Some((commands.bytes, commands.count))
}

/// Reads and parses the body. Short arguments need many times the size of their JSON, so their
/// memory is reserved first.
async fn parse_body<T: DeserializeOwned>(request: &mut Request) -> Result<T, Problem> {
    let body = request.body(JSON_BYTES_MAX).await?;
    let ((count, longest), most) = (json::count_values(&body), request.api.shared.arguments_max());
    if longest > most {
        let detail = format!(
            "a command has more than {most} arguments: send fewer at a time, or raise \
             memory.max_memory"
        );
        return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "ERR", detail));
    }
    request.reserve(count * ARGUMENT_BYTES).await?;
    json::parse(&body)
}

/// Executes commands outside a transaction.
async fn execute(request: &mut Request, list: Vec<Command>) -> Result<Replies, Problem> {
    let is_script = |spec: &Spec| matches!(spec.session_op(), Some(SessionOp::Run(_)));
    // The worker limits the reply of one script, but not the sum of a pipeline's replies.
    let is_one_script = matches!(&list[..], [only] if only.spec().is_some_and(is_script));
    let mut commands = Commands::default();
    encode(list, &mut commands)?;
    match is_one_script {
        true => request.execute_atomic(&commands).await,
        false => request.execute(&commands).await,
    }
}

/// Executes one command. An error reply becomes a problem.
pub(super) async fn single(request: &mut Request) -> Result<Response, Problem> {
    let list = vec![parse_body(request).await?];
    let replies = execute(request, list).await?;
    replies.clone().next_ok()?;
    let result = CommandResult::new(replies.0, wants_base64(request));
    Ok(request.respond_json(result).await)
}

/// Executes commands, each with its own result or error.
pub(super) async fn pipeline(request: &mut Request) -> Result<Response, Problem> {
    let List(list) = parse_body(request).await?;
    let replies = execute(request, list).await?;
    Ok(results(request, replies).await)
}

/// Executes commands as a transaction. If it is refused, the first error becomes a problem.
pub(super) async fn transaction(request: &mut Request) -> Result<Response, Problem> {
    let List(list) = parse_body(request).await?;
    let mut commands = Commands::default();
    encode(list, &mut commands)?;
    commands.push(&[b"EXEC"]);
    // Sent on its own: if it is refused, the commands must not run outside a transaction.
    request.execute(&Commands::of(&[b"MULTI"])).await?.next_ok()?;
    let executed = request.execute_atomic(&commands).await.and_then(|mut replies| {
        (1..commands.count).try_for_each(|_| replies.next_ok().map(drop))?;
        match replies.next_ok()? {
            Reply::Array(executed) => Ok(executed),
            _ => Err(Problem::unavailable("the transaction was aborted")),
        }
    });
    let executed = executed.inspect_err(|_| request.disconnect())?;
    Ok(results(request, executed).await)
}

fn wants_base64(request: &Request) -> bool {
    request.head.headers.get("upstash-encoding").is_some_and(|encoding| encoding == "base64")
}

async fn results(request: &mut Request, mut replies: Replies) -> Response {
    let as_base64 = wants_base64(request);
    let next =
        move || (!replies.0.is_empty()).then(|| CommandResult::new(replies.split(1).0, as_base64));
    request.respond_json(Array::new(std::iter::from_fn(next))).await
}

#[cfg(test)]
mod tests {
    use super::pipeline_commands;

    fn is_accepted(lines: &[&str]) -> bool {
        let commands: Vec<Vec<&str>> = lines.iter().map(|it| it.split(' ').collect()).collect();
        pipeline_commands(&serde_json::to_vec(&commands).unwrap()).is_some()
    }

    #[test]
    fn commands_must_end_and_leave_the_connection_unchanged() {
        for line in [
            "PING",
            "client list",
            "PUBLISH a b",
            "BLPOP a b 0.5",
            "BLMPOP 30 1 a LEFT",
            "XREAD STREAMS block 0",
            "XREADGROUP GROUP block 0 BLOCK 100 STREAMS a >",
            "WAIT 1 100",
            "NOSUCHCOMMAND",
        ] {
            assert!(is_accepted(&[line]), "{line}");
        }
        for line in [
            "select 1",
            "HELLO 3",
            "MULTI",
            "CLIENT REPLY OFF",
            "READONLY",
            "SSUBSCRIBE a",
            "MONITOR",
            "BLPOP a 0",
            "BLPOP a nan",
            "BZMPOP 31 1 a MIN",
            "XREAD BLOCK 1 BLOCK 0 STREAMS a $",
            "WAITAOF 1 0 0",
        ] {
            assert!(!is_accepted(&["PING", line]), "{line}");
        }
        assert!(!is_accepted(&["BLPOP a 20", "BLPOP a 20"]));
    }
}
