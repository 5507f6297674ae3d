{{- $v := .Values -}}
{{- $name := include "crabcache.name" . -}}
{{- $auth := include "crabcache.secret" (list . "auth") -}}
{{- $autoscaled := ($v.autoscaling).enabled -}}
{{- /* A release that is upgraded with --reuse-values lacks the defaults of newer values. */ -}}
{{- $preStop := ternary $v.preStopSeconds 5 (hasKey $v "preStopSeconds") | int -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "crabcache.labels" . | nindent 4 }}
  {{- if $autoscaled }}
  annotations: {crabcache/autoscaled: "true"}
  {{- end }}
spec:
  {{- /* Leaving the field out for the autoscaler would reset an existing StatefulSet to one pod. */}}
  replicas: {{ and $autoscaled (include "crabcache.liveReplicas" .) | default $v.replicas }}
  serviceName: {{ $name }}-nodes
  # Pod N is node N.
  ordinals: {start: 1}
  podManagementPolicy: Parallel
  minReadySeconds: {{ $v.minReadySeconds }}
  selector:
    matchLabels: {{- include "crabcache.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "crabcache.labels" . | nindent 8 }}
      annotations:
        {{- if $v.monitoring.enabled }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "9090"
        {{- end }}
        {{- with $v.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      terminationGracePeriodSeconds: {{ add $preStop $v.leaveWaitSeconds 60 }}
      {{- include "crabcache.pod" . | nindent 6 }}
      {{- if eq (toString $v.spread.hosts) "ScheduleAnyway" }}
      # On hosts without a zone label, the scheduler ignores all ScheduleAnyway constraints below.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "crabcache.selector" . | nindent 20 }}
      {{- end }}
      topologySpreadConstraints:
        {{- range $key, $rule := dict "kubernetes.io/hostname" $v.spread.hosts "topology.kubernetes.io/zone" $v.spread.zones }}
        {{- if and $rule (ne $rule "off") }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $rule }}
          labelSelector:
            matchLabels: {{- include "crabcache.selector" $ | nindent 14 }}
        {{- end }}
        {{- end }}
      initContainers:
        {{- if eq (int $v.replicas) 1 }}
        - name: check
          {{- include "crabcache.container" . | nindent 10 }}
          args: [check-pod, --single-pod=$(NODE_ID)]
          env:
            - name: NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
        {{- end }}
        {{- range $flag := ternary (list "missing") (list "missing" "renew") (not $v.ca.renew) }}
        - name: {{ ternary "certificate" "renew" (eq $flag "missing") }}
          {{- include "crabcache.container" $ | nindent 10 }}
          args: [cluster, ca, issue, --{{ $flag }}, --dir, /ca, --node, $(NODE_ID), --out, /data/identity]
          env:
            - name: NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
          volumeMounts:
            - {name: ca, mountPath: /ca, readOnly: true}
            - {name: data, mountPath: /data}
        {{- end }}
      containers:
        - name: crabcache
          {{- include "crabcache.container" . | nindent 10 }}
          args: [server, --config, /config/crabcache.toml]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: CRABCACHE_CLUSTER__ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- range list "CLUSTER__ADVERTISE" "SERVER__ADVERTISE" "SERVER__FORWARD_ADVERTISE" }}
            - name: CRABCACHE_{{ . }}
              value: $(POD_NAME).{{ include "crabcache.domain" $ }}
            {{- end }}
            # Variables without a double underscore are for commands run with `kubectl exec`.
            - name: CRABCACHE_ADDRESS
              value: $(CRABCACHE_SERVER__ADVERTISE):7001
            - {name: TMPDIR, value: /data}
            {{- if $v.tls.enabled }}
            - {name: CRABCACHE_TLS, value: "true"}
            - {name: CRABCACHE_CACERT, value: /tls/ca.crt}
            {{- end }}
            {{- if $v.auth.enabled }}
            {{- range list "CRABCACHE_TOKEN" "CRABCACHE_PASSWORD__default" }}
            - name: {{ . }}
              valueFrom: {secretKeyRef: {name: {{ quote $auth }}, key: token}}
            {{- end }}
            {{- end }}
            {{- $users := list }}
            {{- range $user, $rules := $v.auth.users }}{{ if $rules }}
            {{- $users = append $users (printf "%s on %s" $user (replace "$" "$$" $rules)) }}
            - name: CRABCACHE_PASSWORD__{{ $user }}
              valueFrom: {secretKeyRef: {name: {{ quote $auth }}, key: user-{{ $user }}}}
            {{- end }}{{ end }}
            {{- if $users }}
            - name: CRABCACHE_SERVER__USERS
              value: {{ join "\n" $users | quote }}
            {{- end }}
            {{- if ($v.caBundle).configMap }}
            - {name: SSL_CERT_FILE, value: /ca-bundle/ca.crt}
            {{- end }}
            {{- with $v.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            {{- range $port, $number := include "crabcache.podPorts" . | fromYaml }}
            - {name: {{ quote $port }}, containerPort: {{ $number }}}
            {{- end }}
            - {name: http, containerPort: 9090}
            - {name: raft, containerPort: 7101, protocol: UDP}
            - {name: replication, containerPort: 7301, protocol: UDP}
          {{- if and $preStop (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
          lifecycle: {preStop: {sleep: {seconds: {{ $preStop }}}}}
          {{- end }}
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: data, mountPath: /data}
            {{- if $v.ca.renew }}
            - {name: crabcache-trust, mountPath: /trust, readOnly: true}
            {{- end }}
            {{- if $v.tls.enabled }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
            {{- if ($v.caBundle).configMap }}
            - {name: ca-bundle, mountPath: /ca-bundle, readOnly: true}
            {{- end }}
            {{- if ($v.standby).peer }}
            - {name: standby-peer, mountPath: /standby, readOnly: true}
            {{- end }}
            {{- with $v.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: config
          configMap: {name: {{ include "crabcache.configMap" . }}}
        {{- if $v.ca.renew }}
        - name: crabcache-trust
          secret:
            secretName: {{ include "crabcache.secret" (list . "ca") | quote }}
            defaultMode: 288
            items: [{key: ca.crt, path: ca.crt}]
        {{- end }}
        {{- with ($v.caBundle).configMap }}
        - name: ca-bundle
          configMap:
            name: {{ quote . }}
            items: [{key: {{ $v.caBundle.key | default "ca.crt" | quote }}, path: ca.crt}]
        {{- end }}
        {{- if ($v.standby).peer }}
        - name: standby-peer
          secret: {secretName: {{ quote $v.standby.existingSecret }}, defaultMode: 288}
        {{- end }}
        {{- with $v.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
        {{- range $kind := ternary (list "ca" "tls") (list "ca") $v.tls.enabled }}
        - name: {{ $kind }}
          secret: {secretName: {{ include "crabcache.secret" (list $ $kind) | quote }}, defaultMode: 288}
        {{- end }}
  {{- if not $v.persistence.enabled }}
        - {name: data, emptyDir: {}}
  {{- else }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $v.persistence.size }}}}
        {{- with $v.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
  {{- end }}
