//! Sends and receives openraft's messages over a transport. Knows their recipients, not their
//! meaning.

use super::codec;
use super::core::Core;
use super::message::{Kind, RaftAnswer, RaftAsk, RaftCall};
use super::pulse::now;
use super::setback::Acknowledged;
use super::transport::{CallError, Transport};
use super::types::{Group, LogId, MemberStore, Raft, Vote, node};
use crate::limits::scale::LEARNER_HEARTBEAT_MS;
use crate::limits::{CONTROL_MESSAGE_BYTES_MAX, RAFT_CALL_MS_MAX, RAFT_RETRY_MS};
use bytes::Bytes;
use cluster::node::NodeId;
use cluster::time::Millis;
use crabcache_common::logging;
use openraft::error::{
    InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Creates the connections to the members of the Raft group.
pub(super) struct Ways {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) core: Weak<Core>,
    pub(super) acknowledged: Arc<Acknowledged>,
}

/// The connection to one member of the Raft group.
pub(super) struct Way {
    transport: Arc<dyn Transport>,
    core: Weak<Core>,
    acknowledged: Arc<Acknowledged>,
    target: u64,
    store: u64,
    /// The last heartbeat that it accepted, and when.
    accepted: Option<(Progress, Millis)>,
}

/// What a Raft heartbeat says: the leader's vote, last entry and committed entry.
type Progress = (Vote, Option<LogId>, Option<LogId>);

type Failed<E = RaftError<u64>> = RPCError<u64, MemberStore, E>;

impl RaftNetworkFactory<Group> for Ways {
    type Network = Way;

    async fn new_client(&mut self, target: u64, seat: &MemberStore) -> Way {
        Way {
            transport: self.transport.clone(),
            core: self.core.clone(),
            acknowledged: self.acknowledged.clone(),
            target,
            store: seat.store,
            accepted: None,
        }
    }
}

impl Way {
    /// Whether a heartbeat may be skipped. openraft sends them to all members alike, but a learner
    /// starts no election and counts towards no quorum.
    fn is_redundant(&self, heartbeat: Progress) -> bool {
        let is_recent = |(last, at)| last == heartbeat && now().since(at) < LEARNER_HEARTBEAT_MS;
        let is_learner = |raft: Raft| {
            raft.metrics().borrow().membership_config.voter_ids().all(|id| id != self.target)
        };
        self.accepted.is_some_and(is_recent)
            && self
                .core
                .upgrade()
                .is_some_and(|core| core.state().is_large() && core.raft().is_some_and(is_learner))
    }

    /// Sends a message and waits for the answer, for as long as this node's answers take.
    #[expect(clippy::result_large_err, reason = "the error is openraft's")]
    async fn ask<E>(&self, ask: RaftAsk) -> Result<RaftAnswer, Failed<E>>
    where
        E: std::error::Error,
    {
        let unreachable = |e: CallError| RPCError::Unreachable(Unreachable::new(&e));
        let network = |e: CallError| RPCError::Network(NetworkError::new(&e));
        let to = node(self.target);
        let to = to.ok_or_else(|| unreachable(CallError::Refused("node 0".into())))?;
        let is_vote = matches!(ask, RaftAsk::Vote(_));
        let call = RaftCall { store: self.store, ask };
        let body = codec::encode(&call).map_err(|e| RPCError::Network(NetworkError::new(&e)))?;
        let core = self.core.upgrade();
        let core = core.ok_or_else(|| unreachable(CallError::Refused("stopped".into())))?;
        let (wait_ms, begun) = (core.wait_ms(to), now());
        let wait = Duration::from_millis(wait_ms);
        let called = self.transport.call(to, Kind::Raft as u8, body.into(), wait).await;
        core.note_answer(to, called.as_ref().err(), now().since(begun), is_vote);
        let answer = called.map_err(|error| match error {
            CallError::TimedOut => network(error),
            CallError::Unreachable(_) | CallError::Refused(_) => unreachable(error),
        })?;
        match codec::decode(&answer) {
            Ok(RaftAnswer::NotHere) => {
                Err(unreachable(CallError::Refused("the node's control store was replaced".into())))
            }
            Ok(answer) => Ok(answer),
            Err(error) => Err(RPCError::Network(NetworkError::new(&error))),
        }
    }

    #[expect(clippy::result_large_err, reason = "the error is openraft's")]
    fn result<T, E>(&self, answer: Result<T, E>) -> Result<T, Failed<E>>
    where
        E: std::error::Error,
    {
        answer.map_err(|error| RPCError::RemoteError(RemoteError::new(self.target, error)))
    }
}

/// The error for a reply of another kind.
fn astray<E: std::error::Error>() -> Failed<E> {
    RPCError::Network(NetworkError::new(&CallError::Refused("unexpected reply".into())))
}

