//! Executes the commands of a running script on the shards that it holds.

use super::SessionCommands;
use super::replies::Collector;
use super::running::Run;
use crate::clock;
use crate::command::parse::{self, Action, Request};
use crate::command::reply::{ReplyWriter, errors};
use crate::command::session::{ClusterOp, MemoryOp, NodeOp, SessionOp};
use crate::command::spec::{self, Flag, Spec};
use crate::command::{Arg, Args, Command, Time};
use crate::engine::{Outside, Transaction};
use crate::limits::{SCRIPT_BYTES_MAX, SCRIPT_COMMAND_BYTES_KEPT_MAX};
use cluster::group_set::GroupSet;
use cluster::slot::{Group, Slot};
use scripts::{Host, Reply};

const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";
const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";
const TOO_LONG: &str = "OOM the command is too long for a script";
const NOT_LOCAL: &str = "ERR Script attempted to access a non local key in a cluster node";

/// The host of one run.
pub(super) struct Commands<'t, 'e> {
    pub(super) transaction: &'t mut Transaction<'e>,
    pub(super) session: &'t mut dyn SessionCommands,
    pub(super) run: &'t Run,
    pub(super) now: Time,
    /// Whether commands that write are refused.
    pub(super) is_read_only: bool,
    /// Whether there is no memory for what it might write.
    pub(super) is_full: bool,
    /// Groups whose keys were used.
    pub(super) used: GroupSet,
    pub(super) wrote: bool,
    /// Whether a command needed a shard that is not locked.
    pub(super) was_outside: bool,
    pub(super) scratch: &'t mut Scratch,
}

/// Memory that all runs of a worker reuse.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    collector: Collector,
    /// The words of a command, one behind the other, and where they are.
    bytes: Vec<u8>,
    words: Vec<Arg>,
    /// The last error of a command in this run; empty without one.
    last_error: Vec<u8>,
}

impl Scratch {
    /// As each run finds it.
    pub(super) fn reset(&mut self) -> &mut Scratch {
        self.collector.resp3 = false;
        self.last_error.clear();
        self
    }

    /// Whether a script's error is the one that its last failed command got.
    pub(super) fn repeats(&self, error: &[u8]) -> bool {
        !self.last_error.is_empty() && error.starts_with(&self.last_error)
    }
}

impl Commands<'_, '_> {
    /// Executes a command, and returns an error that the commands themselves do not write.
    fn execute(&mut self, args: Args<'_>) -> Result<(), &'static str> {
        let Request { spec, action } = match parse::parse(args, self.now, clock::random_u64()) {
            Ok(request) => request,
            Err(refusal) => match refusal.spec {
                None => return Err("ERR Unknown Redis command called from script"),
                Some(spec) if !spec.takes(args.len()) => {
                    return Err("ERR Wrong number of args calling Redis command from script");
                }
                Some(spec) => {
                    self.session.refused(Some(spec), refusal.text.as_bytes());
                    self.scratch.collector.error(&refusal.text);
                    return Ok(());
                }
            },
        };
        if spec.flags.contains(Flag::NoScript) {
            return Err(NOT_ALLOWED);
        }
        // As in Redis, PUBLISH counts as a write.
        let writes = spec.is_write() || spec.flags.contains(Flag::MayReplicate);
        if writes && self.is_read_only {
            return Err(READ_ONLY);
        }
        // What has begun to write is not stopped half way.
        if self.is_full && !self.wrote && spec.flags.contains(Flag::DenyOom) {
            return Err(errors::OUT_OF_MEMORY);
        }
        self.session.note(spec, args);
        match action {
            Action::Data(command) => self.execute_on_data(spec, &command),
            Action::Session(op) if locks_shards(op) && self.transaction.holds_shards() => {
                Err(NOT_ALLOWED)
            }
            Action::Session(op) => {
                let done = self.session.run(spec, op, args, &mut self.scratch.collector);
                if done { Ok(()) } else { Err(NOT_ALLOWED) }
            }
        }
    }

    fn execute_on_data(
        &mut self,
        spec: &'static Spec,
        command: &Command<'_>,
    ) -> Result<(), &'static str> {
        let mut only = None;
        let refusal = match command {
            Command::Key(name, op) => {
                let (key, _) = only.insert((self.transaction.key(name), op));
                self.note(name, key.group())
            }
            Command::Keys(op) => op.keys().find_map(|name| self.note(name, Slot::of(name).group())),
            Command::Space(_) => {
                self.used = Group::all().collect();
                None
            }
        };
        if let Some(text) = refusal {
            self.scratch.collector.error(&text);
            return Ok(());
        }
        if spec.is_write() && !self.wrote {
            self.wrote = true;
            self.run.write();
        }
        self.session.begin(spec, command);
        let done = match &only {
            Some((key, op)) => self.transaction.run_on_key(key, op, &mut self.scratch.collector),
            None => self.transaction.run(command, &mut self.scratch.collector),
        };
        if done.is_ok() {
            self.session.end(self.scratch.collector.failure());
        }
        match done {
            Ok(()) => Ok(()),
            Err(Outside::Unserved(_)) => Err(NOT_LOCAL),
            Err(Outside::Unlocked) => {
                self.was_outside = true;
                Err(NOT_LOCAL)
            }
        }
    }

