//! Holds replies until the log is on disk. They stay with their connection, which gets a turn after
//! each round of the log and checks again. Knows neither records nor files.

use crate::dispatch::{NodeContext, ReplyCondition, ReplyState};
use crate::limits::GATE_WAITS_KEPT_MAX;
use crate::wal::bell::Listener;
use crate::wal::log::Log;
use crate::worker::Worker;
use crate::worker::pipeline::pause::Next;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Replies that wait for the disk, and how the connection continues afterwards.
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
    keeper: RefCell<Option<Waker>>,
}

#[derive(Debug)]
struct Waiting {
    looked: u64,
    connection: usize,
}

impl Gate {
    /// Checks what happens to held replies.
    pub(crate) fn look(
        &self,
        held: &mut GatedReplies,
        node: &NodeContext,
        log: &Log,
    ) -> ReplyState {
        self.looked.set(log.rounds());
        held.condition.poll(node)
    }

    /// Whether writers must wait because the log is full; an alternative check before
    /// [`Gate::wait`].
    pub(crate) fn is_full(&self, log: &Log) -> bool {
        self.looked.set(log.rounds());
        log.is_full()
    }

    /// Registers held replies. The log is asked for a round after all connections with input had
    /// their turn, so that one sync serves them all.
    pub(crate) fn ask(&self) {
        self.asked.set(self.asked.get() + 1);
    }

    /// Gives the connection with this index a turn after the next round of the log. [`Gate::look`]
    /// or [`Gate::is_full`] must have been called for it just before. `since` remembers the check
    /// for which a turn was already requested.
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
    fn keep(&self, log: &Log, listener: &Listener, cx: &Context<'_>, mut wake: impl FnMut(usize)) {
        listener.register(cx.waker());
        let mut keeper = self.keeper.borrow_mut();
        if !keeper.as_ref().is_some_and(|keeper| keeper.will_wake(cx.waker())) {
            *keeper = Some(cx.waker().clone());
        }
        drop(keeper);
        loop {
            let rounds = log.rounds();
            self.open(rounds, &mut wake);
            if self.waiting.borrow().is_empty() {
                break;
            }
            listener.wait();
            if log.rounds() == rounds {
                break;
            }
        }
        match self.asked.take() {
            0 => {}
            answers => log.ask(answers),
        }
    }
}

/// Lets connections check again after each round of the log, forever.
pub(crate) async fn keep(worker: Rc<Worker>) {
    let Some(log) = worker.shared.log.clone() else { return };
    let listener = log.listen();
    poll_fn(|cx| {
        worker.gate.keep(&log, &listener, cx, |connection| worker.connections.wake(connection));
        Poll::Pending
    })
    .await
}
