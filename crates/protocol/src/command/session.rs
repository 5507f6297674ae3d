//! The commands that the session executes, one enum per family. A command's row in the table names
//! its operation, and the room `server` has one `match` per family. A new command takes a variant
//! here, a row, and the arm that the compiler then demands.

/// A command about connections or the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionOp {
    /// HELP of a command with subcommands, except CLIENT HELP.
    Help,
    /// PING, HELLO and others about the connection itself.
    Connection(ConnectionOp),
    /// MULTI, EXEC and others about transactions.
    Transaction(TransactionOp),
    /// SUBSCRIBE, PUBLISH, PUBSUB and others about channels.
    Message(MessageOp),
    /// CLIENT. These commands also run while all others are paused, so that a pause can be ended.
    Client(ClientOp),
    /// COMMAND.
    Command(CommandOp),
    /// CLUSTER, READONLY, READWRITE and ASKING.
    Cluster(ClusterOp),
    /// WAIT and WAITAOF.
    Wait,
    /// MIGRATE.
    Migrate,
    /// SENTINEL, whose first argument selects what it does.
    Sentinel,
    /// CRABCACHE, except CRABCACHE INSIGHT.
    Crabcache(CrabcacheOp),
    /// INFO, TIME and others that report on the node.
    Node(NodeOp),
    /// SAVE, BGSAVE, BGREWRITEAOF and LASTSAVE.
    Save(SaveOp),
    /// SHUTDOWN. It also runs while all other commands are paused.
    Shutdown,
    /// DEBUG, whose first argument selects what it does.
    Debug,
    /// CONFIG.
    Config(ConfigOp),
    /// BACKUP.
    Backup(BackupOp),
    /// SLOWLOG.
    Slowlog(SlowlogOp),
    /// LATENCY.
    Latency(LatencyOp),
    /// MEMORY, except MEMORY USAGE, which is about a key.
    Memory(MemoryOp),
    /// ACL.
    Acl(AclOp),
    /// MODULE LIST.
    ModuleList,
    /// EVAL, FCALL and their kin, which the worker executes on data.
    Run(RunOp),
    /// SCRIPT.
    Script(ScriptOp),
    /// FUNCTION.
    Function(FunctionOp),
    /// CRABCACHE INSIGHT, which also works without a cluster.
    Insight,
    /// HOTKEYS.
    HotKeys(HotKeysOp),
    /// STANDBY.
    Standby(StandbyOp),
    /// FT.SEARCH and the other commands on search indexes.
    Search(SearchOp),
}

impl MessageOp {
    /// Whether the command subscribes or unsubscribes.
    pub fn changes_subscriptions(self) -> bool {
        self.subscribes()
            || matches!(self, Self::Unsubscribe | Self::PUnsubscribe | Self::SUnsubscribe)
    }

    /// Whether the command subscribes.
    pub fn subscribes(self) -> bool {
        matches!(self, Self::Subscribe | Self::PSubscribe | Self::SSubscribe)
    }
}

