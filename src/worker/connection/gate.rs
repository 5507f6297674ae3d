//! Holds replies until their records are in the log or on replicas. They stay with their
//! connection, which checks again after each round of the log or of replication.

use crate::dispatch::{NodeContext, ReplyCondition, ReplyState};
use crate::limits::GATE_WAITS_KEPT_MAX;
use crate::worker::pipeline::pause::Next;
use crate::worker::{Shared, Worker};
use crabcache_wal::wal::bell::Listener;
use crabcache_wal::wal::log::Log;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// Replies that wait for the disk or for replicas, and how the connection continues afterwards.
#[derive(Debug)]
pub(crate) struct GatedReplies {
    pub(crate) condition: ReplyCondition,
    /// What the connection does after them.
    pub(crate) next: Next,
    /// Whether further commands of the same pipeline run before the connection waits for the log.
    pub(crate) is_open: bool,
}

/// The connections of a worker that wait for the log, each at most once.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    waiting: RefCell<Vec<Waiting>>,
    /// Number of completed rounds when a connection last checked.
    looked: Cell<u64>,
    /// Number of replies that the log does not know of yet.
    asked: Cell<u64>,
    /// Whether replication does not know yet that replies wait for it.
    hurries: Cell<bool>,
    /// Whether some connection waits for the log, and not only for replicas.
    awaits_log: Cell<bool>,
    keeper: RefCell<Option<Waker>>,
}

#[derive(Debug)]
struct Waiting {
    looked: u64,
    connection: usize,
}

impl Gate {
    /// Checks what happens to held replies.
    pub(crate) fn look(&self, held: &mut GatedReplies, node: &NodeContext) -> ReplyState {
        self.looked.set(rounds(node));
        let state = held.condition.poll(node);
        self.awaits_log.set(self.awaits_log.get() || held.condition.needs_log());
        state
    }

    /// Registers held replies. The log and replication are asked after all connections with input
    /// had their turn, so that one write or sync and one message serve them all.
    pub(crate) fn ask(&self, condition: &ReplyCondition) {
        self.asked.set(self.asked.get() + u64::from(condition.needs_log()));
        self.hurries.set(self.hurries.get() || condition.needs_replicas());
    }

    /// Gives the connection with this index a turn after the next round of the log. [`Gate::look`]
    /// must have been called for it just before. `since` remembers the check for which a turn was
    /// already requested.
    pub(crate) fn wait(&self, connection: usize, since: &mut u64) {
        let looked = self.looked.get();
        if *since != looked + 1 {
            *since = looked + 1;
            self.waiting.borrow_mut().push(Waiting { looked, connection });
        }
        if let Some(keeper) = &*self.keeper.borrow() {
            keeper.wake_by_ref();
        }
    }

    /// Gives a turn to the connections that checked before this round was complete.
    fn open(&self, rounds: u64, mut wake: impl FnMut(usize)) {
        let mut waiting = self.waiting.borrow_mut();
        waiting.extract_if(.., |waiting| waiting.looked < rounds).for_each(|w| wake(w.connection));
        waiting.shrink_to(GATE_WAITS_KEPT_MAX);
    }

    /// Performs a turn of the keeper, after those of the connections.
    fn keep(
        &self,
        node: &Shared,
        listeners: &Listeners,
        cx: &Context<'_>,
        mut wake: impl FnMut(usize),
    ) {
        let Listeners { log, commits } = listeners;
        log.iter().chain([commits]).for_each(|listener| listener.register(cx.waker()));
        let mut keeper = self.keeper.borrow_mut();
        if !keeper.as_ref().is_some_and(|keeper| keeper.will_wake(cx.waker())) {
            *keeper = Some(cx.waker().clone());
        }
        drop(keeper);
        if self.hurries.take() {
            node.commits.hurry();
            if self.asked.get() > 0 {
                // The replicas store the records while this node writes them to its log.
                node.lanes().inspect(|lanes| lanes.send_early());
            }
        }
        match (&node.log, self.asked.take()) {
            (Some(log), answers @ 1..) => log.ask(answers),
            (Some(log), 0) if self.awaits_log.get() => log.ask_again(),
            _ => {}
        }
        loop {
            let seen = rounds(node);
            self.open(seen, &mut wake);
            if self.waiting.borrow().is_empty() {
                self.awaits_log.set(false);
                break;
            }
            log.iter().filter(|_| self.awaits_log.get()).chain([commits]).for_each(|it| it.wait());
            if rounds(node) == seen {
                break;
            }
        }
    }
}

struct Listeners {
    log: Option<Arc<Listener>>,
    commits: Arc<Listener>,
}

/// The completed rounds of the log and of replication.
fn rounds(node: &NodeContext) -> u64 {
    node.log.as_deref().map_or(0, Log::rounds) + node.commits.rounds()
}

/// Lets connections check again after each round, forever.
pub(crate) async fn keep(worker: Rc<Worker>) {
    let node = &worker.shared;
    let listeners =
        Listeners { log: node.log.as_deref().map(Log::listen), commits: node.commits.listen() };
    poll_fn(|cx| {
        worker.gate.keep(node, &listeners, cx, |connection| worker.connections.wake(connection));
        Poll::Pending
    })
    .await
}
