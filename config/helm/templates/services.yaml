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
