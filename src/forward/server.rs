//! Executes forwarded commands, of other nodes and of this one, in order and only while it serves
//! their groups. Knows no connection.
//!
//! ```text
//! call, answer  (length u32 | message)*      Forward and Forwarded of `cluster::message`, in order
//! ```
//!
//! Large values are copied to buffers of the engine, which are stored as they are, so that nothing
//! long is copied while a shard is locked.

use super::transaction::Tickets;
use super::{ClusterAccess, ClusterSnapshot};
use crate::command::parse::{self, Action, Refusal, Request};
use crate::command::reply::ReplyWriter;
use crate::command::{Arg, Args, Command, KeyOp, ScanOp, SpaceOp, Time};
use crate::engine::{Access, Duty, Engine, Unserved};
use crate::limits::{
    FORWARD_CALL_MS_MAX, FORWARD_REPLY_BYTES_MAX, FORWARD_SCAN_COUNT_MAX, FORWARD_SPACES_MAX,
    FORWARD_TURN_NANOS_MAX, PEER_DATA_MESSAGE_BYTES_MAX, SHARED_VALUE_BYTES_MIN,
    VALUE_BYTES_MAX_RELAXED,
};
use crate::messages::Cause;
use crate::resp::{
    DecodeLimits, Decoder, Encoder, Output, Step, Version, number, split_command, value_end,
};
use crate::wal::log::Log;
use crate::{clock, peer};
use bytes::{Buf, Bytes};
use cluster::group_set::GroupSet;
use cluster::message::{Forward, Forwarded, Message, Undone};
use cluster::record::Seq;
use cluster::slot::{Group, Slot};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// This node as one that carries out forwarded commands.
pub struct Here {
    pub(super) engine: Arc<Engine>,
    log: Option<Arc<Log>>,
    pub(super) outlook: Arc<dyn ClusterAccess>,
    pub(super) spaces: Semaphore,
    pub(super) tickets: Arc<Tickets>,
}

/// Commands on keys, each with one group, or a single command on all keys of some groups.
pub(super) struct Job<'a> {
    pub(super) request: &'a [u8],
    pub(super) version: Version,
    pub(super) readonly: bool,
    pub(super) groups: Option<&'a GroupSet>,
    /// Whether the request is one transaction.
    pub(super) is_transaction: bool,
    /// Whether another node sent them. This node's own commands are counted where clients send
    /// them.
    pub(super) of_others: bool,
}

/// Records that replies depend on and that are not on disk yet.
pub(super) type Waits = Vec<(Group, Seq)>;

pub(super) type Parsed<'a> = Result<Request<'a>, Refusal>;

pub(super) const NOT_FORWARDED: &str = "ERR This command is not forwarded";

impl Here {
    /// Creates it for this engine and log.
    pub fn new(
        engine: Arc<Engine>,
        log: Option<Arc<Log>>,
        outlook: Arc<dyn ClusterAccess>,
    ) -> Here {
        let spaces = Semaphore::new(FORWARD_SPACES_MAX);
        Here { engine, log, outlook, spaces, tickets: Tickets::new() }
    }

