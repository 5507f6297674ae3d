//! The commands on search indexes, on the node of their client: finds the index, checks the user's
//! rights to its keys, and starts the change or the query.

mod cursors;
mod query;
mod remote_cursors;
mod reply;

pub(super) use remote_cursors::CursorQuery;

use super::Server;
use crate::catalog::{Edit, UNKNOWN_INDEX, UNKNOWN_INDEX_FOR_ALIAS, UNKNOWN_INDEX_TO_DROP};
use crate::dispatch::{Answer, Pace, results_freed};
use crate::limits::queries::{QUERY_TURN_NANOS, TOUCHES_PENDING_MAX};
use crate::worker::{Call, Denied, Pause, Session, Sessions};
use crabcache_common::acl::Context;
use crabcache_common::clock;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::session::SearchOp;
use crabcache_protocol::resp::{Version, write_command};
use cursors::{Action, Cursors, Owner};
use futures_util::future::{BoxFuture, ready};
use futures_util::{FutureExt, TryFutureExt};
use query::ClientQuery;
use reply::{Reply, Rows};
use search::{Definition, Operation};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The part of an unknown name that an error repeats.
const QUOTED_NAME_BYTES_MAX: usize = 256;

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
    op: SearchOp,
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
        if call.may_wait
            && let Some(removal) = self.shared.pending_index_removal(session.database)
        {
            session.repeat_after(removal.map(drop));
            return Some(Pause::Answer);
        }
        let args = Vec::from_iter(call.args.from(1).iter());
        let started = SearchCall { server: self, call, session, op }.start(&args);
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
    fn start(&self, args: &[&[u8]]) -> Result<Outcome, String> {
        let (catalog, database) = (&self.server.shared.catalog, self.session.database);
        let edit = match (self.op, args) {
            (SearchOp::List, _) => return Ok(ready(self.list()).boxed()),
            (SearchOp::Hybrid, _) => return self.query(Operation::Hybrid, args),
            (SearchOp::TagValues, _) => return self.query(Operation::TagValues, args),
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
                Edit::AddAlias { database, alias, index, replace: self.op == SearchOp::AliasUpdate }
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
    fn list(&self) -> Result<Reply, String> {
        let (user, database) = (self.session.client.restricted_user(), self.session.database);
        let mut indexes = self.server.shared.catalog.list(database);
        if indexes.is_empty() {
            self.check_joined()?;
        }
        if let Some(user) = user {
            let command = (self.call.spec, false);
            indexes.retain(|it| user.check_prefixes(command, database, it.prefixes()).is_ok());
        }
        Ok(Reply::Names(indexes))
    }

    fn cursor(&self, args: &[&[u8]]) -> Result<Outcome, String> {
        let [action, name, id, options @ ..] = args else { return Err(errors::SYNTAX.into()) };
        let is_read = action.eq_ignore_ascii_case(b"read");
        let action = match options {
            [] if is_read => Action::Read { count: None },
            [] if action.eq_ignore_ascii_case(b"del") => Action::Delete,
            [option, count] if is_read && option.eq_ignore_ascii_case(b"count") => {
                let count = number::unsigned(count).filter(|count| *count > 0);
                Action::Read {
                    count: Some(count.ok_or("ERR COUNT must be a positive integer")? as usize),
                }
            }
            _ => return Err(errors::SYNTAX.into()),
        };
        let owner = Owner::new(&self.session.caller(), &*self.index(name)?);
        let id = number::unsigned(id).ok_or("Bad cursor ID")?;
        Ok(match self.server.search.cursors.take(id, owner, action) {
            Some((found, cursor)) if is_read => {
                ready(Ok(Reply::Rows(Box::new(Rows::new(found, Some(cursor)))))).boxed()
            }
            Some(cursor) => {
                drop(cursor);
                results_freed().map(|()| Ok(Reply::Ok)).boxed()
            }
            None => {
                let user = self.session.client.user().ok_or(action.not_found())?.name().into();
                let (database, fingerprint) = (owner.database.number(), owner.fingerprint);
                let is_resp3 = self.session.version == Version::Resp3;
                let query = CursorQuery { id, action, user, database, fingerprint, is_resp3 };
                query.send(self.server.peers()).boxed()
            }
        })
    }

    /// The index with this name or alias, if the user may read all keys that it could contain.
    fn index(&self, name: &[u8]) -> Result<Arc<Definition>, String> {
        let Some(definition) = self.server.shared.catalog.get(self.session.database, name) else {
            self.check_joined()?;
            return Err(self.unknown_index(name));
        };
        self.authorize(&definition, false)?;
        Ok(definition)
    }

    /// A node without a lease may not know all indexes, so it cannot deny that one exists.
    fn check_joined(&self) -> Result<(), String> {
        let views = &self.server.shared.views;
        if views.is_on() && views.leased().is_none() {
            Err(errors::NO_LEASE.into())
        } else {
            Ok(())
        }
    }

    fn unknown_index(&self, name: &[u8]) -> String {
        match self.op {
            SearchOp::Search | SearchOp::Aggregate | SearchOp::Hybrid => {
                // With a space, the name's first word would pass for an error code.
                let name = String::from_utf8_lossy(&name[..name.len().min(QUOTED_NAME_BYTES_MAX)]);
                let name = name.replace(|it: char| it.is_whitespace() || it.is_control(), "_");
                format!("{name}: no such index")
            }
            SearchOp::DropIndex | SearchOp::TagValues => UNKNOWN_INDEX_TO_DROP.into(),
            SearchOp::AliasAdd | SearchOp::AliasUpdate => UNKNOWN_INDEX_FOR_ALIAS.into(),
            // Programs for Valkey look for the words of its search module.
            _ if self.session.client.names.lock().library.starts_with(b"valkey") => {
                format!("{UNKNOWN_INDEX}: not found")
            }
            _ => UNKNOWN_INDEX.into(),
        }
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
