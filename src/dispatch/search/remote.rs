//! The request with which a client's node has a primary run its part of a query.
//!
//! ```text
//! request   FT.PART fingerprint command index argument… part     forwarded for a set of groups
//! reply     a bulk string: the encoded results, then 1 if the node counts accesses, or else 0
//! ```
//!
//! The fingerprint ensures that all nodes use the same definition of the index.

use super::{CHANGING, Charged, MessageBuffer, NodeResults, Pace, QueryFailure, results_freed};
use crate::dispatch::admission::admission;
use crate::dispatch::{
    Admission, ExecutedAt, NodeContext, RemoteReplies, RemoteRequest, ReplyCondition,
};
use crate::limits::queries::QUERY_DEFINITION_MS_MAX;
use bytes::Bytes;
use cluster::group_set::GroupSet;
use cluster::message::Undone;
use crabcache_protocol::command::session::{SearchOp, SessionOp};
use crabcache_protocol::command::spec::{self, CommandId, Spec};
use crabcache_protocol::resp::{Forwarding, Scope, Version, number, outcomes, split_command};
use search::{Definition, Operation, Part, Partial, PartialDecoder, Request};

pub(in crate::dispatch) const PART: &[u8] = b"FT.PART";
/// Every part only reads, so it is forwarded and admitted like this command.
const READS: CommandId = spec::id_of("ft.search");
const INVALID: &str = "ERR invalid search message from another node";

/// The words of the requests for the parts of a command.
pub(crate) struct QueryPart(Vec<Vec<u8>>);

impl QueryPart {
    /// `args` follow the name of the index.
    pub(crate) fn new(spec: &Spec, definition: &Definition, args: &[&[u8]]) -> QueryPart {
        let fingerprint = definition.fingerprint().to_le_bytes();
        let head = [PART, &fingerprint, spec.name.as_bytes(), definition.name()];
        QueryPart(head.iter().chain(args).map(|word| word.to_vec()).collect())
    }

    pub(crate) fn request(&self, part: &Part) -> Forwarding {
        let (own, mut request) = (part.arguments(), Forwarding::new(Version::Resp2, false));
        let words = Vec::from_iter(self.0.iter().chain(&own).map(Vec::as_slice));
        request.add(spec::by_id(READS), Scope::Everywhere, words.into_iter());
        request
    }
}

/// Decodes the reply of each node. Its rows take the place of the reply in the charge.
pub(crate) async fn decode_parts(
    node: &NodeContext,
    replies: Vec<MessageBuffer<Bytes>>,
    pace: &mut Pace,
) -> Result<Charged<NodeResults>, String> {
    let mut results = Charged::new(node, NodeResults::default());
    let encoded_bytes: usize = replies.iter().map(|reply| reply.0.len()).sum();
    let bytes = |it: &NodeResults| encoded_bytes.max(it.partials.iter().map(Partial::bytes).sum());
    for reply in replies {
        let (part, counts_accesses) = split_reply(&reply.0)?;
        let (mut decoder, partial) = PartialDecoder::begin(part).map_err(|it| it.to_string())?;
        let (at, mut has_more) = (results.partials.len(), true);
        results.partials.push(partial);
        results.counts_accesses |= counts_accesses;
        while has_more {
            has_more = decoder.step(&mut results.partials[at]).map_err(|it| it.to_string())?;
            results.measure(node, bytes)?;
            results.end_step(pace).await?;
        }
    }
    if results.partials.is_empty() { Err(INVALID.into()) } else { Ok(results) }
}

/// A node's encoded results, and whether it counts accesses.
fn split_reply(reply: &[u8]) -> Result<(&[u8], bool), String> {
    let error = || outcomes(reply).next().flatten().unwrap_or(INVALID);
    let (len, from) = number(reply, 0, b'$').ok_or_else(error)?;
    match usize::try_from(len).ok().and_then(|len| reply[from..].split_at_checked(len)) {
        Some(([results @ .., counts], b"\r\n")) => Ok((results, *counts == 1)),
        _ => Err(INVALID.into()),
    }
}

/// The reply with this node's results.
async fn encode_part(
    mut results: Charged<NodeResults>,
    pace: &mut Pace,
) -> Result<Vec<u8>, &'static str> {
    // The length has a fixed width, so that it can be filled in without moving the rows.
    let head = |len: usize| format!("${len:010}\r\n").into_bytes();
    let mut buffer = MessageBuffer(head(0));
    let (from, reply) = (buffer.0.len(), &mut buffer.0);
    for at in 0..results.partials.len() {
        results.partials[at].begin_encoding(reply);
        while results.partials[at].encode_step(reply) {
            results.end_step(pace).await?;
        }
    }
    results.charge().set(0);
    reply.push(results.counts_accesses.into());
    let len = reply.len() - from;
    reply[..from].copy_from_slice(&head(len));
    reply.extend_from_slice(b"\r\n");
    Ok(std::mem::take(reply))
}

impl RemoteRequest<'_> {
    /// Executes the part of a query.
    ///
    /// # Errors
    /// When the node cannot answer for the request's groups now.
    pub(crate) async fn execute_query(
        &self,
        node: &NodeContext,
        groups: &GroupSet,
    ) -> Result<RemoteReplies, Undone> {
        let outcome = self.query(node, groups).await;
        if outcome.is_err() {
            results_freed().await;
        }
        let (replies, condition) = match outcome {
            Ok(done) => done,
            Err(QueryFailure::Retry(reason)) => return Err(reason),
            Err(QueryFailure::Reply(text)) => return Ok(RemoteReplies::of_error(&text)),
        };
        // The client's node times the whole query.
        Ok(RemoteReplies { replies, condition, wakeup: None, nanos: 0, is_slow: false })
    }

    async fn query(
        &self,
        node: &NodeContext,
        groups: &GroupSet,
    ) -> Result<(Vec<u8>, ReplyCondition), QueryFailure> {
        let words = split_command(self.commands).unwrap_or_default();
        let [_, fingerprint, command, index, args @ ..] = &words[..] else {
            return Err(INVALID.into());
        };
        let spec = spec::lookup(command).ok_or(INVALID)?;
        let operation = match spec.session_op() {
            Some(SessionOp::Search(SearchOp::Search)) => Operation::Search,
            Some(SessionOp::Search(SearchOp::Aggregate)) => Operation::Aggregate,
            Some(SessionOp::Search(SearchOp::Hybrid)) => Operation::Hybrid,
            Some(SessionOp::Search(SearchOp::TagValues)) => Operation::TagValues,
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
        let (request, _charge) =
            node.parse_query(args, |args| Request::parse_part(operation, definition, args))?;
        let mut pace = Pace::new(request.timeout_ms());
        let query = (self.caller, &request);
        let (mut results, condition) = node.run_query(query, Some(groups), &mut pace).await?;
        if let Some(view) = node.views.get() {
            let indexed = view.keeps().intersection(&GroupSet::of(self.caller.database));
            let part = groups.len() as f64 / indexed.union(groups).len().max(1) as f64;
            results.partials.iter_mut().for_each(|partial| partial.scale_counts(part));
        }
        Ok((encode_part(results, &mut pace).await?, condition))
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
