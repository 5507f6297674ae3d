//! A way between nodes that holds packets back and loses some. Knows no message.

use crabcache::clock::monotonic_nanos;
use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

/// Where it listens: at the ports of the nodes, which listen at 127.0.0.1.
pub(crate) const HOST: &str = "127.0.0.2";
/// Longest packet.
const BYTES_MAX: usize = 65_536;

/// The burst that a link with a limited capacity lets through.
const BURST_NANOS: u64 = 50_000_000;

/// What happens to each packet, in each direction.
#[derive(Debug)]
pub(crate) struct Way {
    /// How long it is held back, …
    pub(crate) hold_ms: AtomicU64,
    /// … and at most so long more, by chance: packets overtake each other.
    pub(crate) jitter_ms: AtomicU64,
    /// How many of a hundred are lost.
    pub(crate) lost_percent: AtomicU64,
    /// Longer ones are lost.
    pub(crate) bytes_max: AtomicUsize,
    /// The capacity of the link into each port; 0 for no limit.
    pub(crate) bytes_per_ms: AtomicU64,
    chance: AtomicU64,
}

/// The relay, until it is dropped.
pub(crate) struct Relay {
    pub(crate) way: Arc<Way>,
    /// Its thread ends without it.
    _keep: oneshot::Sender<()>,
}

impl Relay {
    /// Passes on what comes at these ports, in both directions.
    pub(crate) fn start(ports: &[u16], hold_ms: u64) -> Relay {
        let way = Arc::new(Way {
            hold_ms: AtomicU64::new(hold_ms),
            jitter_ms: AtomicU64::new(0),
            lost_percent: AtomicU64::new(0),
            bytes_max: AtomicUsize::new(BYTES_MAX),
            bytes_per_ms: AtomicU64::new(0),
            chance: AtomicU64::new(0x9E37_79B9_7F4A_7C15),
        });
        let (keep, ended) = oneshot::channel();
        let (bound, are_bound) = mpsc::channel();
        let (passed, ports) = (way.clone(), ports.to_vec());
        thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async {
                for port in ports {
                    let front = UdpSocket::bind((HOST, port)).await.expect("a free port");
                    tokio::spawn(pass(passed.clone(), Arc::new(front), port));
                }
                bound.send(()).expect("somebody waits");
                let _: Result<(), _> = ended.await;
            });
        });
        are_bound.recv().expect("a relay");
        Relay { way, _keep: keep }
    }
}

/// Each node that sends gets a socket of its own, by which answers find back to it.
async fn pass(way: Arc<Way>, front: Arc<UdpSocket>, port: u16) {
    let mut backs: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let (mut buffer, mut busy_until) = (vec![0; BYTES_MAX], 0);
    loop {
        let Ok((len, from)) = front.recv_from(&mut buffer).await else { continue };
        let now = monotonic_nanos();
        if busy_until > now + BURST_NANOS {
            continue;
        }
        let nanos = (len as u64 * 1_000_000).checked_div(way.bytes_per_ms.load(Ordering::Relaxed));
        busy_until = busy_until.max(now) + nanos.unwrap_or(0);
        let back = match backs.get(&from) {
            Some(back) => back.clone(),
            None => {
                let back = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
                let back = Arc::new(back);
                tokio::spawn(answers(way.clone(), back.clone(), front.clone(), from));
                backs.insert(from, back.clone());
                back
            }
        };
        way.carry(&buffer[..len], back, (Ipv4Addr::LOCALHOST, port).into());
    }
}

async fn answers(way: Arc<Way>, back: Arc<UdpSocket>, front: Arc<UdpSocket>, to: SocketAddr) {
    let mut buffer = vec![0; BYTES_MAX];
    loop {
        // An error says that a node has ended.
        if let Ok((len, _)) = back.recv_from(&mut buffer).await {
            way.carry(&buffer[..len], front.clone(), to);
        }
    }
}

impl Way {
    fn carry(&self, packet: &[u8], by: Arc<UdpSocket>, to: SocketAddr) {
        let of = |number: &AtomicU64| number.load(Ordering::Relaxed);
        // The same sequence in each run; xorshift by Marsaglia.
        let mut chance = of(&self.chance);
        chance ^= chance << 13;
        chance ^= chance >> 7;
        chance ^= chance << 17;
        self.chance.store(chance, Ordering::Relaxed);
        let is_long = packet.len() > self.bytes_max.load(Ordering::Relaxed);
        if is_long || chance % 100 < of(&self.lost_percent) {
            return;
        }
        let hold_ms = of(&self.hold_ms) + (chance >> 32) % (of(&self.jitter_ms) + 1);
        let packet = packet.to_vec();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(hold_ms)).await;
            let _ = by.send_to(&packet, to).await;
        });
    }
}
