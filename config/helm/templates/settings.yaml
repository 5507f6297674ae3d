{{- with include "crabcache.clusterSettings" . | fromJson -}}
{{- $tls := $.Values.tls.enabled -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "crabcache.name" $ }}-settings
  labels: {{- include "crabcache.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 6
  template:
    metadata:
      labels: {{- include "crabcache.settingsSelector" $ | nindent 8 }}
    spec:
      {{- include "crabcache.pod" $ | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: settings
          {{- omit (include "crabcache.container" $ | fromYaml) "resources" | toYaml | nindent 10 }}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 128Mi}
          args:
            - cluster
            - config
            - set
            # Without `helm --wait`, the Job starts before the cluster is ready. And a network policy
            # may admit a new pod only after its first moments.
            - --retry-for=2m
            {{- range $name, $value := . }}
            - {{ ternary (printf "unset=%s" $name) (printf "%s=%s" $name $value) (eq $value "default") | replace "$" "$$" | toJson }}
            {{- end }}
          env: {{- include "crabcache.clientEnv" $ | nindent 12 }}
      {{- if $tls }}
          volumeMounts: [{name: tls, mountPath: /tls, readOnly: true}]
      volumes: {{- include "crabcache.clientTlsVolume" $ | nindent 8 }}
      {{- end }}
{{- end }}
