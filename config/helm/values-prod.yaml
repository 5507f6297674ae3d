# Three nodes on different hosts, and in different zones if there are any, with disks, TLS and a
# restricted user for applications.
replicas: 3
memory: 4Gi
cpu: 4
persistence: {size: 12Gi}
tls: {enabled: true}
auth:
  users:
    app: "~* &* +@all -@admin -flushall -flushdb"
spread: {hosts: DoNotSchedule}
