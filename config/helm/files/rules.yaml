# Alerts for CrabCache. Severity `page` needs immediate action; `ticket` can wait for working hours.
# Nodes detect most problems themselves (crabcache_finding); these rules add what a node cannot see.
# docs/operate/playbooks.md has a playbook for each alert, and every node's dashboard links to it.
groups:
  - name: crabcache
    rules:
      - alert: CrabNodeDown
        expr: up{job="crabcache"} == 0 or on (job) max by (job) (crabcache_finding{code="node_down"}) > 0
        for: 15s
        labels: {severity: page}
        annotations: {summary: "{{ or $labels.instance `A node` }} is down", playbook: "node_down"}
      - alert: CrabNotReady
        expr: crabcache_ready == 0 and crabcache_loading == 0 or max by (instance) (crabcache_finding{code=~"no_majority|no_leader|trouble|no_cluster"}) > 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} is not ready", playbook: "no_majority"}
      - alert: CrabNodeImpaired
        expr: max by (job, code) (crabcache_finding{code=~"node_impaired|data_link_down|control_link_down|node_silent"}) > 0
        for: 10s
        labels: {severity: page}
        annotations: {summary: "A node's disk or link does not work", playbook: "node_impaired"}
      - alert: CrabGroupsUnserved
        expr: max by (job) (crabcache_finding{code="groups_unserved"}) > 0
        for: 10s
        labels: {severity: page}
        annotations: {summary: "Some keys cannot be read or written", playbook: "groups_unserved"}
      - alert: CrabSyncUnavailable
        expr: max by (job) (crabcache_finding{code=~"sync_offline|below_min_isr"}) > 0
        for: 10s
        labels: {severity: page}
        annotations: {summary: "A synchronous database refuses commands", playbook: "sync_offline"}
      - alert: CrabHotGroup
        expr: max by (job) (crabcache_finding{code="hot_group"}) > 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "One group of slots overloads its node", playbook: "hot_group"}
      - alert: CrabOneCopyLeft
        expr: max by (job) (crabcache_finding{code="few_copies"}) > 0
        for: 10m
        labels: {severity: page}
        annotations: {summary: "Some groups are under-replicated", playbook: "few_copies"}
      - alert: CrabFewNodes
        expr: max by (job) (crabcache_finding{code="one_copy"}) > 0
        for: 1h
        labels: {severity: ticket}
        annotations: {summary: "Keys have no replicas: the cluster has too few nodes", playbook: "one_copy"}
      - alert: CrabLogFailing
        expr: max by (instance) (crabcache_finding{code=~"log_failing|snapshot_failed"}) > 0
        for: 10s
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} cannot write to its disk", playbook: "log_failing"}
      - alert: CrabStalled
        expr: max by (instance) (crabcache_finding{code="stalled"}) > 0
        for: 10s
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} is stalled", playbook: "stalled"}
      - alert: CrabWritesRefused
        expr: max by (instance) (crabcache_finding{code=~"writes_refused|connections_refused"}) > 0
        for: 30s
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} is rejecting commands or connections", playbook: "writes_refused"}
      - alert: CrabCommandsWaiting
        expr: max by (instance) (crabcache_finding{code="commands_waiting"}) > 0
        for: 30s
        labels: {severity: page}
        annotations: {summary: "Clients of {{ $labels.instance }} are waiting for replies", playbook: "commands_waiting"}
      - alert: CrabWritesStalled
        expr: max by (instance) (crabcache_finding{code="writes_stalled"}) > 0
        for: 10s
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} cannot log, replicate or commit its writes", playbook: "writes_stalled"}
      - alert: CrabOutOfMemory
        expr: (sum by (job, db) (increase(crabcache_db_failed_commands_total{code="OOM"}[1m])) > 0 and on (job) max by (job) (crabcache_finding{code="out_of_memory"}) > 0) or on (job) max by (job) (crabcache_finding{code="out_of_memory"}) > 0
        labels: {severity: page}
        annotations: {summary: "{{ with $labels.db }}Database {{ . }}{{ else }}A database{{ end }} has run out of memory", playbook: "out_of_memory"}
      - alert: CrabMemoryNearlyFull
        expr: max by (instance) (crabcache_finding{code=~"memory_nearly_full|index_build_paused"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations: {summary: "Data that cannot be evicted is near a limit on {{ $labels.instance }}", playbook: "memory_nearly_full"}
      - alert: CrabClientLatencyHigh
        expr: histogram_quantile(0.99, sum by (job, db, le) (rate(crabcache_db_request_duration_seconds_bucket[2m]))) > 0.25
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "Clients of database {{ $labels.db }} see high p99 latency", playbook: "CrabClientLatencyHigh"}
      - alert: CrabCommitLagHigh
        expr: avg_over_time(crabcache_sync_commit_lag_seconds[1m]) > 0.25
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "Synchronous writes on {{ $labels.instance }} wait long for their replicas", playbook: "CrabCommitLagHigh"}
      - alert: CrabDiskFull
        expr: max by (instance) (crabcache_finding{code="disk_full"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} is low on disk space", playbook: "disk_full"}
      - alert: CrabMemoryPressure
        expr: max by (instance) (crabcache_finding{code="memory_pressure"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} is at risk of an OOM kill", playbook: "memory_pressure"}
      - alert: CrabReplicasDoNotFit
        expr: max by (instance) (crabcache_finding{code="replicas_do_not_fit"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} has no memory for more replicas", playbook: "replicas_do_not_fit"}
      - alert: CrabDiskSlow
        expr: max by (instance) (crabcache_finding{code="disk_slow"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} has a slow disk", playbook: "disk_slow"}
      - alert: CrabSlow
        expr: max by (instance) (crabcache_finding{code="slow"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} executes commands slowly", playbook: "slow"}
      - alert: CrabCopiesBehind
        expr: max by (job) (crabcache_finding{code="copies_behind"}) > 0
        for: 2m
        labels: {severity: ticket}
        annotations: {summary: "Replication lag is high", playbook: "copies_behind"}
      - alert: CrabStandbyBothActive
        expr: max by (job) (crabcache_finding{code="standby_both_active"}) > 0
        for: 10s
        labels: {severity: page}
        annotations: {summary: "Both clusters of a pair accept writes", playbook: "standby_both_active"}
      - alert: CrabStandbyPromoted
        expr: max by (job) (crabcache_finding{code="standby_promoted"}) > 0
        labels: {severity: page}
        annotations: {summary: "The cluster refuses writes, because its standby was promoted", playbook: "standby_promoted"}
      - alert: CrabStandbyDiverged
        expr: max by (job) (crabcache_finding{code="standby_diverged"}) > 0
        for: 10s
        labels: {severity: page}
        annotations: {summary: "The standby keeps data that the active cluster has lost", playbook: "standby_diverged"}
      - alert: CrabStandbyBehind
        expr: max by (job) (crabcache_finding{code=~"standby_behind|standby_full"}) > 0
        for: 2m
        labels: {severity: ticket}
        annotations: {summary: "The standby lacks recent writes", playbook: "standby_behind"}
      - alert: CrabStandbyOneWay
        expr: max by (job) (crabcache_finding{code="standby_one_way"}) > 0
        for: 2m
        labels: {severity: ticket}
        annotations: {summary: "One cluster of a pair cannot reach the other", playbook: "standby_one_way"}
      - alert: CrabClientsNearlyFull
        expr: max by (instance) (crabcache_finding{code=~"clients_nearly_full|files_nearly_full"}) > 0
        for: 2m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} is near its limit of clients or open files", playbook: "clients_nearly_full"}
      - alert: CrabClocksDiffer
        expr: max by (job) (crabcache_finding{code="clocks_differ"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "Clock skew between nodes", playbook: "clocks_differ"}
      - alert: CrabPoliciesDiffer
        expr: max by (job) (crabcache_finding{code="policies_differ"}) > 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "Nodes differ in eviction policy or quotas", playbook: "policies_differ"}
      - alert: CrabCertificateInvalid
        expr: max by (instance) (crabcache_finding{code="certificate_invalid"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} cannot reload a certificate", playbook: "certificate_invalid"}
      - alert: CrabPasswordIgnored
        expr: max by (instance) (crabcache_finding{code="password_ignored"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} ignores its configured password", playbook: "password_ignored"}
      - alert: CrabCertificateExpires
        expr: crabcache_certificate_expiry_timestamp_seconds - time() < 14 * 86400 or on (instance) max by (instance) (crabcache_finding{code="certificate_expires"}) > 0
        for: 1h
        labels: {severity: ticket}
        annotations: {summary: "The {{ $labels.purpose }} certificate of {{ $labels.instance }} expires within 14 days", playbook: "CrabCertificateExpires"}
      - alert: CrabBackupOld
        expr: min by (job) (crabcache_backup_age_seconds) > 26 * 3600
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "The last complete backup is too old", playbook: "CrabBackupOld"}
      - alert: CrabHitsFell
        expr: job:crabcache_hit_ratio:30m < 0.8 * (job:crabcache_hit_ratio:30m offset 1d) and on (job) sum by (job) (rate(crabcache_evictions_total[30m])) > 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "The hit ratio is lower than yesterday", playbook: "CrabHitsFell"}
      - record: job:crabcache_hit_ratio:30m
        expr: sum by (job) (rate(crabcache_hits_total[30m])) / (sum by (job) (rate(crabcache_hits_total[30m])) + sum by (job) (rate(crabcache_misses_total[30m])))
