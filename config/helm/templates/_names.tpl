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
{{- end -}}

{{- define "crabcache.mebibytes" -}}
{{- mul (regexFind "^[0-9]+" . | atoi) (get (dict "Mi" 1 "Gi" 1024 "Ti" 1048576) (trunc -2 .)) -}}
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
