//! Makes the kernel pass new TCP connections only to the workers that serve. A resting worker would
//! have to wake up and hand them over, which costs more than the rest of a short connection.
//!
//! This only saves time: a worker that gets a connection anyway still hands it over.

use super::load::Load;
use parking_lot::Mutex;
use socket2::Socket;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Weak};

/// The TCP ports of a node. Each worker has a socket on each, and they were opened in the order of
/// the workers.
#[derive(Debug, Default)]
pub struct Steering(Mutex<Vec<Port>>);

#[derive(Debug)]
struct Port {
    /// Any of its sockets. It is not kept open for this.
    socket: Weak<Socket>,
    /// Number of workers that get its connections.
    workers: usize,
}

impl Steering {
    /// Adds a port, by one of its sockets.
    pub(crate) fn add(&self, socket: &Arc<Socket>, load: &Load) {
        self.0.lock().push(Port { socket: Arc::downgrade(socket), workers: load.workers() });
        self.follow(load);
    }

    /// Call it after each change of the workers that serve.
    pub(crate) fn follow(&self, load: &Load) {
        let mut ports = self.0.lock();
        let workers = load.accepting();
        for port in ports.iter_mut().filter(|port| port.workers != workers) {
            match port.socket.upgrade().map(|socket| choose_among(&socket, workers)) {
                Some(Err(error)) => tracing::debug!(%error, "cannot steer new connections"),
                Some(Ok(())) | None => port.workers = workers,
            }
        }
    }
}

/// Has each new connection of a port go to a random one of its first `count` sockets.
fn choose_among(socket: &Socket, count: usize) -> io::Result<()> {
    let step = |code: u32, k: u32| libc::sock_filter { code: code as u16, jt: 0, jf: 0, k };
    let random = (libc::SKF_AD_OFF + libc::SKF_AD_RANDOM).cast_unsigned();
    let mut steps = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, random),
        step(libc::BPF_ALU | libc::BPF_MOD | libc::BPF_K, count as u32),
        step(libc::BPF_RET | libc::BPF_A, 0),
    ];
    let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    let (name, len) = (libc::SO_ATTACH_REUSEPORT_CBPF, size_of_val(&program) as libc::socklen_t);
    let value = (&raw const program).cast();
    // SAFETY: the call only reads `program` and `steps`, which have these lengths and outlive it.
    match unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, name, value, len) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Load, Steering};
    use crate::worker::connection::accept::listen;
    use socket2::Socket;
    use std::net::TcpStream;
    use std::sync::Arc;

    #[test]
    fn only_serving_workers_get_connections() {
        let first = listen("127.0.0.1:0".parse().unwrap(), 128).unwrap();
        let address = first.local_addr().unwrap();
        let [second, third] = [(); 2].map(|()| listen(address, 128).unwrap());
        let sockets = [first, second, third].map(|socket| Arc::new(Socket::from(socket)));
        let (steering, load) = (Steering::default(), Load::new(3, true));
        let receivers = || {
            steering.follow(&load);
            let _clients: Vec<_> = (0..64).map(|_| TcpStream::connect(address).unwrap()).collect();
            sockets.each_ref().map(|it| std::iter::from_fn(|| it.accept().ok()).count() > 0)
        };
        steering.add(&sockets[0], &load);
        assert_eq!(receivers(), [true, false, false]);
        load.hold(2, &[0; 3]);
        assert_eq!(receivers(), [true, true, false]);
        load.set_stuck(0, true);
        assert_eq!(receivers(), [true, true, true]);
    }
}
