//! Large and adverse inputs for each command.
//!
//! A space separates words, and `\r` commands. `~count~text~` repeats the text, with `%` as the
//! number of the repetition. `BIG` is a string of 58 MB, and `LONG` one of 20 kB. A case that
//! begins with `!` must not get OOM from a single node, and one with `+` not from one that evicts.

/// Cases that run on the same data.
pub(super) struct Group {
    pub(super) test: &'static str,
    /// How often a command adds a part of the data, whose number is `PART`, …
    pub(super) parts: (usize, &'static str),
    /// … and the commands that complete it.
    pub(super) data: &'static str,
    pub(super) cases: &'static [&'static str],
}

const NO_PARTS: (usize, &str) = (0, "");

#[rustfmt::skip]
pub(super) const GROUPS: &[Group] = &[
    Group { test: "strings", parts: NO_PARTS, data: "set k BIG\rset k2 x", cases: &[
        "!get k", "!getrange k 1 -1", "!substr k 1 -1", "!getex k", "!mget~20~ k~", "!digest k",
        "!bitcount k", "!bitpos k 1", "!getdel k", "getset k v", "+dump k", "!rename k knew",
        "+set knew BIG", "+put knew BIG", "+setnx knew BIG", "+setex knew 99 BIG",
        "+psetex knew 99000 BIG", "+mset knew BIG", "msetnx~130000~ n% v~",
        "msetex 130000~130000~ n% v~ ex 99", "append k x", "append k2 BIG", "setrange k 9 y",
        "+setrange knew 60000000 x", "+setbit k 7 1", "+setbit knew 480000000 1",
        "+bitfield k set u8 0 1", "+bitfield k2~65000~ set i64 %000 -1~",
        "!bitfield_ro k~85000~ get i64 %~", "+bitop not knew k", "bitop or knew~260000~ k2~",
        "copy k knew", "move k 1", "renamenx k knew", "+pfadd knew~260000~ %~",
        "pfcount~260000~ knew~", "pfmerge~260000~ knew~",
    ] },
    Group { test: "strings", parts: NO_PARTS, data: "set k ~8000000~x~\rset k2 x", cases: &[
        "+lcs k2 k", "lcs knew k idx",
    ] },
    Group { test: "lists", parts: (200, "rpush k~20000~ 1~"), data: "", cases: &[
        "!lrange k 0 -1", "sort k", "sort_ro k alpha limit 0 1", "sort k by nosort store knew",
        "sort k by nosort~9~ get #~", "+lpos k 1 count 0", "!dump k", "copy k knew",
        "lpop k 4000000", "rpop k 3000000", "lmpop 1 k left count 4000000",
        "blmpop 1 1 k right count 4000000", "!lrem k 0 1", "!ltrim k 1 2", "+rpush k~260000~ %~",
        "lpush k BIG", "lpushx k BIG", "rpushx k BIG", "lset k 9 BIG", "linsert k before 1 BIG",
        "multi\rincr knew\rlrange k 0 -1\rexec", "multi\rsort k limit 0 1\rexec",
        "multi\rincr knew\rsort k limit 0 1\rexec", "multi\rsort k limit 0 1\rlpop k\rexec",
        "!multi\rsort_ro k by nosort limit 0 1\rlpop k\rexec",
    ] },
    Group { test: "lists", parts: NO_PARTS, data: "rpush k ~40000000~x~", cases: &[
        "!lindex k 0", "!lrange k 0 -1", "+lpop k", "+blpop k 1", "+brpop k 1", "sort k alpha",
        "lmove k knew left left", "blmove k knew left left 1", "rpoplpush k k",
        "brpoplpush k knew 1", "dump k",
    ] },
    Group { test: "records", parts: (4500, "hset k PART LONG"), data: "", cases: &[
        "+rename k knew", "copy k knew", "move k 1", "multi\rrename k knew\rexec",
    ] },
    Group { test: "records", parts: (2500, "rpush k LONG"), data: "", cases: &[
        "+sort k by nosort store knew",
    ] },
    Group { test: "sets", parts: (75, "sadd k~20000~ PART%~"), data: "sadd k2 a", cases: &[
        "!smembers k", "!sscan k 0 count 2000000000", "srandmember k 1400000",
        "!srandmember k -3000000", "sunion k k2", "+sinter k k", "+sdiff k k2", "sdiff k k k2",
        "!sintercard 2 k k", "sunionstore knew k k2", "sinterstore knew k k",
        "sdiffstore knew k k2", "sunion~260000~ k2~", "!smismember k~260000~ %~", "spop k 1400000",
        "+sadd k~260000~ %~", "!srem k~20000~ 1000%~~240000~ 1001%~", "sadd k BIG", "!dump k",
        "multi\rsunionstore knew k k2\rdel k2\rexec", "+multi\rsinterstore knew k k2\rdel k2\rexec",
    ] },
    Group { test: "sets", parts: NO_PARTS, data: "sadd k ~40000000~x~", cases: &[
        "!smembers k", "srandmember k", "srandmember k -3", "sscan k 0", "spop k", "sunion k",
        "smove k knew BIG", "srem k BIG",
    ] },
    Group { test: "hashes", parts: (100, "hset k~10000~ PART% v~"),
        data: "hset k2~130000~ % v~", cases: &[
        "!hgetall k", "!hkeys k", "!hvals k", "!hscan k 0 count 2000000000", "!dump k",
        "+hrandfield k 900000 withvalues", "+hmget k2~260000~ %~", "+hset k~130000~ % v~",
        "hmset k f BIG", "hsetnx k f BIG", "hincrby k BIG 1", "hincrbyfloat k BIG 1",
        "hsetex k ex 99 fields 130000~130000~ % v~", "!hdel k2~260000~ %~",
        "+hgetdel k2 fields 260000~260000~ %~", "+hgetex k2 ex 99 fields 130000~130000~ %~",
        "+hexpire k2 99 fields 130000~130000~ %~", "hpexpire k2 99000 fields 260000~260000~ 1~",
        "hexpireat k2 1 fields 130000~130000~ %~", "hpexpireat k2 1 fields 260000~260000~ 1~",
        "hpersist k2 fields 260000~260000~ 1~", "httl k2 fields 260000~260000~ 1~",
        "hpttl k2 fields 260000~260000~ 1~", "hexpiretime k2 fields 260000~260000~ 1~",
        "hpexpiretime k2 fields 260000~260000~ 1~",
    ] },
    Group { test: "hashes", parts: NO_PARTS, data: "hset k f ~40000000~x~", cases: &[
        "!hget k f", "!hgetall k", "+hmget k f", "hrandfield k 1 withvalues", "hscan k 0",
        "hexpire k 99 fields 1 f", "hgetex k ex 99 fields 1 f", "hgetdel k fields 1 f", "!hdel k f",
    ] },
    Group { test: "sorted_sets", parts: (80, "geoadd k~10000~ 1.PART 1.% PART%~"),
        data: "", cases: &[
        "!zrange k 0 -1 withscores", "!zrevrange k 0 -1", "!zrangebyscore k -inf inf",
        "!zrevrangebyscore k inf -inf", "!zrangebylex k - +", "!zrevrangebylex k + -",
        "!zscan k 0 count 2000000000", "+zrandmember k 700000 withscores", "!dump k",
        "zunion 2 k k withscores", "+zinter 2 k k withscores", "+zdiff 1 k withscores",
        "!zintercard 2 k k", "zunionstore knew 1 k", "zinterstore knew 2 k k",
        "zdiffstore knew 1 k", "zrangestore knew k 0 -1", "+zpopmin k 800000", "zpopmax k 700000",
        "zmpop 1 k min count 800000", "bzmpop 1 1 k max count 800000", "!zremrangebyrank k 9 -9",
        "!zremrangebyscore k -inf inf", "!zremrangebylex k - +", "+zadd k~130000~ 1 %~",
        "zincrby k 1 BIG", "!zrem k~260000~ 1000%~", "+zmscore k~260000~ 10001~",
        "+geoadd k~85000~ 1 1 %~", "+geopos k~260000~ 10001~", "+geohash k~260000~ 10001~",
        "geosearch k fromlonlat 1 1 byradius 999 km asc withcoord withdist withhash",
        "+georadius k 1 1 999 km count 1", "georadius_ro k 1 1 999 km withcoord",
        "georadiusbymember k 10001 999 km store knew", "+georadiusbymember_ro k 10001 999 km",
        "geosearchstore knew k fromlonlat 1 1 byradius 999 km",
        "multi\rincr knew\rzinterstore k2 2 k k\rexec", "+multi\rzdiffstore knew 2 k k\rexec",
        "multi\rincr k2\rgeosearchstore knew k fromlonlat 1 1 byradius 999 km\rexec",
        "!multi\rgeosearch k fromlonlat 9 9 byradius 1 km\rzpopmin k\rexec",
    ] },
    Group { test: "sorted_sets", parts: NO_PARTS, data: "zadd k 1 ~30000000~x~", cases: &[
        "!zrange k 0 -1", "+bzpopmin k 1", "+bzpopmax k 1", "zunionstore knew 1 k",
    ] },
    Group { test: "streams", parts: (60, "~10000~xadd k PART-* f v\r~"),
        data: "xgroup create k new 0\rxgroup create k g 0\r\
               ~60~xreadgroup group g c count 10000 streams k >\r~", cases: &[
        "!xrange k - +", "!xrevrange k + -", "!xread streams k 0", "dump k",
        "xinfo stream k full count 0", "+xpending k g - + 600000",
        "xreadgroup group g c streams k 0", "xreadgroup group new c streams k >",
        "xreadgroup group g d claim 0 streams k >", "xautoclaim k g d 0 0 count 600000",
        "xclaim k g d 0~260000~ 1000-%~", "+xack k g~260000~ 1000-%~", "+xdel k~260000~ 1000-%~",
        "xdelex k ids 260000~260000~ 1000-%~", "xackdel k g ids 260000~260000~ 1000-%~",
        "+xtrim k maxlen 0 delref", "!xgroup delconsumer k g c", "!xgroup destroy k g",
        "xadd k * f BIG", "+xadd k *~130000~ % v~", "xgroup create k BIG 0",
        "xgroup createconsumer k g BIG", "xidmprecord k p BIG 1000-1",
        "xread streams~130000~ k2~~130000~ 0~",
    ] },
    Group { test: "streams", parts: NO_PARTS,
        data: "xadd k 1 f ~28000000~x~\rxadd k 2 f ~28000000~x~\r\
        xgroup create k g 0\r~100000~xgroup createconsumer k g %\r~", cases: &[
        "!xrange k - +", "!xinfo stream k", "!xinfo groups k", "+xinfo consumers k g",
        "xclaim k g c 0 1 2 force", "dump k",
    ] },
    Group { test: "documents", parts: NO_PARTS,
        data: "json.set k $ {\"samples\":[~900000~1,~0]}\rjson.set k2 $ [[[[[0]]]]]", cases: &[
        "json.get k $.samples[*]", "json.numincrby k $.samples[*] 1",
        "json.get k2 $[~98~0,~0][~98~0,~0][~98~0,~0][~98~0,~0]",
        "json.set k $.samples[0:70000] \"~1000~x~\"", "json.set knew $ {~830000~\"%\":1,~\"a\":1}",
        "json.set knew $ {~5000000~\"a\":1,~\"a\":1}", "json.set knew $ \"BIG\"",
        "json.merge k $ {~1600000~\"%\":1,~\"a\":1}", "json.mset knew $ \"BIG\" k2 $ 1",
        "json.mget~40~ k~ $", "json.nummultby k $.samples[*] 2", "json.numpowby k $.samples[*] 2",
        "json.del k $.samples[*]", "json.forget k $.samples[*]", "json.clear k $.samples[*]",
        "json.toggle k $.samples[*]", "json.type k $.samples[*]", "json.resp k",
        "json.strlen k $.samples[*]", "json.strappend k $.samples[*] \"x\"",
        "json.arrlen k $.samples[*]", "json.arrindex k $.samples[*] 1",
        "json.arrpop k $.samples[*]", "json.arrtrim k $.samples 1 2",
        "json.arrappend k $.samples \"BIG\"", "json.arrinsert k $.samples 0~260000~ 1~",
        "json.objlen k $.samples[*]", "json.objkeys k $.samples[*]",
        "json.debug memory k $.samples[*]", "dump k",
        "multi\rjson.del k $.samples[::2]\rdel k2\rexec", "+multi\rjson.set k $.samples[0] 2\rexec",
    ] },
    Group { test: "documents", parts: NO_PARTS, data: "json.set k $ [~1100000~1,~0]", cases: &[
        "json.get k $..*",
    ] },
    Group { test: "filters", parts: NO_PARTS,
        data: "bf.reserve k 0.01 1300 expansion 32768\rbf.reserve k2 0.01 25000000", cases: &[
        "bf.reserve knew 0.01 48000000", "bf.madd k~1400~ %~", "bf.add knew BIG",
        "bf.insert knew capacity 48000000 items a", "bf.madd k2~260000~ %~",
        "bf.mexists k2~260000~ %~", "dump k2",
    ] },
    Group { test: "search", parts: (5, "~10000~hset kPART% t word\r~"),
        data: "ft.create i prefix 1 k schema t text t as g tag \
            v vector flat 6 type uint8 dim 1 distance_metric l2", cases: &[
        "ft.tagvals i g", "ft.hybrid i search word vsim v a combine rrf 2 window 2000 load *",
        "ft.hybrid i search BIG vsim v a", "ft.search i word highlight tags ~9000000~x~ x",
        "ft.search i * limit 0 10000", "ft.search i ~130000~w%|~word", "ft.search i BIG",
        "ft.aggregate i * load * groupby 1 @__key reduce count 0",
        "ft.create j schema~130000~ % tag~", "ft.alter i schema add~130000~ % tag~",
        "hset knew t ~2000000~w%,~",
    ] },
    Group { test: "scripts", parts: (100, "rpush k~20000~ 1~"), data: "", cases: &[
        "eval return(string.rep('x',6e7)) 0", "eval_ro return(redis.call('lrange','k',0,-1)) 0",
        "eval local\tt={}for\ti=1,1e8\tdo\tt[i]={}end 0", "eval return(ARGV[1]) 0 BIG",
        "eval return(1) 0~260000~ %~",
        "+eval return(redis.call('sort','k','limit',0,1,'by','nosort')) 0",
        "eval redis.call('set','n',string.rep('x',5e7)) 0", "eval return[[BIG]] 0",
        "eval return(cjson.encode({string.rep('x',3e7)})) 0", "script load return{~3000000~1,~}",
        "script load return{~500000~1,~}", "function load #!lua\tname=d\nreturn{~500000~1,~}",
        "script load return(1)\revalsha 930269f31393d0be681588b6ab08dccee7d6bb67 0 BIG",
        "evalsha_ro 930269f31393d0be681588b6ab08dccee7d6bb67 0 BIG", "script exists~260000~ %~",
        "function load #!lua\tname=big\nlocal\tt=[[BIG]]", "function restore BIG",
        "function load #!lua\tname=l\nredis.register_function('f',function(k,a)return\ta\tend)\r\
         fcall f 0 BIG",
        "fcall_ro f 0 BIG", "function dump", "function list withcode",
    ] },
    Group { test: "others", parts: (50, "mset~10000~ kPART% v~"), data: "", cases: &[
        "keys *", "!scan 0 count 2000000000", "del~260000~ %~", "unlink~260000~ %~",
        "exists~260000~ %~", "touch~260000~ %~", "mget~260000~ %~", "watch~260000~ %~",
        "blpop~260000~ %~ 0.01", "echo BIG", "ping BIG", "publish c BIG", "spublish c BIG",
        "hello 3\rsubscribe c\rpublish c BIG", "subscribe~260000~ %~", "psubscribe~260000~ %~",
        "ssubscribe~260000~ {a}%~", "unsubscribe~260000~ %~", "punsubscribe~260000~ %~",
        "sunsubscribe~260000~ {a}%~", "pubsub numsub~260000~ %~", "pubsub shardnumsub~260000~ %~",
        "command getkeys del~260000~ %~", "command getkeysandflags del~260000~ %~",
        "command docs~1000~ client~", "command info~1000~ client~", "config get~260000~ %~",
        "info~260000~ all~", "latency histogram~260000~ get~", "client setname BIG\rclient list",
        "client tracking on bcast~130000~ prefix %-~", "multi\r~130000~get k\r~exec",
        "multi\r~2000~command docs\r~exec",
        "pubsub numsub BIG", "pubsub numsub~500~ %LONG~", "subscribe BIG",
        "psubscribe~500~ %LONG~", "keys BIG", "scan 0 match BIG", "config get BIG", "info BIG",
        "hello 3 setname BIG",
    ] },
    Group { test: "forwarded", parts: NO_PARTS, data: "", cases: &[
        "set knew BIG", "set knew ~20000000~x~\rget knew", "rpush knew ~15000000~x~\rlpop knew",
        "multi\r~500~rpush knew LONG\r~exec", "eval return(ARGV[1]) 1 knew ~20000000~x~",
        "lpush knew BIG", "eval return(1) 0 BIG", "msetnx~130000~ n% v~", "publish c BIG",
        "select 0\rmset~500~ n% LONG~", "select 0\rmset n1 ~12000000~x~ n2 ~12000000~x~",
        "select 0\rmset~130000~ n% v~", "select 0\rdel~500~ %LONG~",
        "select 0\rmget~260000~ f{%}~", "select 0\rpubsub numsub~500~ %LONG~",
    ] },
];

