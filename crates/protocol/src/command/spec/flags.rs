//! Flags of commands as COMMAND reports them, and the ACL categories that follow from them. Names
//! and order are those of Redis 7.2.

/// A property of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flag {
    /// May change data.
    Write,
    /// Only reads.
    ReadOnly,
    /// Refused when memory is full.
    DenyOom,
    /// For operators.
    Admin,
    /// About messages.
    PubSub,
    /// Not allowed in scripts.
    NoScript,
    /// May block the client.
    Blocking,
    /// Allowed while data is loading.
    Loading,
    /// Allowed on a replica without its primary.
    Stale,
    /// Not shown to monitors.
    SkipMonitor,
    /// Not recorded in the slow log.
    SkipSlowlog,
    /// Executed as if ASKING had been sent.
    Asking,
    /// Constant or logarithmic time.
    Fast,
    /// Allowed before authentication.
    NoAuth,
    /// May be replicated although it is not a write.
    MayReplicate,
    /// May be called without keys.
    NoMandatoryKeys,
    /// Not allowed while data is loading in the background.
    NoAsyncLoading,
    /// Not allowed in a transaction.
    NoMulti,
    /// Its keys are not all at fixed positions.
    MovableKeys,
    /// Allowed while a script runs too long.
    AllowBusy,
}

impl Flag {
    /// All flags, in the order of COMMAND.
    pub const ALL: [Flag; 20] = [
        Flag::Write,
        Flag::ReadOnly,
        Flag::DenyOom,
        Flag::Admin,
        Flag::PubSub,
        Flag::NoScript,
        Flag::Blocking,
        Flag::Loading,
        Flag::Stale,
        Flag::SkipMonitor,
        Flag::SkipSlowlog,
        Flag::Asking,
        Flag::Fast,
        Flag::NoAuth,
        Flag::MayReplicate,
        Flag::NoMandatoryKeys,
        Flag::NoAsyncLoading,
        Flag::NoMulti,
        Flag::MovableKeys,
        Flag::AllowBusy,
    ];

    /// Name of the flag in COMMAND.
    pub const fn name(self) -> &'static str {
        match self {
            Flag::Write => "write",
            Flag::ReadOnly => "readonly",
            Flag::DenyOom => "denyoom",
            Flag::Admin => "admin",
            Flag::PubSub => "pubsub",
            Flag::NoScript => "noscript",
            Flag::Blocking => "blocking",
            Flag::Loading => "loading",
            Flag::Stale => "stale",
            Flag::SkipMonitor => "skip_monitor",
            Flag::SkipSlowlog => "skip_slowlog",
            Flag::Asking => "asking",
            Flag::Fast => "fast",
            Flag::NoAuth => "no_auth",
            Flag::MayReplicate => "may_replicate",
            Flag::NoMandatoryKeys => "no_mandatory_keys",
            Flag::NoAsyncLoading => "no_async_loading",
            Flag::NoMulti => "no_multi",
            Flag::MovableKeys => "movablekeys",
            Flag::AllowBusy => "allow_busy",
        }
    }
}

/// A set of [`Flag`]s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags(u32);

impl Flags {
    /// The empty set.
    pub const NONE: Flags = Flags(0);

    /// The set of these flags.
    pub const fn of(flags: &[Flag]) -> Flags {
        let (mut bits, mut i) = (0, 0);
        while i < flags.len() {
            bits |= 1 << flags[i] as u32;
            i += 1;
        }
        Flags(bits)
    }

    /// The set with one more flag.
    pub(super) const fn with(self, flag: Flag) -> Flags {
        Flags(self.0 | 1 << flag as u32)
    }

    /// Whether `flag` is in the set.
    #[inline]
    pub const fn contains(self, flag: Flag) -> bool {
        self.0 & (1 << flag as u32) != 0
    }

    /// Iterates over the flags in the order of [`Flag::ALL`].
    pub fn iter(self) -> impl Iterator<Item = Flag> + Clone {
        Flag::ALL.into_iter().filter(move |&f| self.contains(f))
    }

