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
  {{- .Files.Get "files/rules.yaml" | replace `job="crabcache"` (printf "job=%q" $job) | fromYaml | toYaml | nindent 2 }}
{{- end }}
