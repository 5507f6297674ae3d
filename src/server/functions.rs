//! FUNCTION. In a cluster its libraries are those of all nodes, which a [`Librarian`] changes.

use super::Server;
use crate::command::Args;
use crate::command::reply::ReplyWriter;
use crate::command::session::FunctionOp;
use crate::dispatch::{Answer, encoded};
use crate::worker::{Pause, Session};

impl Server {
    /// Executes a subcommand, whose arguments follow both names.
    pub(super) fn function(
        &self,
        op: FunctionOp,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let scripting = &self.shared.scripting;
        let librarian = self.shared.others.librarian.get().cloned();
        let Some((librarian, edit)) = librarian.zip(scripting.edit(op, args)) else {
            scripting.function_command(op, args, out);
            return None;
        };
        let has_peers = self.shared.views.get().is_some_and(|view| view.state().nodes.len() > 1);
        let edit = match edit {
            Ok(edit) if has_peers && !session.forwards => edit.repeatable(),
            Ok(edit) => edit,
            Err(text) => {
                out.error(&text);
                return None;
            }
        };
        let version = session.version;
        session.answer_later(async move {
            let changed = librarian.change(edit).await;
            encoded(version, |out| match changed {
                Ok(Some(name)) => out.bulk(name.as_bytes()),
                Ok(None) => out.simple("OK"),
                Err(text) => out.error(&text),
            })
        });
        Some(Pause::Reply)
    }
}
