# Three nodes that are one cache; a fourth with `--profile more`. For `docker compose` and for
# docker-compose 1.29; .env beside it names the project.
#   docker compose -f docker/compose.yaml up -d --wait
#   redis-cli -p 17201          the cache, for any Redis client on this machine
#   redis-cli -p 17201 -n 1     a job queue, whose URL is redis://127.0.0.1:17201/1
#   curl localhost:18001/v1/keys/hello      the REST API
# Those are the outer listeners. Containers of this network use the inner ones, such as crab1:7201
# and crab1:8000. README.md lists all ports.
# The outer ones advertise 127.0.0.1: given `localhost`, redis-py reconnects whenever it reloads its
# slot map and leaves old connections open, for which `cluster remove` then waits.

x-image: &image
  image: ${CRABCACHE_IMAGE:-crabcache:latest}
  pull_policy: ${CRABCACHE_PULL_POLICY:-never}

x-node: &node
  <<: *image
  restart: unless-stopped
  stop_grace_period: 15s
  mem_limit: 384m
  cpus: 1.0
  # For `--wait` and `depends_on`; the image's own check only asks whether the node is alive.
  healthcheck:
    test: ["CMD", "/crabcache", "healthcheck", "--ready"]
    interval: 1s
    timeout: 10s
    retries: 3
    # `--wait` fails if a node needs longer than this to load its data and find its peers.
    start_period: 5m

x-settings: &settings
  CRABCACHE_SERVER__BIND: 0.0.0.0
  # Only this machine reaches the published ports; take tokens where that is not so.
  CRABCACHE_SERVER__PROTECTED: "false"
  CRABCACHE_SERVER__SENTINEL_PORT: "26379"
  CRABCACHE_HTTP__BIND: 0.0.0.0
  CRABCACHE_API__BIND: 0.0.0.0
  CRABCACHE_API__PORT: "8000"
  CRABCACHE_MEMORY__MAX_MEMORY: 192MiB
  CRABCACHE_CLUSTER__ENABLED: "true"
  CRABCACHE_CLUSTER__BIND: 0.0.0.0
  CRABCACHE_CLUSTER__SEEDS: crab1:7101,crab2:7101,crab3:7101
  # The fourth is no seed: its certificate, which the container `ca` makes, lets it in.
  CRABCACHE_CLUSTER__JOIN: certificate

