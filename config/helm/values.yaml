# Default values. values-dev.yaml, values-staging.yaml and values-prod.yaml override some of them.
# docs/operate/kubernetes.md explains how to install, scale and upgrade.

# Number of nodes: 1, or at least 3. With autoscaling, the minimum.
replicas: 3
# Copies of each key. Applies when the cluster is formed; later use clusterSettings.
replicationFactor: 2

# Adds one pod at a time while CPU use is high, and never removes any. Needs the metrics server.
autoscaling:
  enabled: false
  maxReplicas: 9
  # The mean CPU use above which a pod is added, in percent of `cpu`.
  cpuPercent: 70
  # How long the use must stay that high, and the least time between two new pods. Moving data to a
  # new pod takes CPU time too, so this should be longer than that takes.
  delaySeconds: 300

# docker/README.md shows how to build the image.
image:
  repository: crabcache
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Memory request and limit of each pod, in Mi or Gi. A node uses 75 % of it for data, and less
# below 320Mi.
memory: 1536Mi
# CPU request of each pod, which also sets the number of workers. There is no CPU limit.
cpu: 1

persistence:
  enabled: true
  # At least three times `memory`; compression can use up to 17 times. To raise it later, see docs/operate/kubernetes.md.
  size: 10Gi
  # Default: the cluster's default class. Like `enabled`, it cannot be changed later.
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
  # The lifetime of the generated certificate, which every `helm upgrade` then renews. Apple's
  # verifier needs 820 or less. With 0 a new one lasts ten years, and none is ever renewed. To go
  # back from a shorter lifetime, set 3650.
  days: 0
  # The step in replacing the generated CA: start, switch or finish; see docs/operate/kubernetes.md.
  rotation: ""
  # A Secret with tls.crt, tls.key and ca.crt, as cert-manager writes. Default: a generated one.
  # The certificate needs the names NAME.NAMESPACE.svc.cluster.local for the Service and
  # *.NAME-nodes.NAMESPACE.svc.cluster.local for the pods, where NAME is that of the StatefulSet.
  # With replicaReads.local it also needs NAME-local.NAMESPACE.svc.cluster.local.
  existingSecret: ""

# The authority of the certificates between nodes. It identifies the cluster, so replace it only as
# docs/operate/kubernetes.md describes.
ca:
  # Whether a pod renews its certificate at each start, and trusts the Secret's ca.crt instead of
  # the copy on its volume. A rotation needs this. It cannot be turned off again.
  renew: false
  # A Secret with ca.crt and ca.key from `crabcache cluster ca init`. Default: a generated one.
  existingSecret: ""

# The cluster in another region that this one follows, or is followed by; see docs/operate/standby.md.
# Both releases need these values. A change restarts the pods.
standby:
  # Addresses of the other cluster, such as [crabcache.cache.svc.east.example:7001]. The names of its
  # pods must resolve here too.
  peer: []
  # A Secret with `token`, the password of `user` in the other cluster, and with `tls` its ca.crt.
  existingSecret: ""
  user: standby
  tls: true
  # Peers from which the other cluster connects, such as [{ipBlock: {cidr: 10.2.0.0/16}}].
  from: []

# The REST API on port 8000.
api:
  enabled: false

# Whether to listen on IPv6 as well as on IPv4. Required if the pods' first or only address is IPv6.
ipv6: false

# The Service for clients. Applications connect to its port 7201, and a job queue ends its URL with
# /1. networkPolicy.clients must admit clients from outside the cluster.
service:
  # ClusterIP, NodePort or LoadBalancer.
  type: ClusterIP
  annotations: {}
  loadBalancerSourceRanges: []
  # SingleStack, or with `ipv6` PreferDualStack or RequireDualStack.
  ipFamilyPolicy: SingleStack
# Reads from replicas; see docs/use/replica-reads.md. A change restarts the pods.
replicaReads:
  # A Service NAME-local that prefers pods in the client's zone, which read from their own replicas.
  # Applications connect to its port 6391, which sends cluster clients on to port 6390.
  local: false
  # Replica addresses on port 6392, which cluster clients find in the slot map.
  cluster: false
  # Port 6393, on which the pods present the standalone port's database as one primary with replicas.
  standalone: false
# The TCP ports of config.server.listeners by name, such as {memcached: 11211}. They are added to
# the pods, the Service and the network policy.
extraPorts: {}

# What the audit log records: "off", "changes" or "all".
audit: changes

# How long after scaling down a node is removed from the cluster.
goneAfter: 15m
# How long a stopping node may take to hand over its data. Kubernetes waits a minute longer.
leaveWaitSeconds: 240
# How long a deleted pod keeps serving, so that the Service stops sending it clients first. Ignored
# before Kubernetes 1.30.
preStopSeconds: 5
minReadySeconds: 10

# Settings that a Job applies with `crabcache cluster config set`, without restarting any pod, such
# as {memory.policy: noeviction, down_to_lost: 10m}. files/cluster-settings.txt lists them. A setting
# that you remove here keeps its value; the value `default` resets it.
clusterSettings: {}
# Further settings of config/crabcache.toml, such as {log: {level: debug}}. A change restarts the pods.
config: {}
# Further environment variables of the node, such as CRABCACHE_TRACE__HEADERS from a Secret.
extraEnv: []
# Further volumes of the pod and mounts of the node, such as a Secret for config.server.acl_file.
extraVolumes: []
extraVolumeMounts: []
# A ConfigMap with the CA certificates that the node trusts for an https:// trace.endpoint. The image
# has none.
caBundle:
  configMap: ""
  key: ca.crt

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

# What to do if pods cannot be spread evenly: ScheduleAnyway or DoNotSchedule; "off" does not try.
# With DoNotSchedule for zones, pods run only on hosts with the label topology.kubernetes.io/zone.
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
