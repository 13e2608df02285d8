apiVersion: v1
kind: Service
metadata:
  name: {{ quote .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "etcd.labels" . | nindent 4 }}
spec:
  # Gives each pod a name.
  clusterIP: None
  # The machines look for each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {{- include "etcd.selector" . | nindent 4 }}
  ports:
    - {name: peers, port: 7001}
    - {name: clients, port: 4001}
    - {name: etcd, port: 2379}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-client
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "etcd.labels" . | nindent 4 }}
spec:
  selector: {{- include "etcd.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 4001}
    - {name: etcd, port: 2379}
