{{/* The rules that values.schema.json cannot express. Renders nothing. */}}
{{- $v := .Values -}}
{{- $memory := include "crabcache.mebibytes" $v.memory | atoi -}}
{{- $scaling := $v.autoscaling | default dict -}}
{{- if eq (int $v.replicas) 2 -}}
  {{- fail "replicas: two nodes cannot survive the loss of either; use 1, or at least 3" -}}
{{- else if gt (int $v.replicationFactor) (int $v.replicas) -}}
  {{- fail "replicationFactor cannot exceed replicas" -}}
{{- else if and (gt (int $v.replicas) 1) (eq (int $v.replicationFactor) 1) -}}
  {{- fail "replicationFactor: with 1, an update or a scale-down takes keys offline; use at least 2" -}}
{{- else if lt $memory 128 -}}
  {{- fail "memory must be at least 128Mi" -}}
{{- else if and (not $v.persistence.enabled) (ne $v.persistence.walPolicy "none") -}}
  {{- fail "persistence.walPolicy must be none without persistence.enabled" -}}
{{- else if and $v.persistence.enabled (lt (include "crabcache.mebibytes" $v.persistence.size | atoi) (mul 3 $memory | int)) -}}
  {{- fail "persistence.size must be at least three times memory, for two snapshots and the log" -}}
{{- else if and $v.auth.users (not $v.auth.enabled) -}}
  {{- fail "auth.users needs auth.enabled" -}}
{{- else if hasKey $v.auth.users "default" -}}
  {{- fail "auth.users: `default` is the administrator and uses the token; choose another name" -}}
{{- else if and $v.tls.existingSecret (not $v.tls.enabled) -}}
  {{- fail "tls.existingSecret needs tls.enabled" -}}
{{- else if and $v.tls.days (or $v.tls.existingSecret (not $v.tls.enabled)) -}}
  {{- fail "tls.days is for the generated certificate: it needs tls.enabled and no tls.existingSecret" -}}
{{- else if and $v.auth.existingSecret (not $v.auth.enabled) -}}
  {{- fail "auth.existingSecret needs auth.enabled" -}}
{{- else if and ($v.standby).peer (not $v.standby.existingSecret) -}}
  {{- fail "standby.peer needs standby.existingSecret, with the other cluster's token and ca.crt" -}}
{{- else if and ($v.standby).peer $v.networkPolicy.enabled (not $v.standby.from) -}}
  {{- fail "standby.peer needs standby.from, or the network policy keeps the other cluster out" -}}
{{- else if and ($v.backup).enabled (not (and $v.backup.schedule $v.backup.keep $v.backup.maxAgeHours $v.backup.size)) -}}
  {{- fail "backup needs schedule, keep, maxAgeHours and size; --reset-then-reuse-values adds their defaults to an older release" -}}
{{- else if and ($v.backup).upload (not $v.backup.upload.image) -}}
  {{- fail "backup.upload needs an image" -}}
{{- else if and $scaling.enabled (not (and $scaling.maxReplicas $scaling.cpuPercent $scaling.delaySeconds)) -}}
  {{- fail "autoscaling needs maxReplicas, cpuPercent and delaySeconds; --reset-then-reuse-values adds their defaults to an older release" -}}
{{- else if and $scaling.enabled (or (lt (int $v.replicas) 3) (gt (int $v.replicas) (int $scaling.maxReplicas))) -}}
  {{- fail "autoscaling needs replicas from 3 to autoscaling.maxReplicas" -}}
{{- else if and (has ($v.service).ipFamilyPolicy (list "PreferDualStack" "RequireDualStack")) (not $v.ipv6) -}}
  {{- fail "service.ipFamilyPolicy: a dual-stack Service needs ipv6" -}}
{{- else if and ($v.service).loadBalancerSourceRanges (ne (toString $v.service.type) "LoadBalancer") -}}
  {{- fail "service.loadBalancerSourceRanges needs service.type LoadBalancer" -}}
{{- else if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" (include "crabcache.name" .)) -}}
  {{- fail "the release name must begin with a letter, and have no dots and at most 42 characters" -}}
{{- end -}}
{{- $known := .Files.Lines "files/settings.txt" -}}
{{- range $section, $settings := $v.config }}{{ range $key, $_ := $settings -}}
  {{- if not (has (printf "%s.%s" $section $key) $known) -}}
    {{- fail (printf "config.%s.%s is unknown, or is managed by the chart; files/settings.txt lists what may be set" $section $key) -}}
  {{- end -}}
{{- end }}{{ end -}}
{{- $ports := dict "cluster" 7001 "forward" 7201 "standalone" 7401 "sentinel" 26379 "api" 8000 "http" 9090 "raft" 7101 "replication" 7301 -}}
{{- range $name, $listener := include "crabcache.readListeners" . | fromYaml }}{{ $_ := set $ports $name (int $listener.port) }}{{ end -}}
{{- range $name, $number := $v.extraPorts }}{{ if $number -}}
  {{- if or (hasKey $ports $name) (has (int $number) (values $ports)) -}}
    {{- fail (printf "extraPorts.%s: the name or the number is already in use" $name) -}}
  {{- end -}}
  {{- $_ := set $ports $name (int $number) -}}
{{- end }}{{ end -}}
{{- $volumes := list "config" "data" "ca" "tls" "ca-bundle" -}}
{{- if ($v.standby).peer }}{{ $volumes = append $volumes "standby-peer" }}{{ end -}}
{{- range $v.extraVolumes -}}
  {{- if has .name $volumes }}{{ fail (printf "extraVolumes: the name %s is already in use" .name) }}{{ end -}}
  {{- $volumes = append $volumes .name -}}
{{- end -}}
{{- range $v.extraVolumeMounts -}}
  {{- if not (has .name $volumes) }}{{ fail (printf "extraVolumeMounts: extraVolumes has no volume %s" .name) }}{{ end -}}
{{- end -}}

{{- /* A node's own value overrides the cluster's, so a setting must not be in both places. */ -}}
{{- $own := dict "memory.max_memory" "memory" "guard.audit" "audit" "cluster.leave_wait" "leaveWaitSeconds" -}}
{{- range $section, $settings := $v.config }}{{ range $key, $_ := $settings -}}
  {{- $_ := set $own (printf "%s.%s" $section $key) (printf "config.%s.%s" $section $key) -}}
{{- end }}{{ end -}}
{{- range $v.extraEnv -}}
  {{- $_ := set $own (toString .name | trimPrefix "CRABCACHE_" | replace "__" "." | lower) "extraEnv" -}}
{{- end -}}
{{- range $name, $value := include "crabcache.clusterSettings" . | fromJson -}}
  {{- if not (and $name (has $name ($.Files.Lines "files/cluster-settings.txt"))) -}}
    {{- fail (printf "clusterSettings: %s is not a cluster setting; files/cluster-settings.txt lists them, and node settings belong under config" $name) -}}
  {{- else if and (contains "." $name) (hasKey $own $name) -}}
    {{- fail (printf "clusterSettings: %s would have no effect, because the value %s sets it on each node" $name (get $own $name)) -}}
  {{- else if and (eq $name "replication_factor") (eq $value "1") (gt (int $v.replicas) 1) -}}
    {{- fail "clusterSettings: with replication_factor 1, an update or a scale-down takes keys offline; use at least 2" -}}
  {{- end -}}
{{- end -}}
{{- if and .Values.tls.rotation (or (not .Values.tls.enabled) .Values.tls.existingSecret) -}}
  {{- fail "tls.rotation needs tls.enabled, and does not apply to tls.existingSecret" -}}
{{- end -}}
