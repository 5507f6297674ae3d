{{- if and .Values.monitoring.enabled (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1") -}}
{{- $job := printf "%s/%s" .Release.Namespace (include "crabcache.name" .) -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "crabcache.name" . }}
  labels: {{- include "crabcache.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "crabcache.selector" . | nindent 6 }}
  endpoints:
    - port: http
      interval: 10s
      relabelings:
        - {targetLabel: job, replacement: {{ $job }}}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "crabcache.name" . }}
  labels: {{- include "crabcache.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- $rules := .Files.Get "files/rules.yaml" }}
  {{- $age := `min by (job) (crabcache_backup_age_seconds{job="crabcache"})` }}
  {{- if (.Values.backup).enabled }}
    {{- /* With a schedule, the alert also fires if no backup has ever succeeded. */}}
    {{- $age = printf `(%s or max by (job) (redis_uptime_in_seconds{job="crabcache"}))` $age }}
  {{- end }}
  {{- $limit := printf "%s > %d" $age ((.Values.backup).maxAgeHours | default 26 | int) }}
  {{- $rules | replace "min by (job) (crabcache_backup_age_seconds) > 26" $limit | replace `job="crabcache"` (printf "job=%q" $job) | fromYaml | toYaml | nindent 2 }}
{{- end }}
