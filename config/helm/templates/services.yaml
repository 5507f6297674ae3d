{{- $name := include "crabcache.name" . -}}
{{- $service := .Values.service | default dict -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "crabcache.labels" . | nindent 4 }}
  {{- with $service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- /* Defaults are left out, so that they do not undo a change that was made with kubectl. */}}
  {{- range $field, $default := dict "type" "ClusterIP" "ipFamilyPolicy" "SingleStack" }}
  {{- if ne (get $service $field | default $default) $default }}
  {{ $field }}: {{ get $service $field }}
  {{- end }}
  {{- end }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {{- include "crabcache.selector" . | nindent 4 }}
  ports:
    {{- range $port, $number := include "crabcache.clientPorts" . | fromYaml }}
    - {name: {{ quote $port }}, port: {{ $number }}, targetPort: {{ quote $port }}}
    {{- end }}
{{- if (.Values.replicaReads).local }}
{{- $hasField := semverCompare ">=1.31.0-0" .Capabilities.KubeVersion.Version }}
---
# Sends a client to a pod in its own zone, or to any pod if none is ready there.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-local
  labels: {{- include "crabcache.labels" . | nindent 4 }}
  {{- if not $hasField }}
  annotations: {service.kubernetes.io/topology-mode: Auto}
  {{- end }}
spec:
  {{- if $hasField }}
  trafficDistribution: {{ ternary "PreferSameZone" "PreferClose" (semverCompare ">=1.35.0-0" .Capabilities.KubeVersion.Version) }}
  {{- end }}
  {{- if ne ($service.ipFamilyPolicy | default "SingleStack") "SingleStack" }}
  ipFamilyPolicy: {{ $service.ipFamilyPolicy }}
  {{- end }}
  selector: {{- include "crabcache.selector" . | nindent 4 }}
  ports:
    - {name: local, port: 6390, targetPort: local}
    - {name: local-forward, port: 6391, targetPort: local-forward}
{{- end }}
---
# Gives each pod its DNS name. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "crabcache.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "crabcache.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 9090, targetPort: http}
