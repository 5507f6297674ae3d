{{/* Refuses changes that do not fit what is installed, before any is applied. Renders nothing. */}}
{{- $v := .Values -}}
{{- $name := include "crabcache.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $set := lookup "apps/v1" "StatefulSet" $namespace $name -}}
{{- $help := `see "Growing memory and disks" in docs/operate/kubernetes.md` -}}

{{- if $set -}}
  {{- range $set.spec.template.spec.initContainers }}{{ if and (eq .name "renew") (not $v.ca.renew) -}}
    {{- fail "ca.renew must stay on, because the pods' volumes may hold a CA that was replaced" -}}
  {{- end }}{{ end -}}
  {{- $claim := ($set.spec.volumeClaimTemplates | default (list dict) | first).spec -}}
  {{- if ne (empty $claim) (not $v.persistence.enabled) -}}
    {{- fail "persistence.enabled cannot be changed: install a second release, and copy the data with `crabcache migrate`" -}}
  {{- else if $claim -}}
    {{- $size := $claim.resources.requests.storage -}}
    {{- $growth := sub (include "crabcache.mebibytes" $v.persistence.size) (include "crabcache.mebibytes" $size) -}}
    {{- if ne ($claim.storageClassName | default "") ($v.persistence.storageClass | default "") -}}
      {{- fail "persistence.storageClass cannot be changed: install a second release, and copy the data with `crabcache migrate`" -}}
    {{- else if lt $growth 0 -}}
      {{- fail (printf "persistence.size must stay at least %s, because volumes cannot shrink" $size) -}}
    {{- else if gt $growth 0 -}}
      {{- fail (printf "persistence.size is %s in the StatefulSet, which cannot be changed in place: expand the volume claims, run `kubectl -n %s delete statefulset %s --cascade=orphan`, and upgrade again; %s" $size $namespace $name $help) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- /* This includes the claims of removed pods, which get them back when they return. */ -}}
{{- if $v.persistence.enabled }}{{ range (lookup "v1" "PersistentVolumeClaim" $namespace "").items -}}
  {{- if regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name -}}
    {{- /* Some volumes report their new capacity only after the pod has restarted. */ -}}
    {{- $size := max (include "crabcache.mebibytes" .spec.resources.requests.storage) (include "crabcache.mebibytes" (dig "status" "capacity" "storage" "0" .)) -}}
    {{- if lt $size (mul 3 (include "crabcache.mebibytes" $v.memory)) -}}
      {{- fail (printf "the volume claim %s is smaller than three times memory: expand it first; %s" .metadata.name $help) -}}
    {{- end -}}
  {{- end -}}
{{- end }}{{ end -}}

{{- if and ($v.backup).enabled $v.backup.size (not $v.backup.existingClaim) -}}
  {{- with (lookup "v1" "PersistentVolumeClaim" $namespace (printf "%s-backups" $name)).spec -}}
    {{- if and $v.backup.storageClass (ne $v.backup.storageClass (.storageClassName | default "")) -}}
      {{- fail "backup.storageClass cannot be changed: name a new claim in backup.existingClaim" -}}
    {{- else if lt (include "crabcache.mebibytes" $v.backup.size | atoi) (include "crabcache.mebibytes" .resources.requests.storage | atoi) -}}
      {{- fail (printf "backup.size must stay at least %s, because volumes cannot shrink" .resources.requests.storage) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- /* Either change would remove any number of pods at once. */ -}}
{{- $pods := include "crabcache.liveReplicas" . | atoi -}}
{{- if ($v.autoscaling).enabled -}}
  {{- if and $v.autoscaling.maxReplicas (gt $pods (int $v.autoscaling.maxReplicas)) -}}
    {{- fail (printf "autoscaling.maxReplicas is below the present %d pods: scale down with `kubectl scale` first" $pods) -}}
  {{- end -}}
{{- else if and (dig "metadata" "annotations" "crabcache/autoscaled" "" $set) (ne $pods (int $v.replicas)) -}}
  {{- fail (printf "to turn autoscaling off, set replicas to the present %d pods" $pods) -}}
{{- end -}}
