{{- $v := .Values -}}
{{- $name := include "crabcache.name" . -}}
{{- $seeds := list -}}
{{- /* The same for every size from three on, so that scaling restarts no pod. */ -}}
{{- range until (min 3 $v.replicas | int) -}}
  {{- $seeds = append $seeds (printf "%s-%d.%s:7101" $name (add1 .) (include "crabcache.domain" $)) -}}
{{- end -}}
{{- $cpu := toString $v.cpu -}}
{{- $workers := divf (trimSuffix "m" $cpu) (ternary 1000 1 (hasSuffix "m" $cpu)) | ceil | int -}}
{{- $memory := div (mul 3 (include "crabcache.mebibytes" $v.memory)) 4 -}}
{{- $config := dict
  "server" (dict "bind" "0.0.0.0" "standalone_port" 7401 "sentinel_port" 26379 "protected" $v.auth.enabled "workers" $workers)
  "http" (dict "bind" "0.0.0.0" "port" 9090)
  "memory" (dict "max_memory" (printf "%dMiB" $memory))
  "guard" (dict "audit" $v.audit)
  "data" (dict "dir" (ternary "/data/db" "" $v.persistence.enabled))
  "wal" (dict "policy" $v.persistence.walPolicy)
  "log" (dict "format" "json")
  "cluster" (dict "enabled" true "bind" "0.0.0.0" "seeds" $seeds "join" "certificate"
    "replication_factor" $v.replicationFactor "gone_after" $v.goneAfter
    "leave_wait" (printf "%ds" (int $v.leaveWaitSeconds))
    "ca" "/data/identity/ca.crt" "cert" "/data/identity/node.crt" "key" "/data/identity/node.key") -}}
{{- if $v.requireZone -}}
  {{- $_ := set $config.cluster "require_zone" true -}}
{{- end -}}
{{- $encrypted := list "main" "forward" "standalone" "sentinel" -}}
{{- if $v.api.enabled -}}
  {{- $_ := set $config "api" (dict "bind" "0.0.0.0" "port" 8000) -}}
  {{- $encrypted = append $encrypted "api" -}}
{{- end -}}
{{- if $v.tls.enabled -}}
  {{- $_ := set $config "tls" (dict "enable_on" $encrypted "cert" "/tls/tls.crt" "key" "/tls/tls.key") -}}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "crabcache.labels" . | nindent 4 }}
data:
  crabcache.toml: |
    {{- range $section, $settings := mergeOverwrite $config $v.config }}
    [{{ $section }}]
    {{- range $key, $value := $settings }}
    {{ $key }} = {{ toRawJson $value }}
    {{- end }}
    {{- end }}
