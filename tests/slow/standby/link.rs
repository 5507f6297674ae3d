//! A network between two regions: TCP relays that delay bytes, and that a test can cut.

use std::net::Ipv4Addr;
use std::thread;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// The delay in each direction.
const DELAY: Duration = Duration::from_millis(40);
const CHUNK_BYTES: usize = 256 * 1024;
const CHUNKS_IN_FLIGHT_MAX: usize = 64;

/// The relays, until this is dropped.
pub(crate) struct Link {
    is_up: watch::Sender<bool>,
}

impl Link {
    /// Passes connections from the first port of each pair to the second.
    pub(crate) fn start(ports: &[(u16, u16)]) -> Link {
        let bind = |port| std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a port");
        let listeners: Vec<_> = ports.iter().map(|(from, to)| (bind(*from), *to)).collect();
        let (is_up, mut state) = watch::channel(true);
        thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(async {
                for (listener, to) in listeners {
                    listener.set_nonblocking(true).expect("a socket");
                    let listener = TcpListener::from_std(listener).expect("a socket");
                    tokio::spawn(accept(listener, to, state.clone()));
                }
                while state.changed().await.is_ok() {}
            });
        });
        Link { is_up }
    }

    /// While the link is down, all its connections are closed.
    pub(crate) fn set_up(&self, is_up: bool) {
        self.is_up.send_replace(is_up);
    }
}

async fn accept(listener: TcpListener, to: u16, state: watch::Receiver<bool>) {
    while let Ok((front, _)) = listener.accept().await {
        let mut state = state.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = state.wait_for(|is_up| !is_up) => {}
                _ = relay(front, to) => {}
            }
        });
    }
}

async fn relay(front: TcpStream, to: u16) -> std::io::Result<()> {
    let back = TcpStream::connect((Ipv4Addr::LOCALHOST, to)).await?;
    front.set_nodelay(true)?;
    back.set_nodelay(true)?;
    let ((from_front, to_front), (from_back, to_back)) = (front.into_split(), back.into_split());
    tokio::join!(carry(from_front, to_back), carry(from_back, to_front));
    Ok(())
}

async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (sender, mut receiver) = mpsc::channel(CHUNKS_IN_FLIGHT_MAX);
    let read = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer).await
            && sender.send((Instant::now() + DELAY, buffer[..length].to_vec())).await.is_ok()
        {
        }
    };
    let write = async move {
        while let Some((due, bytes)) = receiver.recv().await {
            sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}
