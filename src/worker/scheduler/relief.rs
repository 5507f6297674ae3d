//! Relief for a worker whose script takes long: other workers serve its clients meanwhile, and only
//! those wait that need its shards. Knows no script.

use super::handover;
use crate::command::Command;
use crate::command::session::{NodeOp, SessionOp, TransactionOp};
use crate::engine::ShardGuard;
use crate::limits::{NEWCOMERS_MAX, SCRIPT_LOCK_US};
use crate::script::Lateness;
use crate::worker::connection::accept;
use crate::worker::pipeline::plan::Plan;
use crate::worker::{Shared, Worker};
use socket2::SockRef;
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::Duration;
use tokio::net::TcpListener;

/// The listeners of a worker, until it accepts no more clients.
#[derive(Debug, Default)]
pub(crate) struct Listeners(RefCell<Vec<Weak<TcpListener>>>);

impl Listeners {
    /// Adds the listener of the next entrance.
    pub(crate) fn add(&self, listener: &Rc<TcpListener>) {
        self.0.borrow_mut().push(Rc::downgrade(listener));
    }
}

impl Worker {
    /// A script of this worker has begun to take long or goes on to do so, or it has ended.
    pub(crate) fn is_late(self: &Rc<Worker>, lateness: Lateness) {
        let (status, load) = (&self.shared.status, &self.shared.load);
        load.set_stuck(self.index, lateness != Lateness::Over);
        let was_busy = self.is_busy.replace(lateness == Lateness::Busy);
        match lateness {
            Lateness::Busy if !status.flags().is_busy() => status.set_busy(true),
            Lateness::Over if was_busy => status.set_busy(false),
            Lateness::Over => status.wake(),
            Lateness::Long | Lateness::Busy => {}
        }
        if lateness != Lateness::Over && load.has_free() {
            self.accept_for_others();
            handover::send_on(self);
            self.connections.hand_over(self);
        }
    }

    /// Accepts the clients that have connected to this worker, which others will serve.
    fn accept_for_others(self: &Rc<Worker>) {
        let listeners = self.listeners.0.borrow();
        for (entrance, listener) in (0..).zip(listeners.iter()) {
            let Some(listener) = listener.upgrade() else { continue };
            // An error means that nobody else is there, or that a later attempt reports it.
            for _ in 0..NEWCOMERS_MAX {
                let Ok((socket, peer)) = SockRef::from(&*listener).accept() else { break };
                if let (Ok(()), Some(peer)) = (socket.set_nonblocking(true), peer.as_socket()) {
                    accept::place(self, socket.into(), peer, entrance);
                }
            }
        }
    }

    /// Whether a script that takes long holds locks that a plan needs, so that the worker would
    /// wait for it.
    pub(crate) fn is_locked_out(&self, plan: &Plan<'_>) -> bool {
        let shared = &*self.shared;
        let scripting = &shared.scripting;
        if scripting.is_idle() {
            return false;
        }
        let has_held = |name| shared.script_holds_key(name);
        match plan {
            Plan::Key { shard, .. } => shared.script_holds(*shard),
            Plan::Data { command, .. } => shared.script_holds_keys_of(command),
            Plan::Session { spec, op, args } => match op {
                SessionOp::Run(op) if self.scripts.is_modest(scripting, *op, *args) => {
                    spec.key_positions(*args).any(|at| has_held(args.get(at)))
                }
                SessionOp::Transaction(TransactionOp::Watch) => args.from(1).iter().any(has_held),
                SessionOp::Run(_) | SessionOp::Node(NodeOp::Info | NodeOp::Stats) => {
                    shared.script_holds_any()
                }
                _ => false,
            },
            Plan::Elsewhere { .. } | Plan::Refused(_) => false,
        }
    }
}

impl Shared {
    /// Whether a script that takes long holds a shard. Waits for one that has just begun, until it
    /// ends or counts as long.
    pub(crate) fn script_holds(&self, shard: usize) -> bool {
        !self.scripting.is_idle() && self.lock(shard).is_none()
    }

    /// Like [`Shared::script_holds`], for the shard of a key.
    fn script_holds_key(&self, name: &[u8]) -> bool {
        self.script_holds(self.engine.shard_of(&self.engine.key(name)))
    }

    /// The same for any shard. Threads that must not stand still ask before they lock all.
    pub fn script_holds_any(&self) -> bool {
        (0..self.engine.shard_count()).any(|shard| self.script_holds(shard))
    }

    /// The same for the shards that a command needs.
    pub fn script_holds_keys_of(&self, command: &Command<'_>) -> bool {
        !self.scripting.is_idle()
            && match command {
                Command::Key(name, _) => self.script_holds_key(name),
                Command::Keys(op) => op.keys().any(|name| self.script_holds_key(name)),
                Command::Space(_) => self.script_holds_any(),
            }
    }

    /// Locks a shard. `None` if a script takes long meanwhile: the client waits, not the worker.
    #[inline]
    pub(crate) fn lock(&self, shard: usize) -> Option<ShardGuard<'_>> {
        const WAIT: Duration = Duration::from_micros(SCRIPT_LOCK_US);
        loop {
            let locked = self.engine.lock_soon(shard, WAIT);
            if locked.is_some() || self.load.any_stuck() {
                return locked;
            }
        }
    }
}