services:
  # Makes the certificate authority and an identity for each node, once.
  ca:
    <<: *image
    # Every node depends on this service, so the image is built here, once.
    build:
      context: ..
      dockerfile: docker/Dockerfile
      args:
        BASE_IMAGE: ${CRABCACHE_BASE_IMAGE:-rust:1.100-bookworm}
        CRABCACHE_COMMIT: ${CRABCACHE_COMMIT:-}
        PROFILE: release
    command: ["cluster", "ca", "prepare", "--dir", "/pki", "--nodes", "4"]
    volumes: ["pki:/pki"]
    network_mode: none
    healthcheck:
      disable: true

  crab1:
    <<: *node
    hostname: crab1
    depends_on: {ca: {condition: service_completed_successfully}}
    ports:
      - "127.0.0.1:17001:17001"
      - "127.0.0.1:17201:17201"
      - "127.0.0.1:17401:17401"
      - "127.0.0.1:17501:17501"
      - "127.0.0.1:17701:11211"
      - "127.0.0.1:19090:9090"
      - "127.0.0.1:18001:8000"
    volumes: ["pki:/pki:ro", "crab1:/data"]
    environment:
      <<: *settings
      CRABCACHE_SERVER__ADVERTISE: crab1
      CRABCACHE_SERVER__FORWARD_ADVERTISE: crab1
      CRABCACHE_SERVER__LISTENERS: >-
        outer 0.0.0.0:17001 advertise 127.0.0.1:17001,
        outer-plain 0.0.0.0:17201 advertise 127.0.0.1:17201 forward,
        outer-standalone 0.0.0.0:17401 advertise 127.0.0.1:17401 database 16,
        outer-sentinel 0.0.0.0:17501 advertise 127.0.0.1:17501 sentinel,
        memcached 0.0.0.0:11211 memcached
      CRABCACHE_CLUSTER__ADVERTISE: crab1
      CRABCACHE_CLUSTER__CA: /pki/node-1/ca.crt
      CRABCACHE_CLUSTER__CERT: /pki/node-1/node.crt
      CRABCACHE_CLUSTER__KEY: /pki/node-1/node.key

  crab2:
    <<: *node
    hostname: crab2
    depends_on: {ca: {condition: service_completed_successfully}}
    ports:
      - "127.0.0.1:17002:17002"
      - "127.0.0.1:17202:17202"
      - "127.0.0.1:17402:17402"
      - "127.0.0.1:17502:17502"
      - "127.0.0.1:17702:11211"
      - "127.0.0.1:19091:9090"
      - "127.0.0.1:18002:8000"
    volumes: ["pki:/pki:ro", "crab2:/data"]
    environment:
      <<: *settings
      CRABCACHE_SERVER__ADVERTISE: crab2
      CRABCACHE_SERVER__FORWARD_ADVERTISE: crab2
      CRABCACHE_SERVER__LISTENERS: >-
        outer 0.0.0.0:17002 advertise 127.0.0.1:17002,
        outer-plain 0.0.0.0:17202 advertise 127.0.0.1:17202 forward,
        outer-standalone 0.0.0.0:17402 advertise 127.0.0.1:17402 database 16,
        outer-sentinel 0.0.0.0:17502 advertise 127.0.0.1:17502 sentinel,
        memcached 0.0.0.0:11211 memcached
      CRABCACHE_CLUSTER__ADVERTISE: crab2
      CRABCACHE_CLUSTER__CA: /pki/node-2/ca.crt
      CRABCACHE_CLUSTER__CERT: /pki/node-2/node.crt
      CRABCACHE_CLUSTER__KEY: /pki/node-2/node.key

  crab3:
    <<: *node
    hostname: crab3
    depends_on: {ca: {condition: service_completed_successfully}}
    ports:
      - "127.0.0.1:17003:17003"
      - "127.0.0.1:17203:17203"
      - "127.0.0.1:17403:17403"
      - "127.0.0.1:17503:17503"
      - "127.0.0.1:17703:11211"
      - "127.0.0.1:19092:9090"
      - "127.0.0.1:18003:8000"
    volumes: ["pki:/pki:ro", "crab3:/data"]
    environment:
      <<: *settings
      CRABCACHE_SERVER__ADVERTISE: crab3
      CRABCACHE_SERVER__FORWARD_ADVERTISE: crab3
      CRABCACHE_SERVER__LISTENERS: >-
        outer 0.0.0.0:17003 advertise 127.0.0.1:17003,
        outer-plain 0.0.0.0:17203 advertise 127.0.0.1:17203 forward,
        outer-standalone 0.0.0.0:17403 advertise 127.0.0.1:17403 database 16,
        outer-sentinel 0.0.0.0:17503 advertise 127.0.0.1:17503 sentinel,
        memcached 0.0.0.0:11211 memcached
      CRABCACHE_CLUSTER__ADVERTISE: crab3
      CRABCACHE_CLUSTER__CA: /pki/node-3/ca.crt
      CRABCACHE_CLUSTER__CERT: /pki/node-3/node.crt
      CRABCACHE_CLUSTER__KEY: /pki/node-3/node.key

  crab4:
    <<: *node
    profiles: ["more"]
    hostname: crab4
    depends_on: {ca: {condition: service_completed_successfully}}
    ports:
      - "127.0.0.1:17004:17004"
      - "127.0.0.1:17204:17204"
      - "127.0.0.1:17404:17404"
      - "127.0.0.1:17504:17504"
      - "127.0.0.1:17704:11211"
      - "127.0.0.1:19093:9090"
      - "127.0.0.1:18004:8000"
    volumes: ["pki:/pki:ro", "crab4:/data"]
    environment:
      <<: *settings
      CRABCACHE_SERVER__ADVERTISE: crab4
      CRABCACHE_SERVER__FORWARD_ADVERTISE: crab4
      CRABCACHE_SERVER__LISTENERS: >-
        outer 0.0.0.0:17004 advertise 127.0.0.1:17004,
        outer-plain 0.0.0.0:17204 advertise 127.0.0.1:17204 forward,
        outer-standalone 0.0.0.0:17404 advertise 127.0.0.1:17404 database 16,
        outer-sentinel 0.0.0.0:17504 advertise 127.0.0.1:17504 sentinel,
        memcached 0.0.0.0:11211 memcached
      CRABCACHE_CLUSTER__ADVERTISE: crab4
      CRABCACHE_CLUSTER__CA: /pki/node-4/ca.crt
      CRABCACHE_CLUSTER__CERT: /pki/node-4/node.crt
      CRABCACHE_CLUSTER__KEY: /pki/node-4/node.key

  # `--profile monitoring`: Prometheus on 19190, Alertmanager on 19193, Grafana on 13000.
  prometheus:
    profiles: ["monitoring"]
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v2.53.5}
    command: ["--config.file=/etc/prometheus/prometheus.yaml", "--storage.tsdb.retention.time=15d"]
    ports: ["127.0.0.1:19190:9090"]
    volumes: ["./monitoring:/etc/prometheus:ro", "prometheus:/prometheus"]

  alertmanager:
    profiles: ["monitoring"]
    image: ${ALERTMANAGER_IMAGE:-prom/alertmanager:v0.27.0}
    command: ["--config.file=/etc/alertmanager/alertmanager.yaml"]
    ports: ["127.0.0.1:19193:9093"]
    volumes: ["./monitoring:/etc/alertmanager:ro"]

  grafana:
    profiles: ["monitoring"]
    image: ${GRAFANA_IMAGE:-grafana/grafana:11.1.0}
    environment:
      # Everybody may look; whoever is to change something needs the password of `admin`.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/provisioning/dashboards/crabcache.json
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
    ports: ["127.0.0.1:13000:3000"]
    volumes: ["./monitoring/grafana:/etc/grafana/provisioning:ro"]

volumes:
  pki:
  prometheus:
  crab1:
  crab2:
  crab3:
  crab4:
