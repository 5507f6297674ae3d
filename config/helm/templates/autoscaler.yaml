{{- if (.Values.autoscaling).enabled -}}
{{- $scaling := .Values.autoscaling -}}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ include "crabcache.name" . }}
  labels: {{- include "crabcache.labels" . | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ include "crabcache.name" . }}}
  minReplicas: {{ .Values.replicas }}
  maxReplicas: {{ int $scaling.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: {{ int $scaling.cpuPercent }}}
  behavior:
    scaleUp:
      stabilizationWindowSeconds: {{ int $scaling.delaySeconds }}
      policies: [{type: Pods, value: 1, periodSeconds: {{ int $scaling.delaySeconds }}}]
    # Low CPU use does not mean that the data fits into fewer pods.
    scaleDown: {selectPolicy: Disabled}
{{- end }}
