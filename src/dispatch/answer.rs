//! Encodes the replies of a batch and notices errors among them.

use crate::limits::commands::{REPEATED_BYTES_FORWARDED, REPEATED_BYTES_MIN};
use crate::messages::Message;
use bytes::Bytes;
use crabcache_common::metrics::{Failure, WorkerMetrics};
use crabcache_protocol::command::error_codes::ErrorClass;
use crabcache_protocol::command::reply::{Buffering, ReplyWriter};
use crabcache_protocol::resp::{Encoder, Mark, Output, Version};

/// Begins the errors about changes of users, functions, indexes and settings that are no outage.
pub(crate) const UNCERTAIN_CHANGE: &str = "UNCERTAIN the change of the";

/// Whether an error means that the cluster cannot serve some keys now. A single Redis has no such
/// errors.
pub(crate) fn is_outage(error: &str) -> bool {
    matches!(ErrorClass::of(error), ErrorClass::Outage | ErrorClass::Uncertain)
        && !error.starts_with(UNCERTAIN_CHANGE)
}

/// Receives the replies of a batch, and detects errors among them.
pub struct Answer<'a> {
    out: &'a mut Output,
    version: Version,
    /// Counts errors by code; `None` if the receiver of the replies counts them.
    metrics: Option<&'a WorkerMetrics>,
    failed: bool,
    /// The reason of the last error, if that was the server's fault.
    failure: Option<Failure>,
    /// Where the first error that reports an outage begins.
    outage: Option<Mark>,
    buffering: Buffering,
    /// Unsent bytes at which a long reply pauses.
    copied_max: usize,
}

impl<'a> Answer<'a> {
    /// Creates an answer that writes to `out` in this protocol.
    #[inline]
    pub(crate) fn new(
        out: &'a mut Output,
        version: Version,
        metrics: &'a WorkerMetrics,
    ) -> Answer<'a> {
        Answer { metrics: Some(metrics), ..Answer::uncounted(out, version) }
    }

    /// Creates an answer whose errors are counted elsewhere.
    #[inline]
    pub(super) fn uncounted(out: &'a mut Output, version: Version) -> Answer<'a> {
        let (buffering, copied_max) = (Buffering::Copied, usize::MAX);
        Answer {
            out,
            version,
            metrics: None,
            failed: false,
            failure: None,
            outage: None,
            buffering,
            copied_max,
        }
    }

    /// Returns what `write` writes, without counting errors.
    pub(crate) fn encode(version: Version, write: impl FnOnce(&mut Answer<'_>)) -> Bytes {
        Answer::uncounted(&mut Output::new(), version).capture(write)
    }

    /// An answer that writes to the same output, with another limit, and cannot pause.
    #[inline]
    pub(super) fn with_limit(&mut self, copied_max: usize) -> Answer<'_> {
        let buffering = match self.buffering {
            Buffering::Steps | Buffering::Whole => Buffering::Whole,
            Buffering::Copied => Buffering::Copied,
        };
        Answer { out: self.out, failed: false, buffering, copied_max, ..*self }
    }

    /// Pauses long replies at this number of unsent bytes.
    #[inline]
    pub(crate) fn pausing_at(self, copied_max: usize) -> Answer<'a> {
        Answer { buffering: Buffering::Steps, copied_max, ..self }
    }

    /// The protocol it writes.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Changes the protocol version, since HELLO is answered in the new one.
    pub fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    /// Writes an already encoded reply.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        self.out.raw(bytes);
    }

    /// Returns what `write` writes instead of sending it.
    pub fn capture(&mut self, write: impl FnOnce(&mut Answer<'_>)) -> Bytes {
        let (mut output, mut bytes) = (Output::new(), Vec::new());
        let mut answer =
            Answer { metrics: self.metrics, ..Answer::uncounted(&mut output, self.version) };
        write(&mut answer);
        if answer.failed {
            (self.failed, self.failure) = (true, answer.failure);
        }
        output.move_to(&mut bytes);
        bytes.into()
    }

    /// Begins a message of `len` values, which in RESP3 is not a reply.
    pub fn push(&mut self, len: usize) {
        self.out.raw(&[Message::first_byte(self.version)]);
        self.out.raw(itoa::Buffer::new().format(len).as_bytes());
        self.out.raw(b"\r\n");
    }

    /// Replies that were written but not sent.
    #[inline]
    pub(crate) fn output(&mut self) -> &mut Output {
        self.out
    }

    /// Where the first error that reports an outage begins; see [`is_outage`].
    #[inline]
    pub(crate) fn outage(&self) -> Option<Mark> {
        self.outage
    }

    /// The reason of the last error, if that was the server's fault.
    pub(super) fn failure(&self) -> Option<Failure> {
        self.failure
    }

    /// Whether an error was written since the last call.
    #[inline]
    pub(crate) fn take_failed(&mut self) -> bool {
        std::mem::take(&mut self.failed)
    }

    #[inline(always)]
    fn encoder(&mut self) -> Encoder<'_> {
        Encoder::new(self.out, self.version)
    }
}

