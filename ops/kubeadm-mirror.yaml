# A mirror of kubeadm's etcd. Set the image, and copy this file to /etc/kubernetes/manifests on one
# node of the control plane. As a static pod, it also runs while the API server is down.
apiVersion: v1
kind: Pod
metadata:
  name: etcd-mirror
  namespace: kube-system
spec:
  # Its own ports, 4001 and 7001, are on 127.0.0.1.
  hostNetwork: true
  enableServiceLinks: false
  containers:
    - name: mirror
      image: registry.example/etcd:0.10.0
      command:
        - etcd
        - --mirror=https://127.0.0.1:2379
        - --mirror-ca-file=/pki/ca.crt
        - --mirror-cert-file=/pki/client.crt
        - --mirror-key-file=/pki/client.key
        - --data-dir=/var/lib/etcd-mirror
        - --address=127.0.0.1
      env:
        - {name: ETCD_CLI_DATA_DIR, value: /var/lib/etcd-mirror}
      # The data limit follows from the memory limit: 2Gi allows 928 MiB.
      resources:
        requests: {cpu: 100m, memory: 256Mi}
        limits: {memory: 2Gi}
      securityContext:
        # Only root can read the key.
        runAsUser: 0
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
        seccompProfile: {type: RuntimeDefault}
      # Single files, since their directory also has the key of the CA. Restart the pod after a renewal.
      volumeMounts:
        - {name: data, mountPath: /var/lib/etcd-mirror}
        - {name: ca, mountPath: /pki/ca.crt, readOnly: true}
        - {name: certificate, mountPath: /pki/client.crt, readOnly: true}
        - {name: key, mountPath: /pki/client.key, readOnly: true}
  volumes:
    - name: data
      hostPath: {path: /var/lib/etcd-mirror, type: DirectoryOrCreate}
    - name: ca
      hostPath: {path: /etc/kubernetes/pki/etcd/ca.crt, type: File}
    - name: certificate
      hostPath: {path: /etc/kubernetes/pki/etcd/healthcheck-client.crt, type: File}
    - name: key
      hostPath: {path: /etc/kubernetes/pki/etcd/healthcheck-client.key, type: File}
