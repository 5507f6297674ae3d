//! The directives of Redis and Valkey that have no equivalent, and what that means for the user.

use super::translate::Origin;
use super::{Directive, Severity, names};
use crate::config::{Config, ConfigError};
use ::cluster::database::PINNED_DATABASES;

pub(super) const NO_EFFECT: &str = "has no equivalent in CrabCache, and no effect";

/// Directives whose absence changes security, durability or behaviour.
struct Gap {
    /// Separated by blanks.
    names: &'static str,
    /// The values with which nothing is lost.
    harmless: &'static [&'static str],
    /// Whether a node refuses it as a flag, because it would be another kind of server.
    stops_start: bool,
    consequence: &'static str,
}

static GAPS: &[Gap] = &[
    Gap {
        names: "replicaof slaveof",
        harmless: &["no one", ""],
        stops_start: true,
        consequence: "a node cannot follow Redis, and would accept writes as a primary of its \
                      own; `crabcache migrate --follow` copies from Redis, and `crabcache cluster \
                      init` sets up replicas",
    },
    Gap {
        names: "cluster-enabled",
        harmless: &["no"],
        stops_start: true,
        consequence: "a single node serves all keys without replicas; `crabcache cluster init` \
                      sets up a cluster",
    },
    Gap {
        names: "sentinel",
        harmless: &[],
        stops_start: true,
        consequence: "a cluster fails over by itself, and server.sentinel_port serves Sentinel \
                      clients",
    },
    Gap {
        names: "loadmodule",
        harmless: &[],
        stops_start: true,
        consequence: "CrabCache loads no modules; JSON, search and Bloom filters are built in, and \
                      the commands of other modules are missing",
    },
    Gap {
        names: "min-replicas-to-write min-slaves-to-write",
        harmless: &["0"],
        stops_start: false,
        consequence: "writes are accepted without replicas; a cluster with cluster.replication = \
                      \"sync\" waits for them",
    },
    Gap {
        names: "masterauth masteruser primaryauth primaryuser",
        harmless: &[""],
        stops_start: false,
        consequence: "the nodes of a cluster authenticate each other with certificates",
    },
    Gap {
        names: "tls-protocols tls-ciphers tls-ciphersuites tls-dh-params-file \
                tls-prefer-server-ciphers",
        harmless: &["", "no"],
        stops_start: false,
        consequence: "TLS 1.2 and 1.3 are always offered, with a fixed list of modern cipher \
                      suites",
    },
    Gap {
        names: "tls-ca-cert-dir",
        harmless: &[""],
        stops_start: false,
        consequence: "put the authorities into one PEM file, and set tls.ca",
    },
    Gap {
        names: "tls-key-file-pass",
        harmless: &[""],
        stops_start: false,
        consequence: "tls.key must have no passphrase; `openssl pkey` removes it",
    },
    Gap {
        names: "tls-client-cert-file tls-client-key-file tls-client-key-file-pass tls-cluster \
                tls-replication",
        harmless: &["", "no"],
        stops_start: false,
        consequence: "the nodes of a cluster always encrypt their traffic, with cluster.cert and \
                      cluster.key",
    },
    Gap {
        names: "unixsocketgroup",
        harmless: &[""],
        stops_start: false,
        consequence: "the socket belongs to the node's group, or to that of a directory with the \
                      setgid bit",
    },
    Gap {
        names: "acl-pubsub-default",
        harmless: &["resetchannels"],
        stops_start: false,
        consequence: "users have only the channels that their rules name; add &* to allow all",
    },
    Gap {
        names: "enable-debug-command",
        harmless: &["yes"],
        stops_start: false,
        consequence: "DEBUG is available, without subcommands that touch data; the ACL rule -debug \
                      denies it",
    },
    Gap {
        names: "bind-source-addr socket-mark-id",
        harmless: &["", "0"],
        stops_start: false,
        consequence: "firewall rules that rely on it do not match the node's connections",
    },
    Gap {
        names: "maxmemory-clients",
        harmless: &["0"],
        stops_start: false,
        consequence: "the buffers of all clients share an eighth of memory.max_memory",
    },
    Gap {
        names: "aof-load-truncated",
        harmless: &["yes"],
        stops_start: false,
        consequence: "a node starts even if a crash has left the last record of its log \
                      incomplete",
    },
    Gap {
        names: "stop-writes-on-bgsave-error",
        harmless: &["yes"],
        stops_start: false,
        consequence: "writes are refused while the log cannot be written, unless wal.on_error \
                      says otherwise",
    },
    Gap {
        names: "shutdown-on-sigint shutdown-on-sigterm",
        harmless: &["default"],
        stops_start: false,
        consequence: "a node always keeps its data when it stops, unless data.dir is empty",
    },
    Gap {
        names: "daemonize",
        harmless: &["no"],
        stops_start: false,
        consequence: "a node stays in the foreground; run it with systemd or another supervisor",
    },
    Gap {
        names: "logfile syslog-enabled",
        harmless: &["", "no"],
        stops_start: false,
        consequence: "a node logs to standard error",
    },
];

