//! Changes and follows the documents that Raft stores for all nodes: users, function libraries,
//! index definitions and shared settings.
//!
//! A change is planned against one version, and proposed as a compare-and-set. It is confirmed once
//! every node that is up has put it in force. A change that was or may have been committed gets
//! `UNCERTAIN` if it cannot be confirmed, and never an error that means that nothing has changed.

use crate::dispatch::UNCERTAIN_CHANGE;
use crate::limits::replicated::{
    CONFIRM_CALL_MS_MAX, CONFIRM_MS_MAX, CONFLICT_MS_MAX, POLL_MS, RETRY_MS,
};
use crate::worker::{ClusterAdmin, Document, Shared, Undecided};
use bytes::{Buf, Bytes};
use cluster::control::majority::name_nodes;
use cluster::control::{ControlCommand, ControlState, Outcome, Rejection, Settings};
use cluster::node::NodeId;
use cluster::published::Published;
use futures_util::future::{BoxFuture, join_all};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

const POLL: Duration = Duration::from_millis(POLL_MS);
const NO_MEMBER: &str = "this node does not belong to a cluster yet";
const CONTENDED: &str = "other changes are still in progress";

impl Document {
    fn version(self, state: &ControlState) -> u64 {
        match self {
            Document::Users => state.users.version,
            Document::Functions => state.functions.version,
            Document::Indexes => state.indexes.version,
            Document::Settings => state.shared.version,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Document::Users => "users",
            Document::Functions => "function libraries",
            Document::Indexes => "indexes",
            Document::Settings => "settings",
        }
    }
}

/// How a state relates to a compare-and-set of a document.
pub(crate) struct Comparison {
    /// Whether the state has everything that the command would store.
    pub(crate) is_applied: bool,
    /// The number of changes since the state for which the command was planned.
    pub(crate) changes: u64,
}

impl Comparison {
    /// Returns `None` for any other command.
    pub(crate) fn of(command: &ControlCommand, state: &ControlState) -> Option<Comparison> {
        let (is_applied, at, now) = match command {
            ControlCommand::Users { at, change } => {
                (state.users.has(change), at, state.users.version)
            }
            ControlCommand::Functions { at, change } => {
                (state.functions.has(change), at, state.functions.version)
            }
            ControlCommand::Indexes { at, change } => {
                (state.indexes.has(change), at, state.indexes.version)
            }
            ControlCommand::Configure { shared, settings, at: Some(at) } => {
                let values = state.shared.values();
                let is_applied = shared.iter().all(|(name, it)| values.get(name) == it.as_ref())
                    && settings.as_ref().is_none_or(|(it, extended)| {
                        state.settings == Settings { extended: *extended, ..it.clone() }
                    });
                (is_applied, at, state.revision)
            }
            _ => return None,
        };
        Some(Comparison { is_applied, changes: now.saturating_sub(*at) })
    }

    /// The outcome of a proposal without a reply, after its repetition has met a newer version.
    /// Only the first of the changes can be that proposal, and a later one may have replaced it.
    pub(crate) fn earlier_outcome(&self) -> Option<Outcome> {
        match (self.changes, self.is_applied) {
            (1.., true) => Some(Outcome::Done),
            (1, false) => Some(Outcome::Rejected(Rejection::Revision)),
            _ => None,
        }
    }
}

/// Why a change was not committed, with the text of the error reply.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// The document does not allow it.
    Invalid(String),
    /// The cluster cannot decide now, or its decision is unknown.
    Cluster(String),
}

impl From<Refusal> for String {
    fn from((Refusal::Invalid(text) | Refusal::Cluster(text)): Refusal) -> String {
        text
    }
}

/// The command that makes a change, unless none is needed, and the result for the client. Even a
/// command without an effect shows that the state was current. The error is the text of a reply.
pub(crate) type Plan<T> = Result<(Option<ControlCommand>, T), String>;

/// A node's part in distributing one document.
pub(crate) struct Replicated {
    document: Document,
    shared: Arc<Shared>,
    /// A state with the latest version; `None` before the node has joined.
    decided: watch::Sender<Option<Arc<ControlState>>>,
    /// `None` until the node has adopted a version since its start.
    in_force: watch::Sender<Option<u64>>,
    /// Keeps this node's changes from conflicting with each other.
    turn: Mutex<()>,
}

