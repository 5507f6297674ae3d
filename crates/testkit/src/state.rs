//! Keys of each kind that the policy `auto` tells apart, and a load that evicts cache entries.

use crate::Client;
use crate::replies::Reply;

/// Commands, separated by `|`, that make state of the key in their second word.
pub const STATE: &[&str] = &[
    "SET lock token NX PX 3600000",
    "SET renewed token NX|SET renewed token XX EX 3600",
    "SET compared token NX|SET compared token IFEQ token EX 3600",
    "SETNX once 1",
    "INCR rate|EXPIRE rate 3600",
    "SET stock 10|DECRBY stock 2",
    "INCRBYFLOAT sum 1.5",
    "RPUSH queue job|EXPIRE queue 3600",
    "SADD members a",
    "ZADD schedule 1 job",
    "XADD events * a b",
    "BF.ADD seen a",
    "HSET record a b",
    "HSET persisted a b|EXPIRE persisted 3600|PERSIST persisted",
    "JSON.SET document $ [1]",
    "SET arq:job:1 payload EX 3600",
    "HSET rq:job:1 a b|EXPIRE rq:job:1 3600",
];

/// The same for cache entries.
pub const CACHE: &[&str] = &[
    "SET page html",
    "SET fragment html EX 3600",
    "INCR overwritten|SET overwritten 1",
    "SET added a-value-that-is-longer-than-the-sixty-four-bytes-of-a-lock-or-a-counter NX",
    "HSET answer a b|EXPIRE answer 3600",
    "JSON.SET response $ [1]|EXPIRE response 3600",
];

/// Writes [`STATE`] and [`CACHE`].
pub fn write_all(client: &mut Client) {
    for command in STATE.iter().chain(CACHE).flat_map(|commands| commands.split('|')) {
        let reply = client.run(&command.split(' ').collect::<Vec<_>>());
        assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
    }
}

/// How many of the keys of [`STATE`] or [`CACHE`] exist.
pub fn count_present(client: &mut Client, commands: &[&str]) -> usize {
    let keys = commands.iter().filter_map(|command| command.split([' ', '|']).nth(1));
    keys.filter(|key| client.number(&["EXISTS", key]) == 1).count()
}

/// Writes so many mebibytes of cache entries, and reads them so often that they displace others.
pub fn overflow(client: &mut Client, mebibytes: usize) {
    let value = || crate::samples::incompressible(4096);
    for _ in 0..mebibytes * 8 {
        let keys: Vec<String> = (0..32).map(|_| format!("entry:{}", fastrand::u64(..))).collect();
        let sets: Vec<_> =
            keys.iter().map(|key| [b"SET".to_vec(), key.as_bytes().to_vec(), value()]).collect();
        client.run_all(&sets).iter().for_each(|reply| assert_eq!(*reply, Reply::ok()));
        let reads = keys.iter().cycle().take(6 * keys.len());
        client.run_all(&reads.map(|key| ["GETRANGE", key, "0", "0"]).collect::<Vec<_>>());
    }
}
