//! The HTTP listener's thread, with a limited number of connections and limited waits. Knows no
//! page.

use super::board::Peer;
use super::connections::{OpenConnections, Taken};
use super::{HttpAccess, HttpState, router};
use crate::limits::{
    ACCEPT_RETRY_MS, HTTP_CONNECTION_MS_MAX, HTTP_CONNECTIONS_MAX, HTTP_HEAD_BYTES_MAX,
    HTTP_HEAD_MS_MAX, HTTP_STOP_MS_MAX,
};
use crate::spare::{Accepted, Spare};
use axum::Router;
use crabcache_engine::nonblocking::NonBlocking;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::pin::pin;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};

/// A running HTTP listener. Dropping it stops it.
#[derive(Debug)]
pub struct HttpServer {
    address: SocketAddr,
    stop: watch::Sender<bool>,
    thread: Option<JoinHandle<()>>,
}

impl HttpServer {
    /// Runs `serve` on a new thread. It must return soon after its receiver has changed.
    pub(crate) fn spawn<F: Future<Output = io::Result<()>>>(
        name: &'static str,
        listener: TcpListener,
        serve: impl FnOnce(TcpListener, watch::Receiver<bool>) -> F + Send + 'static,
    ) -> io::Result<HttpServer> {
        let address = listener.local_addr()?;
        listener.set_nonblocking(true)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (stop, stopped) = watch::channel(false);
        let thread = spawn_thread(name.into(), move || {
            if let Err(error) = runtime.block_on(serve(listener, stopped)) {
                tracing::error!(%error, name, "the HTTP listener stopped");
            }
            // Connections that are still open belong to clients that do not read.
            runtime.shutdown_background();
        })?;
        Ok(HttpServer { address, stop, thread: Some(thread) })
    }

    /// Address on which it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops listening, waits briefly for replies in progress, and ends the thread.
    pub fn stop(mut self) {
        self.end();
    }

    fn end(&mut self) {
        // This fails only if the thread has already ended.
        let _ = self.stop.send(true);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the HTTP thread panicked");
        }
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        self.end();
    }
}

/// Starts a thread for HTTP connections, which must never wait for a shard.
pub(crate) fn spawn_thread(
    name: String,
    run: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name).spawn(move || {
        let _nonblocking = NonBlocking::enter();
        run();
    })
}

/// Serves HTTP on `listener` from a thread of its own.
///
/// # Errors
/// When the listener or the thread cannot be set up.
pub fn serve(listener: TcpListener, state: HttpState) -> io::Result<HttpServer> {
    serve_at_most(listener, state, HTTP_CONNECTIONS_MAX, HttpAccess::default())
}

/// As [`serve`], for the clients that `access` admits and with at most so many connections at once;
/// for another one the idlest makes way.
///
/// # Errors
/// As [`serve`].
pub fn serve_at_most(
    listener: TcpListener,
    state: HttpState,
    connections: usize,
    access: HttpAccess,
) -> io::Result<HttpServer> {
    let router = router(state).map_err(io::Error::other)?;
    // A node whose health nobody can ask for is taken for a dead one.
    let spare = Spare::new();
    HttpServer::spawn("http", listener, move |listener, stopped| {
        accept(listener, spare, router, stopped, connections, access)
    })
}

/// Accepts connections until stopped, then waits for them to end.
async fn accept(
    listener: TcpListener,
    spare: Spare,
    router: Router,
    mut stopped: watch::Receiver<bool>,
    connections: usize,
    access: HttpAccess,
) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let places = Arc::new(Semaphore::new(connections));
    let open = Arc::new(OpenConnections::default());
    loop {
        let next = tokio::select! {
            next = next(&listener, &spare, &places, &open, &access) => next,
            _ = stopped.changed() => break,
        };
        match next {
            Ok((accepted, place)) => {
                let place = (place, open.take());
                let (access, router) = (access.clone(), router.clone());
                tokio::spawn(connection(accepted, access, router, stopped.clone(), place));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP connection");
                sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
            }
        }
    }
    drop(listener);
    let all = places.acquire_many(connections as u32);
    // Too late or not, the thread ends.
    let _ = timeout(Duration::from_millis(HTTP_STOP_MS_MAX), all).await;
    Ok(())
}

/// The next connection, once there is a place for it: the idlest one makes way, also for the file
/// descriptor that the one after it needs.
async fn next(
    listener: &tokio::net::TcpListener,
    spare: &Spare,
    places: &Arc<Semaphore>,
    open: &OpenConnections,
    access: &HttpAccess,
) -> io::Result<(Accepted, OwnedSemaphorePermit)> {
    let mut accepted = spare.accept(listener).await?;
    while !access.admits(accepted.peer) {
        drop(accepted);
        accepted = spare.accept(listener).await?;
    }
    if accepted.is_last || places.available_permits() == 0 {
        open.ask_idlest_to_leave();
    }
    let place = Arc::clone(places).acquire_owned().await.map_err(io::Error::other)?;
    Ok((accepted, place))
}

/// Serves a connection until it ends, is too old, is replaced, or the listener stops.
async fn connection(
    Accepted { stream, peer, .. }: Accepted,
    access: HttpAccess,
    router: Router,
    mut stopped: watch::Receiver<bool>,
    place: (OwnedSemaphorePermit, Taken),
) {
    let activity = &place.1.0;
    let stream = tokio::select! {
        stream = access.open(stream, peer) => stream,
        _ = stopped.changed() => None,
        () = activity.left() => None,
    };
    let Some(stream) = stream else { return };
    let pages = TowerToHyperService::new(router);
    let client = Peer { address: peer, is_tls: access.tls.is_some() };
    let service = service_fn(|mut request: hyper::Request<_>| {
        request.extensions_mut().insert(client);
        activity.begin();
        let answer = pages.call(request);
        async move {
            let answer = answer.await;
            activity.end();
            answer
        }
    });
    let mut connection = pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(Duration::from_millis(HTTP_HEAD_MS_MAX))
            .max_buf_size(HTTP_HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service)
    );
    let result = tokio::select! {
        result = connection.as_mut() => result,
        _ = stopped.changed() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
        () = sleep(Duration::from_millis(HTTP_CONNECTION_MS_MAX)) => return,
        () = activity.left() => return,
        () = access.until_denied(peer) => return,
    };
    if let Err(error) = result {
        tracing::debug!(%error, "an HTTP connection was closed");
    }
}
