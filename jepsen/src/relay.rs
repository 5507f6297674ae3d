//! The network between nodes. Each node is known by an alias address, at which its datagrams are
//! dropped, delayed or passed on. This needs no privileges and leaves clients connected.

use crate::clock::{MS, now_ns};
use crate::nodes::{PORT_DATA, number_of};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The highest node number, and the distance between a node's address and its alias.
pub const NODES_MAX: u8 = 120;
/// The [`alias`] of nodes that listen at 127.0.0.1.
pub const LOCALHOST_ALIAS: &str = "127.0.0.121";
/// Most datagrams that are being delayed. Further ones are lost.
const DELAYED_MAX: usize = 10_000;
/// The burst that a link with a limited capacity lets through.
const BURST_NS: u64 = 50 * MS;

/// What happens to datagrams.
#[derive(Debug, Default)]
pub struct Conditions {
    /// If set, datagrams to all other ports pass unhindered.
    pub only_port: Option<u16>,
    /// Pairs of sender and receiver between which nothing passes.
    pub cuts: BTreeSet<(u64, u64)>,
    /// The same for the data port only.
    pub data_cuts: BTreeSet<(u64, u64)>,
    /// The percentage of datagrams that are lost from the first address to the second.
    pub losses: BTreeMap<(SocketAddr, SocketAddr), u8>,
    /// The capacity of the link into each port; 0 for no limit.
    pub bytes_per_ms: u64,
    /// If set, longer datagrams are lost.
    pub datagram_bytes_max: Option<usize>,
    /// The delay in each direction.
    pub delay_ms: u64,
    /// The longest random addition to the delay, which lets datagrams overtake each other.
    pub jitter_ms: u64,
    /// How many of a hundred datagrams are lost.
    pub loss_percent: u8,
}

impl Conditions {
    /// The delay of a datagram in milliseconds, or `None` if it is lost. `busy_until` is when the
    /// link into `to` will have carried the earlier datagrams.
    fn delay(
        &self,
        from: SocketAddr,
        to: SocketAddr,
        length: usize,
        busy_until: &mut u64,
    ) -> Option<u64> {
        if self.only_port.is_some_and(|port| port != to.port()) {
            return Some(0);
        }
        if let Some(ns) = (length as u64 * MS).checked_div(self.bytes_per_ms) {
            if *busy_until > now_ns() + BURST_NS {
                return None;
            }
            *busy_until = now_ns().max(*busy_until) + ns;
        }
        let link = (number_of(from).into(), number_of(to).into());
        let is_lost = self.cuts.contains(&link)
            || to.port() == PORT_DATA && self.data_cuts.contains(&link)
            || self.datagram_bytes_max.is_some_and(|max| length > max)
            || fastrand::u8(..100) < *self.losses.get(&(from, to)).unwrap_or(&self.loss_percent);
        (!is_lost).then(|| self.delay_ms + fastrand::u64(..=self.jitter_ms))
    }
}

/// When a datagram is due, the socket that sends it, its receiver and its bytes.
type Delayed = (u64, Weak<UdpSocket>, SocketAddr, Vec<u8>);
/// The socket at an alias, and the thread that reads it.
type Alias = (Arc<UdpSocket>, JoinHandle<()>);

/// Passes on datagrams until it is dropped.
#[derive(Debug)]
pub struct Relay(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    conditions: Mutex<Conditions>,
    /// The alias of each real address.
    aliases: Mutex<BTreeMap<SocketAddr, Alias>>,
    delayed: SyncSender<Delayed>,
    is_stopped: AtomicBool,
}

/// The address that a node at `address` must advertise to be reached through the relay.
pub fn alias(address: Ipv4Addr) -> Ipv4Addr {
    Ipv4Addr::from_bits(address.to_bits() + u32::from(NODES_MAX))
}

