{{- if .Values.auth.enabled }}
{{- $users := keys .Values.auth.users | sortAlpha }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-users
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "etcd.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  activeDeadlineSeconds: 1800
  template:
    metadata:
      labels: {{- include "etcd.labels" . | nindent 8 }}
    spec:
      {{- include "etcd.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: users
          {{- include "etcd.container" . | nindent 10 }}
          command: [sh, /scripts/users.sh]
          args: {{ toJson $users }}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          env:
            - {name: ETCD_CLI_URL, value: "https://{{ .Release.Name }}-client:2379"}
            - {name: ETCD_CLI_CA_FILE, value: /secrets/ca.crt}
            - {name: ETCD_CLI_USER, value: root}
            - {name: ETCD_CLI_PASSWORD_FILE, value: /secrets/root}
            - {name: PASSWORDS, value: /secrets}
            - {name: GRANTS, value: /scripts}
          volumeMounts:
            - {name: scripts, mountPath: /scripts}
            - {name: secrets, mountPath: /secrets}
      volumes:
        - name: scripts
          configMap: {name: {{ .Release.Name }}-scripts}
        - name: secrets
          projected:
            sources:
              - secret:
                  name: {{ .Release.Name }}-tls
                  items: [{key: ca.crt, path: ca.crt}]
              {{- range concat (list "root") $users }}
              - secret:
                  name: {{ $.Release.Name }}-user-{{ . }}
                  items: [{key: password, path: {{ quote . }}}]
              {{- end }}
{{- end }}
