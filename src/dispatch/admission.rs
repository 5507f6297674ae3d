//! Decides whether a command may be executed now. The same rules hold for clients of this node and
//! for other nodes that forward commands of theirs. Pure.

use super::{Caller, Origin, PausedCommands};
use crabcache_protocol::command::reply::errors;
use crabcache_protocol::command::session::{
    AclOp, ClientOp, ConnectionOp, MessageOp, NodeOp, SessionOp,
};
use crabcache_protocol::command::spec::{Flag, Spec};
use std::borrow::Cow;

/// The error for a write to an address that acts as a replica.
pub(super) const REPLICA_ADDRESS: &str = "READONLY You can't write against a read only replica.";
/// The error for a write to a standby cluster.
pub(super) const STANDBY: &str =
    "READONLY You can't write against a read only replica. This cluster is a standby.";

/// Whether a command may be executed now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// It may.
    Run,
    /// It must wait for the end of a pause.
    Wait,
    /// It gets this error.
    Refuse(Cow<'static, str>),
}

/// Where a client's command is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExecutedAt {
    /// On this node.
    Here,
    /// On other nodes, to which it is forwarded.
    Forwarded,
    /// Nowhere now: the client is redirected, or waits for a primary.
    Nowhere,
}

/// What a node's state means for commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeState {
    /// Whether it is still loading its data.
    pub(super) is_loading: bool,
    /// Whether a script has run for too long.
    pub(super) is_busy: bool,
    /// Whether the memory limit leaves no space for any data.
    pub(super) is_full: bool,
    /// Which commands are paused by a client.
    pub(super) paused: PausedCommands,
    /// Whether the node delays writes, because it saves its data before it ends.
    pub(super) is_held: bool,
    /// Whether the node delays writes, because too many changes wait for replicas or the log.
    pub(super) is_backlogged: bool,
    /// Whether its cluster refuses writes, because another one is active.
    pub(super) is_standby: bool,
    /// Why the log cannot be written, if writes are refused because of it.
    pub(super) log_failure: Option<String>,
}

impl NodeState {
    pub(super) fn refuses(&self, spec: &Spec, origin: Origin) -> Option<Cow<'static, str>> {
        if self.is_loading && !spec.flags.contains(Flag::Loading) {
            return Some("LOADING CrabCache is loading the dataset in memory".into());
        }
        if self.is_busy && !spec.flags.contains(Flag::AllowBusy) {
            let text = "BUSY Redis is busy running a script. You can only call SCRIPT KILL or \
                        SHUTDOWN NOSAVE.";
            return Some(text.into());
        }
        if !spec.is_write() {
            return None;
        }
        if self.is_full && spec.flags.contains(Flag::DenyOom) {
            return Some(errors::OUT_OF_MEMORY.into());
        }
        if self.is_held && origin != Origin::Client {
            return Some("LOADING This node is saving its data before shutting down".into());
        }
        let reason = self.log_failure.as_ref()?;
        let text = format!(
            "MISCONF Errors writing to the log: {reason}. Writes are rejected until the log is \
             writable again"
        );
        Some(text.into())
    }
}

/// Decides about a caller's command that would run at `place`.
pub(super) fn admission(
    node: &NodeState,
    spec: &Spec,
    caller: &Caller,
    place: ExecutedAt,
) -> Admission {
    if caller.only_subscribes && !is_allowed_for_subscribers(spec) {
        let name = spec.name;
        let text = format!(
            "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / \
             RESET are allowed in this context"
        );
        return Admission::Refuse(text.into());
    }
    if !caller.authenticated && !spec.flags.contains(Flag::NoAuth) {
        return Admission::Refuse("NOAUTH Authentication required.".into());
    }
    if caller.is_sentinel {
        // The node's state does not matter, since these commands use no data.
        return admission_on_sentinel_port(spec);
    }
    // As in Redis, a script runs until it tries to write.
    let is_script = matches!(spec.session_op(), Some(SessionOp::Run(_)));
    let is_redirected = !caller.forwards && place == ExecutedAt::Nowhere;
    if caller.is_replica && spec.is_write() && !is_script && !is_redirected {
        return Admission::Refuse(REPLICA_ADDRESS.into());
    }
    // Each cluster of a pair has its own function libraries and search indexes.
    let is_definition =
        matches!(spec.session_op(), Some(SessionOp::Function(_) | SessionOp::Search(_)));
    if node.is_standby && spec.is_write() && !is_script && !is_definition {
        return Admission::Refuse(STANDBY.into());
    }
    let waits = match place {
        ExecutedAt::Nowhere => false,
        ExecutedAt::Forwarded => is_paused(node.paused, spec),
        ExecutedAt::Here => {
            if let Some(text) = node.refuses(spec, caller.origin) {
                return Admission::Refuse(text);
            }
            let delays_writes = node.is_held || node.is_backlogged;
            is_paused(node.paused, spec) || delays_writes && is_paused(PausedCommands::Writes, spec)
        }
    };
    if waits { Admission::Wait } else { Admission::Run }
}

