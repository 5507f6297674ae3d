//! Runs scripts and functions on a worker: finds the program and its keys, locks their shards, and
//! runs it there.

use super::host::{RunHost, Scratch};
use super::libraries::Found;
use super::recent::{Ready, Recent};
use super::replies;
use super::running::{Run, TOO_LONG};
use super::runtimes::Runtimes;
use super::{Call, Commands, Lateness, ScriptRun, Scripting};
use crabcache_common::clock;
use crabcache_engine::engine::{Duty, Engine, Growth, Reach, Requirements, Transaction, Unserved};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::error_codes::FLUSH_INTERRUPTED;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::session::RunOp;
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;
use scripts::{Flags, Reply};
use smallvec::SmallVec;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// What a worker needs to run scripts.
pub struct Runner {
    runtimes: RefCell<Runtimes>,
    run: Arc<Run>,
    /// Called when a run has taken long, and when it has ended then.
    late: Rc<dyn Fn(Lateness)>,
    recent: RefCell<Recent>,
    scratch: RefCell<Scratch>,
}

/// Keys or arguments of a call.
type Words<'a> = SmallVec<&'a [u8], 8>;

/// What a call runs.
enum Program {
    Script(Rc<Ready>),
    Function(Arc<Found>),
}

impl Program {
    fn flags(&self) -> Option<Flags> {
        match self {
            Program::Script(ready) => ready.script.flags,
            Program::Function(found) => Some(found.flags),
        }
    }

    /// Whether it declares that it may write, and does not ask to run on a full node.
    fn needs_memory(&self) -> bool {
        let may_run =
            |flags: Flags| flags.contains(Flags::ALLOW_OOM) || flags.contains(Flags::NO_WRITES);
        !self.flags().is_none_or(may_run)
    }

    fn source(&self) -> &[u8] {
        match self {
            Program::Script(ready) => &ready.script.source,
            Program::Function(found) => &found.library.source,
        }
    }

    /// Whether it is known to use only KEYS.
    fn is_modest(&self) -> bool {
        match self {
            Program::Script(ready) => ready.is_modest(),
            Program::Function(found) => found.is_modest,
        }
    }
}

const KEYS_NEGATIVE: &str = "ERR Number of keys can't be negative";
const KEYS_MISSING: &str = "ERR Number of keys can't be greater than number of args";
const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
const MAY_WRITE: &str = "ERR Can not execute a script with write flag using *_ro command.";
const NO_MEMORY: &str = "OOM allow-oom flag is not set on the script, can not run it when used \
                         memory > 'maxmemory'";
const NO_CLUSTER: &str = "ERR Can not run script on cluster, 'no-cluster' flag is set.";

impl Runner {
    /// What a worker runs scripts with. `late` is called while a run takes long, and when such a
    /// run has ended.
    pub fn new(scripting: &Scripting, late: impl Fn(Lateness) + 'static) -> Runner {
        Runner {
            runtimes: RefCell::default(),
            run: scripting.running.add(),
            late: Rc::new(late),
            recent: RefCell::default(),
            scratch: RefCell::default(),
        }
    }

    /// Runs a script or function and writes its reply. Returns whether it has written.
    ///
    /// # Errors
    /// When the node does not have the required role for the group of a key: nothing was done.
    pub fn run<W: ReplyWriter>(
        &self,
        scripting: &Scripting,
        engine: &Engine,
        call: Call<'_>,
        commands: &mut impl Commands,
        out: &mut W,
    ) -> Result<bool, Unserved> {
        let (count, program) = match self.find(scripting, call) {
            Ok(found) => found,
            Err(text) => {
                out.error(&text);
                return Ok(false);
            }
        };
        let (keys, rest) = (call.args.from(3).take(count), call.args.from(3 + count));
        let is_large = |word: &[u8]| word.len() >= SHARED_VALUE_BYTES_MIN;
        let room = rest.iter().any(is_large).then(|| {
            let large = (0..rest.len()).map(|i| (keys.get(0), rest.value(i)));
            engine.make_room_for_several(large.filter(|(_, v)| is_large(v.bytes())), call.when.now)
        });
        let (keys, rest): (Words<'_>, Words<'_>) = (keys.iter().collect(), rest.iter().collect());
        let started = Started { runner: self, call, program: &program, keys: &keys, rest: &rest };
        let result = started.run(engine, commands);
        drop(room);
        self.collect_garbage(call.op);
        let (reply, wrote) = result?;
        self.answer(&reply, out);
        Ok(wrote)
    }

    /// Whether a call runs a script or function that declares that it writes nothing. Compiles it,
    /// so that it takes less time later.
    pub fn reads_only(&self, scripting: &Scripting, op: RunOp, args: Args<'_>) -> bool {
        let flags = self.program(scripting, op, args.get(1)).ok().and_then(|found| found.flags());
        flags.is_some_and(|flags| flags.contains(Flags::NO_WRITES))
    }

    /// Whether a call is known to use only the keys that it declares.
    pub fn is_modest(&self, scripting: &Scripting, op: RunOp, args: Args<'_>) -> bool {
        self.program(scripting, op, args.get(1)).is_ok_and(|program| program.is_modest())
    }

