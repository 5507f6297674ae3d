apiVersion: v2
name: crabcache
description: A clustered in-memory cache that speaks the Redis protocol
type: application
version: 0.1.1
appVersion: 0.1.1