/// The Sentinel port may be open to clients without a token, so its commands neither use data nor
/// affect other clients. `server::sentinel` limits what they show.
fn admission_on_sentinel_port(spec: &Spec) -> Admission {
    use ClientOp::{
        Caching, GetName, GetRedir, Help, Id, Info, List, NoEvict, NoTouch, Reply, SetInfo,
        SetName, Tracking, TrackingInfo,
    };
    use ConnectionOp::{Auth, Echo, Hello, Ping, Quit};
    use MessageOp::{PSubscribe, PUnsubscribe, Subscribe, Unsubscribe};
    match spec.session_op() {
        Some(
            SessionOp::Sentinel
            | SessionOp::Connection(Auth | Echo | Hello | Ping | Quit)
            | SessionOp::Client(GetName | Help | Id | Info | List | Reply | SetInfo | SetName)
            | SessionOp::Client(Caching | GetRedir | NoEvict | NoTouch | Tracking | TrackingInfo)
            | SessionOp::Acl(AclOp::WhoAmI)
            | SessionOp::Command(_)
            | SessionOp::Message(PSubscribe | PUnsubscribe | Subscribe | Unsubscribe)
            | SessionOp::Node(NodeOp::Info | NodeOp::Role),
        ) => Admission::Run,
        _ => Admission::Refuse(
            format!("ERR unknown command '{}' on the Sentinel port", spec.name).into(),
        ),
    }
}

/// Whether a client that receives messages in RESP2 may send this command.
fn is_allowed_for_subscribers(spec: &Spec) -> bool {
    use ConnectionOp::{Ping, Quit, Reset};
    match spec.session_op() {
        Some(SessionOp::Message(op)) => op.changes_subscriptions(),
        Some(SessionOp::Connection(op)) => matches!(op, Ping | Quit | Reset),
        _ => false,
    }
}

