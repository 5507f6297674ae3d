//! FUNCTION. In a cluster its libraries are those of all nodes, which a [`Librarian`] changes.

use super::Server;
use crate::dispatch::{Answer, encoded};
use crate::worker::{Call, Pause, Session};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::FunctionOp;
use futures_util::future::OptionFuture;

impl Server {
    /// Executes a subcommand.
    pub(super) fn function(
        &self,
        op: FunctionOp,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let (scripting, args) = (&self.shared.scripting, call.args.from(2));
        let librarian = self.shared.librarian().cloned();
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
        let (version, refusal) = (session.version, self.ask_for_refusal(call.spec, session));
        session.answer_later(async move {
            let changed = match OptionFuture::from(refusal).await.flatten() {
                Some(text) => Err(text),
                None => librarian.change(edit).await,
            };
            encoded(version, |out| match changed {
                Ok(Some(name)) => out.bulk(name.as_bytes()),
                Ok(None) => out.simple("OK"),
                Err(text) => out.error(&text),
            })
        });
        Some(Pause::Reply)
    }
}