/// Declares enums whose variants are documented by the commands they stand for.
macro_rules! operations {
    ($($(#[$about:meta])* $name:ident { $($variant:ident: $command:literal,)* })*) => {$(
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $(#[doc = $command] $variant,)*
        }
    )*};
}

operations! {
    /// Commands about the connection itself.
    ConnectionOp {
        Ping: "PING.",
        Echo: "ECHO.",
        Hello: "HELLO.",
        Auth: "AUTH.",
        Quit: "QUIT.",
        Reset: "RESET.",
        Select: "SELECT.",
    }

    /// Commands about transactions.
    TransactionOp {
        Multi: "MULTI.",
        Exec: "EXEC.",
        Discard: "DISCARD.",
        Watch: "WATCH.",
        Unwatch: "UNWATCH.",
    }

    /// Commands on search indexes.
    SearchOp {
        Create: "FT.CREATE.",
        Alter: "FT.ALTER.",
        DropIndex: "FT.DROPINDEX.",
        AliasAdd: "FT.ALIASADD.",
        AliasUpdate: "FT.ALIASUPDATE.",
        AliasDel: "FT.ALIASDEL.",
        List: "`FT._LIST`.",
        Info: "FT.INFO.",
        Search: "FT.SEARCH.",
        Aggregate: "FT.AGGREGATE.",
        Cursor: "FT.CURSOR.",
        Hybrid: "FT.HYBRID.",
        TagValues: "FT.TAGVALS.",
    }

    /// Commands about channels.
    MessageOp {
        Subscribe: "SUBSCRIBE.",
        Unsubscribe: "UNSUBSCRIBE.",
        PSubscribe: "PSUBSCRIBE.",
        PUnsubscribe: "PUNSUBSCRIBE.",
        SSubscribe: "SSUBSCRIBE.",
        SUnsubscribe: "SUNSUBSCRIBE.",
        Publish: "PUBLISH.",
        SPublish: "SPUBLISH.",
        Channels: "PUBSUB CHANNELS.",
        NumSub: "PUBSUB NUMSUB.",
        NumPat: "PUBSUB NUMPAT.",
        ShardChannels: "PUBSUB SHARDCHANNELS.",
        ShardNumSub: "PUBSUB SHARDNUMSUB.",
        Monitor: "MONITOR.",
    }

    /// Subcommands of CLIENT.
    ClientOp {
        Help: "CLIENT HELP.",
        Id: "CLIENT ID.",
        Info: "CLIENT INFO.",
        List: "CLIENT LIST.",
        SetName: "CLIENT SETNAME.",
        GetName: "CLIENT GETNAME.",
        SetInfo: "CLIENT SETINFO.",
        Routing: "CLIENT ROUTING.",
        Trace: "CLIENT TRACE.",
        Kill: "CLIENT KILL.",
        Pause: "CLIENT PAUSE.",
        Unpause: "CLIENT UNPAUSE.",
        NoEvict: "CLIENT NO-EVICT.",
        NoTouch: "CLIENT NO-TOUCH.",
        Reply: "CLIENT REPLY.",
        Tracking: "CLIENT TRACKING.",
        TrackingInfo: "CLIENT TRACKINGINFO.",
        Caching: "CLIENT CACHING.",
        GetRedir: "CLIENT GETREDIR.",
        Unblock: "CLIENT UNBLOCK.",
    }

    /// COMMAND and its subcommands.
    CommandOp {
        All: "COMMAND.",
        Count: "COMMAND COUNT.",
        List: "COMMAND LIST.",
        Info: "COMMAND INFO.",
        Docs: "COMMAND DOCS.",
        GetKeys: "COMMAND GETKEYS.",
        GetKeysAndFlags: "COMMAND GETKEYSANDFLAGS.",
    }

    /// Subcommands of CRABCACHE, with which operators inspect and change a cluster.
    CrabcacheOp {
        Status: "CRABCACHE STATUS.",
        Plan: "CRABCACHE PLAN.",
        Settings: "CRABCACHE SETTINGS.",
        Drain: "CRABCACHE DRAIN.",
        Undrain: "CRABCACHE UNDRAIN.",
        Remove: "CRABCACHE REMOVE.",
        Forget: "CRABCACHE FORGET.",
        Failover: "CRABCACHE FAILOVER.",
        Move: "CRABCACHE MOVE.",
        MoveDb: "CRABCACHE MOVEDB.",
        Recover: "CRABCACHE RECOVER.",
        Token: "CRABCACHE TOKEN.",
        Form: "CRABCACHE FORM.",
        RecoverMajority: "CRABCACHE RECOVER-MAJORITY.",
    }

    /// Commands that report on the node.
    NodeOp {
        Info: "INFO.",
        Stats: "STATS.",
        Time: "TIME.",
        Role: "ROLE.",
        Lolwut: "LOLWUT.",
    }

    /// Commands about snapshots.
    SaveOp {
        Save: "SAVE.",
        BgSave: "BGSAVE.",
        BgRewriteAof: "BGREWRITEAOF.",
        LastSave: "LASTSAVE.",
    }

    /// Subcommands of CONFIG.
    ConfigOp {
        Get: "CONFIG GET.",
        Set: "CONFIG SET.",
        ResetStat: "CONFIG RESETSTAT.",
        Rewrite: "CONFIG REWRITE.",
    }

    /// Subcommands of BACKUP.
    BackupOp {
        Start: "BACKUP START.",
        Status: "BACKUP STATUS.",
        Read: "BACKUP READ.",
        End: "BACKUP END.",
        Done: "BACKUP DONE.",
        Indexes: "BACKUP INDEXES.",
    }

    /// Subcommands of STANDBY.
    StandbyOp {
        Status: "STANDBY STATUS.",
        Follow: "STANDBY FOLLOW.",
        Switchover: "STANDBY SWITCHOVER.",
        Promote: "STANDBY PROMOTE.",
        Detach: "STANDBY DETACH.",
        State: "STANDBY STATE, which the other cluster sends.",
        Change: "STANDBY CHANGE, which the other cluster sends.",
        Read: "STANDBY READ, which the other cluster sends.",
    }

    /// Subcommands of SLOWLOG.
    SlowlogOp {
        Get: "SLOWLOG GET.",
        Len: "SLOWLOG LEN.",
        Reset: "SLOWLOG RESET.",
    }

    /// Subcommands of HOTKEYS.
    HotKeysOp {
        Start: "HOTKEYS START.",
        Stop: "HOTKEYS STOP.",
        Get: "HOTKEYS GET.",
        Reset: "HOTKEYS RESET.",
    }

    /// Subcommands of LATENCY.
    LatencyOp {
        Latest: "LATENCY LATEST.",
        History: "LATENCY HISTORY.",
        Reset: "LATENCY RESET.",
        Histogram: "LATENCY HISTOGRAM.",
        Doctor: "LATENCY DOCTOR.",
        Graph: "LATENCY GRAPH.",
    }

    /// Subcommands of MEMORY that are not about a key.
    MemoryOp {
        Doctor: "MEMORY DOCTOR.",
        Stats: "MEMORY STATS.",
        Purge: "MEMORY PURGE.",
        MallocStats: "MEMORY MALLOC-STATS.",
    }

    /// Commands that run scripts and functions.
    RunOp {
        Eval: "EVAL.",
        EvalRo: "EVAL_RO.",
        EvalSha: "EVALSHA.",
        EvalShaRo: "EVALSHA_RO.",
        Fcall: "FCALL.",
        FcallRo: "FCALL_RO.",
    }

    /// Subcommands of SCRIPT.
    ScriptOp {
        Load: "SCRIPT LOAD.",
        Exists: "SCRIPT EXISTS.",
        Flush: "SCRIPT FLUSH.",
        Show: "SCRIPT SHOW.",
        Kill: "SCRIPT KILL.",
    }

    /// Subcommands of FUNCTION.
    FunctionOp {
        Load: "FUNCTION LOAD.",
        Delete: "FUNCTION DELETE.",
        Flush: "FUNCTION FLUSH.",
        List: "FUNCTION LIST.",
        Dump: "FUNCTION DUMP.",
        Restore: "FUNCTION RESTORE.",
        Stats: "FUNCTION STATS.",
        Kill: "FUNCTION KILL.",
    }

    /// Subcommands of ACL.
    AclOp {
        WhoAmI: "ACL WHOAMI.",
        Cat: "ACL CAT.",
        List: "ACL LIST.",
        Users: "ACL USERS.",
        GetUser: "ACL GETUSER.",
        SetUser: "ACL SETUSER.",
        DelUser: "ACL DELUSER.",
        DryRun: "ACL DRYRUN.",
        GenPass: "ACL GENPASS.",
        Log: "ACL LOG.",
        Load: "ACL LOAD.",
        Save: "ACL SAVE.",
    }

    /// Subcommands of CLUSTER that change a Redis Cluster. They are refused, with the command of
    /// CrabCache to use instead.
    ClusterChange {
        Meet: "CLUSTER MEET.",
        Forget: "CLUSTER FORGET.",
        AssignSlots: "CLUSTER ADDSLOTS, ADDSLOTSRANGE, DELSLOTS, DELSLOTSRANGE and FLUSHSLOTS.",
        SetSlot: "CLUSTER SETSLOT.",
        Replicate: "CLUSTER REPLICATE.",
        Failover: "CLUSTER FAILOVER.",
        Reset: "CLUSTER RESET.",
        SetEpoch: "CLUSTER SET-CONFIG-EPOCH and BUMPEPOCH.",
        SaveConfig: "CLUSTER SAVECONFIG.",
    }
}

/// Commands about a cluster, as clients of Redis Cluster know them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterOp {
    /// READONLY.
    ReadOnly,
    /// READWRITE.
    ReadWrite,
    /// ASKING.
    Asking,
    /// CLUSTER INFO.
    Info,
    /// CLUSTER MYID and MYSHARDID, which are the same: each node is a shard of its own.
    MyId,
    /// CLUSTER KEYSLOT.
    KeySlot,
    /// CLUSTER SLOTS.
    Slots,
    /// CLUSTER SHARDS.
    Shards,
    /// CLUSTER NODES.
    Nodes,
    /// CLUSTER COUNTKEYSINSLOT.
    CountKeysInSlot,
    /// CLUSTER GETKEYSINSLOT.
    GetKeysInSlot,
    /// CLUSTER SLOT-STATS.
    SlotStats,
    /// CLUSTER LINKS.
    Links,
    /// CLUSTER REPLICAS and SLAVES.
    Replicas,
    /// CLUSTER COUNT-FAILURE-REPORTS.
    CountFailureReports,
    /// A subcommand that would change the cluster.
    Change(ClusterChange),
}

impl RunOp {
    /// Whether what it runs may not write.
    pub const fn is_read_only(self) -> bool {
        matches!(self, RunOp::EvalRo | RunOp::EvalShaRo | RunOp::FcallRo)
    }

    /// Whether it runs a function of a library.
    pub const fn is_function(self) -> bool {
        matches!(self, RunOp::Fcall | RunOp::FcallRo)
    }
}

impl SessionOp {
    /// Whether EXEC waits for the reply, if the cluster has to decide on this command.
    pub fn may_delay_exec(self) -> bool {
        matches!(self, SessionOp::Function(_))
    }
}