/// Directives that tune Redis's internals, or that only matter together with one of [`GAPS`].
const TUNING: &str = "\
    active-defrag-cycle-max active-defrag-cycle-min active-defrag-cycle-us \
    active-defrag-ignore-bytes active-defrag-max-scan-fields active-defrag-threshold-lower \
    active-defrag-threshold-upper activerehashing always-show-logo \
    aof-load-corrupt-tail-max-size aof-rewrite-cpulist aof-rewrite-incremental-fsync \
    aof-timestamp-enabled aof-use-rdb-preamble aof_rewrite_cpulist appenddirname appendfilename \
    array-slice-size array-sparse-kmax array-sparse-kmin auto-aof-rewrite-min-size \
    auto-aof-rewrite-percentage availability-zone bgsave-cpulist bgsave_cpulist bio-cpulist \
    bio_cpulist cluster-allow-pubsubshard-when-down cluster-allow-reads-when-down \
    cluster-allow-replica-migration cluster-announce-bus-port cluster-announce-client-ipv4 \
    cluster-announce-client-ipv6 cluster-announce-client-port cluster-announce-client-tls-port \
    cluster-announce-hostname cluster-announce-human-nodename cluster-announce-ip \
    cluster-announce-port cluster-announce-tls-port cluster-blacklist-ttl \
    cluster-compatibility-sample-ratio cluster-config-file cluster-config-save-behavior \
    cluster-databases cluster-link-sendbuf-limit cluster-manual-failover-timeout \
    cluster-migration-barrier cluster-node-timeout cluster-port cluster-preferred-endpoint-type \
    cluster-replica-no-failover cluster-replica-validity-factor cluster-require-full-coverage \
    cluster-slave-no-failover cluster-slave-validity-factor \
    cluster-slot-migration-handoff-max-lag-bytes cluster-slot-migration-log-max-len \
    cluster-slot-migration-write-pause-timeout cluster-slot-stats-enabled \
    commandlog-large-reply-max-len commandlog-large-request-max-len commandlog-reply-larger-than \
    commandlog-request-larger-than crash-log-enabled crash-memcheck-enabled disable-thp \
    dual-channel-replication-enabled dynamic-hz enable-module-command enable-protected-configs \
    events-per-io-thread extended-redis-compatibility gopher-enabled hash-max-zipmap-entries \
    hash-max-zipmap-value hash-seed hide-user-data-from-log ignore-warnings import-mode \
    io-threads-do-reads jemalloc-bg-thread key-memory-histograms latency-tracking \
    latency-tracking-info-percentiles lfu-decay-time lfu-log-factor list-max-ziplist-entries \
    list-max-ziplist-value locale-collate log-timestamp-format lookahead lua-replicate-commands \
    max-new-connections-per-cycle max-new-tls-connections-per-cycle maxmemory-eviction-tenacity \
    min-slaves-max-lag mptcp no-appendfsync-on-rewrite oom-score-adj oom-score-adj-values \
    pidfile prefetch-batch-max-size proc-title-template propagation-error-behavior \
    rdb-del-sync-files rdb-save-incremental-fsync rdb-version-check rdbchecksum rdbcompression \
    rdma-bind rdma-completion-vector rdma-port rdma-rx-size repl-backlog-size repl-backlog-ttl \
    repl-disable-tcp-nodelay repl-diskless-load repl-diskless-sync repl-diskless-sync-delay \
    repl-diskless-sync-max-replicas repl-mptcp repl-ping-replica-period repl-ping-slave-period \
    repl-timeout replica-announce-ip replica-announce-port replica-announced \
    replica-full-sync-buffer-limit replica-ignore-disk-write-errors replica-ignore-maxmemory \
    replica-lazy-flush replica-priority sanitize-dump-payload server-cpulist server_cpulist \
    set-proc-title shutdown-timeout slave-announce-ip slave-announce-port slave-ignore-maxmemory \
    slave-lazy-flush slave-priority slave-serve-stale-data \
    slot-migration-max-failover-repl-bytes slowlog-entry-max-argc slowlog-entry-max-string-len \
    stream-idmp-duration stream-idmp-maxsize supervised syslog-facility syslog-ident \
    tls-auto-reload-interval tls-session-cache-size tls-session-cache-timeout \
    tls-session-caching vset-force-single-threaded-execution";

