//! Listens for clients and accepts them. Knows no command.

use super::Connection;
use super::arrival::{Arrival, Transport};
use super::handshakes::Handshakes;
use super::listener::Acceptor;
use super::socket::Socket as ClientSocket;
use crate::limits;
use crate::spare::Accepted;
use crate::worker::Worker;
use crate::worker::clients::{Entry, Opening};
use crate::worker::scheduler::handover::Newcomer;
use crate::worker::session::Session;
use crabcache_common::clock;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinSet;

const FULL: &str = "ERR max number of clients reached";

/// Opens a listener that shares its address with the other workers'; the kernel distributes clients
/// among them.
///
/// # Errors
/// The system's: the address is taken, or not ours.
pub fn listen(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    Ok(socket.into())
}

/// Checks that nobody listens at an address, without listening there: a client that connected at
/// that moment would be disconnected.
///
/// # Errors
/// The system's: the address is taken, or not ours.
pub fn check_free(address: SocketAddr) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())
}

/// Accepts clients on all listeners forever.
pub(crate) async fn accept_all(worker: Rc<Worker>, listeners: Vec<Acceptor>) {
    let mut tasks = JoinSet::new();
    for (entrance, listener) in (0..).zip(listeners) {
        if let Some(port) = listener.port().filter(|_| worker.index == 0) {
            worker.shared.steering.add(port, &worker.shared.load);
        }
        let listener = Rc::new(listener);
        worker.listeners.add(&listener);
        tasks.spawn_local(accept(worker.clone(), listener, entrance));
    }
    while tasks.join_next().await.is_some() {}
}

/// Accepts the clients of one listener forever.
async fn accept(worker: Rc<Worker>, listener: Rc<Acceptor>, entrance: u8) {
    loop {
        let accepted = worker.spare.accept(&*listener).await;
        worker.listeners.note_use();
        match accepted {
            Ok(Accepted { stream, peer, is_last }) => {
                let arrival = listener.arrival(&worker.shared, stream, peer, entrance);
                if is_last {
                    // The next client needs its file descriptor to get a reply as well.
                    worker.metrics().connections_rejected.add(1);
                    warn(&worker, "too many open files");
                    linger(arrival.refuse(FULL)).await;
                } else {
                    place(&worker, arrival);
                }
            }
            Err(error) => {
                warn(&worker, &error.to_string());
                // Trying again at once would spin.
                tokio::time::sleep(Duration::from_millis(limits::ACCEPT_RETRY_MS)).await;
            }
        }
    }
}

fn warn(worker: &Worker, error: &str) {
    if let Some(more) = worker.log_limiter.pass(clock::monotonic_nanos()) {
        tracing::warn!(error, more, "cannot accept a connection");
    }
}

/// Takes a new connection. One that begins with a PROXY header or TLS goes to the handshake thread,
/// and returns to [`enter`].
pub(crate) fn place(worker: &Rc<Worker>, arrival: Arrival) {
    if arrival.transport == Transport::default() {
        enter(worker, arrival);
    } else if let Some(arrival) = check_address(worker, arrival) {
        Handshakes::submit(&worker.shared, arrival);
    }
}

/// Turns a connection away unless its address may connect.
fn check_address(worker: &Rc<Worker>, mut arrival: Arrival) -> Option<Arrival> {
    let Err(refusal) = arrival.check_address(&worker.shared) else { return Some(arrival) };
    worker.shared.guard.report_refusal(&refusal);
    turn_away(worker, arrival, &format!("DENIED {refusal}"));
    None
}

/// Accepts one client, which this worker serves, or another one if this worker should be idle.
/// Turns the client away if there are too many.
pub(crate) fn enter(worker: &Rc<Worker>, arrival: Arrival) {
    let shared = &worker.shared;
    let Some(arrival) = check_address(worker, arrival) else { return };
    let Some(entry) = register(worker, &arrival) else {
        return turn_away(worker, arrival, FULL);
    };
    entry.client().set_stateless(arrival.request.is_some());
    // The kernel spreads TCP clients over the workers, but one worker accepts on a Unix socket.
    let is_spread = arrival.unix_socket.is_none();
    if let Some(path) = &arrival.unix_socket {
        let _ = entry.client().unix_socket.set(path.clone());
    }
    let Arrival { tcp, tls, entrance, transport, permit, certificate_names, .. } = arrival;
    entry.set_origin(permit, transport.proxy, certificate_names, arrival.request);
    let socket = ClientSocket::new(tcp, tls);
    let to = match is_spread && shared.load.serves(worker.index) {
        true => worker.index,
        false => shared.load.lightest(|w| shared.connections(w)),
    };
    if to == worker.index {
        return admit(worker, socket, entry, entrance);
    }
    match shared.inboxes.send(to, Newcomer::Accepted(socket, entry, entrance)) {
        Ok(()) => {}
        Err(Newcomer::Accepted(socket, entry, entrance)) => admit(worker, socket, entry, entrance),
        Err(_) => unreachable!("it was given what was sent"),
    }
}

