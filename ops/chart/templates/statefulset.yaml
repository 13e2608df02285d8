apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "etcd.labels" . | nindent 4 }}
spec:
  serviceName: {{ quote .Release.Name }}
  replicas: 3
  # By default, the second pod starts only when the first one is ready, which waits for the second.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "etcd.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "etcd.selector" . | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "etcd.pod" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "etcd.selector" . | fromYaml)) }}
          {{- if eq .Values.spread "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{- toYaml $term | nindent 16 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "etcd.selector" . | nindent 14 }}
      {{- if or .Values.restoreFrom .Values.auth.enabled }}
      initContainers:
        {{- if .Values.restoreFrom }}
        - name: restore
          {{- include "etcd.machineContainer" . | nindent 10 }}
          command: [{{ include "etcd.inPod" . }}, bash, /scripts/restore.sh]
          args:
            - {{ quote .Values.restoreFrom }}
            - 0.0.0.0:2381
            {{- range until 3 }}
            - {{ $.Release.Name }}-{{ . }}.{{ include "etcd.domain" $ }}:2381
            {{- end }}
        {{- end }}
        {{- if .Values.auth.enabled }}
        - name: enable-auth
          {{- include "etcd.machineContainer" . | nindent 10 }}
          command: [{{ include "etcd.inPod" . }}, sh, /scripts/enable-auth.sh]
          args: {{- include "etcd.flags" . | nindent 12 }}
        {{- end }}
      {{- end }}
      containers:
        - name: etcd
          {{- include "etcd.machineContainer" . | nindent 10 }}
          command: [{{ include "etcd.inPod" . }}, etcd]
          args:
            {{- include "etcd.flags" . | nindent 12 }}
            {{- if .Values.tls.enabled }}
            - --auto-tls
            - --allowed-hosts={{ include "etcd.hosts" . }}
            {{- end }}
          ports:
            - {name: peers, containerPort: 7001}
            - {name: clients, containerPort: 4001}
            - {name: etcd, containerPort: 2379}
            - {name: metrics, containerPort: 2381}
          readinessProbe:
            httpGet: {path: "/readyz?exclude=archive_intact", port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: scripts
          configMap: {name: {{ .Release.Name }}-scripts}
        {{- if .Values.auth.enabled }}
        - name: root-user
          secret: {secretName: {{ .Release.Name }}-user-root}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "etcd.claim" .Values.storage | nindent 8 }}
    {{- if include "etcd.hasBackupVolume" . }}
    - metadata: {name: backups}
      spec: {{- include "etcd.claim" .Values.backup.storage | nindent 8 }}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "etcd.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "etcd.selector" . | nindent 6 }}
