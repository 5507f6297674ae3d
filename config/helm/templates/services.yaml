{{- $name := include "crabcache.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "crabcache.labels" . | nindent 4 }}
spec:
  selector: {{- include "crabcache.selector" . | nindent 4 }}
  ports:
    {{- range $port, $number := include "crabcache.clientPorts" . | fromYaml }}
    - {name: {{ $port }}, port: {{ $number }}, targetPort: {{ $port }}}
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
