//! The request with which a client's node has a primary run its part of a query.
//!
//! ```text
//! request   FT.PART fingerprint command index argument…     forwarded for a set of groups
//! reply     a bulk string: the encoded results, then 1 if the node counts accesses, or else 0
//! ```
//!
//! The fingerprint ensures that all nodes use the same definition of the index.

use super::{CHANGING, NodeResults, Pace, QueryFailure};
use crate::clock;
use crate::command::reply::ReplyWriter;
use crate::command::session::{SearchOp, SessionOp};
use crate::command::spec::{self, CommandId, Spec};
use crate::dispatch::admission::admission;
use crate::dispatch::{
    Admission, ExecutedAt, NodeContext, RemoteReplies, RemoteRequest, ReplyCondition, encoded,
    first_name,
};
use crate::limits::queries::QUERY_DEFINITION_MS_MAX;
use crate::resp::{Forwarding, Scope, Version, number, outcomes, split_command, write_command};
use cluster::message::Undone;
use search::{Definition, Operation, Partial, Request};
use std::sync::Arc;

const NAME: &[u8] = b"FT.PART";
/// Every part only reads, so it is forwarded and admitted like this command.
const READS: CommandId = spec::id_of("ft.search");
const INVALID: &str = "ERR invalid search message from another node";

/// The request for the parts of a command. `args` follow the name of the index.
pub(crate) fn query_part(spec: &Spec, definition: &Definition, args: &[&[u8]]) -> Forwarding {
    let fingerprint = definition.fingerprint().to_le_bytes();
    let words = [&[NAME, &fingerprint, spec.name.as_bytes(), definition.name()], args].concat();
    let mut request = Forwarding::new(Version::Resp2, false);
    request.add(spec::by_id(READS), Scope::Everywhere, words.into_iter());
    request
}

/// The command that such a request was made for.
pub(crate) fn client_command(part: &Forwarding) -> Vec<u8> {
    let mut command = Vec::new();
    let words = split_command(&part.requests).unwrap_or_default();
    write_command(words.into_iter().skip(2), &mut command);
    command
}

/// Whether a forwarded command on all keys is such a request.
pub(crate) fn is_query_part(command: &[u8]) -> bool {
    first_name(command) == NAME
}

/// Takes one node's reply from the front of `replies`.
pub(crate) fn decode_part(replies: &mut &[u8]) -> Result<NodeResults, String> {
    let all = *replies;
    let error = || outcomes(all).next().flatten().unwrap_or(INVALID);
    let (len, from) = number(all, 0, b'$').ok_or_else(error)?;
    let split = usize::try_from(len).ok().and_then(|len| all[from..].split_at_checked(len));
    let Some(([results @ .., counts], [b'\r', b'\n', rest @ ..])) = split else {
        return Err(INVALID.into());
    };
    *replies = rest;
    let partial = Partial::decode(results).map_err(|error| error.to_string())?;
    Ok(NodeResults { partial, counts_accesses: *counts == 1 })
}

impl RemoteRequest<'_> {
    /// Executes the part of a query.
    ///
    /// # Errors
    /// When the node cannot answer for the request's groups now.
    pub(crate) async fn execute_query(&self, node: &NodeContext) -> Result<RemoteReplies, Undone> {
        let (replies, condition) = match self.query(node).await {
            Ok((results, condition)) => {
                (encoded(Version::Resp2, |it| it.bulk(&results)), condition)
            }
            Err(QueryFailure::Retry(reason)) => return Err(reason),
            Err(QueryFailure::Reply(text)) => (
                encoded(Version::Resp2, |out| out.error(&text)),
                ReplyCondition::new(clock::monotonic_nanos()),
            ),
        };
        // The client's node times the whole query.
        let replies = replies.into();
        Ok(RemoteReplies { replies, condition, wakeup: None, nanos: 0, is_slow: false })
    }

    async fn query(&self, node: &NodeContext) -> Result<(Vec<u8>, ReplyCondition), QueryFailure> {
        let words = split_command(self.commands).unwrap_or_default();
        let [_, fingerprint, command, index, args @ ..] = &words[..] else {
            return Err(INVALID.into());
        };
        let spec = spec::lookup(command).ok_or(INVALID)?;
        let operation = match spec.session_op() {
            Some(SessionOp::Search(SearchOp::Search)) => Operation::Search,
            Some(SessionOp::Search(SearchOp::Aggregate)) => Operation::Aggregate,
            Some(SessionOp::Search(SearchOp::Info)) => Operation::Info,
            Some(SessionOp::Search(SearchOp::DropIndex)) => Operation::Keys,
            _ => return Err(INVALID.into()),
        };
        let mut wait = Pace::new(Some(QUERY_DEFINITION_MS_MAX));
        let definition = loop {
            match node.catalog.get(self.caller.database, index) {
                Some(found) if found.fingerprint().to_le_bytes() == **fingerprint => break found,
                Some(_) | None => wait.sleep(CHANGING).await?,
            }
        };
        self.admit_query(node, spec, &definition)?;
        let request = Request::parse(operation, definition, args).map_err(|it| it.to_string())?;
        let mut request_charge = node.buffers.charge();
        node.charge_results(&mut request_charge, request.bytes())?;
        let (mut pace, mut charge) = (Pace::new(request.timeout_ms()), node.buffers.charge());
        let query = (self.caller, &Arc::new(request));
        let (results, condition) =
            node.run_query(query, self.groups, &mut pace, &mut charge).await?;
        let mut reply = results.partial.encode();
        reply.push(results.counts_accesses.into());
        Ok((reply, condition))
    }

    /// Applies this node's state and its version of the user's rules.
    fn admit_query(
        &self,
        node: &NodeContext,
        spec: &Spec,
        definition: &Definition,
    ) -> Result<(), QueryFailure> {
        let user = node.acl.restricted_user(self.caller.user);
        if let Some(user) = user.map_err(|_| QueryFailure::Retry(Undone::Refused))? {
            user.check_prefixes((spec, false), self.caller.database, definition.prefixes())
                .map_err(|denial| denial.error(&user))?;
        }
        let state = node.state(node.status.flags());
        match admission(&state, spec::by_id(READS), &self.caller, ExecutedAt::Here) {
            Admission::Run => Ok(()),
            Admission::Wait => Err(QueryFailure::Retry(Undone::Paused)),
            Admission::Refuse(text) => Err(text.into()),
        }
    }
}
