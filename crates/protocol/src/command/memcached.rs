//! The commands into which memcached requests are translated, and their replies.
//!
//! Such a command is `"mc VERB OPTION…" key [value]`. It has no row of its own: it counts as its
//! Redis equivalent, whose arguments are at the same positions, so that permissions, routing and
//! statistics need not know it. Nodes forward it, which makes this a format between nodes.

use super::parse::{Action, Request};
use super::spec::{self, CommandId};
use super::{Args, Command, KeyOp, Stores, Time, Value};

/// The start of a command's first argument.
pub const PREFIX: &[u8] = b"mc ";
/// Replaces [`PREFIX`] in the `set`, `add` and `get c` with which `crabcache migrate` and `import`
/// copy metadata. Redis clients may send only these.
pub const IMPORT_PREFIX: &str = "mc import ";
/// The option [`Options::claims`], which is written last.
const CLAIM: &[u8; 2] = b" w";
/// The option [`Options::wants_cas`] for a token of 4 bytes, which is written first.
pub(crate) const SHORT_TOKEN: &[u8] = b" c4";
/// Ends the options of an imported item that is stale.
pub const IMPORT_STALE: &str = " X";
/// Ends the options of an imported item whose refresh is claimed, after any [`IMPORT_STALE`].
pub const IMPORT_CLAIMED: &str = " Z";
/// Larger expiry times are Unix timestamps.
const RELATIVE_SECONDS_MAX: i64 = 30 * 24 * 60 * 60;

/// What a command does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Reads an item.
    Get,
    /// Reads an item, and may change its TTL or claim its refresh.
    GetAndTouch,
    /// The same, and creates an empty item if there is none.
    GetOrCreate,
    /// Stores an item.
    Set,
    /// Stores an item if there is none.
    Add,
    /// Stores an item if there is one.
    Replace,
    /// Adds bytes to the end of a value.
    Append,
    /// Adds bytes to the start of a value.
    Prepend,
    /// Deletes or invalidates an item.
    Delete,
    /// Changes a TTL.
    Touch,
    /// Adds to a counter, which wraps around.
    Increment,
    /// Subtracts from a counter, which stops at 0.
    Decrement,
}

/// Each verb with its name and its Redis equivalent, in order of declaration.
const VERBS: [(Verb, &[u8], CommandId); 12] = [
    (Verb::Get, b"get", spec::id_of("get")),
    (Verb::GetAndTouch, b"gat", spec::id_of("getex")),
    (Verb::GetOrCreate, b"vivify", spec::id_of("getset")),
    (Verb::Set, b"set", spec::id_of("set")),
    (Verb::Add, b"add", spec::id_of("set")),
    (Verb::Replace, b"replace", spec::id_of("set")),
    (Verb::Append, b"append", spec::id_of("append")),
    (Verb::Prepend, b"prepend", spec::id_of("append")),
    (Verb::Delete, b"delete", spec::id_of("del")),
    (Verb::Touch, b"touch", spec::id_of("expire")),
    (Verb::Increment, b"incr", spec::id_of("incrby")),
    (Verb::Decrement, b"decr", spec::id_of("decrby")),
];

impl Verb {
    /// Its name in a command.
    pub fn name(self) -> &'static [u8] {
        VERBS[self as usize].1
    }

    /// Whether its command has a value.
    pub fn takes_value(self) -> bool {
        matches!(self, Verb::Set | Verb::Add | Verb::Replace | Verb::Append | Verb::Prepend)
    }
}

/// An operation of a memcached client on one key.
#[derive(Clone, Copy, Debug)]
pub struct MemcachedOp<'a> {
    /// What it does.
    pub verb: Verb,
    /// Its [`Options`] as text. Parsed, they would enlarge every planned command.
    pub options: &'a [u8],
    /// The value, if the verb takes one.
    pub value: Value<'a>,
    /// A random number, for a new CAS token.
    pub chance: u64,
}

