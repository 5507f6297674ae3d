//! Requests reports about forwarded commands, and attaches them to the replies.
//!
//! Invalidations travel in a feed from node to node, apart from replies. A reply carries a copy of
//! the part of the feed that may not have arrived yet, so that it cannot overtake the invalidations
//! that its commands have caused.
//!
//! ```text
//! before a message             0xFFFFFFFD u32 | limit of its replies u32
//! before a traced message      0xFFFFFFFE u32 | trace u128 | span u64
//! before a message of a call   0xFFFFFFFF u32 | client u64 | flags u8: 1 writer, 2 reads, 4 calls
//! before slow RESP replies     0xFF u8 | execution time in nanoseconds u64
//! after the last of a reply    a segment of the feed
//! ```

use crate::dispatch::Reports;
use crate::limits::FORWARD_REPLY_BYTES_MAX;
use crate::trace::TraceContext;
use bytes::{Buf, BufMut, Bytes};
use cluster::node::NodeId;

/// The start of a header: a length that no message has.
const HEADER: &[u8] = &[0xFF; 4];
const TRACE_HEADER: &[u8] = &[0xFE, 0xFF, 0xFF, 0xFF];
const LIMIT_HEADER: &[u8] = &[0xFD, 0xFF, 0xFF, 0xFF];
/// The start of the replies to slow commands. No RESP value begins with it.
pub(super) const SLOW_HEADER: &[u8] = &[0xFF];

/// The feeds between this node and the others.
pub trait Feeds: Send + Sync {
    /// The ID by which other nodes know a client of this one.
    fn remote_id(&self, client: u64) -> u64;

    /// The number of bytes that were added to the feed for a node.
    fn position(&self, to: NodeId) -> u64;

    /// Appends all that a node has not acknowledged, unless that is more than `bytes_max`.
    fn attach(&self, to: NodeId, bytes_max: usize, reply: &mut Vec<u8>);

    /// Applies a segment of another node's feed, and returns whether it is valid.
    fn receive(&self, from: NodeId, segment: Bytes) -> bool;

    /// Invalidates the whole cache of a client, because it is unknown what its script has read.
    fn invalidate_all(&self, client: u64);
}

/// Applies the segment behind some replies, before any client receives these. `readers` are the
/// clients that expect it to report the keys that their scripts have read.
pub(super) fn receive_reports(
    feeds: &dyn Feeds,
    from: NodeId,
    segment: Bytes,
    readers: impl IntoIterator<Item = u64>,
) {
    if segment.is_empty() || !feeds.receive(from, segment) {
        readers.into_iter().for_each(|reader| feeds.invalidate_all(reader));
    }
}

/// Sets the size of replies at which the next message's remaining commands are not executed.
pub(super) fn put_reply_limit(bytes: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(LIMIT_HEADER);
    out.put_u32_le(bytes.try_into().unwrap_or(u32::MAX));
}

/// Takes the limit of the next message's replies.
pub(super) fn take_reply_limit(body: &mut Bytes) -> usize {
    let limit = body.strip_prefix(LIMIT_HEADER).and_then(|mut rest| rest.try_get_u32_le().ok());
    let limit = limit.inspect(|limit| body.advance(LIMIT_HEADER.len() + size_of_val(limit)));
    limit.map_or(usize::MAX, |limit| limit as usize).min(FORWARD_REPLY_BYTES_MAX)
}

/// Requests reports about the next message of a call.
pub(super) fn put_header(client: u64, reports: Reports, out: &mut Vec<u8>) {
    let Reports { writer, reads, calls, .. } = reports;
    out.extend_from_slice(HEADER);
    out.put_u64_le(client);
    out.put_u8(u8::from(writer) | u8::from(reads) << 1 | u8::from(calls) << 2);
}

/// Takes the client and its reports for the next message; `None` if the header is invalid.
pub(super) fn take_header(body: &mut Bytes) -> Option<(u64, Reports)> {
    if !body.starts_with(HEADER) {
        return Some((0, Reports::NONE));
    }
    body.advance(HEADER.len());
    let (client, flags) = (body.try_get_u64_le().ok()?, body.try_get_u8().ok()?);
    let reports = Reports {
        writer: flags & 1 != 0,
        reads: flags & 2 != 0,
        calls: flags & 4 != 0,
        spans: false,
    };
    (flags < 8).then_some((client, reports))
}

/// Requests a span for the next message of a call.
pub(super) fn put_trace(parent: TraceContext, out: &mut Vec<u8>) {
    out.extend_from_slice(TRACE_HEADER);
    out.put_u128_le(parent.trace);
    out.put_u64_le(parent.span);
}

/// Takes the parent of the next message's span, if it is traced.
pub(super) fn take_trace(body: &mut Bytes) -> Option<TraceContext> {
    let mut rest = body.strip_prefix(TRACE_HEADER)?;
    let (trace, span) = (rest.try_get_u128_le().ok()?, rest.try_get_u64_le().ok()?);
    body.advance(body.len() - rest.len());
    Some(TraceContext { trace, span, is_sampled: true })
}

/// Puts the execution time of slow commands before their replies.
pub(super) fn put_slow(nanos: u64, replies: &mut Vec<u8>) {
    replies.splice(..0, SLOW_HEADER.iter().copied().chain(nanos.to_le_bytes()));
}

/// Takes the execution time from the front of replies, if their commands were slow.
pub(super) fn take_slow(replies: &mut Bytes) -> Option<u64> {
    let nanos = replies.strip_prefix(SLOW_HEADER)?.try_get_u64_le().ok()?;
    replies.advance(SLOW_HEADER.len() + size_of_val(&nanos));
    Some(nanos)
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Reports, put_header, put_slow, take_header, take_slow};

    #[test]
    fn only_slow_replies_carry_their_duration() {
        let mut replies = b":1\r\n".to_vec();
        put_slow(7, &mut replies);
        assert_eq!(replies, b"\xFF\x07\0\0\0\0\0\0\0:1\r\n");
        let mut replies = Bytes::from(replies);
        assert_eq!(take_slow(&mut replies.slice(..8)), None);
        assert_eq!(take_slow(&mut replies), Some(7));
        assert_eq!((take_slow(&mut replies), replies.len()), (None, 4));
    }

    #[test]
    fn the_header_is_optional() {
        let (mut call, reports) = (Vec::new(), Reports { reads: true, ..Reports::NONE });
        put_header(7, reports, &mut call);
        assert_eq!(call, b"\xFF\xFF\xFF\xFF\x07\0\0\0\0\0\0\0\x02");
        assert_eq!(take_header(&mut Bytes::copy_from_slice(&call[..12])), None);
        call.extend_from_slice(b"\x01\0\0\0x");
        let mut call = Bytes::from(call);
        assert_eq!(take_header(&mut call), Some((7, reports)));
        assert_eq!((take_header(&mut call), call.len()), (Some((0, Reports::NONE)), 5));
    }
}
