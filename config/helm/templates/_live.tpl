{{/* What is installed now. Tools that render without access to the cluster find nothing. */}}

{{/* A JSON object with the number of each of the release's pods, and the name of its ConfigMap. */}}
{{- define "crabcache.livePods" -}}
{{- $found := dict -}}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items -}}
  {{- $labels := .metadata.labels | default dict -}}
  {{- if and (eq (get $labels "app.kubernetes.io/name") "crabcache") (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) -}}
    {{- $number := get $labels "apps.kubernetes.io/pod-index" -}}
    {{- range .spec.volumes }}{{ if and $number (eq .name "config") .configMap -}}
      {{- $_ := set $found $number .configMap.name -}}
    {{- end }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- toJson $found -}}
{{- end -}}

{{/* The present number of pods, or nothing before the first installation. */}}
{{- define "crabcache.liveReplicas" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "crabcache.name" .) -}}
  {{- .spec.replicas -}}
{{- else -}}
  {{- /* To grow the disks, the StatefulSet is deleted while its pods keep running. */ -}}
  {{- $last := 0 -}}
  {{- range keys (include "crabcache.livePods" . | fromJson) }}{{ $last = max $last . }}{{ end -}}
  {{- if $last }}{{ $last }}{{ end -}}
{{- end -}}
{{- end -}}