    /// Executes a job, appends the replies to `out`, and returns whether anything was written. At
    /// least the first command was answered. The rest was not executed, because this node does not
    /// serve a group, or because the replies are long.
    ///
    /// # Errors
    /// When nothing was executed. Invalid requests are refused.
    pub(super) fn execute(
        &self,
        job: &Job<'_>,
        waits: &mut Waits,
        out: &mut Vec<u8>,
    ) -> Result<bool, Undone> {
        let (now, chance, began) = (clock::now(), clock::random_u64(), clock::monotonic_nanos());
        let Some(sight) = self.outlook.look().filter(|sight| sight.leased) else {
            return Err(Undone::Refused);
        };
        let Some(words) = Words::of(&self.engine, job.request, now) else {
            return Err(Undone::Refused);
        };
        let mut commands = words.commands();
        let about = if job.is_transaction { commands.next() } else { None };
        let parsed = commands.map(|args| self.checked(parse::parse(args, now, chance)));
        let parsed: Vec<Parsed<'_>> = parsed.collect();
        let wrote = parsed.iter().flatten().any(|request| request.spec.is_write());
        let (mut output, version) = (Output::new(), job.version);
        let refused = [false, true].map(|writes| self.outlook.refuses(writes));
        let paused = [false, true].map(|writes| self.outlook.pauses(writes));
        let duty = if job.readonly && !wrote { Duty::Copy } else { Duty::Primary };
        let work = Work { here: self, sight: &sight, duty, refused, paused, now };
        match (about, job.groups) {
            (Some(about), _) => {
                work.on_transaction(about, &parsed, waits, (&mut output, version))?;
            }
            (None, Some(groups)) => {
                work.on_all_keys(&parsed, groups, &mut Encoder::new(&mut output, version))?;
            }
            (None, None) => work.on_keys(&parsed, waits, (&mut output, version))?,
        }
        let from = out.len();
        output.move_to(out);
        if job.of_others {
            let elements = number(out, from, b'*').filter(|_| job.is_transaction);
            let from = elements.map_or(from, |(_, from)| from);
            self.count(&parsed, &out[from..], clock::monotonic_nanos() - began);
        }
        Ok(wrote)
    }

    /// Counts commands and their replies, in order.
    fn count(&self, parsed: &[Parsed<'_>], answers: &[u8], nanos: u64) {
        let (nanos_each, mut at) = (nanos / parsed.len().max(1) as u64, 0);
        for parsed in parsed {
            let Some(kind) = answers.get(at) else { break };
            let failed = *kind == b'-';
            if let Ok(request) = parsed {
                self.outlook.carried_out(request.spec, nanos_each, failed);
            }
            at = value_end(answers, at).unwrap_or(answers.len());
        }
    }

    /// Waits for a limited time until replies may be sent, because everything they depend on is on
    /// disk. Returns whether they may.
    pub(super) async fn wait_durable(&self, mut waits: Waits) -> bool {
        let Some(log) = self.log.as_deref().filter(|_| !waits.is_empty()) else { return true };
        let durable = async {
            loop {
                let round = log.rounds();
                waits.retain(|&(group, seq)| log.is_gating() && !log.is_durable(group, seq));
                if waits.is_empty() {
                    return true;
                }
                if waits.iter().any(|&(group, seq)| log.is_gone(group, seq)) {
                    return false;
                }
                log.ask(1);
                log.round_behind(round).await;
            }
        };
        let longest = Duration::from_millis(FORWARD_CALL_MS_MAX);
        tokio::time::timeout(longest, durable).await.unwrap_or(false)
    }

    /// Waits for a limited time until the log accepts more, and returns whether it does.
    pub(super) async fn has_room(&self) -> bool {
        let Some(log) = self.log.as_deref().filter(|log| log.is_full()) else { return true };
        let emptied = async {
            loop {
                let round = log.rounds();
                if !log.is_full() {
                    break;
                }
                log.ring();
                log.round_behind(round).await;
            }
            true
        };
        let longest = Duration::from_millis(crate::limits::FORWARD_WAIT_MS_MAX);
        tokio::time::timeout(longest, emptied).await.unwrap_or(false)
    }

    fn checked<'a>(&self, parsed: Parsed<'a>) -> Parsed<'a> {
        let request = parsed?;
        match &request.action {
            Action::Data(command) if self.takes(command) => Ok(request),
            Action::Data(_) => Err(refusal(&request, "ERR key is not allowed on its node")),
            Action::Session(_) => Err(refusal(&request, NOT_FORWARDED)),
        }
    }

    fn takes(&self, command: &Command<'_>) -> bool {
        let validation = self.outlook.validation();
        let bytes_max = validation.key_bytes_max();
        let mut all = true;
        each_key(command, |key| all &= key.len() <= bytes_max && validation.allows_key(key));
        all
    }

    pub(super) fn note(&self, group: Group, seq: Seq, waits: &mut Waits) {
        if let Some(log) = &self.log
            && log.is_gating()
            && !log.is_durable(group, seq)
        {
            waits.push((group, seq));
        }
    }
}