impl RaftNetwork<Group> for Way {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Group>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failed> {
        let (vote, before) = (rpc.vote, rpc.prev_log_id);
        let last = rpc.entries.last().map(|entry| entry.log_id).or(before);
        let heartbeat = rpc.entries.is_empty().then_some((vote, before, rpc.leader_commit));
        if heartbeat.is_some_and(|heartbeat| self.is_redundant(heartbeat)) {
            return Ok(AppendEntriesResponse::Success);
        }
        let place = (self.target, self.store);
        let acknowledged = self.acknowledged.last(place, &vote);
        match self.ask(RaftAsk::Append(rpc)).await? {
            RaftAnswer::Append(answer) => {
                match &answer {
                    Ok(AppendEntriesResponse::Success) => {
                        self.acknowledged.note(place, &vote, last);
                        self.accepted = heartbeat.map(|heartbeat| (heartbeat, now()));
                    }
                    Ok(AppendEntriesResponse::PartialSuccess(last)) => {
                        self.acknowledged.note(place, &vote, *last);
                    }
                    Ok(AppendEntriesResponse::Conflict)
                        if self.acknowledged.lacks(place, before, acknowledged) =>
                    {
                        let reason = "its log ends before what it has acknowledged";
                        let error = CallError::Refused(reason.into());
                        return Err(RPCError::Unreachable(Unreachable::new(&error)));
                    }
                    Ok(AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_))
                    | Err(_) => {}
                }
                self.result(answer)
            }
            RaftAnswer::Vote(_) | RaftAnswer::Snapshot(_) | RaftAnswer::NotHere => Err(astray()),
        }
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<Group>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failed<RaftError<u64, InstallSnapshotError>>> {
        let (vote, last) = (rpc.vote, rpc.meta.last_log_id.filter(|_| rpc.done));
        match self.ask(RaftAsk::Snapshot(rpc)).await? {
            RaftAnswer::Snapshot(answer) => {
                if answer.as_ref().is_ok_and(|answer| answer.vote == vote) {
                    self.acknowledged.note((self.target, self.store), &vote, last);
                }
                self.result(answer)
            }
            RaftAnswer::Vote(_) | RaftAnswer::Append(_) | RaftAnswer::NotHere => Err(astray()),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        _: RPCOption,
    ) -> Result<VoteResponse<u64>, Failed> {
        let (vote, last) = (rpc.vote, rpc.last_log_id);
        match self.ask(RaftAsk::Vote(rpc)).await? {
            RaftAnswer::Vote(answer) => {
                let is_late = |answer: &VoteResponse<u64>| {
                    let is_led = answer.vote.is_committed();
                    !answer.vote_granted
                        && !is_led
                        && answer.vote > vote
                        && answer.last_log_id <= last
                };
                if answer.as_ref().is_ok_and(is_late)
                    && let Some(core) = self.core.upgrade()
                {
                    core.election_due.notify_one();
                }
                self.result(answer)
            }
            RaftAnswer::Append(_) | RaftAnswer::Snapshot(_) | RaftAnswer::NotHere => Err(astray()),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(Duration::from_millis(RAFT_RETRY_MS)))
    }
}

impl Core {
    /// How long to wait for the next answer of a node.
    pub(super) fn wait_ms(&self, node: NodeId) -> u64 {
        let wait_ms = self.paces.lock().get(&node).copied().unwrap_or_default().wait_ms();
        wait_ms.max(3 * self.vote_ms()).min(RAFT_CALL_MS_MAX)
    }

    /// Records the outcome of a call that took `ms` milliseconds.
    fn note_answer(&self, of: NodeId, failed: Option<&CallError>, ms: u64, is_vote: bool) {
        // Do not extend the timeout for a node that is completely silent.
        let is_there = self.shared.get().me.is_none() || self.hears(of, now());
        let mut paces = self.paces.lock();
        let pace = paces.entry(of).or_default();
        match failed {
            None => pace.answered(ms),
            Some(CallError::TimedOut) if is_there => pace.missed(ms),
            Some(_) => pace.gone(),
        }
        drop(paces);
        if is_vote {
            let is_late = is_there && matches!(failed, Some(CallError::TimedOut));
            self.signs.lock().late_vote_ms = is_late.then_some(ms);
        }
    }

    /// Gives a message to openraft, if it is meant for this store, and returns the answer. Empty
    /// when it is not a message.
    pub(super) async fn take_raft(&self, raft: &Raft, from: NodeId, body: &[u8]) -> Bytes {
        let Ok(call) = codec::decode::<RaftCall>(body) else { return Bytes::new() };
        if call.ask.sender() != from.number() {
            logging::warn!(%from, "rejected a Raft message whose sender ID does not match its \
                certificate");
            return Bytes::new();
        }
        // An old majority must not even learn the term, with which it could win an election.
        if call.store != self.store || call.ask.generation() < self.generation() {
            return codec::encode(&RaftAnswer::NotHere).unwrap_or_default().into();
        }
        if matches!(call.ask, RaftAsk::Vote(_)) && self.is_older_candidate(from).await {
            return codec::encode(&RaftAnswer::NotHere).unwrap_or_default().into();
        }
        // Before it is answered, which may take a sync. One that was deposed is no leader.
        if call.ask.leads().is_some_and(|vote| self.log.vote().is_none_or(|own| own <= *vote)) {
            self.heard_raft();
        }
        let candidate_log =
            if let RaftAsk::Vote(rpc) = &call.ask { Some(rpc.last_log_id) } else { None };
        let answer = answer(raft, call.ask).await;
        if let RaftAnswer::Vote(Ok(vote)) = &answer
            && vote.vote_granted
        {
            let now = now();
            let mut signs = self.signs.lock();
            (signs.heard, signs.voted) = (now, now);
        }
        if let (RaftAnswer::Vote(Ok(vote)), Some(theirs)) = (&answer, candidate_log)
            && theirs < vote.last_log_id
        {
            self.refused_shorter_log(from);
        }
        codec::encode(&answer).unwrap_or_default().into()
    }
}

async fn answer(raft: &Raft, ask: RaftAsk) -> RaftAnswer {
    match ask {
        RaftAsk::Append(rpc) => RaftAnswer::Append(raft.append_entries(rpc).await),
        RaftAsk::Vote(rpc) => RaftAnswer::Vote(raft.vote(rpc).await),
        RaftAsk::Snapshot(rpc) => {
            // The snapshot is assembled in memory, at the offset given in the message.
            let end = rpc.offset.saturating_add(rpc.data.len() as u64);
            if end > CONTROL_MESSAGE_BYTES_MAX as u64 {
                return RaftAnswer::NotHere;
            }
            RaftAnswer::Snapshot(raft.install_snapshot(rpc).await)
        }
    }
}
