# Default values. values-dev.yaml, values-staging.yaml and values-prod.yaml override some of them.
# docs/operate/kubernetes.md explains how to install, scale and upgrade.

# Number of nodes: 1, or at least 3.
replicas: 3
# Copies of each key. Applies when the cluster is formed; later use `crabcache cluster config set`.
replicationFactor: 2

# docker/README.md shows how to build the image.
image:
  repository: crabcache
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Memory request and limit of each pod, in Mi or Gi. A node uses 75 % of it for data.
memory: 1536Mi
# CPU request of each pod, which also sets the number of workers. There is no CPU limit.
cpu: 1

persistence:
  enabled: true
  size: 10Gi
  # Default: the cluster's default class.
  storageClass: ""
  # none, async or sync. The last two need persistence.
  walPolicy: async

# A CronJob that backs up the cluster to a volume of its own; see docs/operate/backups.md.
backup:
  enabled: false
  schedule: "0 3 * * *"
  # Number of backups to keep. The volume needs space for one more.
  keep: 7
  # The age of the last backup at which the alert fires. A run is also stopped after this time.
  maxAgeHours: 26
  size: 20Gi
  storageClass: ""
  # Default: a generated claim, which `helm uninstall` keeps.
  existingClaim: ""
  # A container that runs after each backup and finds the files in /backups, such as rclone.
  upload: {}

auth:
  enabled: true
  # A Secret whose key `token` is the password of `default`. Default: a generated one.
  existingSecret: ""
  # ACL rules by user name. Each user's password is the key `user-NAME` of that Secret. Applies
  # when the cluster is formed; later use ACL SETUSER.
  users: {}

# TLS on all client ports and the REST API.
tls:
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt, as cert-manager writes. Default: a generated one.
  existingSecret: ""

# The authority of the certificates between nodes. It identifies the cluster and must not change.
ca:
  # A Secret with ca.crt and ca.key from `crabcache cluster ca init`. Default: a generated one.
  existingSecret: ""

# The REST API on port 8000.
api:
  enabled: false

# What the audit log records: "off", "changes" or "all".
audit: changes

# How long after scaling down a node is removed from the cluster.
goneAfter: 15m
# How long a stopping node may take to hand over its data. Kubernetes waits a minute longer.
leaveWaitSeconds: 240
minReadySeconds: 10

# Further settings of config/crabcache.toml, such as {memory: {policy: noeviction}}.
config: {}
# Further environment variables of the node, such as CRABCACHE_TRACE__HEADERS from a Secret.
extraEnv: []

networkPolicy:
  enabled: true
  # Peers that may reach the client ports. Default: all pods of the namespace.
  clients:
    - podSelector: {}
  # Peers that may reach the metrics and the dashboard.
  monitoring:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}

# Scrape annotations and, if the Prometheus Operator is installed, a ServiceMonitor and alerts.
monitoring:
  enabled: true
  # Labels by which your Prometheus selects these.
  labels: {}

# What to do if pods cannot be spread evenly: ScheduleAnyway or DoNotSchedule.
spread:
  hosts: ScheduleAnyway
  zones: ScheduleAnyway
# Whether a pod without the label topology.kubernetes.io/zone fails instead of joining.
requireZone: false

clusterDomain: cluster.local
nodeSelector: {}
tolerations: []
podAnnotations: {}
priorityClassName: ""
