//! The commands on search indexes, on the node of their client: finds the index, checks the user's
//! rights to its keys, and starts the change or the query.

mod cursors;
mod query;
mod reply;

use super::Server;
use crate::catalog::Edit;
use crate::dispatch::{Answer, Pace, results_freed};
use crate::limits::queries::{QUERY_TURN_NANOS, TOUCHES_PENDING_MAX};
use crate::worker::{Call, Denied, Pause, Session, Sessions};
use crabcache_common::acl::Context;
use crabcache_common::clock;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::session::SearchOp;
use crabcache_protocol::resp::write_command;
use cursors::{Cursors, Owner};
use futures_util::future::{BoxFuture, ready};
use futures_util::{FutureExt, TryFutureExt};
use query::ClientQuery;
use reply::{Reply, Rows};
use search::{Definition, Operation};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Client libraries match these words.
const UNKNOWN_INDEX: &str = "ERR Unknown index name";

/// What a command will reply. The error is the text of a reply too.
type Outcome = BoxFuture<'static, Result<Reply, String>>;

/// What a node keeps between search commands.
#[derive(Clone)]
pub(super) struct SearchState {
    cursors: Arc<Cursors>,
    /// Limits the reports of accesses that wait for other nodes.
    touches: Arc<Semaphore>,
}

impl Default for SearchState {
    fn default() -> SearchState {
        let touches = Arc::new(Semaphore::new(TOUCHES_PENDING_MAX));
        SearchState { cursors: Arc::default(), touches }
    }
}

impl SearchState {
    /// Deletes the cursors that have not been read for too long.
    pub(super) fn sweep(&self) {
        self.cursors.expire();
    }
}

/// A command that is being started.
struct SearchCall<'a> {
    server: &'a Server,
    call: &'a Call<'a>,
    session: &'a Session,
}

impl Server {
    pub(super) fn search_command(
        &self,
        op: SearchOp,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        // The command may follow a flush in the same pipeline.
        if let Some(removal) = self.shared.pending_index_removal(session.database) {
            session.repeat_after(removal.map(drop));
            return Some(Pause::Answer);
        }
        let args = Vec::from_iter(call.args.from(1).iter());
        let started = SearchCall { server: self, call, session }.start(op, &args);
        match started {
            Ok(outcome) => reply::send(outcome, session, out),
            Err(text) => {
                out.error(&text);
                None
            }
        }
    }
}

