//! Turns what commands reply into values for scripts, in the form of the version of RESP that the
//! script has chosen, and the value of a script into a reply.

use super::CallReply;
use crate::limits::{SCRIPT_REPLY_BYTES_MAX, SCRIPT_RESERVED_VALUES_MAX};
use bytes::Bytes;
use crabcache_protocol::command::reply::{ReplyWriter, double_text};
use scripts::Reply;

/// Collects the reply to one command.
#[derive(Debug, Default)]
pub(super) struct Collector {
    /// Whether the script wants RESP3.
    pub(super) resp3: bool,
    done: Option<Reply>,
    open: Vec<Open>,
    bytes: usize,
    /// What the reply may take beyond [`SCRIPT_REPLY_BYTES_MAX`].
    extra_bytes: usize,
    /// What the node has space for, if that is known.
    pub(super) space_bytes: Option<usize>,
}

/// An aggregate that is not complete.
#[derive(Debug)]
struct Open {
    kind: Kind,
    /// Values that it will have.
    want: usize,
    values: Vec<Reply>,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Array,
    Map,
    Set,
}

impl Collector {
    fn bytes_max(&self) -> usize {
        (SCRIPT_REPLY_BYTES_MAX + self.extra_bytes).min(self.space_bytes.unwrap_or(usize::MAX))
    }

    /// The reply, after which another can be collected.
    pub(super) fn take(&mut self) -> Reply {
        self.open.clear();
        let is_long = std::mem::take(&mut self.bytes) > self.bytes_max();
        self.extra_bytes = 0;
        let reply = self.done.take().unwrap_or(Reply::Null);
        if is_long {
            Reply::error("OOM the reply is too large to be returned to a script")
        } else {
            reply
        }
    }

    /// Adds a value of so many bytes. Of a reply that is too long nothing is kept.
    fn add(&mut self, bytes: usize, reply: impl FnOnce() -> Reply) {
        self.bytes = self.bytes.saturating_add(bytes + size_of::<Reply>());
        let fits = self.bytes <= self.bytes_max();
        let mut reply = if fits { reply() } else { Reply::Null };
        while let Some(open) = self.open.last_mut() {
            if fits {
                open.values.push(reply);
            }
            open.want -= 1;
            if open.want > 0 {
                return;
            }
            let Some(open) = self.open.pop() else { return };
            reply = open.close();
        }
        self.done = Some(reply);
    }

    fn begin(&mut self, kind: Kind, want: usize) {
        let open =
            Open { kind, want, values: Vec::with_capacity(want.min(SCRIPT_RESERVED_VALUES_MAX)) };
        if want == 0 {
            self.add(0, || open.close());
        } else {
            self.open.push(open);
        }
    }
}

impl Open {
    fn close(self) -> Reply {
        match self.kind {
            Kind::Array => Reply::Array(self.values),
            Kind::Set => Reply::Set(self.values),
            Kind::Map => {
                let mut values = self.values.into_iter();
                let pair = || Some((values.next()?, values.next()?));
                Reply::Map(std::iter::from_fn(pair).collect())
            }
        }
    }
}

impl CallReply for Collector {
    fn failure(&self) -> Option<&[u8]> {
        if let Some(Reply::Error(text)) = &self.done { Some(text) } else { None }
    }

    fn allow(&mut self, bytes: usize) {
        self.extra_bytes = bytes.saturating_sub(SCRIPT_REPLY_BYTES_MAX);
    }
}