impl<'a> MemcachedOp<'a> {
    /// The data that it stores.
    #[inline]
    pub fn stores(&self) -> Stores<'a> {
        match self.verb {
            Verb::Set | Verb::Add | Verb::Replace => Stores::Value(self.value),
            Verb::Append | Verb::Prepend => Stores::Part,
            _ => Stores::Nothing,
        }
    }

    /// Whether its outcome reveals the stored value, of which a CAS token can be a hash.
    pub fn reveals_value(&self) -> bool {
        let replaces = matches!(self.verb, Verb::Set | Verb::Add | Verb::Replace | Verb::Delete);
        Options::parse(self.options)
            .is_some_and(|it| it.compare.is_some() || it.wants_cas && !replaces)
    }

    /// Whether it changes the TTL of an item although its Redis equivalent cannot.
    pub fn also_expires(&self) -> bool {
        matches!(self.verb, Verb::Increment | Verb::Decrement | Verb::Delete | Verb::GetOrCreate)
            && Options::parse(self.options).is_some_and(|it| it.expiry.is_some())
    }

    /// Whether it imports an item that is stale, and one whose refresh is claimed.
    #[inline]
    pub fn imported_marks(&self) -> (bool, bool) {
        split_marks(self.options).1
    }

    /// Whether it returns the CAS token in the short form of the meta protocol.
    pub fn wants_short_token(&self) -> bool {
        self.options.starts_with(SHORT_TOKEN)
    }

    /// Leaves the refresh of a stale item to other clients.
    pub fn drop_claim(&mut self) {
        self.options = self.options.strip_suffix(CLAIM).unwrap_or(self.options);
    }

    /// Whether it gives the item a deadline.
    pub fn sets_deadline(&self) -> bool {
        Options::parse(self.options).and_then(|it| it.expiry).is_some_and(|time| time != 0)
    }
}

/// Removes [`IMPORT_STALE`] and [`IMPORT_CLAIMED`] from options, and returns which were there.
#[inline]
fn split_marks(options: &[u8]) -> (&[u8], (bool, bool)) {
    let claimed = options.strip_suffix(IMPORT_CLAIMED.as_bytes());
    let stale = claimed.unwrap_or(options).strip_suffix(IMPORT_STALE.as_bytes());
    (stale.or(claimed).unwrap_or(options), (stale.is_some(), claimed.is_some()))
}

/// Parses a command; `None` if the arguments are not one.
pub(super) fn parse(args: Args<'_>, chance: u64) -> Option<Request<'_>> {
    let mut words = args.get(0).strip_prefix(PREFIX)?;
    if let Some(rest) = args.get(0).strip_prefix(IMPORT_PREFIX.as_bytes()) {
        let stores = rest.starts_with(b"set ") || rest.starts_with(b"add ");
        words = (stores || rest == b"get c").then_some(rest)?;
    }
    let (name, options) = words.split_at(words.iter().take_while(|byte| **byte != b' ').count());
    let &(verb, _, equivalent) = VERBS.iter().find(|(_, known, _)| *known == name)?;
    let op = KeyOp::Memcached(MemcachedOp { verb, options, value: args.value(2), chance });
    let action = Action::Data(Command::Key(args.get(1), op));
    (args.len() == 2 + usize::from(verb.takes_value()))
        .then(|| Request { spec: spec::by_id(equivalent), action })
}

/// The options of a command, with the letters of the meta protocol. Times are as clients give them;
/// see [`deadline`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// `F`: the client flags to store.
    pub flags: u32,
    /// `T`: the new expiry time.
    pub expiry: Option<i64>,
    /// `N`: creates a missing item, with this expiry time.
    pub create: Option<i64>,
    /// `R`: claims the refresh of an item that expires before this time.
    pub recache: Option<i64>,
    /// `C`: the CAS token that the item must have.
    pub compare: Option<u64>,
    /// `E`: the CAS token to store, or 0.
    pub new_cas: u64,
    /// `D`: the amount by which a counter changes.
    pub delta: u64,
    /// `J`: the value of a counter that is created.
    pub initial: u64,
    /// `I`: marks the item as stale, instead of deleting it or refusing an outdated token.
    pub invalidates: bool,
    /// `c`: returns the CAS token.
    pub wants_cas: bool,
    /// `v`: returns the value.
    pub wants_value: bool,
    /// `w`: claims the refresh of a stale item.
    pub claims: bool,
}

