# Three small nodes with disks, TLS and a token.
replicas: 3
tls: {enabled: true}
