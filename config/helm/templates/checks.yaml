{{/* The rules that values.schema.json cannot express. Renders nothing. */}}
{{- $v := .Values -}}
{{- $memory := include "crabcache.mebibytes" $v.memory | atoi -}}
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
{{- else if and $v.auth.existingSecret (not $v.auth.enabled) -}}
  {{- fail "auth.existingSecret needs auth.enabled" -}}
{{- else if and ($v.backup).enabled (not (and $v.backup.schedule $v.backup.keep $v.backup.maxAgeHours $v.backup.size)) -}}
  {{- fail "backup needs schedule, keep, maxAgeHours and size; --reset-then-reuse-values adds their defaults to an older release" -}}
{{- else if and ($v.backup).upload (not $v.backup.upload.image) -}}
  {{- fail "backup.upload needs an image" -}}
{{- else if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" (include "crabcache.name" .)) -}}
  {{- fail "the release name must begin with a letter, and have no dots and at most 42 characters" -}}
{{- end -}}
{{- $known := .Files.Lines "files/settings.txt" -}}
{{- range $section, $settings := $v.config }}{{ range $key, $_ := $settings -}}
  {{- if not (has (printf "%s.%s" $section $key) $known) -}}
    {{- fail (printf "config.%s.%s is unknown, or is managed by the chart; files/settings.txt lists what may be set" $section $key) -}}
  {{- end -}}
{{- end }}{{ end -}}
