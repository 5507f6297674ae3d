//! Accepts a limited number of connections, and speaks TLS and HTTP/1.1 on them.

use super::buffers::BufferPool;
use super::endpoints::ENDPOINTS;
use super::serve::Connection;
use super::socket::Socket;
use super::threads::Threads;
use super::{Api, ApiOptions, response};
use crate::http::{HttpServer, OpenConnection, OpenConnections, TLS_HANDSHAKE};
use crate::limits::api::{
    BUFFER_BYTES_FREE, BUFFER_BYTES_MAX, CONNECTIONS_PER_SPARE, HEAD_BYTES_MAX, HEAD_MS_MAX,
    LINKS_MAX, STREAM_BUFFER_BYTES_FREE, STREAM_BUFFER_BYTES_MAX, memory_share, threads_max,
};
use crate::limits::connections::HANDSHAKE_MS_MAX;
use crate::limits::{ACCEPT_RETRY_MS, HTTP_STOP_MS_MAX, SWEEP_MS};
use crate::spare::Spare;
use crate::worker::RemoteClient;
use crabcache_engine::engine::MemoryClass;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

/// Serves the API on `listener` from threads of its own.
///
/// # Errors
/// When the listener or the thread cannot be set up.
pub fn serve(listener: TcpListener, options: ApiOptions) -> io::Result<HttpServer> {
    let ApiOptions { shared, entrance, settings, is_protected, tls } = options;
    for endpoint in ENDPOINTS {
        let usual = endpoint.responses.first();
        usual.iter().for_each(|(status, _)| shared.metrics.requests.add(endpoint.name, *status, 0));
    }
    let connections = settings.max_connections;
    let pool = |bytes_max: usize, bytes_free| {
        let engine = shared.engine.clone();
        let charge = engine.charges().charge(MemoryClass::Transfers);
        let bytes_max = move || memory_share(engine.max_memory()).min(bytes_max);
        BufferPool::new(bytes_max, bytes_free, charge)
    };
    let api = Arc::new(Api {
        shared: shared.clone(),
        entrance,
        settings,
        is_protected,
        tls,
        buffers: pool(BUFFER_BYTES_MAX, BUFFER_BYTES_FREE),
        stream_buffers: pool(STREAM_BUFFER_BYTES_MAX, STREAM_BUFFER_BYTES_FREE),
        streams: Arc::new(Semaphore::new(
            connections - connections.div_ceil(CONNECTIONS_PER_SPARE),
        )),
        links: Arc::new(Semaphore::new(LINKS_MAX)),
    });
    let spare = Spare::new();
    HttpServer::spawn("api", listener, move |listener, stopped| run(api, listener, spare, stopped))
}

/// Accepts connections until stopped, then waits briefly for their requests.
async fn run(
    api: Arc<Api>,
    listener: TcpListener,
    spare: Spare,
    mut stopped: watch::Receiver<bool>,
) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    // Tells connections that the address lists have changed, or with `true` that the node stops.
    let (notice, notices) = watch::channel(false);
    let threads = Mutex::new(Threads::new(threads_max(api.shared.load.workers())));
    tokio::select! {
        () = accept(&api, listener, spare, &threads, notices) => {}
        () = sweep(&api, &threads, &notice) => {}
        _ = stopped.changed() => {}
    }
    notice.send_replace(true);
    let _ = timeout(Duration::from_millis(HTTP_STOP_MS_MAX), notice.closed()).await;
    Ok(())
}

/// Regularly ends unused threads, and tells connections if the address lists have changed.
async fn sweep(api: &Api, threads: &Mutex<Threads>, notice: &watch::Sender<bool>) {
    let addresses = &api.shared.guard.addresses;
    let mut known = addresses.rules();
    loop {
        sleep(Duration::from_millis(SWEEP_MS)).await;
        threads.lock().end_unused();
        let before = std::mem::replace(&mut known, addresses.rules());
        if !Arc::ptr_eq(&before, &known) {
            notice.send_replace(false);
        }
    }
}

/// Accepts connections forever. At the limit, a new one replaces the one that has been idle
/// longest, or waits if all are busy.
async fn accept(
    api: &Arc<Api>,
    listener: tokio::net::TcpListener,
    spare: Spare,
    threads: &Mutex<Threads>,
    notices: watch::Receiver<bool>,
) {
    let places = Arc::new(Semaphore::new(api.settings.max_connections));
    let open = Arc::new(OpenConnections::default());
    let (guard, retry) = (&api.shared.guard, Duration::from_millis(ACCEPT_RETRY_MS));
    loop {
        let accepted = match spare.accept(&listener).await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection to the API");
                sleep(retry).await;
                continue;
            }
        };
        if let Err(refusal) = guard.addresses.rules().check(accepted.peer.ip(), false) {
            guard.report_refusal(&refusal);
            continue;
        }
        let place = loop {
            if accepted.is_last || places.available_permits() == 0 {
                open.ask_idlest_to_leave();
            }
            if let Ok(place) = timeout(retry, places.clone().acquire_owned()).await {
                break place;
            }
        };
        let (api, notices, taken) = (api.clone(), notices.clone(), open.take());
        // The thread that serves the socket registers it with its own runtime.
        let Ok(stream) = accepted.stream.into_std() else { continue };
        let peer = accepted.peer;
        threads.lock().spawn(async move {
            tokio::select! {
                biased;
                _ = open_connection(api, stream, peer, taken.0.clone(), notices) => {}
                () = taken.0.left() => {}
            }
            drop(place);
        });
    }
}

