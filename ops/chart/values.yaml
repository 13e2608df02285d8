# The settings of a cluster of three machines. NAME below is the name of the release.
# The pods must have IPv4 addresses.

# Build the image from ops/Containerfile, and push it to your registry.
image:
  # Required.
  repository: ""
  # Default: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

tls:
  # TLS for clients and between machines, with certificates that the machines renew. The Secret
  # NAME-tls has the CA for clients (ca.crt), and the private keys of the CAs (cluster-secret): let
  # clients mount only ca.crt. To enable TLS later, uninstall and install again; the volumes stay.
  enabled: true
  # Further names by which clients reach the machines, such as that of a load balancer.
  extraHosts: []
  clusterDomain: cluster.local

auth:
  # Enables authentication before the first client can connect. Requires TLS. The Secret
  # NAME-user-root has the password of root. To turn it off later, also run etcd auth disable.
  enabled: true
  # Users, and the keys that they may read, write or readwrite, with all keys below them. The Secret
  # NAME-user-USER has the password. A user that you remove here loses these permissions.
  #   shop:
  #     readwrite: [/shop]
  #     read: [/shared]
  users: {}

# Generates the Secrets that do not exist yet, and keeps them after an uninstall. Tools that only
# render the chart, such as Argo CD, cannot see which exist. With those, set this to false, and
# create the Secrets once: helm template --show-only templates/secrets.yaml prints them.
generateSecrets: true

# The volume of each machine. Kubernetes refuses later changes of these settings.
storage:
  # At least 6 times the data and 400 MiB. The history takes what fits, up to 10 GiB.
  size: 20Gi
  # Default: that of the Kubernetes cluster.
  className: ""

# A continuous backup of each machine. Kubernetes refuses to add or remove its volume later.
backup:
  enabled: true
  # s3://BUCKET/PREFIX. Default: a second volume of each machine, at /backups.
  s3: ""
  # A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and optionally AWS_ENDPOINT.
  s3Secret: ""
  # An age, a size such as 15GiB, or forever.
  retain: 30d
  storage:
    size: 20Gi
    className: ""

# A backup to create the cluster from: /backups, or an s3:// URL. It takes the newest state in the
# backups of all pods, and only if all data volumes are empty.
restoreFrom: ""

# The data limit follows from the memory limit: 2Gi allows 928 MiB.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# With required, no two machines share a node. With preferred, they do if there are too few nodes.
# They always prefer different zones.
spread: required
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}

# An account that exists. Default: that of the namespace. Its token is not mounted.
serviceAccountName: ""
# The id of the user and the group of all pods. With auto, the platform chooses, as OpenShift does.
# Keep it once the volumes have data.
user: 65534
# Further volumes of each machine, and their mounts, in the form of Kubernetes.
extraVolumes: []
extraVolumeMounts: []

# Port 2381 of each pod always serves /metrics, without TLS and users. These objects require the
# Prometheus operator.
monitoring:
  podMonitor: false
  # The alerts of ops/alerts.yml. They cover every etcd that Prometheus scrapes, so enable them once.
  rules: false
  # The labels by which your Prometheus selects both.
  labels: {}

# Further flags of each machine, such as --retain=30d.
extraArgs: []