impl ReplyWriter for Collector {
    fn simple(&mut self, text: &str) {
        self.add(text.len(), || Reply::Simple(text.into()));
    }
    fn error(&mut self, text: &str) {
        self.add(text.len(), || Reply::Error(text.into()));
    }
    fn integer(&mut self, value: i64) {
        self.add(0, || Reply::Integer(value));
    }
    fn bulk(&mut self, bytes: &[u8]) {
        self.add(bytes.len(), || Reply::Bulk(bytes.into()));
    }
    fn bulk_shared(&mut self, bytes: &Bytes) {
        self.bulk(bytes);
    }
    fn null(&mut self) {
        self.add(0, || Reply::Null);
    }
    fn array(&mut self, len: usize) {
        self.begin(Kind::Array, len);
    }
    fn map(&mut self, len: usize) {
        if self.resp3 { self.begin(Kind::Map, 2 * len) } else { self.array(2 * len) }
    }
    fn set(&mut self, len: usize) {
        self.begin(if self.resp3 { Kind::Set } else { Kind::Array }, len);
    }
    fn double(&mut self, value: f64) {
        if self.resp3 {
            self.add(0, || Reply::Double(value));
        } else {
            self.bulk(double_text(value).as_bytes());
        }
    }
    fn decimal(&mut self, digits: &str) {
        match digits.parse() {
            Ok(value) if self.resp3 => self.double(value),
            _ => self.bulk(digits.as_bytes()),
        }
    }
    fn boolean(&mut self, value: bool) {
        if self.resp3 {
            self.add(0, || Reply::Boolean(value));
        } else {
            self.integer(value.into());
        }
    }
    fn verbatim(&mut self, text: &str) {
        if self.resp3 {
            self.add(text.len(), || Reply::Verbatim { format: *b"txt", text: text.into() });
        } else {
            self.bulk(text.as_bytes());
        }
    }
    fn pairs(&mut self, len: usize) {
        self.array(if self.resp3 { len } else { 2 * len });
    }
    fn pair(&mut self) {
        if self.resp3 {
            self.array(2);
        }
    }
    fn is_resp3(&self) -> bool {
        self.resp3
    }
    fn keyed(&mut self, len: usize) {
        if self.resp3 { self.map(len) } else { self.array(len) }
    }
    fn keyed_pair(&mut self) {
        if !self.resp3 {
            self.array(2);
        }
    }
    fn repeated_bytes_max(&self) -> usize {
        self.bytes_max()
    }
}

/// Writes the reply of a script to a client.
pub(super) fn write(reply: &Reply, out: &mut impl ReplyWriter) {
    let line = String::from_utf8_lossy;
    match reply {
        Reply::Simple(text) => out.simple(&line(text)),
        Reply::Error(text) => out.error(&line(text)),
        Reply::Integer(number) => out.integer(*number),
        Reply::Bulk(text) | Reply::BigNumber(text) => out.bulk(text),
        Reply::Null => out.null(),
        Reply::Array(values) => {
            out.array(values.len());
            values.iter().for_each(|value| write(value, out));
        }
        Reply::Map(pairs) => {
            out.map(pairs.len());
            for (key, value) in pairs {
                write(key, out);
                write(value, out);
            }
        }
        Reply::Set(values) => {
            out.set(values.len());
            values.iter().for_each(|value| write(value, out));
        }
        Reply::Double(number) => out.double(*number),
        Reply::Boolean(value) => out.boolean(*value),
        Reply::Verbatim { text, .. } => out.verbatim(&line(text)),
    }
}

#[cfg(test)]
mod tests {
    use super::{Collector, write};
    use crate::limits::SCRIPT_REPLY_BYTES_MAX;
    use crabcache_protocol::command::reply::{self, ReplyBuilder, ReplyWriter};
    use scripts::Reply;

    fn collected(resp3: bool, reply: impl FnOnce(&mut Collector)) -> Reply {
        let mut collector = Collector { resp3, ..Collector::default() };
        reply(&mut collector);
        collector.take()
    }

    #[test]
    fn replies_have_the_form_that_the_script_chose() {
        let pairs = |out: &mut Collector| {
            out.pairs(1);
            out.pair();
            out.bulk(b"a");
            out.double(1.5);
        };
        let (a, text) = (Reply::Bulk(b"a".into()), Reply::Bulk(b"1.5".into()));
        assert_eq!(collected(false, pairs), Reply::Array(vec![a.clone(), text]));
        let pair = Reply::Array(vec![a, Reply::Double(1.5)]);
        assert_eq!(collected(true, pairs), Reply::Array(vec![pair]));
        assert_eq!(collected(true, |out| out.map(0)), Reply::Map(vec![]));
        assert_eq!(collected(false, |out| out.map(0)), Reply::Array(vec![]));
    }

    #[test]
    fn long_replies_are_not_kept() {
        let value = vec![b'x'; SCRIPT_REPLY_BYTES_MAX / 4];
        let reply = collected(false, |out| {
            out.array(8);
            (0..8).for_each(|_| out.bulk(&value));
        });
        assert_eq!(reply, Reply::error("OOM the reply is too large to be returned to a script"));
    }

    #[test]
    fn values_of_scripts_are_replies() {
        let value =
            Reply::Array(vec![Reply::Integer(1), Reply::Map(vec![(Reply::Null, Reply::Null)])]);
        let mut out = ReplyBuilder::default();
        write(&value, &mut out);
        let map = reply::Reply::Map(vec![(reply::Reply::Null, reply::Reply::Null)]);
        assert_eq!(out.finish(), [reply::Reply::Array(vec![reply::Reply::Integer(1), map])]);
    }
}