    /// Notes that a key is used. Returns why it may not be.
    fn note(&mut self, name: &[u8], group: Group) -> Option<String> {
        self.used.insert(group);
        self.session.refusal(name)
    }
}

/// Whether a command that is not about data locks shards, which would wait for ever for those that
/// the script holds.
fn locks_shards(op: SessionOp) -> bool {
    matches!(
        op,
        SessionOp::Node(NodeOp::Info | NodeOp::Stats)
            | SessionOp::Memory(MemoryOp::Stats)
            | SessionOp::Cluster(ClusterOp::CountKeysInSlot | ClusterOp::GetKeysInSlot)
    )
}

impl Host for Commands<'_, '_> {
    fn call(&mut self, args: &[&[u8]]) -> Reply {
        // A script can pass the same long string many times.
        let len = args.iter().map(|arg| arg.len()).sum();
        if len > SCRIPT_BYTES_MAX {
            return Reply::error(TOO_LONG);
        }
        let (mut bytes, mut words) =
            (std::mem::take(&mut self.scratch.bytes), std::mem::take(&mut self.scratch.words));
        bytes.clear();
        words.clear();
        bytes.reserve(len);
        for arg in args {
            let start = bytes.len() as u32;
            bytes.extend_from_slice(arg);
            words.push(Arg::Span { start, end: bytes.len() as u32 });
        }
        let done = self.execute(Args::new(&bytes, &words));
        if bytes.capacity() + words.capacity() * size_of::<Arg>() <= SCRIPT_COMMAND_BYTES_KEPT_MAX {
            (self.scratch.bytes, self.scratch.words) = (bytes, words);
        }
        let mut reply = self.scratch.collector.take();
        if let Err(text) = done {
            self.session.refused(spec::lookup(args[0]), text.as_bytes());
            reply = Reply::error(text);
        }
        if let Reply::Error(text) = &reply {
            self.scratch.last_error.clone_from(text);
        }
        reply
    }

    fn log(&mut self, level: u8, text: &[u8]) {
        let text = String::from_utf8_lossy(text);
        match level {
            0 => tracing::debug!("script: {text}"),
            1 | 2 => tracing::info!("script: {text}"),
            _ => tracing::warn!("script: {text}"),
        }
    }

    fn now_ms(&self) -> u64 {
        clock::now().0
    }

    fn seed(&mut self) -> u32 {
        clock::random_u64() as u32
    }

    fn set_resp(&mut self, version: u8) {
        self.scratch.collector.resp3 = version == 3;
    }
}