impl Replicated {
    pub(crate) fn new(document: Document, shared: &Arc<Shared>) -> Replicated {
        let (decided, in_force, turn) = Default::default();
        Replicated { document, shared: shared.clone(), decided, in_force, turn }
    }

    /// Passes a new version on to [`Replicated::follow`]. Before the node is registered, its state
    /// is still being replayed, and may be older than the files on its disk.
    pub(crate) fn observe(&self, published: &Published) {
        let version = |state: &ControlState| self.document.version(state);
        self.decided.send_if_modified(|decided| {
            let is_new = published.me.is_some()
                && decided.as_deref().map(version) != Some(version(&published.state));
            if is_new {
                *decided = Some(published.state.clone());
            }
            is_new
        });
    }

    /// Runs `step` for each new version, and again after a failure, forever.
    pub(crate) async fn follow<F>(&self, mut step: impl FnMut(Arc<ControlState>) -> F)
    where
        F: Future<Output = Result<(), String>>,
    {
        let (mut decided, mut reported) = (self.decided.subscribe(), None);
        decided.mark_changed();
        while decided.changed().await.is_ok() {
            let Some(state) = decided.borrow_and_update().clone() else { continue };
            let failure = step(state).await.err();
            if let Some(reason) = &failure {
                if failure != reported {
                    let name = self.document.name();
                    tracing::warn!(reason, "cannot store the cluster's {name}; retrying");
                }
                let _ = timeout(Duration::from_millis(RETRY_MS), decided.changed()).await;
                decided.mark_changed();
            }
            reported = failure;
        }
    }

    /// The version that is in force on this node.
    pub(crate) fn in_force(&self) -> watch::Receiver<Option<u64>> {
        self.in_force.subscribe()
    }

    pub(crate) fn set_in_force(&self, version: u64) {
        self.in_force.send_replace(Some(version));
    }

    /// Whether this node has adopted the document since it started, if the state has one.
    pub(crate) fn is_adopted(&self, state: &ControlState) -> bool {
        self.in_force.borrow().is_some() || self.document.version(state) == 0
    }

    /// The cluster's current state, once this node is a member.
    pub(crate) fn state(&self) -> Result<Arc<ControlState>, Refusal> {
        let published = self.admin()?.published();
        published.me.map(|_| published.state.clone()).ok_or_else(|| self.try_again(NO_MEMBER))
    }

    fn admin(&self) -> Result<&dyn ClusterAdmin, Refusal> {
        self.shared.admin().ok_or_else(|| self.try_again(NO_MEMBER))
    }

    fn try_again(&self, reason: impl Display) -> Refusal {
        let name = self.document.name();
        Refusal::Cluster(format!("TRYAGAIN {name} cannot be changed now: {reason}"))
    }

    /// Commits a change, and waits until it is in force. The error is the text of a reply.
    pub(crate) async fn change<T, F>(
        &self,
        plan: impl FnMut(Arc<ControlState>) -> F,
    ) -> Result<T, String>
    where
        F: Future<Output = Plan<T>>,
    {
        self.confirm(self.commit(plan).await).await
    }

    /// The second half of [`Replicated::change`].
    pub(crate) async fn confirm<T>(
        &self,
        committed: Result<(T, u64), Refusal>,
    ) -> Result<T, String> {
        let (result, version) = committed?;
        let late = self.unconfirmed(version, CONFIRM_MS_MAX).await;
        match late.is_empty() {
            true => Ok(result),
            false => Err(format!(
                "{UNCERTAIN_CHANGE} {} is stored, but may not be in force yet on {}",
                self.document.name(),
                name_nodes(&late.into_iter().collect())
            )),
        }
    }

