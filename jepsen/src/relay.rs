//! The network between nodes. Each node is known by an alias address, at which its datagrams are
//! dropped, delayed or passed on. This needs no privileges and leaves clients connected.

use crate::clock::{self, MS, now_ns};
use crate::nodes::{PORT_CONTROL, PORT_DATA, number_of};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

/// The highest node number, and the distance between a node's address and its alias.
pub const NODES_MAX: u8 = 120;
/// Most datagrams that are being delayed. Further ones are lost.
const DELAYED_MAX: usize = 10_000;
/// The burst that a link with a limited capacity lets through.
const BURST_NS: u64 = 50 * MS;

/// What happens to datagrams.
#[derive(Debug, Default)]
pub struct Conditions {
    /// Pairs of sender and receiver between which nothing passes.
    pub cuts: BTreeSet<(u64, u64)>,
    /// The same for the data port only.
    pub data_cuts: BTreeSet<(u64, u64)>,
    /// The capacity of the link into each port; 0 for no limit.
    pub bytes_per_ms: u64,
    pub delay_ms: u64,
    pub loss_percent: u8,
}

type Delayed = (u64, Arc<UdpSocket>, SocketAddr, Vec<u8>);

#[derive(Debug)]
pub struct Relay {
    conditions: Mutex<Conditions>,
    /// The socket at the alias of each real address.
    aliases: Mutex<BTreeMap<SocketAddr, Arc<UdpSocket>>>,
    delayed: SyncSender<Delayed>,
}

pub fn alias(address: Ipv4Addr) -> Ipv4Addr {
    Ipv4Addr::from_bits(address.to_bits() + u32::from(NODES_MAX))
}

impl Relay {
    pub fn start() -> Arc<Relay> {
        let (delayed, queue) = sync_channel::<Delayed>(DELAYED_MAX);
        thread::spawn(move || {
            for (due_ns, socket, to, bytes) in queue {
                clock::wait_until(due_ns);
                let _ = socket.send_to(&bytes, to);
            }
        });
        Arc::new(Relay { conditions: Mutex::default(), aliases: Mutex::default(), delayed })
    }

    pub fn conditions(&self) -> MutexGuard<'_, Conditions> {
        self.conditions.lock().expect("not poisoned")
    }

    /// Starts to pass on datagrams for a node.
    pub fn add(self: &Arc<Relay>, node: Ipv4Addr) -> io::Result<()> {
        [PORT_CONTROL, PORT_DATA]
            .into_iter()
            .try_for_each(|port| self.socket_of((node, port).into()).map(drop))
    }

    fn socket_of(self: &Arc<Relay>, real: SocketAddr) -> io::Result<Arc<UdpSocket>> {
        let mut aliases = self.aliases.lock().expect("not poisoned");
        if let Some(socket) = aliases.get(&real) {
            return Ok(socket.clone());
        }
        let IpAddr::V4(address) = real.ip() else { return Err(io::ErrorKind::Unsupported.into()) };
        let socket = Arc::new(UdpSocket::bind((alias(address), real.port()))?);
        aliases.insert(real, socket.clone());
        let (relay, inbox) = (self.clone(), socket.clone());
        thread::spawn(move || relay.forward(&inbox, real));
        Ok(socket)
    }

    fn forward(self: Arc<Relay>, inbox: &UdpSocket, to: SocketAddr) {
        let (mut buffer, mut busy_until) = (vec![0; 1 << 16], 0);
        while let Ok((length, from)) = inbox.recv_from(&mut buffer) {
            let Ok(socket) = self.socket_of(from) else { continue };
            let conditions = self.conditions();
            if let Some(ns) = (length as u64 * MS).checked_div(conditions.bytes_per_ms) {
                if busy_until > now_ns() + BURST_NS {
                    continue;
                }
                busy_until = now_ns().max(busy_until) + ns;
            }
            let link = (number_of(from).into(), number_of(to).into());
            let is_cut = conditions.cuts.contains(&link)
                || to.port() == PORT_DATA && conditions.data_cuts.contains(&link);
            let (is_lost, delay_ms) =
                (fastrand::u8(..100) < conditions.loss_percent, conditions.delay_ms);
            drop(conditions);
            match delay_ms {
                _ if is_cut || is_lost => {}
                0 => drop(socket.send_to(&buffer[..length], to)),
                _ => drop(self.delayed.try_send((
                    now_ns() + delay_ms * MS,
                    socket,
                    to,
                    buffer[..length].into(),
                ))),
            }
        }
    }
}