    /// Keeps the script with this hash available until [`Runner::unpin_all`], also if the node
    /// forgets it meanwhile. Returns false if it is unknown.
    pub(crate) fn pin(&self, scripting: &Scripting, hash: &[u8]) -> bool {
        let mut recent = self.recent.borrow_mut();
        recent.named(scripting, hash).map(|ready| recent.pinned.push(ready)).is_some()
    }

    /// Releases the pinned scripts.
    pub(crate) fn unpin_all(&self) {
        self.recent.borrow_mut().pinned.clear();
    }

    /// Adds what a call needs to the requirements of its transaction.
    pub fn require<'c>(&self, scripting: &Scripting, call: Call<'c>, needs: &mut Requirements<'c>) {
        // A function may be replaced by one that uses other keys before the transaction runs it.
        let is_modest = !call.op.is_function() && self.is_modest(scripting, call.op, call.args);
        if let Ok(count) = keys(call) {
            let (keys, rest) = (call.args.from(3).take(count), call.args.from(3 + count));
            needs.add_script(keys, rest, is_modest);
        }
    }

    /// Runs a script or function as a part of a transaction, and writes its reply. The time of all
    /// scripts of the transaction counts together, since `since` in monotonic nanoseconds.
    ///
    /// Returns its error if it ran out of memory or time while the transaction can be refused.
    pub fn run_within<W: ReplyWriter>(
        &self,
        scripting: &Scripting,
        transaction: &mut Transaction<'_>,
        (call, since): (Call<'_>, u64),
        commands: &mut impl Commands,
        out: &mut W,
    ) -> Option<String> {
        let found = match self.run.refusal(since, transaction.is_admitted()) {
            Some(reason) => Err(format!("ERR {reason}")),
            None => self.find(scripting, call),
        };
        let (count, program) = match found {
            Ok(found) => found,
            Err(text) => {
                out.error(&text);
                return shortage(text.as_bytes(), transaction);
            }
        };
        let keys: Words<'_> = call.args.from(3).take(count).iter().collect();
        let rest: Words<'_> = call.args.from(3 + count).iter().collect();
        let started = Started { runner: self, call, program: &program, keys: &keys, rest: &rest };
        let (reply, ..) = started.run_within(transaction, since, commands);
        self.collect_garbage(call.op);
        self.answer(&reply, out);
        if let Reply::Error(text) = &reply { shortage(text, transaction) } else { None }
    }

    /// The number of keys and the program of a call. Which mistake is reported first is as in
    /// Redis.
    fn find(&self, scripting: &Scripting, call: Call<'_>) -> Result<(usize, Program), String> {
        self.prepare(scripting, call.op)?;
        if call.op.is_function() {
            let program = self.program(scripting, call.op, call.args.get(1))?;
            return Ok((keys(call)?, allowed(program, call)?));
        }
        let count = keys(call)?;
        Ok((count, allowed(self.program(scripting, call.op, call.args.get(1))?, call)?))
    }

    /// What a command with this first argument runs.
    fn program(&self, scripting: &Scripting, op: RunOp, name: &[u8]) -> Result<Program, String> {
        let mut recent = self.recent.borrow_mut();
        Ok(match op {
            RunOp::Eval | RunOp::EvalRo => Program::Script(recent.with_source(scripting, name)?),
            RunOp::EvalSha | RunOp::EvalShaRo => {
                Program::Script(recent.named(scripting, name).ok_or(NO_SCRIPT)?)
            }
            RunOp::Fcall | RunOp::FcallRo => {
                let libraries = &scripting.libraries;
                Program::Function(libraries.find(name).ok_or_else(|| libraries.not_found())?)
            }
        })
    }

    /// Writes the reply of the last run.
    fn answer(&self, reply: &Reply, out: &mut impl ReplyWriter) {
        match reply {
            Reply::Error(text) if self.scratch.borrow().repeats(text) => {
                out.repeated_error(&String::from_utf8_lossy(text));
            }
            _ => replies::write(reply, out),
        }
    }

    fn collect_garbage(&self, op: RunOp) {
        if let Some(runtime) = self.runtimes.borrow_mut().get(op.is_function()) {
            runtime.collect_garbage();
        }
    }

    /// Frees memory that scripts and functions no longer need. Call it regularly.
    pub fn maintain(&self, scripting: &Scripting) {
        self.runtimes.borrow_mut().maintain(scripting);
    }

    /// Creates the runtime for a command if there is none yet. The error is the text of a reply.
    fn prepare(&self, scripting: &Scripting, op: RunOp) -> Result<(), String> {
        let mut runtimes = self.runtimes.borrow_mut();
        if runtimes.get(op.is_function()).is_none() {
            let (run, late) = (self.run.clone(), self.late.clone());
            runtimes.create(scripting, op.is_function(), move || run.check(&*late))?;
        }
        Ok(())
    }
}

/// A call whose program and keys are known.
struct Started<'a> {
    runner: &'a Runner,
    call: Call<'a>,
    program: &'a Program,
    keys: &'a [&'a [u8]],
    rest: &'a [&'a [u8]],
}