/// Performs the TLS handshake if the port has one, and serves the connection.
async fn open_connection(
    api: Arc<Api>,
    stream: std::net::TcpStream,
    peer: SocketAddr,
    activity: Arc<OpenConnection>,
    notices: watch::Receiver<bool>,
) -> Option<()> {
    let stream = TcpStream::from_std(stream).ok()?;
    let local = stream.local_addr().ok()?;
    let client = RemoteClient {
        peer,
        local,
        is_proxied: false,
        certificate_names: Vec::new(),
        request: Arc::default(),
    };
    let (login, proxied) = (Mutex::default(), Mutex::default());
    let mut connection = Connection { api: api.clone(), client, activity, login, proxied };
    let Some(tls) = &api.tls else {
        if begins_with_tls(&stream, notices.clone()).await {
            api.shared
                .guard
                .report_handshake(peer, "the client sent a TLS handshake to the plain API port");
            return None;
        }
        Box::pin(serve_http(&connection, Socket::new(stream), notices)).await;
        return Some(());
    };
    let handshake = Box::pin(async {
        // Health checks leave without a word.
        stream.peek(&mut [0]).await.ok().filter(|len| *len > 0)?;
        // This port reaches the data, so `tls.clients` applies as on the other ports that do.
        let accepted = TlsAcceptor::from(tls.for_resp()).accept(Socket::new(stream)).await;
        let report = |error: &io::Error| {
            let reason = format!("TLS handshake on the API port failed: {error}");
            api.shared.guard.report_handshake(peer, &reason);
        };
        accepted.inspect_err(report).ok().map(Box::new)
    });
    let stream = timeout(Duration::from_millis(HANDSHAKE_MS_MAX), handshake).await.ok()??;
    if let Some([certificate, ..]) = stream.get_ref().1.peer_certificates() {
        connection.client.certificate_names = tls.user_names(certificate);
    }
    Box::pin(serve_http(&connection, stream, notices)).await;
    Some(())
}

/// Waits briefly for the first byte, and returns whether it begins a TLS handshake.
async fn begins_with_tls(stream: &TcpStream, mut notices: watch::Receiver<bool>) -> bool {
    let mut first = [0];
    tokio::select! {
        _ = timeout(Duration::from_millis(HANDSHAKE_MS_MAX), stream.peek(&mut first)) => {}
        _ = notices.changed() => {}
    }
    first == [TLS_HANDSHAKE]
}

/// Serves requests until the connection ends, its address is excluded, or the node stops.
async fn serve_http(
    connection: &Connection,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    mut notices: watch::Receiver<bool>,
) {
    let is_streaming = &AtomicBool::new(false);
    let service = service_fn(move |request| async move {
        connection.activity.begin();
        let response = connection.serve(request).await;
        if response::is_stream(&response) {
            is_streaming.store(true, Ordering::Relaxed);
        } else {
            connection.activity.end();
        }
        Ok::<_, Infallible>(response)
    });
    let mut http = pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(Duration::from_millis(HEAD_MS_MAX))
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service)
    );
    let stream_ended = connection.client.request.lock().stream_ended.clone();
    let result = loop {
        tokio::select! {
            biased;
            result = http.as_mut() => break result,
            () = stream_ended.notified() => return,
            _ = notices.changed() => {}
        }
        let is_stopping = *notices.borrow();
        if is_denied(connection) || is_stopping && is_streaming.load(Ordering::Relaxed) {
            return;
        }
        if is_stopping {
            http.as_mut().graceful_shutdown();
            break http.await;
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "a connection to the API was closed");
    }
}

fn is_denied(connection: &Connection) -> bool {
    let guard = &connection.api.shared.guard;
    let (rules, proxied) = (guard.addresses.rules(), *connection.proxied.lock());
    let checked = rules.check(connection.client.peer.ip(), false);
    let checked = checked.and(proxied.map_or(Ok(()), |client| rules.check(client.ip(), true)));
    checked.inspect_err(|refusal| guard.report_refusal(refusal)).is_err()
}
