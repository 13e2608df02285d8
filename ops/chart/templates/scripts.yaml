apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-scripts
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "etcd.labels" . | nindent 4 }}
data:
  {{- (.Files.Glob "scripts/*.sh").AsConfig | nindent 2 }}
  {{- range $user, $grants := .Values.auth.users }}
  {{- $lines := "" }}
  {{- range $access, $keys := $grants }}
  {{- range $keys }}
  {{- $lines = printf "%s%s %s\n" $lines $access . }}
  {{- end }}
  {{- end }}
  {{ $user }}.grants: {{ toJson $lines }}
  {{- end }}