/// A job being executed.
pub(super) struct Work<'a> {
    pub(super) here: &'a Here,
    sight: &'a ClusterSnapshot,
    pub(super) duty: Duty,
    /// Why reads, and writes, are refused now.
    refused: [Option<String>; 2],
    /// Whether reads, and writes, are paused.
    paused: [bool; 2],
    pub(super) now: Time,
}

impl Work<'_> {
    pub(super) fn refusal(&self, parsed: &Parsed<'_>) -> Option<&str> {
        let request = parsed.as_ref().ok()?;
        self.refused[usize::from(request.spec.is_write())].as_deref()
    }

    /// Whether a command has to wait. Its sender does that, since this thread serves all nodes.
    pub(super) fn is_paused(&self, parsed: &Parsed<'_>) -> bool {
        let Ok(Request { spec, action }) = parsed else { return false };
        self.paused[usize::from(spec.is_write())]
            || matches!(action, Action::Data(command) if self.here.outlook.is_locked_out(command))
    }

    fn on_all_keys(
        &self,
        parsed: &[Parsed<'_>],
        groups: &GroupSet,
        answer: &mut Encoder<'_>,
    ) -> Result<(), Undone> {
        for group in groups.iter() {
            self.keeps(group).map_err(elsewhere)?;
        }
        for parsed in parsed {
            if let Some(text) = self.refusal(parsed) {
                answer.error(text);
                continue;
            }
            if self.is_paused(parsed) {
                return Err(Undone::Paused);
            }
            match parsed {
                Ok(Request { action: Action::Data(Command::Space(op)), .. }) => {
                    let engine = &self.here.engine;
                    let op = &in_steps(op);
                    engine.execute_within(op, groups, self.now, answer).map_err(elsewhere)?;
                }
                Ok(_) => answer.error(NOT_FORWARDED),
                Err(refusal) => answer.error(&refusal.text),
            }
        }
        Ok(())
    }

    /// Executes commands in order, up to the first one whose group this node does not serve or that
    /// is paused, or until the replies are long.
    fn on_keys(
        &self,
        parsed: &[Parsed<'_>],
        waits: &mut Waits,
        (output, version): (&mut Output, Version),
    ) -> Result<(), Undone> {
        for (i, parsed) in parsed.iter().enumerate() {
            if i > 0 && output.len() >= FORWARD_REPLY_BYTES_MAX {
                break;
            }
            let answer = &mut Encoder::new(output, version);
            if let Some(text) = self.refusal(parsed) {
                answer.error(text);
                continue;
            }
            let request = parsed.as_ref().ok();
            let _cause = request.map(|request| cause(request).begin());
            let done = match parsed {
                _ if self.is_paused(parsed) => Err(Undone::Paused),
                Ok(Request { action: Action::Data(Command::Key(name, op)), .. }) => {
                    self.on_key(name, op, waits, answer).map_err(elsewhere)
                }
                Ok(Request { action: Action::Data(command @ Command::Keys(_)), .. }) => {
                    self.on_several_keys(command, waits, answer).map_err(elsewhere)
                }
                Ok(_) => {
                    answer.error(NOT_FORWARDED);
                    Ok(())
                }
                Err(refusal) => {
                    answer.error(&refusal.text);
                    Ok(())
                }
            };
            match done {
                Err(_) if i > 0 => break,
                done => done?,
            }
        }
        Ok(())
    }

    fn on_key(
        &self,
        name: &[u8],
        op: &KeyOp<'_>,
        waits: &mut Waits,
        answer: &mut Encoder<'_>,
    ) -> Result<(), Unserved> {
        let engine = &self.here.engine;
        let key = engine.key(name);
        let (group, shard) = (key.group(), engine.shard_of(&key));
        self.keeps(group)?;
        let needs_room = op.may_need_room();
        let room = needs_room.then(|| engine.make_room_for(shard, &key, op, self.now));
        let mut locked = engine.lock(shard);
        if !self.duty.allows(&locked, group) {
            return Err(Unserved(group));
        }
        locked.execute_as(&key, op, self.now, Access::Counted, answer);
        locked.write_rest(answer);
        let seq = locked.log_seq(group);
        drop(locked);
        drop(room);
        self.here.note(group, seq, waits);
        Ok(())
    }

    fn on_several_keys(
        &self,
        command: &Command<'_>,
        waits: &mut Waits,
        answer: &mut Encoder<'_>,
    ) -> Result<(), Unserved> {
        let mut kept = Ok(());
        each_key(command, |key| kept = kept.and(self.keeps(Slot::of(key).group())));
        kept?;
        let engine = &self.here.engine;
        engine.execute_for(command, self.duty, self.now, Access::Counted, answer)?;
        each_key(command, |key| {
            let group = Slot::of(key).group();
            self.here.note(group, engine.log_seq(group), waits);
        });
        Ok(())
    }

    /// Whether this node has the required role for the group, as far as it knows.
    pub(super) fn keeps(&self, group: Group) -> Result<(), Unserved> {
        let ClusterSnapshot { me, topology, .. } = self.sight;
        let kept = topology.owner(group) == Some(*me)
            || self.duty == Duty::Copy && topology.holders(group).nodes().any(|node| node == *me);
        if kept { Ok(()) } else { Err(Unserved(group)) }
    }
}

/// SCAN with a great COUNT looks at fewer items at once, which it may.
fn in_steps<'a>(op: &SpaceOp<'a>) -> SpaceOp<'a> {
    match *op {
        SpaceOp::Scan(op) => {
            SpaceOp::Scan(ScanOp { count: op.count.min(FORWARD_SCAN_COUNT_MAX), ..op })
        }
        other => other,
    }
}

