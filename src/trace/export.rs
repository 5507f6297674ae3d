//! The thread `trace`: posts batches of spans to the collector. Spans that cannot be delivered,
//! even after a few retries, are dropped, so that a slow collector never delays the node.

use super::otlp::{self, KeyValue, Value};
use super::{Sink, Tracer};
use crate::limits::trace::{
    EXPORT_DELAY_MS, EXPORT_MS_MAX, EXPORT_SPANS_MAX, QUEUE_SPANS_MAX, RETRIES_MAX, RETRY_MS,
    RETRY_MS_MAX, SHUTDOWN_MS_MAX, WARNING_MS_MIN,
};
use axum::body::Body;
use bytes::Bytes;
use cluster::node::NodeId;
use crabcache_common::clock;
use crabcache_common::config::{self, machine, without_brackets};
use crabcache_common::security::{TrustedCas, outgoing_config};
use hyper::http::response::Parts;
use hyper::{HeaderMap, Request, Uri, header};
use hyper_util::rt::TokioIo;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The running thread. Dropping it exports the remaining spans.
pub struct Exporter {
    stop: watch::Sender<bool>,
    thread: Option<JoinHandle<()>>,
}

struct Collector {
    url: Uri,
    headers: HeaderMap,
    tls: Option<TlsConnector>,
    resource: Vec<KeyValue>,
    sink: Arc<Sink>,
}

impl Tracer {
    /// Turns tracing on if the settings name a collector.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn start(
        &self,
        settings: &config::Trace,
        node: Option<NodeId>,
        address: SocketAddr,
    ) -> io::Result<Option<Exporter>> {
        let Some(url) = settings.url() else { return Ok(None) };
        let (queue, spans) = mpsc::channel(QUEUE_SPANS_MAX);
        let sink = self.0.get_or_init(|| Arc::new(Sink::new(queue, settings.sample))).clone();
        let host = machine::host_name();
        let instance = match node {
            Some(node) => format!("node-{}", node.number()),
            None => format!("{host}:{}", address.port()),
        };
        let resource = [
            ("service.name", "crabcache"),
            ("service.version", env!("CARGO_PKG_VERSION")),
            ("service.instance.id", &instance),
            ("host.name", &host),
        ];
        let collector = Collector {
            headers: settings.header_map().map_err(io::Error::other)?,
            tls: (url.scheme_str() == Some("https")).then(connector).transpose()?,
            resource: resource
                .map(|(key, text)| KeyValue::new(key, Value::Text(text.into())))
                .into(),
            url,
            sink,
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (stop, mut stopped) = watch::channel(false);
        let thread = thread::Builder::new().name("trace".into()).spawn(move || {
            clock::give_way();
            let exported = collector.run(spans, stopped.clone());
            let overdue = async {
                let _ = stopped.changed().await;
                sleep(Duration::from_millis(SHUTDOWN_MS_MAX)).await;
            };
            runtime.block_on(async {
                tokio::select! {
                    () = exported => {}
                    () = overdue => {}
                }
            });
            // A name lookup cannot be cancelled.
            runtime.shutdown_background();
        })?;
        Ok(Some(Exporter { stop, thread: Some(thread) }))
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Collector {
    async fn run(&self, mut queue: mpsc::Receiver<otlp::Span>, mut stopped: watch::Receiver<bool>) {
        let mut warn_at_ms = 0;
        loop {
            let mut spans = Vec::new();
            tokio::select! {
                biased;
                _ = queue.recv_many(&mut spans, EXPORT_SPANS_MAX) => {}
                _ = stopped.changed() => return,
            }
            let count = spans.len();
            let failure =
                self.export(otlp::encode(self.resource.clone(), spans).into()).await.err();
            if failure.is_some() {
                self.sink.dropped.fetch_add(count as u64, Ordering::Relaxed);
            }
            if clock::boot_millis() >= warn_at_ms
                && let dropped @ 1.. = self.sink.dropped.swap(0, Ordering::Relaxed)
            {
                let reason = failure.unwrap_or_else(|| "the collector was slow or down".into());
                tracing::warn!(dropped, url = %self.url, "cannot export spans: {reason}");
                warn_at_ms = clock::boot_millis() + WARNING_MS_MIN;
            }
            if queue.len() < EXPORT_SPANS_MAX {
                sleep(Duration::from_millis(EXPORT_DELAY_MS)).await;
            }
        }
    }

    /// Posts a batch, and posts it again while the collector asks for that.
    async fn export(&self, body: Bytes) -> Result<(), Failure> {
        let mut retries = 0;
        loop {
            let posted = timeout(Duration::from_millis(EXPORT_MS_MAX), self.post(body.clone()));
            let response = posted.await.map_err(|_| "no response in time")??;
            if response.status.is_success() {
                return Ok(());
            }
            let refused = || format!("the collector responded with {}", response.status);
            let pause_ms = retry_ms(&response, retries).ok_or_else(refused)?;
            // Up to a quarter more, so that the nodes do not all return at once.
            let jitter_ms = clock::random_u64() % (pause_ms / 4 + 1);
            sleep(Duration::from_millis(pause_ms + jitter_ms)).await;
            retries += 1;
        }
    }

    async fn post(&self, body: Bytes) -> Result<Parts, Failure> {
        let authority = self.url.authority().ok_or("the URL has no host")?;
        let mut request = Request::post(self.url.path())
            .header(header::HOST, authority.as_str())
            .header(header::CONTENT_TYPE, "application/x-protobuf")
            .body(Body::from(body))?;
        request.headers_mut().extend(self.headers.clone());
        let host = without_brackets(authority.host());
        let port = authority.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 });
        let socket = TcpStream::connect((host, port)).await?;
        socket.set_nodelay(true)?;
        match &self.tls {
            Some(tls) => {
                send(tls.connect(host.to_owned().try_into()?, socket).await?, request).await
            }
            None => send(socket, request).await,
        }
    }
}

