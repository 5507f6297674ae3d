//! Writes the replies of search commands: at once if they are ready and short, or else in parts as
//! the client reads them.

use super::Outcome;
use super::cursors::Cursor;
use crate::dispatch::{Answer, Charged, Pace};
use crate::limits::queries::{REPLY_PART_BYTES, RESULTS_PART_BYTES};
use crate::worker::{Pause, Session};
use bytes::Bytes;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::resp::Version;
use futures_util::future::ready;
use futures_util::{FutureExt, StreamExt, stream};
use search::{Definition, Results};
use std::sync::Arc;

pub(super) enum Reply {
    Ok,
    Names(Vec<Arc<Definition>>),
    Rows(Box<Rows>),
    /// The reply of another node.
    Encoded(Bytes),
}

impl Reply {
    pub(super) fn write_whole(self, out: &mut Answer<'_>) {
        let mut rest = Some(self);
        while let Some(reply) = rest {
            rest = write_part(Ok(reply), out);
        }
    }
}

/// The results of a query, which count among the client buffers.
pub(super) type Found = Charged<Results>;

/// A reply with results.
pub(super) struct Rows {
    found: Found,
    cursor: Option<Cursor>,
    rows_max: usize,
    has_begun: bool,
}

/// Replies to a command. A short query finishes here, without becoming a task.
pub(super) fn send(
    mut outcome: Outcome,
    session: &mut Session,
    out: &mut Answer<'_>,
) -> Option<Pause> {
    match outcome.as_mut().now_or_never() {
        Some(Ok(Reply::Rows(rows))) if rows.found.bytes() > RESULTS_PART_BYTES => {
            outcome = ready(Ok(Reply::Rows(rows))).boxed();
        }
        Some(reply) => {
            write_part(reply, out).into_iter().for_each(|rest| rest.write_whole(out));
            return None;
        }
        None => {}
    }
    let version = session.version;
    let parts = stream::unfold(Some(outcome), move |outcome| async move {
        let (reply, mut rest) = (outcome?.await, None);
        let part = Answer::encode(version, |out| rest = write_part(reply, out));
        if let Some(Reply::Rows(rows)) = &rest {
            rows.found.purge();
        }
        Some((part, rest.map(|rest| Pace::yield_turn().map(|()| Ok(rest)).boxed())))
    });
    // An empty part would mean that the rest of the reply is lost.
    session.answer_in_parts(Vec::new(), parts.filter(|part| ready(!part.is_empty())).boxed());
    Some(Pause::Reply)
}

/// Writes the next part of a reply, and returns the rest.
fn write_part(reply: Result<Reply, String>, out: &mut Answer<'_>) -> Option<Reply> {
    match reply {
        Ok(Reply::Rows(rows)) => return rows.write_part(out).map(Reply::Rows),
        Ok(Reply::Names(indexes)) => {
            out.set(indexes.len());
            indexes.iter().for_each(|index| out.bulk(index.name()));
        }
        Ok(Reply::Encoded(bytes)) => out.raw(&bytes),
        Ok(Reply::Ok) => out.simple("OK"),
        Err(text) => out.error(&text),
    }
    None
}

impl Rows {
    pub(super) fn new(found: Found, cursor: Option<Cursor>) -> Rows {
        let rows_max = cursor.as_ref().map_or(usize::MAX, Cursor::rows_per_reply);
        Rows { found, cursor, rows_max, has_begun: false }
    }

    /// Leaves further rows to the cursor's next reply.
    pub(super) fn at_most(self, rows: usize) -> Rows {
        Rows { rows_max: self.rows_max.min(rows), ..self }
    }

    fn write_part(mut self: Box<Rows>, out: &mut Answer<'_>) -> Option<Box<Rows>> {
        let results = &mut self.found;
        let end = out.output().len() + REPLY_PART_BYTES;
        if !std::mem::replace(&mut self.has_begun, true) {
            if self.cursor.is_some() {
                out.array(2);
            }
            results.begin(self.rows_max, out.version() == Version::Resp3, &mut Encoder(out));
        }
        let mut has_more = true;
        while has_more && out.output().len() < end {
            has_more = results.write_next(&mut Encoder(out));
        }
        let bytes = results.bytes();
        results.charge().set(bytes);
        if has_more {
            return Some(self);
        }
        if let Some(cursor) = self.cursor {
            out.integer(cursor.keep(self.found) as i64);
        }
        None
    }
}

/// Lets the crate `search`, which knows no protocol, write to a client.
struct Encoder<'a, 'b>(&'a mut Answer<'b>);

impl search::Writer for Encoder<'_, '_> {
    fn array(&mut self, len: usize) {
        self.0.array(len);
    }
    fn set(&mut self, len: usize) {
        self.0.set(len);
    }
    fn map(&mut self, pairs: usize) {
        self.0.map(pairs);
    }
    fn bulk(&mut self, bytes: &[u8]) {
        self.0.bulk(bytes);
    }
    fn simple(&mut self, text: &str) {
        self.0.simple(text);
    }
    fn integer(&mut self, number: i64) {
        self.0.integer(number);
    }
    fn double(&mut self, number: f64) {
        self.0.double(number);
    }
    fn null(&mut self) {
        self.0.null();
    }
}
