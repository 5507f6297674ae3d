//! What to use instead of the options of redis-cli that `crabcache cli` does not have.

/// Options, separated by spaces, and their alternative.
const ALTERNATIVES: [(&str, &str); 19] = [
    ("--pass --no-auth-warning", "use --askpass, CRABCACHE_TOKEN or --token-file FILE"),
    ("--verbose --show-pushes", "leave it out; pushed messages are always shown"),
    ("--uri", "use --address URL"),
    (
        "--bigkeys --memkeys --memkeys-samples --keystats --keystats-samples --top --cursor",
        "`crabcache insight` lists the largest keys and the memory of each prefix",
    ),
    ("--hotkeys", "the dashboard lists the hot keys of all nodes"),
    ("--stat", "use `crabcache cluster status`, the dashboard, or `-r -1 -i 1 info stats`"),
    (
        "--latency --latency-history --latency-dist --intrinsic-latency --lru-test",
        "`crabcache bench` measures latency and hit ratio",
    ),
    ("--csv --quoted-json -d -D", "use --json"),
    ("--quoted-input --quoted-pattern", "commands on standard input can have quoted arguments"),
    ("-X", "-x reads the last argument from standard input"),
    ("--rdb --functions-rdb", "use `crabcache export --rdb FILE`, or `crabcache backup`"),
    ("--replica --slave", "the command MONITOR shows what a node executes"),
    ("--cluster --cluster-yes", "`crabcache cluster --help` lists the commands for clusters"),
    ("--ldb --ldb-sync-mode", "there is no Lua debugger; use --eval, and redis.log in the script"),
    ("--insecure", "--server-cert FILE trusts a certificate whatever its issuer and names"),
    ("--cacertdir --tls-ciphers --tls-ciphersuites", "use --tls, or --cacert FILE"),
    ("-t --pipe-timeout", "limit the time with `timeout SECONDS crabcache cli ...`"),
    ("-4 -6", "give an IP address to -h"),
    ("-v --version", "use `crabcache --version`"),
];

/// The error for an option that `crabcache cli` does not know, if redis-cli has it.
pub fn redis_cli_advice(option: &str) -> Option<String> {
    let (_, advice) = ALTERNATIVES.iter().find(|(all, _)| all.split(' ').any(|it| it == option))?;
    Some(format!("redis-cli's option {option} is not supported: {advice}"))
}
