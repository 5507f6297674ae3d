//! Runs scripts and functions on a worker: finds the program and its keys, locks their shards, and
//! runs it there.

use super::host::Commands;
use super::libraries::Found;
use super::reach::uses_only_keys;
use super::replies::{self, Collector};
use super::running::{Run, What};
use super::{Call, RunReport, Scripting, SessionCommands};
use crate::clock;
use crate::command::Args;
use crate::command::parse::number;
use crate::command::reply::{ReplyWriter, errors};
use crate::command::session::RunOp;
use crate::engine::{Duty, Engine, Reach, Requirements, Transaction, Unserved};
use crate::limits::{SCRIPT_BYTES_MAX, SCRIPT_REPLY_BYTES_MAX, SHARED_VALUE_BYTES_MIN};
use cluster::group_set::GroupSet;
use scripts::{Bounds, Flags, LOADED_MAX, Origin, Reply, Runtime, Script, Sha1};
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

/// What a worker needs to run scripts.
pub struct Runner {
    runtime: RefCell<Option<Runtime>>,
    run: Arc<Run>,
    /// Called when a run has taken long, and when it has ended then.
    late: Rc<dyn Fn(bool)>,
    /// Scripts that use only the keys that they declare.
    modest: RefCell<HashMap<Sha1, bool>>,
}

/// What a call runs.
enum Program {
    Script(Arc<Script>),
    Function(Found),
}

