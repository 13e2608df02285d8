# Three machines in Kubernetes. All of them have the same command line: the first one founds the
# cluster once all are there, and the others join it.
#
#   podman build -t registry.example/etcd:0.7.0 -f ops/Containerfile . # set the image below, too
#   kubectl apply -f ops/statefulset.yml
#
# Clients in the same namespace use http://etcd-client:4001. Without TLS and users, everyone who can
# reach the ports has full access: see docs/security.md.
#
# A pod that has lost its volume does not join under the name of the lost machine. Remove that
# machine first: kubectl exec etcd-1 -- etcd machine remove etcd-0
apiVersion: v1
kind: Service
metadata:
  name: etcd
  labels: {app: etcd}
spec:
  # Gives each pod a name: etcd-0.etcd.
  clusterIP: None
  # The machines look for each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {app: etcd}
  ports:
    - {name: peers, port: 7001}
    - {name: clients, port: 4001}
    - {name: etcd, port: 2379}
---
apiVersion: v1
kind: Service
metadata:
  name: etcd-client
  labels: {app: etcd}
spec:
  selector: {app: etcd}
  ports:
    - {name: clients, port: 4001}
    - {name: etcd, port: 2379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: etcd
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: etcd}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
spec:
  serviceName: etcd
  replicas: 3
  # By default, the second pod starts only when the first one is ready, which waits for the second.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: etcd}
  template:
    metadata:
      labels: {app: etcd}
    spec:
      # Otherwise Kubernetes sets variables such as ETCD_PORT, which the machine ignores and logs.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
      containers:
        - name: etcd
          image: registry.example/etcd:0.7.0
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            # A variable, so that commands in the pod find the machine.
            - name: ETCD_DATA_DIR
              value: /data/etcd
          args:
            - --name=$(POD_NAME)
            - --address=0.0.0.0
            - --advertise-peer=$(POD_NAME).etcd:7001
            - --advertise-client=$(POD_NAME).etcd:4001
            - --join=etcd-0.etcd:7001,etcd-1.etcd:7001,etcd-2.etcd:7001
          ports:
            - {name: peers, containerPort: 7001}
            - {name: clients, containerPort: 4001}
            - {name: etcd, containerPort: 2379}
          readinessProbe:
            httpGet: {path: /readyz, port: clients}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /livez, port: clients}
            failureThreshold: 6
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            # At least 6 times the data and 400 MiB, so this is for up to 3 GiB of data. The history takes
            # what fits. With ETCD_RETAIN, add 3 times its size.
            storage: 20Gi
