{{- if (.Values.backup).enabled -}}
{{- $v := .Values -}}
{{- $name := include "crabcache.name" . -}}
{{- $claim := $v.backup.existingClaim | default (printf "%s-backups" $name) -}}
{{- $common := include "crabcache.container" . | fromYaml -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  # The name of a CronJob has at most 52 characters.
  name: {{ trunc 45 $name }}-backup
  labels: {{- include "crabcache.labels" . | nindent 4 }}
spec:
  schedule: {{ quote $v.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # Each retry of a failed upload would replace one more of the older backups.
      backoffLimit: {{ if $v.backup.upload }}0{{ else }}2{{ end }}
      activeDeadlineSeconds: {{ mul $v.backup.maxAgeHours 3600 }}
      template:
        metadata:
          labels: {{- include "crabcache.backupSelector" . | nindent 12 }}
        spec:
          {{- include "crabcache.pod" . | nindent 10 }}
          restartPolicy: Never
          {{ if $v.backup.upload }}initContainers{{ else }}containers{{ end }}:
            - name: backup
              {{- omit $common "resources" | toYaml | nindent 14 }}
              resources:
                requests: {cpu: 100m, memory: 64Mi}
                limits: {memory: {{ $v.memory }}}
              # A network policy may admit a new pod only after its first moments.
              args: [backup, --to, /backups, --keep, {{ int $v.backup.keep | quote }}, --retry-for=10m]
              env: {{- include "crabcache.clientEnv" . | nindent 16 }}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                {{- if $v.tls.enabled }}
                - {name: tls, mountPath: /tls, readOnly: true}
                {{- end }}
          {{- with $v.backup.upload }}
          {{- $mounts := list (dict "name" "backups" "mountPath" "/backups" "readOnly" true) }}
          containers:
            - {{ mergeOverwrite (dict "name" "upload" "securityContext" $common.securityContext "volumeMounts" $mounts) . | toJson }}
          {{- end }}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: {{ quote $claim }}}
            {{- if $v.tls.enabled }}
            {{- include "crabcache.clientTlsVolume" . | nindent 12 }}
            {{- end }}
{{- if not $v.backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  labels: {{- include "crabcache.labels" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: {{ $v.backup.size }}}}
  {{- with $v.backup.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}
