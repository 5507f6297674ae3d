//! The event loop of a worker. Its connections are registered with an epoll of their own, and a
//! single task gives a turn to each one that is ready, without a task or waker per connection.
//! Knows no command.

use crate::limits;
use crate::worker::Worker;
use crate::worker::connection::Connection;
use crate::worker::connection::socket::Ready;
use crate::worker::pipeline::prefetch::{Guess, begins_with_script};
use mio::Events;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;
use tokio::io::unix::AsyncFd;

/// A connection whose input was read but not executed.
struct Ahead {
    index: usize,
    connection: Box<Connection>,
    len: usize,
}

/// Gives a turn to each connection with an event. The next connection is read first, so that the
/// memory for its first command is fetched while the current one is executed and answered.
fn round(worker: &Rc<Worker>, events: &Events, buffers: &mut [Box<[u8]>; 2]) {
    let (connections, engine) = (&worker.connections, &*worker.shared.engine);
    let [buffer, spare] = buffers;
    let mut ahead: Option<Ahead> = None;
    let mut guess: Option<Guess> = None;
    let finish = |ahead: Option<Ahead>, buffer: &[u8]| {
        if let Some(Ahead { index, mut connection, len }) = ahead {
            let pause = connection.turn_with(&buffer[..len]);
            connections.put_back(worker, index, connection, pause);
        }
    };
    let mut events = events.iter().peekable();
    while let Some(event) = events.next() {
        let index = event.token().0;
        if let Some(next) = events.peek() {
            connections.prefetch(next.token().0);
        }
        let Some(mut connection) = connections.take_out(index, Ready::of(event)) else { continue };
        let len = connection.read_ahead(spare);
        let is_alone =
            |len: &usize| *len >= limits::AHEAD_BYTES_MAX || begins_with_script(&spare[..*len]);
        if let Some(len) = len.filter(is_alone) {
            // Many commands prefetch memory for each other. And if a script takes long, another
            // worker can only serve connections that were not read ahead.
            finish(ahead.take(), buffer);
            guess = None;
            let pause = connection.turn_with(&spare[..len]);
            connections.put_back(worker, index, connection, pause);
        } else if let Some(len) = len {
            if let Some(guess) = &guess {
                guess.item(engine, buffer);
            }
            guess = Guess::new(engine, &spare[..len]);
            finish(ahead.replace(Ahead { index, connection, len }), buffer);
            std::mem::swap(buffer, spare);
            if let Some(guess) = &guess {
                guess.slot(engine, buffer);
            }
        } else {
            let pause = connection.turn();
            connections.put_back(worker, index, connection, pause);
        }
    }
    finish(ahead, buffer);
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
    let mut buffers = [0; 2].map(|_: u8| vec![0; limits::READ_BYTES].into_boxed_slice());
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
                round(&worker, &events, &mut buffers);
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
