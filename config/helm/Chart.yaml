apiVersion: v2
name: crabcache
description: A clustered in-memory cache that speaks the Redis protocol
type: application
# The pods need the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
version: 0.2.0
appVersion: 0.2.0