fn is_paused(paused: PausedCommands, spec: &Spec) -> bool {
    match paused {
        PausedCommands::None => false,
        PausedCommands::Writes => spec.is_write() || spec.flags.contains(Flag::MayReplicate),
        // Administrators must be able to end the pause, and the node.
        PausedCommands::All => {
            !matches!(spec.session_op(), Some(SessionOp::Client(_) | SessionOp::Shutdown))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Admission, Caller, ExecutedAt, NodeState, Origin, PausedCommands, admission};
    use crabcache_protocol::command::spec::lookup_full;
    use crabcache_protocol::resp::Version;

    type Asker = (Caller, ExecutedAt);

    const CLIENT: Asker = client(ExecutedAt::Here);
    const PEER: Asker = (caller(Origin::Peer), ExecutedAt::Here);

    const fn caller(origin: Origin) -> Caller {
        Caller::remote(origin, Version::Resp2, false, false)
    }

    const fn client(place: ExecutedAt) -> Asker {
        (caller(Origin::Client), place)
    }

    /// The decision: `run`, `wait`, or the code of the error.
    fn decide(node: &NodeState, command: &str, asker: Asker) -> String {
        match admission(node, lookup_full(command.as_bytes()).expect(command), &asker.0, asker.1) {
            Admission::Run => "run".into(),
            Admission::Wait => "wait".into(),
            Admission::Refuse(text) => text.split(' ').next().unwrap_or_default().into(),
        }
    }

    #[test]
    fn a_client_authenticates_first() {
        let node = NodeState { is_loading: true, ..NodeState::default() };
        let asker = (Caller { authenticated: false, ..CLIENT.0 }, ExecutedAt::Here);
        assert_eq!(decide(&node, "get", asker), "NOAUTH");
        assert_eq!(decide(&node, "hello", asker), "run");
    }

    #[test]
    fn a_replica_address_refuses_writes_wherever_they_would_run() {
        let node = NodeState::default();
        for place in [ExecutedAt::Here, ExecutedAt::Forwarded, ExecutedAt::Nowhere] {
            let asker = (Caller { is_replica: true, ..CLIENT.0 }, place);
            for command in ["set", "blpop", "getex", "flushall", "function|load"] {
                assert_eq!(decide(&node, command, asker), "READONLY");
            }
            for command in ["get", "xread", "eval", "exec", "publish", "script|load"] {
                assert_eq!(decide(&node, command, asker), "run");
            }
        }
    }

    #[test]
    fn a_standby_refuses_writes_from_anywhere() {
        let node = NodeState { is_standby: true, ..NodeState::default() };
        for asker in [CLIENT, PEER, client(ExecutedAt::Forwarded), client(ExecutedAt::Nowhere)] {
            for command in ["set", "blpop", "getex", "flushall", "migrate", "xreadgroup"] {
                assert_eq!(decide(&node, command, asker), "READONLY");
            }
            for command in ["get", "xread", "eval", "exec", "publish", "function|load"] {
                assert_eq!(decide(&node, command, asker), "run");
            }
        }
    }

    #[test]
    fn a_node_that_loads_executes_no_data_command() {
        let node = NodeState { is_loading: true, ..NodeState::default() };
        assert_eq!(decide(&node, "get", CLIENT), "LOADING");
        assert_eq!(decide(&node, "get", PEER), "LOADING");
        assert_eq!(decide(&node, "info", CLIENT), "run");
        assert_eq!(decide(&node, "get", client(ExecutedAt::Forwarded)), "run");
    }

    #[test]
    fn while_a_script_takes_long_it_can_be_ended() {
        let node = NodeState { is_busy: true, ..NodeState::default() };
        for command in ["get", "set", "eval", "info"] {
            assert_eq!(decide(&node, command, CLIENT), "BUSY");
        }
        for command in ["script|kill", "function|kill", "shutdown", "hello"] {
            assert_eq!(decide(&node, command, CLIENT), "run");
        }
    }

    #[test]
    fn writes_need_a_log() {
        let node = NodeState { log_failure: Some("full".into()), ..NodeState::default() };
        for asker in [CLIENT, PEER] {
            assert_eq!(decide(&node, "set", asker), "MISCONF");
            assert_eq!(decide(&node, "get", asker), "run");
        }
        assert_eq!(decide(&node, "set", client(ExecutedAt::Forwarded)), "run");
    }

    #[test]
    fn without_memory_data_can_be_read_and_deleted() {
        let node = NodeState { is_full: true, ..NodeState::default() };
        assert_eq!(decide(&node, "set", CLIENT), "OOM");
        for command in ["get", "del", "exec", "config|set"] {
            assert_eq!(decide(&node, command, CLIENT), "run");
        }
    }

    #[test]
    fn a_pause_ends_by_client_commands() {
        let paused = |paused| NodeState { paused, ..NodeState::default() };
        let (writes, all) = (paused(PausedCommands::Writes), paused(PausedCommands::All));
        for asker in [CLIENT, PEER, client(ExecutedAt::Forwarded)] {
            assert_eq!(decide(&writes, "set", asker), "wait");
            assert_eq!(decide(&writes, "get", asker), "run");
            assert_eq!(decide(&all, "get", asker), "wait");
        }
        for command in ["client|unpause", "client|help", "shutdown"] {
            assert_eq!(decide(&all, command, CLIENT), "run");
        }
        assert_eq!(decide(&all, "get", client(ExecutedAt::Nowhere)), "run");
    }

    #[test]
    fn only_local_writes_wait_for_a_full_backlog() {
        let node = NodeState { is_backlogged: true, ..NodeState::default() };
        for asker in [CLIENT, PEER] {
            assert_eq!(decide(&node, "set", asker), "wait");
            assert_eq!(decide(&node, "eval", asker), "wait");
            assert_eq!(decide(&node, "get", asker), "run");
        }
        assert_eq!(decide(&node, "set", client(ExecutedAt::Forwarded)), "run");
    }

    #[test]
    fn a_node_that_ends_sends_other_nodes_away() {
        let node = NodeState { is_held: true, ..NodeState::default() };
        assert_eq!(decide(&node, "set", CLIENT), "wait");
        assert_eq!(decide(&node, "set", PEER), "LOADING");
        assert_eq!(decide(&node, "get", PEER), "run");
        assert_eq!(decide(&node, "set", client(ExecutedAt::Forwarded)), "run");
    }
}
