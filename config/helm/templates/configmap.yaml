{{- $maps := dict -}}
{{- /* A pod of an earlier revision still needs its ConfigMap if its host restarts. */ -}}
{{- range values (include "crabcache.livePods" . | fromJson) | uniq -}}
  {{- $name := . -}}
  {{- with (lookup "v1" "ConfigMap" $.Release.Namespace $name).data }}{{ $_ := set $maps $name . }}{{ end -}}
{{- end -}}
{{- $_ := set $maps (include "crabcache.configMap" .) (dict "crabcache.toml" (include "crabcache.config" .)) -}}
{{- range $name, $data := $maps }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "crabcache.labels" $ | nindent 4 }}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
