//! Spans of a client's commands: those after CLIENT TRACE, slow ones and forwarded ones.

use super::{Client, Later, Session, Shared};
use crate::dispatch::Caller;
use crate::trace::{Span, SpanKind, TraceContext};
use crabcache_common::clock;
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::resp::{Forwarding, outcomes};
use futures_util::StreamExt;

impl Client {
    /// Makes its next command, or transaction, part of a trace.
    pub fn set_trace(&self, parent: Option<TraceContext>) {
        *self.trace.lock() = parent.map(Box::new);
        self.set_traced(parent.is_some());
    }

    /// The span to which its current command belongs, if any.
    fn trace_parent(&self) -> Option<TraceContext> {
        match self.is_traced() {
            true => self.trace.lock().as_deref().copied(),
            false => self.http_request.get()?.lock().trace,
        }
    }
}

impl Shared {
    /// Exports the command after CLIENT TRACE, unless it has the span of a forwarded one.
    #[cold]
    pub(super) fn trace_command(&self, session: &Session, spec: Option<&Spec>, began_nanos: u64) {
        if self.tracer.forwarding(session.client.id).is_none()
            && let Some(spec) = spec
            && let Some(mut span) =
                self.tracer.sampled(SpanKind::Server, session.client.trace_parent())
        {
            span.command("", spec.name).since(began_nanos);
        }
        session.client.set_trace(None);
    }

    /// Exports a command that has just taken `nanos`, whatever the sampling says.
    pub(super) fn trace_slow(&self, client: Option<&Client>, spec: &Spec, nanos: u64) {
        if self.tracer.is_on()
            && let Some(mut span) =
                self.tracer.span(SpanKind::Server, client.and_then(Client::trace_parent))
        {
            span.command("slow ", spec.name).since(clock::monotonic_nanos().saturating_sub(nanos));
        }
    }

    /// Begins the span of commands that are about to be forwarded, if they are sampled.
    #[inline]
    pub(super) fn trace_forward(
        &self,
        client: &Client,
        caller: &mut Caller,
        forwarding: &Forwarding,
    ) -> Option<Span> {
        let first = forwarding.commands.first().filter(|_| self.tracer.is_on())?;
        let mut span = self.tracer.sampled(SpanKind::Client, client.trace_parent())?;
        match forwarding.is_transaction {
            true => span.name("forward transaction or script"),
            false => span.command("forward ", first.spec.name),
        };
        span.number("crabcache.commands", forwarding.commands.len() as u64).register(caller.id);
        caller.reports.spans = true;
        Some(span)
    }
}

/// Ends a span together with these replies.
pub(super) fn until_replied(span: Option<Span>, replies: Later) -> Later {
    let Some(mut span) = span else { return replies };
    Box::pin(replies.inspect(move |part| {
        if outcomes(part).any(|error| error.is_some()) {
            span.fail();
        }
    }))
}
