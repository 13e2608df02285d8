{{/*
A Secret that is generated once. Takes the root context, its name, and the template of its data.
An existing Secret keeps its data, and one that this release did not create is left alone.
*/}}
{{- define "etcd.secret" -}}
{{- $release := .root.Release }}
{{- $existing := lookup "v1" "Secret" $release.Namespace .name }}
{{- $machines := lookup "apps/v1" "StatefulSet" $release.Namespace $release.Name }}
{{- if and (not $existing) (contains (quote .name) (toJson $machines.spec)) }}
{{- fail (printf "cannot find the Secret %s, which the machines use; a new one would not match their data, so create it again from your copy" .name) }}
{{- end }}
{{- if and $existing (ne (dig "metadata" "annotations" "helm.sh/resource-policy" "" $existing) "keep") }}
{{- fail (printf "Helm could delete the Secret %s in an upgrade; protect it: kubectl annotate -n %s secret %s helm.sh/resource-policy=keep" .name $release.Namespace .name) }}
{{- end }}
{{- if or (not $existing) (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $existing) $release.Name) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .name }}
  namespace: {{ quote $release.Namespace }}
  labels: {{- include "etcd.labels" .root | nindent 4 }}
  annotations:
    # The volumes outlive the release, and need the same secrets.
    helm.sh/resource-policy: keep
# Kubernetes then refuses other data from a tool that renders the chart without access to it.
immutable: true
data: {{- ($existing.data | default (include .generator . | fromYaml)) | toYaml | nindent 2 }}
{{- end }}
{{- end }}

{{- define "etcd.newUser" -}}
username: {{ b64enc .user | quote }}
password: {{ randAlphaNum 32 | b64enc | quote }}
{{- end }}

{{/* Two CAs, in the form that etcd ca create prints: see src/base/tls/cluster_secret.rs. */}}
{{- define "etcd.newAuthorities" -}}
{{- $clients := genCAWithKey (print .name " clients") 3650 (genPrivateKey "ecdsa") }}
{{- $peers := genCAWithKey (print .name " peers") 3650 (genPrivateKey "ecdsa") }}
{{- /* Helm writes a P-256 key as SEC 1, with a fixed length. This header makes it PKCS #8. */}}
{{- $header := b64dec "MIGTAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBHk=" }}
{{- $parts := list }}
{{- range list $clients $peers }}
{{- $key := print $header (include "etcd.pemBody" .Key | b64dec) | b64enc }}
{{- $parts = concat $parts (list (include "etcd.pemBody" .Cert) $key) }}
{{- end -}}
ca.crt: {{ b64enc $clients.Cert }}
cluster-secret: {{ join "." $parts | replace "+" "-" | replace "/" "_" | replace "=" "" | print "etcdca1-" | b64enc }}
{{- end }}

{{- define "etcd.pemBody" -}}
{{ regexReplaceAll "-----[A-Z ]+-----|\n" . "" }}
{{- end }}
