//! The event loop of a worker. Its connections are registered with an epoll of their own, and a
//! single task gives a turn to each one that is ready, without a task or waker per connection.
//! Knows no command.

use super::read_ahead::ReadAhead;
use crate::limits;
use crate::worker::Worker;
use crate::worker::connection::socket::Ready;
use mio::Events;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;
use tokio::io::unix::AsyncFd;

/// Gives a turn to each connection with an event.
#[inline(never)] // `benches/instructions.py` counts within this symbol.
fn round(worker: &Rc<Worker>, events: &Events, ahead: &mut ReadAhead) {
    let connections = &worker.connections;
    let mut events = events.iter().peekable();
    while let Some(event) = events.next() {
        if let Some(next) = events.peek() {
            connections.prefetch(next.token().0);
        }
        if let Some(connection) = connections.take_out(event.token().0, Ready::of(event)) {
            ahead.serve(worker, connection);
        }
    }
    ahead.flush(worker);
}

/// Runs the event loop forever.
///
/// # Errors
/// The system's.
pub(crate) async fn run(worker: Rc<Worker>, poll: mio::Poll) -> io::Result<()> {
    // SAFETY: the descriptor belongs to `poll`, which lives as long as this and is never replaced.
    let poll = unsafe { AsyncFd::register_with_interest(poll, tokio::io::Interest::READABLE) };
    let mut poll = poll.map_err(|error| error.into_parts().1)?;
    let mut events = Events::with_capacity(limits::ROUND_EVENTS_MAX);
    let mut woken = Vec::new();
    let mut ahead = ReadAhead::new();
    poll_fn(|cx| {
        let connections = &worker.connections;
        connections.listen(cx);
        for _ in 0..limits::ROUNDS_MAX {
            let mut come = false;
            if let Poll::Ready(guard) = poll.poll_read_ready_mut(cx) {
                let mut guard = guard?;
                if guard.get_inner_mut().poll(&mut events, Some(Duration::ZERO)).is_ok() {
                    come = !events.is_empty();
                    // After a single event, another one is unlikely to be waiting. If there is one,
                    // the descriptor becomes ready again.
                    if events.iter().nth(1).is_none() {
                        guard.clear_ready();
                    }
                }
            } else if !connections.has_woken() {
                return Poll::Pending;
            }
            if come {
                round(&worker, &events, &mut ahead);
            }
            connections.swap_woken(&mut woken);
            for index in woken.drain(..) {
                if let Some(mut connection) = connections.take_out(index, Ready::default()) {
                    let pause = connection.turn();
                    connections.put_back(&worker, index, connection, pause);
                }
            }
            // Whoever goes on with a long reply lets others be heard between its steps.
            if !come && connections.has_woken() {
                break;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}
