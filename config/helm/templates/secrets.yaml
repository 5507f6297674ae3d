{{/* Each Secret is generated once, unless tls.days or tls.rotation changes it. It survives upgrades and,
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
{{- else if eq $kind "tls" -}}
  {{- /* The CAs' keys have a Secret of their own, which no pod mounts. */ -}}
  {{- $issuer := printf "%s-issuer" $secret -}}
  {{- $kept := (lookup "v1" "Secret" $.Release.Namespace $issuer).data | default dict -}}
  {{- $step := $values.rotation | default "" -}}
  {{- $trusted := get $data "ca.crt" | b64dec -}}
  {{- $next := get $kept "next.crt" | b64dec -}}
  {{- $isStarted := and $next (contains $next $trusted) -}}
  {{- $switches := and (eq $step "switch") $isStarted -}}
  {{- if $switches -}}
    {{- $kept = dict "ca.crt" (b64enc $next) "ca.key" (get $kept "next.key") -}}
  {{- end -}}
  {{- if or (not $data) $values.days $switches -}}
    {{- $ca := genCAWithKey (printf "%s CA" $name) 3650 (genPrivateKey "ecdsa") -}}
    {{- if or $values.days $switches -}}
      {{- $_ := merge $kept (dict "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key)) -}}
      {{- $ca = buildCustomCert (get $kept "ca.crt") (get $kept "ca.key") -}}
    {{- end -}}
    {{- $trusted = $trusted | default $ca.Cert -}}
    {{- if not (contains $ca.Cert $trusted) -}}
      {{- fail (printf "tls.days needs a new CA, because the key of the present one was not kept: replace it with tls.rotation first, or delete the Secret %s, upgrade, and give clients the new ca.crt" $secret) -}}
    {{- end -}}
    {{- $names := list -}}
    {{- range $short := list $name (printf "%s-local" $name) -}}
      {{- $service := printf "%s.%s" $short $.Release.Namespace -}}
      {{- $names = concat $names (list $short $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service $.Values.clusterDomain)) -}}
    {{- end -}}
    {{- $names = concat $names (list (printf "*.%s" (include "crabcache.domain" $)) "localhost") -}}
    {{- $cert := genSignedCertWithKey $name (list "127.0.0.1") $names (int (default 3650 $values.days)) $ca (genPrivateKey "ecdsa") -}}
    {{- $data = dict "tls.crt" (b64enc $cert.Cert) "tls.key" (b64enc $cert.Key) -}}
  {{- end -}}
  {{- $authorities := regexFindAll "(?s)-----BEGIN.*?END CERTIFICATE-----\n?" $trusted -1 -}}
  {{- if and (eq $step "start") (not $isStarted) -}}
    {{- /* Some verifiers try only the first CA that has the issuer's name. */ -}}
    {{- $ca := genCAWithKey (printf "%s CA %s" $name (randNumeric 8)) 3650 (genPrivateKey "ecdsa") -}}
    {{- $_ := mergeOverwrite $kept (dict "next.crt" (b64enc $ca.Cert) "next.key" (b64enc $ca.Key)) -}}
    {{- $trusted = print $trusted $ca.Cert -}}
  {{- else if and (eq $step "switch") (lt (len $authorities) 2) -}}
    {{- fail "tls.rotation=switch needs an upgrade with tls.rotation=start first" -}}
  {{- else if eq $step "finish" -}}
    {{- if $isStarted }}{{ fail "tls.rotation=finish needs an upgrade with tls.rotation=switch first" }}{{ end -}}
    {{- $trusted = last $authorities -}}
  {{- end -}}
  {{- $_ := set $data "ca.crt" (b64enc $trusted) -}}
  {{- if and $kept (or $values.days $step $isStarted) }}{{ $_ := set $secrets $issuer $kept }}{{ end -}}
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