    /// Plans a change until it is committed. Returns its result, and a version that has it.
    pub(crate) async fn commit<T, F>(
        &self,
        mut plan: impl FnMut(Arc<ControlState>) -> F,
    ) -> Result<(T, u64), Refusal>
    where
        F: Future<Output = Plan<T>>,
    {
        let until = Instant::now() + Duration::from_millis(CONFLICT_MS_MAX);
        let turn = timeout_at(until, self.turn.lock()).await;
        let _turn = turn.map_err(|_| self.try_again(CONTENDED))?;
        loop {
            let state = self.state()?;
            let (command, result) = plan(state.clone()).await.map_err(Refusal::Invalid)?;
            let before = self.document.version(&state);
            let Some(command) = command else { return Ok((result, before)) };
            // Naming a setting again gives it a new version.
            let is_change = self.document == Document::Settings
                || Comparison::of(&command, &state).is_some_and(|it| !it.is_applied);
            match self.admin()?.propose(command).await {
                Ok(Outcome::Done) => {
                    let known = self.document.version(&self.admin()?.published().state);
                    return Ok((result, known.max(before + u64::from(is_change))));
                }
                Ok(Outcome::Rejected(Rejection::Revision)) if Instant::now() < until => {
                    sleep(POLL).await;
                }
                Ok(Outcome::Rejected(Rejection::Revision)) => return Err(self.try_again(CONTENDED)),
                Ok(outcome) => {
                    let text = format!("ERR the cluster refused the change: {outcome:?}");
                    return Err(Refusal::Invalid(text));
                }
                Err(Undecided::Refused(reason)) => return Err(self.try_again(reason)),
                Err(Undecided::Unknown) => {
                    let name = self.document.name();
                    let text = format!("{UNCERTAIN_CHANGE} {name} may or may not be stored");
                    return Err(Refusal::Cluster(text));
                }
            }
        }
    }

    /// Waits until a version is in force on all nodes that are up, and returns those where it is
    /// not after `wait_ms`. A node that is down adopts it when it returns.
    pub(crate) async fn unconfirmed(&self, version: u64, wait_ms: u64) -> Vec<NodeId> {
        let Ok(admin) = self.admin() else { return Vec::new() };
        let published = admin.published();
        let is_me = |node| published.me.is_some_and(|me| me.node == node);
        let late = |node: NodeId| async move {
            if is_me(node) {
                return (!self.has_version(version, wait_ms).await).then_some(node);
            }
            let confirmed = async {
                while !admin.published().down.contains(&node)
                    && !admin.has_version(node, self.document, version).await
                {
                    sleep(POLL).await;
                }
            };
            timeout(Duration::from_millis(wait_ms), confirmed).await.is_err().then_some(node)
        };
        let members = published.state.nodes.iter().filter(|(_, node)| node.is_member());
        let members = Vec::from_iter(members.map(|(id, _)| *id));
        join_all(members.into_iter().map(late)).await.into_iter().flatten().collect()
    }

    /// Whether this version or a later one comes into force here within a limited time.
    pub(crate) fn has_version(&self, version: u64, wait_ms: u64) -> BoxFuture<'static, bool> {
        let mut in_force = self.in_force();
        Box::pin(async move {
            let is_here = in_force.wait_for(|own| own.unwrap_or(0) >= version);
            matches!(timeout(Duration::from_millis(wait_ms), is_here).await, Ok(Ok(_)))
        })
    }

    /// Replies to another node's call, whose body is a version, once that is in force here.
    pub(crate) fn answer(&self, mut body: Bytes) -> BoxFuture<'static, Option<Bytes>> {
        let version = body.try_get_u64_le().ok();
        let is_here = version.map(|version| self.has_version(version, CONFIRM_CALL_MS_MAX));
        Box::pin(async move { is_here?.await.then(Bytes::new) })
    }
}

#[cfg(test)]
mod tests {
    use super::{Comparison, ControlCommand, ControlState, Outcome, Rejection};
    use cluster::control::{Functions, FunctionsChange, Source};
    use std::sync::Arc;

    fn load(name: &str, source: &str) -> FunctionsChange {
        FunctionsChange::from([(name.into(), Some(Source(source.as_bytes().into())))])
    }

    #[test]
    fn a_proposal_without_a_reply_is_planned_again_only_if_it_has_certainly_lost() {
        let outcome = |committed: &[(&str, &str)]| {
            let apply = |all: Functions, (name, source): &(&str, &str)| {
                all.with(&load(name, source)).expect("a small library")
            };
            let mut state = ControlState::blank();
            state.functions = Arc::new(committed.iter().fold(Functions::default(), apply));
            let command = ControlCommand::Functions { at: 0, change: load("a", "ours") };
            Comparison::of(&command, &state)?.earlier_outcome()
        };
        assert_eq!(outcome(&[("a", "ours")]), Some(Outcome::Done));
        assert_eq!(outcome(&[("a", "ours"), ("b", "theirs")]), Some(Outcome::Done));
        assert_eq!(outcome(&[("a", "theirs")]), Some(Outcome::Rejected(Rejection::Revision)));
        assert_eq!(outcome(&[("a", "ours"), ("a", "theirs")]), None);
        assert_eq!(outcome(&[]), None);
    }
}