impl Options {
    /// Appends the options as text, each after a space.
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>) {
        fn number(letter: u8, number: Option<impl itoa::Integer>, out: &mut Vec<u8>) {
            if let Some(number) = number {
                out.extend_from_slice(&[b' ', letter]);
                out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
            }
        }
        let given = |number: u64| (number != 0).then_some(number);
        number(b'F', given(self.flags.into()), out);
        number(b'T', self.expiry, out);
        number(b'N', self.create, out);
        number(b'R', self.recache, out);
        number(b'C', self.compare, out);
        number(b'E', given(self.new_cas), out);
        number(b'D', given(self.delta), out);
        number(b'J', given(self.initial), out);
        let mut switch = |is_on, text: &[u8; 2]| {
            if is_on {
                out.extend_from_slice(text);
            }
        };
        switch(self.invalidates, b" I");
        switch(self.wants_cas, b" c");
        switch(self.wants_value, b" v");
        switch(self.claims, CLAIM);
    }

    /// Parses what [`Options::write`] has written.
    #[inline]
    pub fn parse(text: &[u8]) -> Option<Options> {
        let mut options = Options::default();
        for word in split_marks(text).0.split(|byte| *byte == b' ').skip(1) {
            options.set(word)?;
        }
        Some(options)
    }

    /// Sets the option of one word; `None` if it is unknown or its number is invalid.
    #[inline]
    pub fn set(&mut self, word: &[u8]) -> Option<()> {
        let (letter, digits) = word.split_first()?;
        match letter {
            b'F' => self.flags = unsigned(digits)?.try_into().ok()?,
            b'T' => self.expiry = Some(signed(digits)?),
            b'N' => self.create = Some(signed(digits)?),
            b'R' => self.recache = Some(signed(digits)?),
            b'C' => self.compare = Some(unsigned(digits)?),
            b'E' => self.new_cas = unsigned(digits)?,
            b'D' => self.delta = unsigned(digits)?,
            b'J' => self.initial = unsigned(digits)?,
            b'I' => self.invalidates = true,
            b'c' => self.wants_cas = true,
            b'v' => self.wants_value = true,
            b'w' => self.claims = true,
            _ => return None,
        }
        Some(())
    }
}

/// Parses a decimal number, which may begin with `+` or with zeros.
#[inline]
pub fn unsigned(text: &[u8]) -> Option<u64> {
    let digits = text.strip_prefix(b"+").unwrap_or(text);
    let add = |number: u64, byte: &u8| {
        let digit = byte.checked_sub(b'0').filter(|digit| *digit < 10)?;
        number.checked_mul(10)?.checked_add(digit.into())
    };
    digits.iter().try_fold(0, add).filter(|_| !digits.is_empty())
}

/// Parses a decimal number that may be negative.
#[inline]
pub fn signed(text: &[u8]) -> Option<i64> {
    match text.strip_prefix(b"-") {
        Some(digits) => 0i64.checked_sub_unsigned(unsigned(digits)?),
        None => unsigned(text)?.try_into().ok(),
    }
}

/// The deadline for an expiry time: none for 0, relative up to 30 days, and otherwise a Unix time
/// in seconds. A negative time has passed.
pub fn deadline(expiry: i64, now: Time) -> Option<Time> {
    let millis = expiry.saturating_mul(1000).max(0).unsigned_abs();
    match expiry {
        0 => None,
        1..=RELATIVE_SECONDS_MAX => Some(Time(now.0 + millis)),
        _ => Some(Time(millis)),
    }
}

