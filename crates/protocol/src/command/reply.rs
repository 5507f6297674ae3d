//! Replies: the interface that codecs implement, an owned form for cold paths, and Redis's error
//! texts. Knows no protocol version: a codec decides how to encode a map or a null.

use bytes::Bytes;

pub use super::decimal::{fixed_text, with_double_text};

/// Receives replies in order. Each command writes exactly one value: a scalar, or the header of an
/// aggregate followed by its values.
pub trait ReplyWriter {
    /// A status such as `OK`.
    fn simple(&mut self, text: &str);
    /// An error, its code first: `ERR syntax error`. Line breaks are replaced by spaces.
    fn error(&mut self, text: &str);
    /// An error that statistics have counted already: a script passes on that of a command.
    fn repeated_error(&mut self, text: &str) {
        self.error(text);
    }
    /// An integer.
    fn integer(&mut self, value: i64);
    /// A string of bytes.
    fn bulk(&mut self, bytes: &[u8]);
    /// A string of bytes that may be kept by reference until it is sent.
    fn bulk_shared(&mut self, bytes: &Bytes);
    /// No value.
    fn null(&mut self);
    /// An array of `len` values that follow.
    fn array(&mut self, len: usize);
    /// A map of `len` pairs that follow, key, value, key, value.
    fn map(&mut self, len: usize);
    /// A set of `len` values that follow.
    fn set(&mut self, len: usize);
    /// A number with a fraction.
    fn double(&mut self, value: f64);
    /// A number with a fraction whose digits the caller has chosen: a double in RESP3, a string
    /// elsewhere.
    fn decimal(&mut self, digits: &str) {
        self.bulk(digits.as_bytes());
    }
    /// True or false (1 or 0 where the protocol has no booleans).
    fn boolean(&mut self, value: bool);
    /// Text meant for people, as INFO gives it.
    fn verbatim(&mut self, text: &str);
    /// No list. RESP2 tells it from no value.
    fn null_array(&mut self) {
        self.null();
    }
    /// An array of `len` pairs, of which each begins with [`ReplyWriter::pair`]. RESP2 has all
    /// words in one array.
    fn pairs(&mut self, len: usize) {
        self.array(2 * len);
    }
    /// A pair of an array of pairs; its two values follow.
    fn pair(&mut self) {}
    /// A map of `len` pairs, of which each begins with [`ReplyWriter::keyed_pair`]. RESP2 has an
    /// array of arrays.
    fn keyed(&mut self, len: usize) {
        self.map(len);
    }
    /// A pair of such a map; key and value follow.
    fn keyed_pair(&mut self) {}
    /// Whether the client expects RESP3. Some JSON commands then return other values.
    fn is_resp3(&self) -> bool {
        false
    }
    /// How many bytes more a long answer is to take at once: the rest of it is asked for later.
    fn room(&self) -> usize {
        usize::MAX
    }
    /// How a long reply is kept until it is sent.
    fn buffering(&self) -> Buffering {
        Buffering::Whole
    }
    /// Most bytes of values that a reply may repeat if it is not written in steps. A command that
    /// would exceed this is refused.
    fn repeated_bytes_max(&self) -> usize {
        usize::MAX
    }
}

/// How a [`ReplyWriter`] keeps a long reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Buffering {
    /// The reply pauses while there is no [room](ReplyWriter::room), until the client has read.
    Steps,
    /// All of it is kept, with large values by reference.
    Whole,
    /// All of it is kept, with copies of large values.
    Copied,
}

/// The shortest decimal that parses back to `value`, formatted like Redis's fpconv_dtoa: plain for
/// moderate exponents, otherwise scientific with a signed exponent.
pub fn double_text(value: f64) -> String {
    with_double_text(value, str::to_owned)
}

/// An answer as a value: for tests, for the cold path, for answers that are put together.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// A status.
    Simple(String),
    /// An error, its code first.
    Error(String),
    /// An integer.
    Integer(i64),
    /// A string of bytes.
    Bulk(Bytes),
    /// No value.
    Null,
    /// An array.
    Array(Vec<Reply>),
    /// A map.
    Map(Vec<(Reply, Reply)>),
    /// A set.
    Set(Vec<Reply>),
    /// A number with a fraction.
    Double(f64),
    /// True or false.
    Boolean(bool),
    /// Text meant for people.
    Verbatim(String),
}

impl Reply {
    /// The status OK.
    pub fn ok() -> Reply {
        Reply::Simple("OK".into())
    }

    /// A string of bytes.
    pub fn bulk(bytes: impl AsRef<[u8]>) -> Reply {
        Reply::Bulk(Bytes::copy_from_slice(bytes.as_ref()))
    }

    /// An error, its code first.
    pub fn error(text: impl Into<String>) -> Reply {
        Reply::Error(text.into())
    }

    /// Writes the reply to `out`.
    pub fn write(&self, out: &mut impl ReplyWriter) {
        match self {
            Reply::Simple(s) => out.simple(s),
            Reply::Error(s) => out.error(s),
            Reply::Integer(i) => out.integer(*i),
            Reply::Bulk(b) => out.bulk_shared(b),
            Reply::Null => out.null(),
            Reply::Array(list) => {
                out.array(list.len());
                list.iter().for_each(|r| r.write(out));
            }
            Reply::Map(pairs) => {
                out.map(pairs.len());
                for (k, v) in pairs {
                    k.write(out);
                    v.write(out);
                }
            }
            Reply::Set(list) => {
                out.set(list.len());
                list.iter().for_each(|r| r.write(out));
            }
            Reply::Double(d) => out.double(*d),
            Reply::Boolean(b) => out.boolean(*b),
            Reply::Verbatim(s) => out.verbatim(s),
        }
    }
}

