{{- if .Values.generateSecrets }}
{{- if .Values.tls.enabled }}
{{- include "etcd.secret" (dict "root" . "name" (print .Release.Name "-tls") "generator" "etcd.newAuthorities") }}
{{- end }}
{{- if .Values.auth.enabled }}
{{- range keys .Values.auth.users | sortAlpha | concat (list "root") }}
{{- include "etcd.secret" (dict "root" $ "name" (print $.Release.Name "-user-" .) "generator" "etcd.newUser" "user" .) }}
{{- end }}
{{- end }}
{{- end }}
