//! Sends scripts and functions to the node that leads the group of their keys.

use super::execute::Batch;
use super::forwarded::REQUEST_BYTES_MAX;
use super::pause::Pause;
use super::{script_hashes, tracked};
use crate::script::Scripting;
use crate::worker::session::Session;
use cluster::slot::Group;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::session::RunOp;
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::resp::{Scope, write_command};

pub(super) const TOO_LONG: &str = "ERR script and arguments are too long to be forwarded";

impl Batch<'_> {
    /// Has the node that leads the group of its keys run a script or function.
    #[cold]
    pub(crate) fn run_elsewhere(
        &mut self,
        session: &mut Session,
        spec: &'static Spec,
        (op, args): (RunOp, Args<'_>),
        scope: Scope,
    ) -> Option<Pause> {
        let (scripting, mut request) = (&self.worker.shared.scripting, self.new_request());
        let bytes = &mut request.commands.requests;
        script_hashes::write_header(scripting, std::iter::once(args), bytes);
        write_script(scripting, op, args, bytes);
        if bytes.len() > REQUEST_BYTES_MAX {
            self.refuse(spec, TOO_LONG);
            return None;
        }
        self.show_forwarded(session, spec, args);
        tracked::request_reports(&mut self.dispatch, session, false);
        session.forget_caching();
        request.route_as_one(spec, scope);
        self.forward(session, request);
        if let Scope::Group(group) = scope
            && spec.is_write()
        {
            self.note_writes_of_script(session, group);
        }
        Some(Pause::Reply)
    }

    /// Notes what a script on a key of this group may write: any key of its database on the
    /// same node.
    pub(crate) fn note_writes_of_script(&self, session: &mut Session, group: Group) {
        let Some(topology) = self.dispatch.view.map(|view| view.topology()) else { return };
        let owner = topology.owner(group);
        session
            .note_writes(group.database().groups().filter(|group| topology.owner(*group) == owner));
    }
}

/// Adds a script or function to a request for another node.
pub(crate) fn write_script(
    scripting: &Scripting,
    op: RunOp,
    args: Args<'_>,
    request: &mut Vec<u8>,
) {
    if matches!(op, RunOp::Eval | RunOp::EvalRo) {
        // The client may name the script by its hash later.
        let _ = scripting.source(op, args.get(1));
    }
    write_command(args.iter(), request);
}