/// Adds the client to the list of clients, unless there are too many. It counts from now on,
/// whichever worker serves it.
fn register(worker: &Worker, arrival: &Arrival) -> Option<Entry> {
    let (stream, peer) = (&arrival.tcp.stream, arrival.peer);
    let settings = worker.shared.status.settings();
    let opening = Opening {
        peer,
        local: arrival.local.or_else(|| stream.local_addr().ok())?,
        fd: stream.as_raw_fd(),
        worker: worker.index,
        nanos: clock::monotonic_nanos(),
        authenticated: worker.shared.acl.is_open(),
    };
    let entry = worker.shared.clients.open(opening, settings.clients_max);
    if entry.is_none() {
        worker.metrics().connections_rejected.add(1);
        if let Some(more) = worker.log_limiter.pass(clock::monotonic_nanos()) {
            tracing::warn!(%peer, more, "rejected a connection: max_clients reached");
        }
    }
    entry
}

/// Serves a client from now on.
pub(crate) fn admit(worker: &Rc<Worker>, socket: ClientSocket, entry: Entry, entrance: u8) {
    entry.transfer(worker.index);
    worker.metrics().connections_accepted.add(1);
    let idle = worker.shared.status.settings().keepalive;
    if !idle.is_zero() {
        // A socket without this works too.
        let _ = SockRef::from(socket.stream()).set_tcp_keepalive(&keepalive(idle));
    }
    let mut session = Session::new(entry.client().clone(), entrance, &worker.shared);
    session.log_in_by_certificate(&worker.shared);
    if session.client.is_shed(worker.shared.status.flags()) {
        return;
    }
    Connection::new(socket, worker.clone(), session, entry).begin();
}

/// Probes as Redis sends them: three, each a third of the idle time after the one before, so that
/// a client that is gone is noticed after twice that time.
fn keepalive(idle: Duration) -> TcpKeepalive {
    let interval = (idle / limits::KEEPALIVE_PROBES).max(Duration::from_secs(1));
    let probes = TcpKeepalive::new().with_time(idle).with_interval(interval);
    probes.with_retries(limits::KEEPALIVE_PROBES)
}

/// Turns a client away while others are accepted. Beyond a few at once, a client that writes
/// before it reads may lose the answer.
fn turn_away(worker: &Rc<Worker>, arrival: Arrival, error: &str) {
    let stream = arrival.refuse(error);
    let parting = worker.parting.get();
    if parting >= limits::PARTING_CLIENTS_MAX {
        return;
    }
    worker.parting.set(parting + 1);
    let worker = worker.clone();
    tokio::task::spawn_local(async move {
        linger(stream).await;
        worker.parting.set(worker.parting.get() - 1);
    });
}

/// Closes when a client that was refused has hung up or had time to read why: bytes that arrive at
/// a closed socket take the answer away from the client.
async fn linger(stream: TcpStream) {
    let Ok(stream) = tokio::net::TcpStream::from_std(stream) else { return };
    let until_end = async {
        let mut waste = [0; 1024];
        while stream.readable().await.is_ok() {
            match stream.try_read(&mut waste) {
                Ok(0) => return,
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => return,
            }
        }
    };
    let _ = tokio::time::timeout(Duration::from_millis(limits::PARTING_MS_MAX), until_end).await;
}

#[cfg(test)]
mod tests {
    use super::{check_free, keepalive, listen};
    use socket2::SockRef;
    use std::net::TcpStream;
    use std::time::Duration;

    #[test]
    fn keepalive_is_as_in_redis() {
        let listener = listen("127.0.0.1:0".parse().expect("an address"), 1).expect("a listener");
        let address = listener.local_addr().expect("an address");
        assert!(check_free(address).is_err());
        let stream = TcpStream::connect(address).expect("a connection");
        let socket = SockRef::from(&stream);
        for (idle, interval) in [(300, 100), (60, 20), (1, 1)] {
            let idle = Duration::from_secs(idle);
            socket.set_tcp_keepalive(&keepalive(idle)).expect("a socket");
            assert_eq!(socket.tcp_keepalive_time().expect("a time"), idle);
            let between = socket.tcp_keepalive_interval().expect("a time");
            assert_eq!(between, Duration::from_secs(interval));
            assert_eq!(socket.tcp_keepalive_retries().expect("a number"), 3);
        }
    }
}
