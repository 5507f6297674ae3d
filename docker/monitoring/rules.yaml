# Alerts for CrabCache. `page` wakes somebody, `ticket` waits for the morning. Nodes decide what is
# wrong (crabcache_finding); only what no node can know is decided here. docs/playbooks.md says what
# to do, and every node's dashboard shows it.
groups:
  - name: crabcache
    rules:
      - alert: CrabNodeDown
        expr: up{job="crabcache"} == 0 or max by (job) (crabcache_finding{code="node_down"}) > 0
        for: 15s
        labels: {severity: page}
        annotations: {summary: "A node is down", playbook: "node_down"}
      - alert: CrabNotReady
        expr: crabcache_ready == 0 and crabcache_loading == 0 or max by (instance) (crabcache_finding{code=~"no_majority|no_leader|trouble|no_cluster"}) > 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} does not serve clients", playbook: "no_majority"}
      - alert: CrabGroupsUnserved
        expr: max by (job) (crabcache_finding{code="groups_unserved"}) > 0
        for: 10s
        labels: {severity: page}
        annotations: {summary: "Some keys cannot be read or written", playbook: "groups_unserved"}
      - alert: CrabOneCopyLeft
        expr: max by (job) (crabcache_finding{code="few_copies"}) > 0
        for: 10m
        labels: {severity: page}
        annotations: {summary: "Some items have too few copies", playbook: "few_copies"}
      - alert: CrabFewNodes
        expr: max by (job) (crabcache_finding{code="one_copy"}) > 0
        for: 1h
        labels: {severity: ticket}
        annotations: {summary: "There are too few nodes for a second copy", playbook: "one_copy"}
      - alert: CrabLogFailing
        expr: max by (instance) (crabcache_finding{code=~"log_failing|snapshot_failed"}) > 0
        for: 10s
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} cannot write to its disk", playbook: "log_failing"}
      - alert: CrabStalled
        expr: max by (instance) (crabcache_finding{code="stalled"}) > 0
        for: 10s
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} hangs", playbook: "stalled"}
      - alert: CrabWritesRefused
        expr: max by (instance) (crabcache_finding{code="writes_refused"}) > 0
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} refuses commands", playbook: "writes_refused"}
      - alert: CrabDiskFull
        expr: max by (instance) (crabcache_finding{code="disk_full"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} has little disk space", playbook: "disk_full"}
      - alert: CrabMemoryPressure
        expr: max by (instance) (crabcache_finding{code="memory_pressure"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} may be killed for its memory", playbook: "memory_pressure"}
      - alert: CrabDiskSlow
        expr: max by (instance) (crabcache_finding{code="disk_slow"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} has a slow disk", playbook: "disk_slow"}
      - alert: CrabSlow
        expr: max by (instance) (crabcache_finding{code="slow"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} is slow", playbook: "slow"}
      - alert: CrabCopiesBehind
        expr: max by (job) (crabcache_finding{code="copies_behind"}) > 0
        for: 2m
        labels: {severity: ticket}
        annotations: {summary: "Replicas are behind", playbook: "copies_behind"}
      - alert: CrabClientsNearlyFull
        expr: max by (instance) (crabcache_finding{code=~"clients_nearly_full|files_nearly_full"}) > 0
        for: 2m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} has nearly too many clients", playbook: "clients_nearly_full"}
      - alert: CrabClocksDiffer
        expr: max by (job) (crabcache_finding{code="clocks_differ"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "The clocks of nodes differ", playbook: "clocks_differ"}
      - alert: CrabPoliciesDiffer
        expr: max by (job) (crabcache_finding{code="policies_differ"}) > 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "Nodes have different eviction policies", playbook: "policies_differ"}
      - alert: CrabHitsFell
        expr: job:crabcache_hit_ratio:30m < 0.8 * (job:crabcache_hit_ratio:30m offset 1d) and on (job) sum by (job) (rate(crabcache_evictions_total[30m])) > 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "Fewer reads find an item than yesterday", playbook: "CrabHitsFell"}
      - record: job:crabcache_hit_ratio:30m
        expr: sum by (job) (rate(crabcache_hits_total[30m])) / (sum by (job) (rate(crabcache_hits_total[30m])) + sum by (job) (rate(crabcache_misses_total[30m])))
