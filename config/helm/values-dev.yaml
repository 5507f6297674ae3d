# One node without disk or password, reachable only from its namespace.
replicas: 1
replicationFactor: 1
memory: 512Mi
cpu: 100m
persistence: {enabled: false, walPolicy: none}
auth: {enabled: false}
api: {enabled: true}
