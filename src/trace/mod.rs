//! OpenTelemetry spans, exported over OTLP. A span never contains a key, a value or a password.

mod cluster_spans;
mod context;
mod export;
mod otlp;

pub use cluster_spans::ClusterSpans;
pub use context::TraceContext;
pub use export::Exporter;

use crabcache_common::clock;
use otlp::{KeyValue, Value};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::mpsc;

/// Creates a node's spans, once [`Tracer::start`] has turned it on.
#[derive(Default)]
pub struct Tracer(OnceLock<Arc<Sink>>);

struct Sink {
    queue: mpsc::Sender<otlp::Span>,
    /// A request is sampled if a random number is below this.
    threshold: u64,
    /// Spans that were lost since the last warning.
    dropped: AtomicU64,
    /// The spans of clients that wait for other nodes. Here they enlarge no untraced request.
    forwarding: Mutex<HashMap<u64, TraceContext>>,
}

/// A span's role, numbered as in OTLP.
#[derive(Clone, Copy, Debug)]
pub enum SpanKind {
    /// Work of the node's own.
    Internal = 1,
    /// A request to this node.
    Server = 2,
    /// A request to another node.
    Client = 3,
}

/// A span in progress. It ends and is exported when it is dropped.
pub struct Span {
    sink: Arc<Sink>,
    context: TraceContext,
    began_nanos: u64,
    /// The client under which it is registered in [`Sink::forwarding`].
    client: Option<u64>,
    data: Box<otlp::Span>,
}

impl Sink {
    fn new(queue: mpsc::Sender<otlp::Span>, sample: f64) -> Sink {
        let threshold = (sample * u64::MAX as f64) as u64;
        Sink { queue, threshold, dropped: AtomicU64::new(0), forwarding: Mutex::default() }
    }
}

impl Tracer {
    /// Whether spans are exported.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.0.get().is_some()
    }

    /// Begins a span if its parent is sampled or, without a parent, if it is itself.
    pub fn sampled(&self, kind: SpanKind, parent: Option<TraceContext>) -> Option<Span> {
        let threshold = self.0.get()?.threshold;
        let is_sampled = parent.map_or_else(|| clock::random_u64() < threshold, |it| it.is_sampled);
        is_sampled.then(|| self.span(kind, parent))?
    }

    /// Begins a span if tracing is on. It starts a trace unless its parent is sampled.
    pub fn span(&self, kind: SpanKind, parent: Option<TraceContext>) -> Option<Span> {
        let (parent, random) = (parent.filter(|it| it.is_sampled), || clock::random_u64().max(1));
        let trace =
            parent.map_or_else(|| u128::from(random()) << 64 | u128::from(random()), |it| it.trace);
        self.with_ids(kind, TraceContext { trace, span: random(), is_sampled: true }, parent)
    }

    fn with_ids(
        &self,
        kind: SpanKind,
        context: TraceContext,
        parent: Option<TraceContext>,
    ) -> Option<Span> {
        let sink = self.0.get()?.clone();
        let data = Box::new(otlp::Span {
            trace_id: context.trace.to_be_bytes().into(),
            span_id: context.span.to_be_bytes().into(),
            parent_span_id: parent.map(|it| it.span.to_be_bytes().into()).unwrap_or_default(),
            kind: kind as i32,
            ..otlp::Span::default()
        });
        Some(Span { sink, context, began_nanos: clock::monotonic_nanos(), client: None, data })
    }

    /// The span that [`Span::register`] has stored for a client.
    pub fn forwarding(&self, client: u64) -> Option<TraceContext> {
        self.0.get()?.forwarding.lock().get(&client).copied()
    }
}

impl Span {
    /// The parent of its children.
    pub fn context(&self) -> TraceContext {
        self.context
    }

    /// Sets its name.
    pub fn name(&mut self, name: impl Into<String>) -> &mut Span {
        self.data.name = name.into();
        self
    }

    /// Names it after a row of the command table.
    pub fn command(&mut self, prefix: &str, command: &str) -> &mut Span {
        let command = command.to_ascii_uppercase().replace('|', " ");
        self.name(format!("{prefix}{command}"))
            .text("db.system.name", "redis")
            .text("db.operation.name", &command)
    }

    /// Moves its start back to this monotonic time.
    pub fn since(&mut self, nanos: u64) -> &mut Span {
        self.began_nanos = nanos;
        self
    }

    /// Adds a string attribute.
    pub fn text(&mut self, key: &str, text: &str) -> &mut Span {
        self.data.attributes.push(KeyValue::new(key, Value::Text(text.to_owned())));
        self
    }

    /// Adds an integer attribute.
    pub fn number(&mut self, key: &str, number: u64) -> &mut Span {
        self.data.attributes.push(KeyValue::new(key, Value::Number(number.cast_signed())));
        self
    }

    /// Marks it as failed.
    pub fn fail(&mut self) {
        self.data.status = Some(otlp::Status { code: otlp::STATUS_ERROR });
    }

    /// Makes it the parent of what other nodes execute for this client, until it ends.
    pub fn register(&mut self, client: u64) {
        self.sink.forwarding.lock().insert(client, self.context);
        self.client = Some(client);
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let Some(client) = self.client {
            self.sink.forwarding.lock().remove(&client);
        }
        let mut data = std::mem::take(&mut *self.data);
        let nanos = clock::monotonic_nanos().saturating_sub(self.began_nanos);
        data.end_time_unix_nano = clock::now_micros().saturating_mul(1000);
        data.start_time_unix_nano = data.end_time_unix_nano.saturating_sub(nanos);
        if self.sink.queue.try_send(data).is_err() {
            self.sink.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}