/// How a command has ended. It is the reply, as an integer, unless there are [`Details`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It has succeeded.
    Done = 0,
    /// There is no such item.
    NotFound = 1,
    /// The item has another CAS token.
    Exists = 2,
    /// The condition of `add`, `replace`, `append` or `prepend` is false.
    NotStored = 3,
    /// The value is not a counter.
    NotNumeric = 4,
}

impl Status {
    /// The status with this number.
    pub fn from_number(number: u8) -> Option<Status> {
        use Status::{Done, Exists, NotFound, NotNumeric, NotStored};
        [Done, NotFound, Exists, NotStored, NotNumeric].get(usize::from(number)).copied()
    }
}

/// The item after a command that has succeeded. The reply is an array of its encoding and the
/// value, which is empty unless it was requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// Its client flags.
    pub flags: u32,
    /// Length of its value.
    pub len: u32,
    /// Its CAS token if that was requested, or 0.
    pub cas: u64,
    /// Seconds until it expires; -1 if it does not.
    pub ttl: i64,
    /// Whether it is stale.
    pub is_stale: bool,
    /// Whether another client has claimed its refresh.
    pub was_claimed: bool,
    /// Whether this command has claimed its refresh.
    pub has_won: bool,
}

impl Details {
    /// Length of the encoding.
    pub const BYTES: usize = 25;

    /// Encodes them.
    #[inline]
    pub fn encode(&self) -> [u8; Details::BYTES] {
        let mut bytes = [0; Details::BYTES];
        bytes[..4].copy_from_slice(&self.flags.to_le_bytes());
        bytes[4..8].copy_from_slice(&self.len.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.cas.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.ttl.to_le_bytes());
        bytes[24] =
            u8::from(self.is_stale) | u8::from(self.was_claimed) << 1 | u8::from(self.has_won) << 2;
        bytes
    }

    /// Decodes them from the start of `bytes`; `None` if they are incomplete.
    #[inline]
    pub fn decode(bytes: &[u8]) -> Option<Details> {
        let (flags, bytes) = bytes.split_first_chunk()?;
        let (len, bytes) = bytes.split_first_chunk()?;
        let (cas, bytes) = bytes.split_first_chunk()?;
        let (ttl, bytes) = bytes.split_first_chunk()?;
        let marks = bytes.first()?;
        Some(Details {
            flags: u32::from_le_bytes(*flags),
            len: u32::from_le_bytes(*len),
            cas: u64::from_le_bytes(*cas),
            ttl: i64::from_le_bytes(*ttl),
            is_stale: marks & 1 != 0,
            was_claimed: marks & 2 != 0,
            has_won: marks & 4 != 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Options, Time, VERBS, deadline};

    #[test]
    fn verbs_are_in_order() {
        assert!(VERBS.iter().enumerate().all(|(i, (verb, ..))| *verb as usize == i));
    }

    #[test]
    fn options_round_trip() {
        let text = b" F1 T-2 N0 R4 C0 E6 D18446744073709551615 J8 I c v w";
        let mut written = Vec::new();
        Options::parse(text).unwrap().write(&mut written);
        assert_eq!(written, text);
        for invalid in [" F4294967296", " T", " C-1", " D18446744073709551616", " Y"] {
            assert_eq!(Options::parse(invalid.as_bytes()), None, "{invalid}");
        }
    }

    #[test]
    fn expiry_is_relative_up_to_30_days() {
        let at = |expiry| deadline(expiry, Time(7)).map(|time| time.0);
        assert_eq!([at(0), at(-1), at(1)], [None, Some(0), Some(1007)]);
        assert_eq!([at(2_592_000), at(2_592_001)], [Some(2_592_000_007), Some(2_592_001_000)]);
    }
}