    /// The categories implied by the flags.
    pub(super) const fn implied(self) -> Categories {
        let mut bits =
            Category::bit(if self.contains(Flag::Fast) { Category::Fast } else { Category::Slow });
        if self.contains(Flag::Write) {
            bits |= Category::Write.bit();
        }
        if self.contains(Flag::ReadOnly) {
            bits |= Category::Read.bit();
        }
        if self.contains(Flag::Admin) {
            bits |= Category::Admin.bit() | Category::Dangerous.bit();
        }
        if self.contains(Flag::PubSub) {
            bits |= Category::PubSub.bit();
        }
        if self.contains(Flag::Blocking) {
            bits |= Category::Blocking.bit();
        }
        Categories(bits)
    }
}

/// A category of commands, as in ACL CAT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Category {
    /// Keys of any type.
    Keyspace,
    /// Reads.
    Read,
    /// Writes.
    Write,
    /// Sets.
    Set,
    /// Sorted sets.
    SortedSet,
    /// Lists.
    List,
    /// Hashes.
    Hash,
    /// Strings.
    String,
    /// Bitmaps.
    Bitmap,
    /// HyperLogLogs.
    HyperLogLog,
    /// Geographic positions.
    Geo,
    /// Streams.
    Stream,
    /// Publish and subscribe.
    PubSub,
    /// For operators.
    Admin,
    /// Constant or logarithmic time.
    Fast,
    /// All commands that are not fast.
    Slow,
    /// May block the client.
    Blocking,
    /// To be used with care.
    Dangerous,
    /// Connections.
    Connection,
    /// Transactions.
    Transaction,
    /// Scripts and functions.
    Scripting,
    /// JSON documents.
    Json,
    /// Bloom filters.
    Bloom,
    /// Search indexes.
    Search,
}

impl Category {
    /// All categories, in the order of ACL CAT.
    pub const ALL: [Category; 24] = [
        Category::Keyspace,
        Category::Read,
        Category::Write,
        Category::Set,
        Category::SortedSet,
        Category::List,
        Category::Hash,
        Category::String,
        Category::Bitmap,
        Category::HyperLogLog,
        Category::Geo,
        Category::Stream,
        Category::PubSub,
        Category::Admin,
        Category::Fast,
        Category::Slow,
        Category::Blocking,
        Category::Dangerous,
        Category::Connection,
        Category::Transaction,
        Category::Scripting,
        Category::Json,
        Category::Bloom,
        Category::Search,
    ];

    /// Name of the category, with the `@` that COMMAND shows.
    pub const fn name(self) -> &'static str {
        match self {
            Category::Keyspace => "@keyspace",
            Category::Read => "@read",
            Category::Write => "@write",
            Category::Set => "@set",
            Category::SortedSet => "@sortedset",
            Category::List => "@list",
            Category::Hash => "@hash",
            Category::String => "@string",
            Category::Bitmap => "@bitmap",
            Category::HyperLogLog => "@hyperloglog",
            Category::Geo => "@geo",
            Category::Stream => "@stream",
            Category::PubSub => "@pubsub",
            Category::Admin => "@admin",
            Category::Fast => "@fast",
            Category::Slow => "@slow",
            Category::Blocking => "@blocking",
            Category::Dangerous => "@dangerous",
            Category::Connection => "@connection",
            Category::Transaction => "@transaction",
            Category::Scripting => "@scripting",
            Category::Json => "@json",
            Category::Bloom => "@bloom",
            Category::Search => "@search",
        }
    }

    /// Finds a category by name, without `@` and ignoring case.
    pub fn named(name: &[u8]) -> Option<Category> {
        Category::ALL.into_iter().find(|c| c.name().as_bytes()[1..].eq_ignore_ascii_case(name))
    }

    const fn bit(self) -> u32 {
        1 << self as u32
    }
}

/// A set of [`Category`]s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Categories(u32);

impl Categories {
    pub(super) const fn with(self, more: &[Category]) -> Categories {
        let (mut bits, mut i) = (self.0, 0);
        while i < more.len() {
            bits |= more[i].bit();
            i += 1;
        }
        Categories(bits)
    }

    /// Whether `category` is in the set.
    pub const fn contains(self, category: Category) -> bool {
        self.0 & category.bit() != 0
    }

    /// Iterates over the categories in the order of [`Category::ALL`].
    pub fn iter(self) -> impl Iterator<Item = Category> + Clone {
        Category::ALL.into_iter().filter(move |&c| self.contains(c))
    }
}
