{{- /* What values.schema.json cannot check, or cannot explain. */}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,44}$" .Release.Name) }}
{{- fail "the name of the release is part of host names; use a letter and up to 44 letters, digits and hyphens" }}
{{- end }}
{{- if and .Values.auth.enabled (not .Values.tls.enabled) }}
{{- fail "auth.enabled requires tls.enabled: without TLS, any pod could pose as a machine" }}
{{- end }}
{{- if and .Values.auth.users (not .Values.auth.enabled) }}
{{- fail "auth.users requires auth.enabled" }}
{{- end }}
{{- if and (hasPrefix "/" .Values.restoreFrom) (not (include "etcd.hasBackupVolume" .)) }}
{{- fail "restoreFrom names the backup volume, which requires backup.enabled without backup.s3" }}
{{- end }}
{{- /* Without access to the cluster, this passes. The pods then keep their data, and log that. */}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- if and .Values.restoreFrom $installed (not (contains "restore.sh" (toJson $installed.spec))) }}
{{- fail "restoreFrom cannot replace the data of an installed cluster; uninstall it first, and delete its data claims" }}
{{- end }}