impl ReplyWriter for Answer<'_> {
    #[inline]
    fn simple(&mut self, text: &str) {
        self.encoder().simple(text);
    }
    #[cold]
    fn error(&mut self, text: &str) {
        if let Some(metrics) = self.metrics {
            metrics.error(text);
        }
        self.repeated_error(text);
    }
    #[cold]
    fn repeated_error(&mut self, text: &str) {
        (self.failed, self.failure) = (true, Failure::of(text));
        if self.outage.is_none() && is_outage(text) {
            self.outage = Some(self.out.mark());
        }
        self.encoder().error(text);
    }
    #[inline]
    fn integer(&mut self, value: i64) {
        self.encoder().integer(value);
    }
    #[inline]
    fn bulk(&mut self, bytes: &[u8]) {
        self.encoder().bulk(bytes);
    }
    #[inline]
    fn bulk_shared(&mut self, bytes: &Bytes) {
        self.encoder().bulk_shared(bytes);
    }
    #[inline]
    fn null(&mut self) {
        self.encoder().null();
    }
    #[inline]
    fn array(&mut self, len: usize) {
        self.encoder().array(len);
    }
    fn null_array(&mut self) {
        self.encoder().null_array();
    }
    fn pairs(&mut self, len: usize) {
        self.encoder().pairs(len);
    }
    fn pair(&mut self) {
        self.encoder().pair();
    }
    fn is_resp3(&self) -> bool {
        self.version == Version::Resp3
    }
    fn keyed(&mut self, len: usize) {
        self.encoder().keyed(len);
    }
    fn keyed_pair(&mut self) {
        self.encoder().keyed_pair();
    }
    fn map(&mut self, len: usize) {
        self.encoder().map(len);
    }
    fn set(&mut self, len: usize) {
        self.encoder().set(len);
    }
    fn double(&mut self, value: f64) {
        self.encoder().double(value);
    }
    fn decimal(&mut self, digits: &str) {
        self.encoder().decimal(digits);
    }
    fn boolean(&mut self, value: bool) {
        self.encoder().boolean(value);
    }
    fn verbatim(&mut self, text: &str) {
        self.encoder().verbatim(text);
    }
    #[inline]
    fn room(&self) -> usize {
        self.copied_max.saturating_sub(self.out.copied_bytes())
    }
    fn buffering(&self) -> Buffering {
        self.buffering
    }
    fn repeated_bytes_max(&self) -> usize {
        // Not the room that is left, or the result would depend on earlier replies of a pipeline.
        match self.copied_max {
            usize::MAX => REPEATED_BYTES_FORWARDED,
            bytes => bytes.max(REPEATED_BYTES_MIN),
        }
    }
}

/// Encodes a reply. Values cannot be added by reference.
pub fn encoded(version: Version, write: impl FnOnce(&mut Encoder<'_>)) -> Bytes {
    let mut out = Output::new();
    write(&mut Encoder::new(&mut out, version));
    let mut bytes = Vec::new();
    out.move_to(&mut bytes);
    bytes.into()
}