/// Commands that take no memory in proportion to their arguments, the data or their result.
pub(super) const BOUNDED: &str = "
    acl|cat acl|deluser acl|dryrun acl|genpass acl|getuser acl|help acl|list acl|load acl|log
    acl|save acl|setuser acl|users acl|whoami asking auth backup|done backup|end backup|help
    backup|indexes backup|read backup|start backup|status bf.card bf.exists bf.info bgrewriteaof
    bgsave client|caching client|getname client|getredir client|help client|id client|info
    client|kill client|no-evict client|no-touch client|pause client|reply client|routing
    client|setinfo client|trace client|trackinginfo client|unblock client|unpause cluster|addslots
    cluster|addslotsrange cluster|bumpepoch cluster|count-failure-reports cluster|countkeysinslot
    cluster|delslots cluster|delslotsrange cluster|failover cluster|flushslots cluster|forget
    cluster|getkeysinslot cluster|help cluster|info cluster|keyslot cluster|links cluster|meet
    cluster|myid cluster|myshardid cluster|nodes cluster|replicas cluster|replicate cluster|reset
    cluster|saveconfig cluster|set-config-epoch cluster|setslot cluster|shards cluster|slaves
    cluster|slot-stats cluster|slots command|count command|help command|list config|help
    config|resetstat config|rewrite config|set crabcache|drain crabcache|failover crabcache|forget
    crabcache|form crabcache|help crabcache|insight crabcache|move crabcache|movedb crabcache|plan
    crabcache|recover crabcache|recover-majority crabcache|remove crabcache|settings
    crabcache|status crabcache|token crabcache|undrain dbsize debug decr decrby delex delifeq
    discard expire expireat expiretime flushall flushdb ft._list ft.aliasadd ft.aliasdel
    ft.aliasupdate ft.cursor ft.dropindex ft.info function|delete function|flush function|help
    function|kill function|stats geodist getbit hexists hlen hotkeys|get hotkeys|help
    hotkeys|reset hotkeys|start hotkeys|stop hstrlen incrby incrbyfloat json.debug|help lastsave
    latency|doctor latency|graph latency|help latency|history latency|latest latency|reset llen
    lolwut memory|doctor memory|help memory|malloc-stats memory|purge memory|stats memory|usage
    migrate module|help module|list monitor object|encoding object|freq object|help object|idletime
    object|refcount persist pexpire pexpireat pexpiretime pttl pubsub|channels pubsub|help
    pubsub|numpat pubsub|shardchannels quit randomkey readonly readwrite reset role save scard
    script|flush script|help script|kill script|show select sentinel shutdown sismember slowlog|get
    slowlog|help slowlog|len slowlog|reset standby|change standby|detach standby|follow standby|help
    standby|promote standby|read standby|state standby|status standby|switchover stats strlen swapdb
    time ttl type unwatch wait waitaof xcfgset xgroup|help xgroup|setid xinfo|help xlen xsetid zcard
    zcount zlexcount zrank zrevrank zscore
";