/// The cause recorded for key changes while another node's request is executed.
pub(super) fn cause(request: &Request<'_>) -> Cause {
    let op = match &request.action {
        Action::Data(Command::Key(_, op)) => Some(op),
        Action::Data(Command::Keys(_) | Command::Space(_)) | Action::Session(_) => None,
    };
    Cause::new(0, request.spec, op)
}

pub(super) fn elsewhere(_: Unserved) -> Undone {
    Undone::Elsewhere
}

fn refusal(request: &Request<'_>, text: &'static str) -> Refusal {
    Refusal { spec: Some(request.spec), text: text.into() }
}

fn each_key(command: &Command<'_>, mut visit: impl FnMut(&[u8])) {
    match command {
        Command::Key(name, _) => visit(name),
        Command::Keys(op) => op.keys().for_each(visit),
        Command::Space(
            SpaceOp::DbSize
            | SpaceOp::Keys { .. }
            | SpaceOp::Scan(_)
            | SpaceOp::RandomKey { .. }
            | SpaceOp::Flush,
        ) => {}
    }
}

/// Appends a message to a call or its reply.
pub(super) fn put(message: &Message<'_>, out: &mut Vec<u8>) {
    let at = out.len();
    out.extend_from_slice(&[0; 4]);
    message.encode(out);
    let len = u32::try_from(out.len() - at - 4).unwrap_or(u32::MAX);
    out[at..at + 4].copy_from_slice(&len.to_le_bytes());
}

/// Takes the next message from the front.
pub(super) fn take(body: &mut Bytes) -> Option<Bytes> {
    let len = usize::try_from(body.try_get_u32_le().ok()?).ok()?;
    (len <= body.len()).then(|| body.split_to(len))
}

impl Here {
    /// Answers a call of [`FORWARD_CALL`](super::FORWARD_CALL) on the data plane's thread, in turns
    /// that let other work run. There is no reply if it is unknown whether the writes are valid.
    pub fn answer(self: &Arc<Here>, body: Bytes) -> peer::Answer {
        let here = self.clone();
        Box::pin(async move { here.carry_out(body).await })
    }

