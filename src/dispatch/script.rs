//! Runs scripts and functions, and checks and executes the commands that they call.

use super::check::NOT_IN_SCRIPT;
use super::route::NOT_LOCAL;
use super::stats::command_index;
use super::transaction::Running;
use super::{Answer, ClientSession, Dispatch, Plan, Retry, SessionCommand, is_flush};
use crate::audit::{OK, Via};
use crate::script::{Call, CallReply, Commands, ScriptRun};
use cluster::group_set::GroupSet;
use crabcache_common::acl::Context;
use crabcache_common::clock;
use crabcache_common::metrics::WorkerMetrics;
use crabcache_engine::engine::Outside;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::session::{NodeOp, RunOp, SessionOp};
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::resp::{Output, Version, replay};

impl Dispatch<'_> {
    /// Runs a script or function, on the shards of a running transaction if there is one.
    pub(super) fn run_script(
        &mut self,
        (spec, op, args): (&'static Spec, RunOp, Args<'_>),
        within: Option<&mut Running<'_, '_>>,
        client: &mut dyn ClientSession,
        out: &mut Answer<'_>,
    ) -> Result<(), Retry> {
        let (node, since) = (self.node, clock::monotonic_nanos());
        let Some(worker) = self.worker else { unreachable!("only workers run scripts") };
        if self.is_monitored()
            && let Some(address) = client.address()
        {
            self.show_script(&address, spec, args);
        }
        let (engine, database) = (self.engine, self.caller.database);
        let (metrics, used) = (worker.metrics, GroupSet::default());
        let mut calls = ScriptCalls { dispatch: self, client, metrics, used };
        if let Some(Running { transaction, when, since, used, shortage }) = within {
            let call = (Call { op, args, when: *when, database }, *since);
            let error =
                worker.scripts.run_within(&node.scripting, transaction, call, &mut calls, out);
            *shortage = shortage.take().or(error);
            *used = used.union(&calls.used);
        } else {
            let call = Call { op, args, when: self.when(spec.is_write()), database };
            let wrote = worker.scripts.run(&node.scripting, engine, call, &mut calls, out)?;
            let used = calls.used;
            self.touch_groups(used.iter(), wrote, client);
        }
        self.count(spec, Some(since), out);
        Ok(())
    }
}

/// Executes the commands that one script calls.
struct ScriptCalls<'s> {
    dispatch: &'s Dispatch<'s>,
    client: &'s mut dyn ClientSession,
    metrics: &'s WorkerMetrics,
    /// The groups whose keys the script has used.
    used: GroupSet,
}

impl Commands for ScriptCalls<'_> {
    fn call(&mut self, args: Args<'_>, run: &mut ScriptRun<'_, '_>, out: &mut impl CallReply) {
        let plan = self.dispatch.check_in_script(args, run);
        self.dispatch.observe(&plan, args, Some(&"lua"), self.client);
        if let Plan::Key { spec, .. } | Plan::Data { spec, .. } | Plan::Session { spec, .. } = &plan
        {
            self.client.note_call(spec, args);
        }
        let began = clock::monotonic_nanos();
        let done = match &plan {
            Plan::Key { spec, key, .. } => {
                self.used.insert(key.group());
                self.execute_on_data(spec, &plan, run, out)
            }
            Plan::Data { spec, command, .. } => {
                self.dispatch.add_groups(command, &mut self.used);
                let done = self.execute_on_data(spec, &plan, run, out);
                if is_flush(spec) && done.is_ok() {
                    let outcome = out.failure().map_or(OK.into(), String::from_utf8_lossy);
                    self.dispatch.audit_flush(spec, Via::Script, self.client, &outcome);
                }
                done
            }
            Plan::Session { spec, op, .. } => {
                // Statistics are read without locks, so they would miss the script's own shards.
                if matches!(
                    op,
                    SessionOp::Node(NodeOp::Info | NodeOp::Stats) | SessionOp::Memory(_)
                ) {
                    run.transaction.publish_stats();
                }
                self.execute_session((spec, *op, args), out)
            }
            Plan::Refused(refusal) => {
                refusal.report(Context::Lua, self.client);
                Err(&refusal.text[..])
            }
            Plan::Elsewhere { .. } => unreachable!("a script is routed as a whole"),
        };
        match done {
            Ok(spec) => {
                let nanos = clock::monotonic_nanos().saturating_sub(began);
                self.metrics.calls(command_index(spec), 1, nanos);
                if let Plan::Session { .. } = plan {
                    self.client.count_call(spec, nanos, out.failure().is_some());
                }
                if let Some(text) = out.failure().map(String::from_utf8_lossy) {
                    self.metrics.failed(command_index(spec));
                    self.metrics.error(&text);
                    self.client.count_error(&text);
                }
            }
            Err(text) => {
                out.error(text);
                self.metrics.rejected(plan.spec().map(command_index));
                self.metrics.error(text);
                self.client.count_error(text);
            }
        }
    }

    fn is_full(&self) -> bool {
        self.dispatch.rules.flags.is_full()
    }

    fn permits(&self, args: Args<'_>) -> Option<bool> {
        self.dispatch.permits(args)
    }
}

impl ScriptCalls<'_> {
    /// Returns the row of the command, or the error if it was not executed.
    #[inline]
    fn execute_on_data(
        &mut self,
        spec: &'static Spec,
        plan: &Plan<'_>,
        run: &mut ScriptRun<'_, '_>,
        out: &mut impl CallReply,
    ) -> Result<&'static Spec, &'static str> {
        if spec.is_write() {
            run.note_write();
        }
        out.allow(run.bytes_max());
        let done = self.dispatch.execute_locked(plan, run.transaction, out);
        run.needs_other_shards |= done == Err(Outside::Unlocked);
        done.map(|()| spec).map_err(|_| NOT_LOCAL)
    }

    /// Like [`ScriptCalls::execute_on_data`], for a command about the connection or the node.
    fn execute_session(
        &mut self,
        command: SessionCommand<'_>,
        out: &mut impl CallReply,
    ) -> Result<&'static Spec, &'static str> {
        let (mut output, mut reply) = (Output::new(), Vec::new());
        let answer = &mut Answer::uncounted(&mut output, Version::Resp3);
        if !self.client.run(command, self.dispatch.now, answer) {
            return Err(NOT_IN_SCRIPT);
        }
        output.move_to(&mut reply);
        replay(&reply, out).map(|()| command.0).ok_or(NOT_IN_SCRIPT)
    }
}
