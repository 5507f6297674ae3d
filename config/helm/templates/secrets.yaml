{{/* Each Secret is generated once, except for the certificate with tls.days. It survives upgrades and,
like the volumes, uninstalling. */}}
{{- $name := include "crabcache.name" . -}}
{{- range $kind := list "ca" "auth" "tls" -}}
{{- $values := get $.Values $kind -}}
{{- if and (or (eq $kind "ca") $values.enabled) (not $values.existingSecret) -}}
{{- $secret := include "crabcache.secret" (list $ $kind) -}}
{{- $data := (lookup "v1" "Secret" $.Release.Namespace $secret).data | default dict -}}
{{- $secrets := dict -}}
{{- if eq $kind "auth" -}}
  {{- $_ := merge $data (dict "token" (randAlphaNum 48 | b64enc)) -}}
  {{- range $user, $_ := $values.users -}}
    {{- $_ := merge $data (dict (printf "user-%s" $user) (randAlphaNum 48 | b64enc)) -}}
  {{- end -}}
{{- else if and (eq $kind "ca") (not $data) -}}
  {{- $id := randBytes 32 | sha256sum | trunc 32 -}}
  {{- $ca := genCAWithKey (printf "CrabCache cluster %s" $id) 10950 (genPrivateKey "ed25519") -}}
  {{- $data = dict "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key) -}}
{{- else if or (not $data) $values.days -}}
  {{- $ca := genCAWithKey (printf "%s CA" $name) 3650 (genPrivateKey "ecdsa") -}}
  {{- if $values.days -}}
    {{- /* Renewing needs the CA's key. It has a Secret of its own, which no pod mounts. */ -}}
    {{- $issuer := printf "%s-issuer" $secret -}}
    {{- $kept := (lookup "v1" "Secret" $.Release.Namespace $issuer).data -}}
    {{- if $kept -}}
      {{- $ca = buildCustomCert (get $kept "ca.crt") (get $kept "ca.key") -}}
    {{- end -}}
    {{- if and $data (ne (get $data "ca.crt") (b64enc $ca.Cert)) -}}
      {{- fail (printf "tls.days needs a new CA, because the key of the present one was not kept: delete the Secret %s, upgrade, and give clients the new ca.crt" $secret) -}}
    {{- end -}}
    {{- $_ := set $secrets $issuer (dict "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key)) -}}
  {{- end -}}
  {{- $names := list -}}
  {{- range $short := list $name (printf "%s-local" $name) -}}
    {{- $service := printf "%s.%s" $short $.Release.Namespace -}}
    {{- $names = concat $names (list $short $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service $.Values.clusterDomain)) -}}
  {{- end -}}
  {{- $names = concat $names (list (printf "*.%s" (include "crabcache.domain" $)) "localhost") -}}
  {{- $cert := genSignedCertWithKey $name (list "127.0.0.1") $names (int (default 3650 $values.days)) $ca (genPrivateKey "ecdsa") -}}
  {{- $data = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $cert.Cert) "tls.key" (b64enc $cert.Key) -}}
{{- end -}}
{{- range $secret, $data := set $secrets $secret $data }}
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
{{- end -}}