    async fn carry_out(self: Arc<Here>, mut body: Bytes) -> Option<Bytes> {
        let (mut out, mut waits, mut wrote) = (Vec::new(), Waits::new(), false);
        let has_room = self.has_room().await;
        let began = clock::monotonic_nanos();
        let mut turn = began;
        while !body.is_empty() {
            let bytes = take(&mut body)?;
            let Ok(Message::Forward(forward)) = Message::decode(&bytes) else { return None };
            let mut reply = Vec::new();
            let done = if !has_room {
                Err(Undone::Full)
            } else if out.len() >= FORWARD_REPLY_BYTES_MAX {
                Err(Undone::Refused)
            } else if forward.groups.is_some() {
                let done = self.clone().on_all_keys(bytes.clone()).await?;
                reply = done.1;
                done.0
            } else if is_script(forward.request, forward.transaction) {
                self.run_script(&job(&forward), &mut waits, &mut reply).await
            } else {
                self.execute(&job(&forward), &mut waits, &mut reply)
            };
            wrote |= done == Ok(true);
            if reply.len() > PEER_DATA_MESSAGE_BYTES_MAX - 2 * FORWARD_REPLY_BYTES_MAX {
                leave_out_last(&mut reply);
            }
            let forwarded = match done {
                Ok(_) => Forwarded::Reply(&reply),
                Err(why) => Forwarded::Undone(why),
            };
            put(&Message::Forwarded(forwarded), &mut out);
            if clock::monotonic_nanos() - turn > FORWARD_TURN_NANOS_MAX {
                tokio::task::yield_now().await;
                turn = clock::monotonic_nanos();
            }
        }
        if let Some(time) = self.outlook.slowed().filter(|_| wrote) {
            time.await;
        }
        let durable = self.wait_durable(waits).await;
        (durable && (!wrote || self.outlook.was_leased_since(began))).then(|| out.into())
    }

    /// Runs a script, or a transaction with scripts. Otherwise like [`Here::execute`].
    pub(super) async fn run_script(
        &self,
        job: &Job<'_>,
        waits: &mut Waits,
        out: &mut Vec<u8>,
    ) -> Result<bool, Undone> {
        if self.outlook.look().is_none_or(|sight| !sight.leased) {
            return Err(Undone::Refused);
        }
        let Some(watches) = self.tickets.watches(job.request) else {
            let mut output = Output::new();
            Encoder::new(&mut output, job.version).null_array();
            output.move_to(out);
            return Ok(false);
        };
        let ran = self.outlook.run_script(job.request, watches, job.version, job.readonly).await?;
        ran.used.iter().for_each(|group| self.note(group, self.engine.log_seq(group), waits));
        out.extend_from_slice(&ran.reply);
        Ok(ran.wrote)
    }

    /// Executes a command on all keys, which takes long, on a thread of its own. Only a few run at
    /// a time.
    async fn on_all_keys(self: Arc<Here>, bytes: Bytes) -> Option<(Result<bool, Undone>, Vec<u8>)> {
        let here = self.clone();
        let _permit = self.spaces.acquire().await.ok()?;
        let done = tokio::task::spawn_blocking(move || {
            let mut reply = Vec::new();
            let Ok(Message::Forward(forward)) = Message::decode(&bytes) else {
                return (Err(Undone::Refused), reply);
            };
            (here.execute(&job(&forward), &mut Waits::new(), &mut reply), reply)
        });
        done.await.ok()
    }
}

/// Replaces the last reply by an error, because nothing is executed after a long one.
fn leave_out_last(reply: &mut Vec<u8>) {
    let mut last = 0;
    while let Some(end) = value_end(reply, last).filter(|end| *end < reply.len()) {
        last = end;
    }
    reply.truncate(last);
    reply.extend_from_slice(b"-ERR The answer is too long to be forwarded\r\n");
}

/// Whether a transaction is a script or has scripts, so that a worker executes it.
pub(super) fn is_script(request: &[u8], is_transaction: bool) -> bool {
    let name = || split_command(request).and_then(|words| words.first().copied());
    is_transaction && name().is_some_and(|name| name != b"WATCH" && name != b"EXEC")
}

fn job<'a>(forward: &'a Forward<'a>) -> Job<'a> {
    Job {
        request: forward.request,
        version: if forward.resp3 { Version::Resp3 } else { Version::Resp2 },
        readonly: forward.readonly,
        groups: forward.groups.as_ref(),
        is_transaction: forward.transaction,
        of_others: true,
    }
}

