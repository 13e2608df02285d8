{{/* What the containers in the pod of a machine have in common. */}}
{{- define "etcd.machineContainer" -}}
{{ include "etcd.container" . }}
resources: {{ toJson .Values.resources }}
env:
  - name: POD_NAME
    valueFrom:
      fieldRef: {fieldPath: metadata.name}
  - {name: CLUSTER_DOMAIN, value: {{ quote .Values.tls.clusterDomain }}}
  # A variable, so that commands in the pod find the machine.
  - {name: ETCD_DATA_DIR, value: /data/etcd}
  {{- if .Values.tls.enabled }}
  - name: ETCD_CLUSTER_SECRET
    valueFrom:
      secretKeyRef: {name: {{ .Release.Name }}-tls, key: cluster-secret}
  {{- end }}
  {{- if .Values.auth.enabled }}
  - {name: ROOT_PASSWORD_FILE, value: /root-user/password}
  {{- end }}
{{- with .Values.backup.s3Secret }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
volumeMounts:
  - {name: data, mountPath: /data}
  - {name: tmp, mountPath: /tmp}
  - {name: scripts, mountPath: /scripts}
  {{- if include "etcd.hasBackupVolume" . }}
  - {name: backups, mountPath: /backups}
  {{- end }}
  {{- if .Values.auth.enabled }}
  - {name: root-user, mountPath: /root-user}
  {{- end }}
  {{- range .Values.extraVolumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* The start of each command. It has the text of the script, since a rollback would remove the file under running pods. */}}
{{- define "etcd.inPod" -}}
bash, -c, {{ .Files.Get "scripts/pod.sh" | quote }}, pod.sh
{{- end }}

{{/* The domain of the pods. While a pod is down, a shorter name would be looked up outside the cluster. */}}
{{- define "etcd.domain" -}}
{{ .Release.Name }}.{{ .Release.Namespace }}.svc.{{ .Values.tls.clusterDomain }}
{{- end }}

{{/* The flags of a machine, except those for the TLS of its client ports. */}}
{{- define "etcd.flags" -}}
{{- $name := .Release.Name }}
{{- $domain := include "etcd.domain" . -}}
- --name=$(POD_NAME)
- --address=0.0.0.0
- --peer-port=7001
- --client-port=4001
- --etcd-port=2379
- --metrics-address=0.0.0.0:2381
- --advertise-peer=$(POD_NAME).{{ $domain }}:7001
- --advertise-client=$(POD_NAME).{{ $name }}.{{ .Release.Namespace }}.svc:2379
- --join={{ $name }}-0.{{ $domain }}:7001,{{ $name }}-1.{{ $domain }}:7001,{{ $name }}-2.{{ $domain }}:7001
{{- if .Values.tls.enabled }}
- --peer-auto-tls
{{- end }}
{{- if .Values.backup.enabled }}
- {{ printf "--backup-to=%s" (.Values.backup.s3 | default "/backups") | quote }}
- --backup-retain={{ .Values.backup.retain }}
{{- end }}
{{- range .Values.extraArgs }}
- {{ quote . }}
{{- end }}
{{- end }}

{{/* The names in the certificate of a machine's client ports. */}}
{{- define "etcd.hosts" -}}
{{- $hosts := .Values.tls.extraHosts }}
{{- range list (print .Release.Name "-client") (print "$(POD_NAME)." .Release.Name) }}
{{- $inNamespace := print . "." $.Release.Namespace }}
{{- $hosts = concat $hosts (list . $inNamespace (print $inNamespace ".svc") (print $inNamespace ".svc." $.Values.tls.clusterDomain)) }}
{{- end }}
{{- join "," $hosts }}
{{- end }}

{{/* The claim of a volume, from its settings. */}}
{{- define "etcd.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .size }}}
{{- end }}
