{{/* The nodes' configuration file. */}}
{{- define "crabcache.config" -}}
{{- $v := .Values -}}
{{- $name := include "crabcache.name" . -}}
{{- /* Hosts whose kernel has no IPv6 cannot listen on "::". */ -}}
{{- $bind := ternary "0.0.0.0" "::" (not $v.ipv6) -}}
{{- $seeds := list -}}
{{- /* The same for every size from three on, so that scaling restarts no pod. */ -}}
{{- range until (min 3 $v.replicas | int) -}}
  {{- $seeds = append $seeds (printf "%s-%d.%s:7101" $name (add1 .) (include "crabcache.domain" $)) -}}
{{- end -}}
{{- $cpu := toString $v.cpu -}}
{{- $workers := divf (trimSuffix "m" $cpu) (ternary 1000 1 (hasSuffix "m" $cpu)) | ceil | int -}}
{{- /* The rule of max_memory = "auto", for a pod of at least 128Mi. */ -}}
{{- $size := include "crabcache.mebibytes" $v.memory | atoi -}}
{{- $memory := min (div (mul 3 $size) 4) (sub $size 80) -}}
{{- $config := dict
  "server" (dict "bind" $bind "standalone_port" 7401 "sentinel_port" 26379 "protected" $v.auth.enabled "workers" $workers)
  "http" (dict "bind" $bind "port" 9090)
  "memory" (dict "max_memory" (printf "%dMiB" $memory))
  "guard" (dict "audit" $v.audit)
  "data" (dict "dir" (ternary "/data/db" "" $v.persistence.enabled))
  "wal" (dict "policy" $v.persistence.walPolicy)
  "log" (dict "format" "json")
  "cluster" (dict "enabled" true "bind" $bind "seeds" $seeds "join" "certificate"
    "replication_factor" $v.replicationFactor "gone_after" $v.goneAfter
    "leave_wait" (printf "%ds" (int $v.leaveWaitSeconds))
    "ca" "/data/identity/ca.crt" "cert" "/data/identity/node.crt" "key" "/data/identity/node.key") -}}
{{- if $v.ca.renew -}}
  {{- $_ := set $config.cluster "ca" "/trust/ca.crt" -}}
{{- end -}}
{{- if $v.requireZone -}}
  {{- $_ := set $config.cluster "require_zone" true -}}
{{- end -}}
{{- $encrypted := list "main" "forward" "standalone" "sentinel" -}}
{{- if $v.api.enabled -}}
  {{- $_ := set $config "api" (dict "bind" $bind "port" 8000) -}}
  {{- $encrypted = append $encrypted "api" -}}
{{- end -}}
{{- if $v.tls.enabled -}}
  {{- $_ := set $config "tls" (dict "enable_on" $encrypted "cert" "/tls/tls.crt" "key" "/tls/tls.key") -}}
{{- end -}}
{{- if ($v.standby).peer -}}
  {{- $hasTls := ne (toString $v.standby.tls) "false" -}}
  {{- $_ := set $config "standby" (dict "peer" $v.standby.peer "user" ($v.standby.user | default "standby")
    "token_file" "/standby/token" "tls" $hasTls "cacert" (ternary "/standby/ca.crt" "" $hasTls)) -}}
{{- end -}}
{{- $config = mergeOverwrite $config (deepCopy $v.config) -}}
{{- range $listener, $it := include "crabcache.readListeners" . | fromYaml -}}
  {{- $line := printf "%s %s:%d %s%s" $listener (ternary "0.0.0.0" "[::]" (not $v.ipv6)) (int $it.port) $it.options (ternary " tls" "" $v.tls.enabled) -}}
  {{- $_ := set $config.server "listeners" (append ($config.server.listeners | default list) $line) -}}
{{- end -}}
{{- range $section, $settings := $config -}}
[{{ $section }}]
{{ range $key, $value := $settings -}}
{{ $key }} = {{ toRawJson $value }}
{{ end -}}
{{- end -}}
{{- end -}}

{{/* Each configuration has its own ConfigMap, so that a pod never reads that of a later revision. */}}
{{- define "crabcache.configMap" -}}
{{ include "crabcache.name" . }}-{{ include "crabcache.config" . | sha256sum | trunc 10 }}
{{- end -}}

{{/* clusterSettings as a JSON object of names and texts. `--set` splits a name at its dot. */}}
{{- define "crabcache.clusterSettings" -}}
{{- $flat := dict -}}
{{- range $name, $value := .Values.clusterSettings -}}
  {{- if not (kindIs "map" $value) }}{{ $_ := set $flat $name $value }}{{ end -}}
{{- end -}}
{{- range $section, $values := .Values.clusterSettings }}{{ if kindIs "map" $values -}}
  {{- range $key, $value := $values }}{{ $_ := set $flat (printf "%s.%s" $section $key) $value }}{{ end -}}
{{- end }}{{ end -}}
{{- $texts := dict -}}
{{- range $name, $value := $flat }}{{ if not (kindIs "invalid" $value) -}}
  {{- $text := toRawJson $value -}}
  {{- if kindIs "string" $value -}}
    {{- $text = $value -}}
  {{- else if and (kindIs "slice" $value) (not (contains "," (join "" $value))) -}}
    {{- $text = join "," $value -}}
  {{- else if and (kindIs "bool" $value) (eq $name "balance") -}}
    {{- /* YAML reads on and off as booleans. */ -}}
    {{- $text = ternary "on" "off" $value -}}
  {{- end -}}
  {{- $_ := set $texts $name $text -}}
{{- end }}{{ end -}}
{{- toJson $texts -}}
{{- end -}}