/// The arguments of several commands.
pub(super) struct Words<'a> {
    buffer: &'a [u8],
    args: Vec<Arg>,
    /// Index after the last argument of each command.
    ends: Vec<usize>,
}

impl<'a> Words<'a> {
    /// Decodes commands; `None` unless the bytes are complete commands.
    pub(super) fn of(engine: &Engine, request: &'a [u8], now: Time) -> Option<Words<'a>> {
        let mut decoder = Decoder::new(DecodeLimits::authenticated(VALUE_BYTES_MAX_RELAXED));
        let (mut args, mut ends, mut at) = (Vec::new(), Vec::new(), 0);
        while at < request.len() {
            let Step::Command { used } = decoder.decode(request, at, &mut args).ok()? else {
                return None;
            };
            at += used;
            ends.push(args.len());
        }
        let mut before = 0;
        for arg in &mut args {
            if let Arg::Span { start, end } = *arg
                && let Some(bytes) = request.get(start as usize..end as usize)
                && bytes.len() >= SHARED_VALUE_BYTES_MIN
                && let Some(value) = stored_as_it_is(engine, bytes, before, now)
            {
                before += value.len() as u64;
                *arg = Arg::Shared(value);
            }
        }
        Some(Words { buffer: request, args, ends })
    }

    /// The commands in order.
    pub(super) fn commands(&self) -> impl Iterator<Item = Args<'_>> {
        let starts = std::iter::once(&0).chain(&self.ends);
        starts.zip(&self.ends).map(|(from, to)| Args::new(self.buffer, &self.args[*from..*to]))
    }
}

/// Copies a value to a buffer of the engine, after `before` bytes of other values. `None` if there
/// is not enough free memory, in which case storing it makes space.
fn stored_as_it_is(engine: &Engine, bytes: &[u8], before: u64, now: Time) -> Option<Bytes> {
    let mut buffer = engine.buffer(bytes.len())?;
    if !engine.claim(&mut buffer, bytes.len(), before, now) {
        return None;
    }
    buffer.copy_from_slice(bytes);
    Some(buffer.freeze())
}

#[cfg(test)]
mod tests {
    use super::{Words, leave_out_last};
    use crate::command::{Time, Value};
    use crate::engine::{Engine, EngineOptions};
    use crate::limits::SHARED_VALUE_BYTES_MIN;
    use crate::resp::write_command;

    #[test]
    fn what_was_done_before_a_long_answer_is_told() {
        let mut reply = b":1\r\n$2\r\nab\r\n*2\r\n:1\r\n$3\r\nabc\r\n".to_vec();
        leave_out_last(&mut reply);
        let told = b":1\r\n$2\r\nab\r\n-ERR The answer is too long to be forwarded\r\n";
        assert_eq!(reply, told);
        reply = b"$1\r\na\r\n".to_vec();
        leave_out_last(&mut reply);
        assert_eq!(reply, &told[12..]);
    }

    #[test]
    fn long_values_are_ready_before_a_shard_is_locked() {
        let engine = Engine::new(&EngineOptions::default());
        let (long, short) = (vec![7; SHARED_VALUE_BYTES_MIN], vec![8; SHARED_VALUE_BYTES_MIN - 1]);
        let mut request = Vec::new();
        write_command([&b"SET"[..], b"a", &long].into_iter(), &mut request);
        write_command([&b"SET"[..], b"b", &short].into_iter(), &mut request);
        let words = Words::of(&engine, &request, Time(0)).expect("whole commands");
        let values: Vec<Value<'_>> = words.commands().map(|args| args.value(2)).collect();
        assert!(matches!(values[0], Value::Shared(value) if *value == long));
        assert!(matches!(values[1], Value::Slice(value) if value == short));
        assert_eq!(engine.big_bytes(), SHARED_VALUE_BYTES_MIN as u64);
        assert!(Words::of(&engine, &request[..request.len() - 1], Time(0)).is_none());
    }
}
