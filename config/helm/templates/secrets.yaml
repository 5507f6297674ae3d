{{/* Each Secret is generated once. It survives upgrades and, like the volumes, uninstalling. */}}
{{- $name := include "crabcache.name" . -}}
{{- range $kind := list "ca" "auth" "tls" -}}
{{- $values := get $.Values $kind -}}
{{- if and (or (eq $kind "ca") $values.enabled) (not $values.existingSecret) -}}
{{- $secret := include "crabcache.secret" (list $ $kind) -}}
{{- $data := (lookup "v1" "Secret" $.Release.Namespace $secret).data | default dict -}}
{{- if eq $kind "auth" -}}
  {{- $_ := merge $data (dict "token" (randAlphaNum 48 | b64enc)) -}}
  {{- range $user, $_ := $values.users -}}
    {{- $_ := merge $data (dict (printf "user-%s" $user) (randAlphaNum 48 | b64enc)) -}}
  {{- end -}}
{{- else if and (eq $kind "ca") (not $data) -}}
  {{- $id := randBytes 32 | sha256sum | trunc 32 -}}
  {{- $ca := genCAWithKey (printf "CrabCache cluster %s" $id) 10950 (genPrivateKey "ed25519") -}}
  {{- $data = dict "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key) -}}
{{- else if not $data -}}
  {{- $ca := genCAWithKey (printf "%s CA" $name) 3650 (genPrivateKey "ecdsa") -}}
  {{- $names := list -}}
  {{- range $short := list $name (printf "%s-local" $name) -}}
    {{- $service := printf "%s.%s" $short $.Release.Namespace -}}
    {{- $names = concat $names (list $short $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service $.Values.clusterDomain)) -}}
  {{- end -}}
  {{- $names = concat $names (list (printf "*.%s" (include "crabcache.domain" $)) "localhost") -}}
  {{- $cert := genSignedCertWithKey $name (list "127.0.0.1") $names 3650 $ca (genPrivateKey "ecdsa") -}}
  {{- $data = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $cert.Cert) "tls.key" (b64enc $cert.Key) -}}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  labels: {{- include "crabcache.labels" $ | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
{{- if eq $kind "ca" }}
# A tool that renders without `lookup` fails instead of replacing the cluster's identity.
immutable: true
{{- end }}
data: {{- toYaml $data | nindent 2 }}
{{ end -}}
{{- end -}}