/// Collects what is written as [`Reply`] values; used as the codec of tests.
#[derive(Debug, Default)]
pub struct ReplyBuilder {
    done: Vec<Reply>,
    open: Vec<Open>,
}

#[derive(Debug)]
struct Open {
    kind: Kind,
    want: usize,
    got: Vec<Reply>,
}

#[derive(Debug)]
enum Kind {
    Array,
    Map,
    Set,
}

impl ReplyBuilder {
    /// The complete replies, in order.
    pub fn finish(self) -> Vec<Reply> {
        self.done
    }

    fn push(&mut self, mut reply: Reply) {
        while let Some(top) = self.open.last_mut() {
            top.got.push(reply);
            if top.got.len() < top.want {
                return;
            }
            let Some(top) = self.open.pop() else { return };
            reply = top.close();
        }
        self.done.push(reply);
    }

    fn begin(&mut self, kind: Kind, want: usize) {
        let open = Open { kind, want, got: Vec::new() };
        if want == 0 { self.push(open.close()) } else { self.open.push(open) }
    }
}

impl Open {
    fn close(self) -> Reply {
        match self.kind {
            Kind::Array => Reply::Array(self.got),
            Kind::Set => Reply::Set(self.got),
            Kind::Map => {
                let mut pairs = Vec::with_capacity(self.want / 2);
                let mut items = self.got.into_iter();
                while let (Some(k), Some(v)) = (items.next(), items.next()) {
                    pairs.push((k, v));
                }
                Reply::Map(pairs)
            }
        }
    }
}

impl ReplyWriter for ReplyBuilder {
    fn simple(&mut self, text: &str) {
        self.push(Reply::Simple(text.into()));
    }
    fn error(&mut self, text: &str) {
        self.push(Reply::Error(text.into()));
    }
    fn integer(&mut self, value: i64) {
        self.push(Reply::Integer(value));
    }
    fn bulk(&mut self, bytes: &[u8]) {
        self.push(Reply::bulk(bytes));
    }
    fn bulk_shared(&mut self, bytes: &Bytes) {
        self.push(Reply::Bulk(bytes.clone()));
    }
    fn null(&mut self) {
        self.push(Reply::Null);
    }
    fn array(&mut self, len: usize) {
        self.begin(Kind::Array, len);
    }
    fn map(&mut self, len: usize) {
        self.begin(Kind::Map, len * 2);
    }
    fn set(&mut self, len: usize) {
        self.begin(Kind::Set, len);
    }
    fn double(&mut self, value: f64) {
        self.push(Reply::Double(value));
    }
    fn boolean(&mut self, value: bool) {
        self.push(Reply::Boolean(value));
    }
    fn verbatim(&mut self, text: &str) {
        self.push(Reply::Verbatim(text.into()));
    }
}

/// Error texts of Redis 7.
pub mod errors {
    /// A syntax error in the options of a command.
    pub const SYNTAX: &str = "ERR syntax error";
    /// An argument that is not an integer.
    pub const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
    /// An argument or value that is not a number.
    pub const NOT_A_FLOAT: &str = "ERR value is not a valid float";
    /// A sum outside of the 64-bit range.
    pub const OVERFLOW: &str = "ERR increment or decrement would overflow";
    /// A sum that is infinite or not a number.
    pub const NAN: &str = "ERR increment would produce NaN or Infinity";
    /// The number of a database that does not exist, or that the listener hides.
    pub const NO_DATABASE: &str = "ERR DB index is out of range";
    /// RENAME or OBJECT of a missing key.
    pub const NO_SUCH_KEY: &str = "ERR no such key";
    /// A negative offset.
    pub const OFFSET: &str = "ERR offset is out of range";
    /// A string longer than the largest allowed value.
    pub const TOO_LONG: &str = "ERR string exceeds maximum allowed size (proto-max-bulk-len)";
    /// A command on a value of another type.
    pub const WRONG_TYPE: &str =
        "WRONGTYPE Operation against a key holding the wrong kind of value";
    /// A write that found no room.
    pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
    /// A read in a transaction whose other replies are long.
    pub const LONG_TRANSACTION: &str = "OOM not enough memory for the replies of this transaction";
    /// A command of a transaction whose earlier replies take more than the memory limit.
    pub const REPLY_DROPPED: &str =
        "ERR the command was executed, but the replies of this transaction exceed the memory limit";
    /// A reply that contains the same values too often.
    pub const MANY_REPEATS: &str =
        "OOM not enough memory for a result that repeats the same values so often";
    /// A pattern that takes too many steps to match.
    pub const COSTLY_PATTERN: &str = "ERR the pattern takes too long to match: use a simpler one";
    /// KEYS that finds more names than there is memory for.
    pub const MANY_NAMES: &str = "OOM not enough memory to return all matching keys: use SCAN";
    /// A key whose group has no primary.
    pub const NOT_SERVED: &str = "CLUSTERDOWN Hash slot not served";
    /// A key of a synchronous group that cannot commit.
    pub const NO_REPLICAS: &str = "NOREPLICAS Not enough in-sync replicas; nothing was executed";
    /// A key whose group is going to another node, or has just come.
    pub const HANDED_OVER: &str = "TRYAGAIN The slot is being handed over from one node to another";
    /// A command on a node without a lease, which must not act as primary.
    pub const NO_LEASE: &str = "CLUSTERDOWN The cluster is down: this node has no lease from a \
        quorum of voters; run `crabcache cluster status` for details";
}