impl Relay {
    /// Starts a relay without any nodes.
    pub fn start() -> Relay {
        let (delayed, queue) = sync_channel(DELAYED_MAX);
        thread::spawn(move || send_when_due(&queue));
        let (conditions, aliases, is_stopped) = Default::default();
        Relay(Arc::new(Shared { conditions, aliases, delayed, is_stopped }))
    }

    /// The current conditions. No datagram passes while the guard is held.
    pub fn conditions(&self) -> MutexGuard<'_, Conditions> {
        self.0.conditions.lock().expect("not poisoned")
    }

    /// Starts to pass on datagrams for these ports of a node. Fails if one is taken at its alias.
    pub fn add(&self, node: Ipv4Addr, ports: &[u16]) -> io::Result<()> {
        ports.iter().try_for_each(|port| self.0.socket_of((node, *port).into()).map(drop))
    }
}

impl Drop for Relay {
    /// Frees the ports, which the next test may use.
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::SeqCst);
        let aliases = std::mem::take(&mut *self.0.aliases.lock().expect("not poisoned"));
        for (socket, thread) in aliases.into_values() {
            // Any datagram wakes the thread.
            if socket.local_addr().and_then(|own| socket.send_to(&[], own)).is_ok() {
                let _ = thread.join();
            }
        }
    }
}

impl Shared {
    fn socket_of(self: &Arc<Shared>, real: SocketAddr) -> io::Result<Arc<UdpSocket>> {
        let mut aliases = self.aliases.lock().expect("not poisoned");
        if self.is_stopped.load(Ordering::SeqCst) {
            return Err(io::ErrorKind::NotConnected.into());
        }
        if let Some((socket, _)) = aliases.get(&real) {
            return Ok(socket.clone());
        }
        let IpAddr::V4(address) = real.ip() else { return Err(io::ErrorKind::Unsupported.into()) };
        let socket = Arc::new(UdpSocket::bind((alias(address), real.port()))?);
        let (shared, inbox) = (self.clone(), socket.clone());
        aliases.insert(real, (socket.clone(), thread::spawn(move || shared.forward(&inbox, real))));
        Ok(socket)
    }

    fn forward(self: Arc<Shared>, inbox: &UdpSocket, to: SocketAddr) {
        let (mut buffer, mut busy_until) = (vec![0; 1 << 16], 0);
        while let Ok((length, from)) = inbox.recv_from(&mut buffer)
            && !self.is_stopped.load(Ordering::SeqCst)
        {
            let Ok(socket) = self.socket_of(from) else { continue };
            let conditions = self.conditions.lock().expect("not poisoned");
            let (delay, bytes) =
                (conditions.delay(from, to, length, &mut busy_until), &buffer[..length]);
            drop(conditions);
            match delay {
                None => {}
                Some(0) => drop(socket.send_to(bytes, to)),
                Some(ms) => {
                    let delayed = (now_ns() + ms * MS, Arc::downgrade(&socket), to, bytes.into());
                    let _ = self.delayed.try_send(delayed);
                }
            }
        }
    }
}

/// Sends delayed datagrams in the order in which they are due, until the relay has stopped.
fn send_when_due(queue: &Receiver<Delayed>) {
    let mut waiting: BTreeMap<(u64, u64), Delayed> = BTreeMap::new();
    for number in 0.. {
        while let Some(first) = waiting.first_entry().filter(|first| first.key().0 <= now_ns()) {
            let (_, socket, to, bytes) = first.remove();
            if let Some(socket) = socket.upgrade() {
                let _ = socket.send_to(&bytes, to);
            }
        }
        let left = |(due_ns, _): &(u64, u64)| Duration::from_nanos(due_ns.saturating_sub(now_ns()));
        match queue.recv_timeout(waiting.keys().next().map_or(Duration::MAX, left)) {
            Ok(delayed) if waiting.len() < DELAYED_MAX => {
                waiting.insert((delayed.0, number), delayed);
            }
            Ok(_) | Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}