/// The names of all directives in this module.
pub(super) fn all() -> impl Iterator<Item = &'static str> {
    GAPS.iter().map(|gap| gap.names).chain([TUNING]).flat_map(str::split_ascii_whitespace)
}

/// Notes a directive that changes no setting. Its arguments may be secret, and are never shown.
pub(super) fn report(
    config: &mut Config,
    directive: &Directive,
    origin: Origin,
) -> Result<(), ConfigError> {
    let (name, value) = (directive.name.as_str(), directive.arguments.join(" "));
    if !names::is_directive(name) {
        return unknown(config, directive, origin);
    }
    if directive.arguments.is_empty() && name != "sentinel" {
        return Err(directive.invalid("needs a value"));
    }
    let gap = GAPS.iter().find(|gap| gap.names.split_ascii_whitespace().any(|it| it == name));
    let databases = u64::from(PINNED_DATABASES) + 1;
    match gap.filter(|gap| !gap.harmless.iter().any(|it| it.eq_ignore_ascii_case(&value))) {
        Some(gap) if gap.stops_start && origin == Origin::CommandLine => {
            return Err(directive.invalid(&format!("is not supported: {}", gap.consequence)));
        }
        Some(gap) => directive.warn(config, &format!("not supported: {}", gap.consequence)),
        None if name == "databases" && value.parse().is_ok_and(|count: u64| count > databases) => {
            directive.warn(config, &format!("there are only databases 0 to {PINNED_DATABASES}"));
        }
        None => directive.note(config, Severity::Unused, NO_EFFECT),
    }
    Ok(())
}

/// A file may be written for a module or a later version of Redis, so it still converts.
fn unknown(config: &mut Config, directive: &Directive, origin: Origin) -> Result<(), ConfigError> {
    let nearest = names::nearest_directive(&directive.name);
    if origin == Origin::CommandLine {
        let advice = match nearest {
            Some(nearest) => format!("did you mean --{nearest}?"),
            None => "`crabcache server --help` lists the options".into(),
        };
        let reason = format!("unknown option; {advice}");
        return Err(ConfigError::Syntax { place: directive.place.clone(), reason });
    }
    let advice = nearest.map(|nearest| format!("; did you mean {nearest}?")).unwrap_or_default();
    // The word is not repeated, because it may be a password that has slipped to its own line.
    let unnamed = Directive { name: String::new(), ..directive.clone() };
    unnamed
        .warn(config, &format!("this line is ignored, because its directive is unknown{advice}"));
    Ok(())
}
