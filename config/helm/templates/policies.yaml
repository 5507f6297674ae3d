apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "crabcache.name" . }}
  labels: {{- include "crabcache.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "crabcache.selector" . | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "crabcache.name" . }}
  labels: {{- include "crabcache.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "crabcache.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "crabcache.selector" . | nindent 14 }}
      # Port 7001 is for commands run in a pod, such as `backup`.
      ports: [{port: 7101, protocol: UDP}, {port: 7301, protocol: UDP}, {port: 7001}]
    {{- if (.Values.backup).enabled }}
    - from:
        - podSelector:
            matchLabels: {{- include "crabcache.backupSelector" . | nindent 14 }}
      ports: [{port: 7001}]
    {{- end }}
    {{- if .Values.clusterSettings }}
    - from:
        - podSelector:
            matchLabels: {{- include "crabcache.settingsSelector" . | nindent 14 }}
      ports: [{port: 7001}]
    {{- end }}
    {{- with (.Values.standby).from }}
    - from: {{ toJson . }}
      ports: [{port: 7001}]
    {{- end }}
    - from: {{ toJson .Values.networkPolicy.clients }}
      ports:
        {{- range include "crabcache.podPorts" . | fromYaml }}
        - port: {{ . }}
        {{- end }}
    - from: {{ toJson .Values.networkPolicy.monitoring }}
      ports: [{port: 9090}]
{{- end }}