impl Program {
    fn flags(&self) -> Option<Flags> {
        match self {
            Program::Script(script) => script.flags,
            Program::Function(found) => Some(found.flags),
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
    /// What a worker runs scripts with. `late` is called with true when a run has taken long, and
    /// with false when it has ended.
    pub fn new(scripting: &Scripting, late: impl Fn(bool) + 'static) -> Runner {
        Runner {
            runtime: RefCell::new(None),
            run: scripting.running.add(),
            late: Rc::new(late),
            modest: RefCell::default(),
        }
    }

    /// Runs a script or function and writes its reply.
    ///
    /// # Errors
    /// When the node does not have the required role for the group of a key: nothing was done.
    pub fn run<W: ReplyWriter>(
        &self,
        scripting: &Scripting,
        engine: &Engine,
        call: Call<'_>,
        session: &mut dyn SessionCommands,
        out: &mut W,
    ) -> Result<RunReport, Unserved> {
        let found = self.find(scripting, call).and_then(|found| has_room(found, session));
        let (count, program) = match found {
            Ok(found) => found,
            Err(text) => {
                out.error(&text);
                return Ok(RunReport::default());
            }
        };
        let (keys, rest) = (call.args.from(3).take(count), call.args.from(3 + count));
        let keys: Vec<&[u8]> = keys.iter().collect();
        let large = (0..rest.len()).map(|i| rest.value(i));
        let large = large.filter(|value| value.bytes().len() >= SHARED_VALUE_BYTES_MIN);
        let first = keys.first().copied().unwrap_or_default();
        let room = engine.make_room_for_several(large.map(|value| (first, value)), call.when.now);
        let rest: Vec<&[u8]> = rest.iter().collect();
        let started = Started { runner: self, call, program: &program, keys: &keys, rest: &rest };
        let result = started.run(engine, session);
        drop(room);
        self.collect_garbage();
        let (reply, done) = result?;
        replies::write(&reply, out);
        Ok(done)
    }

    /// Whether a call runs a script or function that declares that it writes nothing. Compiles it,
    /// so that it takes less time later.
    pub fn reads_only(&self, scripting: &Scripting, op: RunOp, args: Args<'_>) -> bool {
        let name = args.get(1);
        let flags = match op {
            RunOp::Eval | RunOp::EvalRo => {
                scripting.script(name, Origin::Executed).ok().and_then(|script| script.flags)
            }
            RunOp::EvalSha | RunOp::EvalShaRo => {
                scripting.named(name).and_then(|script| script.flags)
            }
            RunOp::Fcall | RunOp::FcallRo => {
                scripting.libraries.find(name).map(|found| found.flags)
            }
        };
        flags.is_some_and(|flags| flags.contains(Flags::NO_WRITES))
    }

    /// Adds what a call needs to the requirements of its transaction.
    pub fn require<'c>(&self, scripting: &Scripting, call: Call<'c>, needs: &mut Requirements<'c>) {
        let name = call.args.get(1);
        let script = match call.op {
            RunOp::Eval | RunOp::EvalRo => scripting.known.lock().get(&Sha1::of(name)),
            RunOp::EvalSha | RunOp::EvalShaRo => scripting.named(name),
            RunOp::Fcall | RunOp::FcallRo => None,
        };
        let is_modest = script.is_some_and(|script| self.is_modest(&script));
        if let Ok(count) = keys(call) {
            let (keys, rest) = (call.args.from(3).take(count), call.args.from(3 + count));
            needs.add_script(keys, rest, is_modest);
        }
    }

    /// Runs a script or function as a part of a transaction, and writes its reply. The time of all
    /// scripts of the transaction counts together, since `since` in monotonic nanoseconds.
    pub fn run_within<W: ReplyWriter>(
        &self,
        scripting: &Scripting,
        transaction: &mut Transaction<'_>,
        (call, since): (Call<'_>, u64),
        session: &mut dyn SessionCommands,
        out: &mut W,
    ) -> RunReport {
        let found = match self.run.refusal(since) {
            Some(reason) => Err(format!("ERR {reason}")),
            None => self.find(scripting, call).and_then(|found| has_room(found, session)),
        };
        let (count, program) = match found {
            Ok(found) => found,
            Err(text) => {
                out.error(&text);
                return RunReport::default();
            }
        };
        let keys: Vec<&[u8]> = call.args.from(3).take(count).iter().collect();
        let rest: Vec<&[u8]> = call.args.from(3 + count).iter().collect();
        let started = Started { runner: self, call, program: &program, keys: &keys, rest: &rest };
        let (reply, done, _) = started.run_within(transaction, since, session);
        self.collect_garbage();
        replies::write(&reply, out);
        done
    }

    /// The number of keys and the program of a call. Which mistake is reported first is as in
    /// Redis.
    fn find(&self, scripting: &Scripting, call: Call<'_>) -> Result<(usize, Program), String> {
        self.prepare()?;
        if call.op.is_function() {
            let program = program(scripting, call)?;
            return Ok((keys(call)?, program));
        }
        Ok((keys(call)?, program(scripting, call)?))
    }

    fn collect_garbage(&self) {
        if let Some(runtime) = &mut *self.runtime.borrow_mut() {
            runtime.collect_garbage();
        }
    }

    /// Whether a script is known to use only KEYS.
    fn is_modest(&self, script: &Script) -> bool {
        let mut known = self.modest.borrow_mut();
        if known.len() >= LOADED_MAX {
            known.clear();
        }
        *known.entry(script.sha1).or_insert_with(|| uses_only_keys(&script.source))
    }

    /// Makes the runtime if there is none yet. The error is the text of a reply.
    fn prepare(&self) -> Result<(), String> {
        let mut runtime = self.runtime.borrow_mut();
        if runtime.is_none() {
            let (run, late) = (self.run.clone(), self.late.clone());
            let bounds =
                Bounds { run_bytes_max: SCRIPT_BYTES_MAX, reply_bytes_max: SCRIPT_REPLY_BYTES_MAX };
            let new = Runtime::new(bounds, move || run.check(|| late(true)));
            *runtime = Some(new.map_err(|reason| format!("ERR no script can run: {reason}"))?);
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
        session: &mut dyn SessionCommands,
    ) -> Result<(Reply, RunReport), Unserved> {
        let modest = match self.program {
            Program::Script(script) => self.runner.is_modest(script),
            Program::Function(_) => false,
        };
        if modest {
            let (reply, done, was_outside) =
                self.run_on(engine, Reach::Keys(self.keys), session)?;
            if !was_outside || done.wrote {
                return Ok((reply, done));
            }
        }
        // In a cluster this says whether the node serves the keys.
        if self.call.when.duty != Duty::Any {
            engine.transact(Reach::Keys(self.keys), self.call.when, |_| ())?;
        }
        let (reply, done, _) = self.run_on(engine, Reach::All, session)?;
        Ok((reply, done))
    }

    /// Locks shards and runs the program on them.
    fn run_on(
        &self,
        engine: &Engine,
        reach: Reach<'_>,
        session: &mut dyn SessionCommands,
    ) -> Result<(Reply, RunReport, bool), Unserved> {
        engine.transact(reach, self.call.when, |transaction| {
            self.run_within(transaction, clock::monotonic_nanos(), session)
        })
    }

    /// Runs the program on locked shards; its time counts since `since`. Returns also whether it
    /// needed another shard.
    fn run_within(
        &self,
        transaction: &mut Transaction<'_>,
        since: u64,
        session: &mut dyn SessionCommands,
    ) -> (Reply, RunReport, bool) {
        let Runner { run, late, .. } = self.runner;
        let flags = self.program.flags().unwrap_or_default();
        run.begin(matches!(self.program, Program::Function(_)), self.what(), since);
        let mut host = Commands {
            is_full: session.is_full() && !flags.contains(Flags::ALLOW_OOM),
            transaction,
            session,
            run,
            now: self.call.when.now,
            is_read_only: self.call.op.is_read_only() || flags.contains(Flags::NO_WRITES),
            used: GroupSet::default(),
            wrote: false,
            was_outside: false,
            collector: Collector::default(),
            bytes: Vec::new(),
            words: Vec::new(),
        };
        let mut runtime = self.runner.runtime.borrow_mut();
        let reply = match (runtime.as_mut(), self.program) {
            (None, _) => Reply::Null,
            (Some(runtime), Program::Script(script)) => {
                runtime.eval(&mut host, script, self.keys, self.rest)
            }
            (Some(runtime), Program::Function(Found { library, name, .. })) => {
                runtime.call(&mut host, library, name, self.keys, self.rest)
            }
        };
        if run.end() {
            late(false);
        }
        if let (true, Program::Script(script)) = (host.was_outside, self.program) {
            self.runner.modest.borrow_mut().insert(script.sha1, false);
        }
        (reply, RunReport { used: host.used, wrote: host.wrote }, host.was_outside)
    }

    /// What others may learn about the run. Scripts have no name.
    fn what(&self) -> What {
        match self.program {
            Program::Script(_) => What::default(),
            Program::Function(found) => {
                let words =
                    self.call.args.iter().take(8).map(|word| word[..word.len().min(128)].to_vec());
                What { name: found.name.clone(), words: words.collect() }
            }
        }
    }
}

/// Refuses a program that declares that it may write, if there is no memory for it.
fn has_room(
    found: (usize, Program),
    session: &dyn SessionCommands,
) -> Result<(usize, Program), String> {
    let flags = found.1.flags().filter(|_| session.is_full());
    let may_run =
        |flags: Flags| flags.contains(Flags::ALLOW_OOM) || flags.contains(Flags::NO_WRITES);
    if flags.is_none_or(may_run) { Ok(found) } else { Err(NO_MEMORY.into()) }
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

/// What a call runs, if it may.
fn program(scripting: &Scripting, call: Call<'_>) -> Result<Program, String> {
    let name = call.args.get(1);
    let program = match call.op {
        RunOp::Eval | RunOp::EvalRo => Program::Script(scripting.script(name, Origin::Executed)?),
        RunOp::EvalSha | RunOp::EvalShaRo => {
            Program::Script(scripting.named(name).ok_or(NO_SCRIPT)?)
        }
        RunOp::Fcall | RunOp::FcallRo => {
            Program::Function(scripting.libraries.find(name).ok_or("ERR Function not found")?)
        }
    };
    let flags = program.flags();
    let refuses = |wanted: Flags| flags.is_some_and(|flags| flags.contains(wanted));
    if call.op.is_read_only() && flags.is_some() && !refuses(Flags::NO_WRITES) {
        return Err(MAY_WRITE.into());
    }
    if call.when.duty != Duty::Any && refuses(Flags::NO_CLUSTER) {
        return Err(NO_CLUSTER.into());
    }
    Ok(program)
}
