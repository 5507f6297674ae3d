{{- define "crabcache.name" -}}
{{- ternary .Release.Name (printf "%s-crabcache" .Release.Name) (contains "crabcache" .Release.Name) -}}
{{- end -}}

{{/* The domain under which each pod has its name. */}}
{{- define "crabcache.domain" -}}
{{ include "crabcache.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "crabcache.selector" -}}
app.kubernetes.io/name: crabcache
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* Backup pods must not match the selector of the nodes. */}}
{{- define "crabcache.backupSelector" -}}
app.kubernetes.io/name: crabcache-backup
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "crabcache.settingsSelector" -}}
app.kubernetes.io/name: crabcache-settings
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "crabcache.labels" -}}
{{ include "crabcache.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* The name of the Secret for "ca", "auth" or "tls". Takes the root context and that word. */}}
{{- define "crabcache.secret" -}}
{{- $root := index . 0 }}{{ $kind := index . 1 -}}
{{ (get $root.Values $kind).existingSecret | default (printf "%s-%s" (include "crabcache.name" $root) $kind) }}
{{- end -}}

{{- define "crabcache.clientPorts" -}}
cluster: 7001
forward: 7201
standalone: 7401
sentinel: 26379
{{ if .Values.api.enabled }}api: 8000{{ end }}
{{- range $name, $number := .Values.extraPorts }}{{ if $number }}
{{ quote $name }}: {{ int $number }}
{{- end }}{{ end }}
{{- end -}}

{{/* The listeners of replicaReads by name. The main Service has none of them. */}}
{{- define "crabcache.readListeners" -}}
{{- $reads := .Values.replicaReads | default dict -}}
{{- if $reads.local }}
local: {port: 6390, options: local}
local-forward: {port: 6391, options: forward local}
{{- end }}
{{- if $reads.cluster }}
replica: {port: 6392, options: replicated}
{{- end }}
{{- if $reads.standalone }}
replicated: {port: 6393, options: database 16 replicated}
{{- end }}
{{- end -}}

{{/* All ports on which a pod serves clients. */}}
{{- define "crabcache.podPorts" -}}
{{ include "crabcache.clientPorts" . }}
{{- range $name, $listener := include "crabcache.readListeners" . | fromYaml }}
{{ $name }}: {{ $listener.port }}
{{- end }}
{{- end -}}

{{/* Converts a Kubernetes quantity, rounding down. */}}
{{- define "crabcache.mebibytes" -}}
{{- $number := regexFind "^[0-9.]+(e[0-9]+)?" . -}}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x400 "Mi" 0x100000 "Gi" 0x40000000 "Ti" 0x10000000000 "Pi" 0x4000000000000 -}}
{{- divf (mulf $number (get $units (trimPrefix $number .))) 0x100000 | int -}}
{{- end -}}

{{/* What all containers have in common. */}}
{{- define "crabcache.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources:
  requests: {cpu: {{ .Values.cpu | quote }}, memory: {{ .Values.memory }}}
  limits: {memory: {{ .Values.memory }}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* The variables with which a Job's commands reach the cluster. With TLS, it must mount /tls. */}}
{{- define "crabcache.clientEnv" -}}
- name: CRABCACHE_ADDRESS
  value: {{ include "crabcache.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:7001
{{- if .Values.tls.enabled }}
- {name: CRABCACHE_TLS, value: "true"}
- {name: CRABCACHE_CACERT, value: /tls/ca.crt}
{{- end }}
{{- if .Values.auth.enabled }}
- name: CRABCACHE_TOKEN
  valueFrom: {secretKeyRef: {name: {{ include "crabcache.secret" (list . "auth") | quote }}, key: token}}
{{- end }}
{{- end -}}

{{- define "crabcache.clientTlsVolume" -}}
- name: tls
  secret:
    secretName: {{ include "crabcache.secret" (list . "tls") | quote }}
    items: [{key: ca.crt, path: ca.crt}]
{{- end -}}

{{/* What all pods have in common. */}}
{{- define "crabcache.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
priorityClassName: {{ quote .Values.priorityClassName }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end -}}