impl SearchCall<'_> {
    fn start(&self, op: SearchOp, args: &[&[u8]]) -> Result<Outcome, String> {
        let (catalog, database) = (&self.server.shared.catalog, self.session.database);
        let edit = match (op, args) {
            (SearchOp::List, _) => return Ok(ready(Ok(self.list())).boxed()),
            (SearchOp::Search, _) => return self.query(Operation::Search, args),
            (SearchOp::Aggregate, _) => return self.query(Operation::Aggregate, args),
            (SearchOp::Info, _) => return self.query(Operation::Info, args),
            (SearchOp::Cursor, _) => return self.cursor(args),
            (SearchOp::Create, _) => {
                let definition = Definition::parse(args).map_err(|error| error.to_string())?;
                self.authorize(&definition, false)?;
                Edit::Create(database, definition)
            }
            (SearchOp::Alter, [name, rest @ ..]) => {
                let rest = rest.iter().map(|arg| arg.to_vec()).collect();
                Edit::Alter(database, self.index(name)?.name().into(), rest)
            }
            // Older versions of redis-py send an empty argument instead of none.
            (SearchOp::DropIndex, [name] | [name, b""]) => {
                Edit::Drop(database, self.index(name)?.name().into())
            }
            (SearchOp::DropIndex, [name, option]) if option.eq_ignore_ascii_case(b"dd") => {
                let definition = self.index(name)?;
                self.authorize(&definition, true)?;
                let query = ClientQuery::new(self, Operation::Keys, definition, &[])?;
                return Ok(query.drop_with_documents().boxed());
            }
            (SearchOp::AliasAdd | SearchOp::AliasUpdate, [alias, name]) => {
                self.authorize_alias(alias)?;
                let (alias, index) = (alias.to_vec(), self.index(name)?.name().into());
                Edit::AddAlias { database, alias, index, replace: op == SearchOp::AliasUpdate }
            }
            (SearchOp::AliasDel, [alias]) => {
                self.authorize_alias(alias)?;
                Edit::DeleteAlias(database, alias.to_vec())
            }
            _ => return Err(errors::SYNTAX.into()),
        };
        Ok(catalog.change(edit).map_ok(|()| Reply::Ok).boxed())
    }

    fn query(&self, operation: Operation, args: &[&[u8]]) -> Result<Outcome, String> {
        let (name, rest) = args.split_first().ok_or(errors::SYNTAX)?;
        let began = clock::monotonic_nanos();
        let mut outcome =
            ClientQuery::new(self, operation, self.index(name)?, rest)?.reply().boxed();
        Ok(match outcome.as_mut().now_or_never() {
            Some(reply) => ready(reply).boxed(),
            None => self.log_if_slow(outcome, args, began),
        })
    }

    /// Times a query that outlasts its batch, for the slow log.
    fn log_if_slow(&self, outcome: Outcome, args: &[&[u8]], began: u64) -> Outcome {
        let (shared, client) = (self.server.shared.clone(), self.session.caller().id);
        let (mut command, mut charge) = (Vec::new(), shared.buffers.charge());
        write_command([&[self.call.spec.name.as_bytes()], args].concat().into_iter(), &mut command);
        charge.set(command.len());
        Box::pin(async move {
            // The batch polls this future too, and the query has had its turn.
            Pace::yield_turn().await;
            let (reply, _charge) = (outcome.await, charge);
            let nanos = clock::monotonic_nanos().saturating_sub(began);
            if nanos > QUERY_TURN_NANOS {
                shared.note_slow_request(client, None, &command, nanos);
            }
            reply
        })
    }

    /// The names of the indexes whose keys the user may read.
    fn list(&self) -> Reply {
        let (user, database) = (self.session.client.restricted_user(), self.session.database);
        let mut indexes = self.server.shared.catalog.list(database);
        if let Some(user) = user {
            let command = (self.call.spec, false);
            indexes.retain(|it| user.check_prefixes(command, database, it.prefixes()).is_ok());
        }
        Reply::Names(indexes)
    }

    fn cursor(&self, args: &[&[u8]]) -> Result<Outcome, String> {
        let [action, name, id, options @ ..] = args else { return Err(errors::SYNTAX.into()) };
        let is_read = action.eq_ignore_ascii_case(b"read");
        let count = match options {
            [] if is_read || action.eq_ignore_ascii_case(b"del") => None,
            [option, count] if is_read && option.eq_ignore_ascii_case(b"count") => {
                let count = number::unsigned(count).filter(|count| *count > 0);
                Some(count.ok_or("ERR COUNT must be a positive integer")? as usize)
            }
            _ => return Err(errors::SYNTAX.into()),
        };
        let owner = Owner::new(&self.session.caller(), &*self.index(name)?);
        let id = number::unsigned(id).ok_or("ERR Bad cursor ID")?;
        let cursors = &self.server.search.cursors;
        let (found, cursor) = cursors.take(id, owner, count)?;
        Ok(match is_read {
            true => ready(Ok(Reply::Rows(Box::new(Rows::new(found, Some(cursor)))))).boxed(),
            false => results_freed().map(|()| Ok(Reply::Ok)).boxed(),
        })
    }

    /// The index with this name or alias, if the user may read all keys that it could contain.
    fn index(&self, name: &[u8]) -> Result<Arc<Definition>, String> {
        let found = self.server.shared.catalog.get(self.session.database, name);
        let definition = found.ok_or(UNKNOWN_INDEX)?;
        self.authorize(&definition, false)?;
        Ok(definition)
    }

    /// Changing an alias needs the rights to the index that it names now.
    fn authorize_alias(&self, alias: &[u8]) -> Result<(), String> {
        let current = self.server.shared.catalog.get(self.session.database, alias);
        current.map_or(Ok(()), |definition| self.authorize(&definition, false))
    }

    fn authorize(&self, definition: &Definition, writes: bool) -> Result<(), String> {
        let Some(user) = self.session.client.restricted_user() else { return Ok(()) };
        let Call { spec, worker, .. } = *self.call;
        let prefixes = definition.prefixes();
        user.check_prefixes((spec, writes), self.session.database, prefixes).map_err(|denial| {
            let denied = Denied { spec, denial: &denial, context: Context::TopLevel, worker };
            self.server.note_denial(&denied, self.session);
            denial.error(&user)
        })
    }
}