impl Started<'_> {
    fn run(
        &self,
        engine: &Engine,
        commands: &mut impl Commands,
    ) -> Result<(Reply, bool), Unserved> {
        if self.program.is_modest() {
            let (reply, wrote, was_outside) =
                self.run_on(engine, Reach::Keys(self.keys), commands)?;
            if !was_outside || wrote {
                return Ok((reply, wrote));
            }
        }
        // In a cluster this says whether the node serves the keys.
        if self.call.when.duty != Duty::Any {
            engine.transact(Reach::Keys(self.keys), self.call.when, |_| ())?;
        }
        let (reply, wrote, _) = self.run_on(engine, Reach::All, commands)?;
        Ok((reply, wrote))
    }

    /// Locks shards and runs the program on them.
    fn run_on(
        &self,
        engine: &Engine,
        reach: Reach<'_>,
        commands: &mut impl Commands,
    ) -> Result<(Reply, bool, bool), Unserved> {
        engine.transact(reach, self.call.when, |transaction| {
            let mut done = self.run_within(transaction, clock::monotonic_nanos(), commands);
            if transaction.complete_flush().is_err() {
                done.0 = Reply::error(FLUSH_INTERRUPTED);
            }
            done
        })
    }

    /// Runs the program on locked shards; its time counts since `since`. Returns also whether it
    /// has written, and whether it needed another shard.
    fn run_within(
        &self,
        transaction: &mut Transaction<'_>,
        since: u64,
        commands: &mut impl Commands,
    ) -> (Reply, bool, bool) {
        let Runner { run, late, .. } = self.runner;
        let flags = self.program.flags().unwrap_or_default();
        let arg_bytes = self.rest.iter().map(|arg| arg.len() as u64).sum();
        if self.program.needs_memory()
            && !transaction.is_admitted()
            && (commands.is_full() || !transaction.has_room(Growth::Adds(arg_bytes)))
        {
            transaction.count_refusal();
            return (Reply::error(NO_MEMORY), false, false);
        }
        let function = match self.program {
            Program::Script(_) => None,
            Program::Function(found) => Some((&*found.name, self.call.args)),
        };
        run.begin(function, since, transaction.is_admitted());
        let mut scratch = self.runner.scratch.borrow_mut();
        let state = ScriptRun {
            transaction,
            is_read_only: self.call.op.is_read_only() || flags.contains(Flags::NO_WRITES),
            allows_oom: flags.contains(Flags::ALLOW_OOM),
            arg_bytes,
            args: self.rest,
            source: self.program.source(),
            needs_other_shards: false,
            wrote: run.wrote(),
        };
        let mut host = RunHost { run: state, commands, scratch: scratch.reset() };
        let mut runtimes = self.runner.runtimes.borrow_mut();
        let reply = match (runtimes.get(self.call.op.is_function()), self.program) {
            (None, _) => Reply::Null,
            (Some(runtime), Program::Script(ready)) => {
                runtime.eval(&mut host, &ready.script, self.keys, self.rest)
            }
            (Some(runtime), Program::Function(found)) => {
                runtime.call(&mut host, &found.library, &found.name, self.keys, self.rest)
            }
        };
        let (wrote, was_outside) = (host.run.has_written(), host.run.needs_other_shards);
        if run.end() {
            late(Lateness::Over);
        }
        if let (true, Program::Script(ready)) = (was_outside, self.program) {
            self.runner.recent.borrow_mut().went_outside(ready);
        }
        (reply, wrote, was_outside)
    }
}

/// A script's error, if it reports a lack of memory or time and nothing has been written.
#[cold]
fn shortage(error: &[u8], transaction: &Transaction<'_>) -> Option<String> {
    let text = String::from_utf8_lossy(error);
    let reasons = [TOO_LONG, "not enough memory", "the script's reply exceeds"];
    let is_shortage = text.starts_with("OOM ") || reasons.iter().any(|it| text.contains(it));
    (is_shortage && !transaction.is_admitted()).then(|| text.into_owned())
}

/// How many keys a call declares.
fn keys(call: Call<'_>) -> Result<usize, String> {
    let refusal = match call.op.is_function() {
        true => "ERR Bad number of keys provided",
        false => errors::NOT_AN_INTEGER,
    };
    let count = number::integer(call.args.get(2)).ok_or(refusal)?;
    let count = usize::try_from(count).map_err(|_| KEYS_NEGATIVE)?;
    if count > call.args.len().saturating_sub(3) { Err(KEYS_MISSING.into()) } else { Ok(count) }
}

/// The program of a call, if it may run.
fn allowed(program: Program, call: Call<'_>) -> Result<Program, String> {
    let flags = program.flags();
    let refuses = |wanted: Flags| flags.is_some_and(|flags| flags.contains(wanted));
    if call.op.is_read_only() && flags.is_some() && !refuses(Flags::NO_WRITES) {
        return Err(MAY_WRITE.into());
    }
    let is_distributed = call.when.duty != Duty::Any && !call.database.is_pinned();
    if is_distributed && refuses(Flags::NO_CLUSTER) {
        return Err(NO_CLUSTER.into());
    }
    Ok(program)
}