async fn send(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Body>,
) -> Result<Parts, Failure> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
    // The connection ends when the sender and the response are dropped.
    let exchange = async move { sender.send_request(request).await.map(|it| it.into_parts().0) };
    Ok(tokio::join!(exchange, connection).0?)
}

/// The pause before the next retry; `None` if there is none. OTLP/HTTP allows one only after these
/// statuses. A `Retry-After` that is a date is treated as missing.
fn retry_ms(response: &Parts, retries: u32) -> Option<u64> {
    if !matches!(response.status.as_u16(), 429 | 502 | 503 | 504) || retries >= RETRIES_MAX {
        return None;
    }
    let named = response.headers.get(header::RETRY_AFTER).and_then(|it| it.to_str().ok());
    let named_ms = named.and_then(|it| it.parse::<u64>().ok()).map(|it| it.saturating_mul(1000));
    Some(named_ms.unwrap_or(RETRY_MS << retries).clamp(RETRY_MS, RETRY_MS_MAX))
}

fn connector() -> io::Result<TlsConnector> {
    let roots = TrustedCas::load(None).map_err(io::Error::other)?.roots;
    Ok(Arc::new(outgoing_config(roots, None).map_err(io::Error::other)?).into())
}

#[cfg(test)]
mod tests {
    use super::{RETRIES_MAX, RETRY_MS, RETRY_MS_MAX, retry_ms};

    #[test]
    fn only_temporary_refusals_are_retried() {
        let pause = |status: u16, after: &str, retries| {
            let response = hyper::Response::builder().status(status).header("retry-after", after);
            retry_ms(&response.body(()).unwrap().into_parts().0, retries)
        };
        assert_eq!(pause(429, "7", 0), Some(7000));
        assert_eq!(pause(502, "", 2), Some(4 * RETRY_MS));
        assert_eq!(pause(503, "0", 0), Some(RETRY_MS));
        assert_eq!(pause(504, "18446744073709551615", 0), Some(RETRY_MS_MAX));
        assert_eq!(
            [pause(400, "1", 0), pause(500, "1", 0), pause(503, "1", RETRIES_MAX)],
            [None; 3]
        );
    }
}
