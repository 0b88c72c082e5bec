# A ledger in Docker: four nodes, of which one may be faulty, a gateway with TLS and tokens, and Prometheus. It needs
# Docker Engine 25 and Compose 2.24 or later. docs/how-to/without-kubernetes/compose.md has all steps.
#
#   export COMPOSE_FILE=$PWD/config/compose.yaml
#   docker compose up -d                            the first time builds the images (about 25 minutes)
#   docker compose cp init:/chain/clients ~/ledger  copies the tokens and the gateway's CA
#   docker compose down -v                          removes everything, including the chain
#
# A chain keeps the number of nodes that it was created with. compose.three-nodes.yaml makes one with three.
#
# `make docker-demo` runs a demonstration with this file. Environment variables:
#   CRETO_NODE_IMAGE        a node image to use instead of building one
#   CRETO_API_IMAGE         likewise for the gateway
#   CRETO_PROMETHEUS_IMAGE  the Prometheus image
#   CRETO_BACKUPS           an absolute path for the backups, instead of the volume `backups`
#   CRETO_BACKUP_KEY        the key that encrypts them, 64 hex digits; no first backup is made without it
#   CRETO_CLIENT_PORT       the gateway's host port (8080); if empty, a free port that `docker compose port` prints
#   CRETO_PROMETHEUS_PORT   likewise for Prometheus (9090)
name: creto

x-confined: &confined
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-program: &program
  <<: *confined
  image: ${CRETO_NODE_IMAGE:-cretoai-node}
  build: {context: .., dockerfile: images/Containerfile, target: node}

# A node serves only the gateway, so it publishes no port.
x-node: &node
  <<: *program
  command: [run, --config, /data/node.toml]
  restart: unless-stopped
  # After the stop signal, a node keeps serving for 3 s and hands over its work.
  stop_grace_period: 20s
  depends_on:
    init: {condition: service_completed_successfully}
  # A node is healthy when it serves clients, which requires a quorum.
  healthcheck:
    test: [CMD, /usr/bin/cretoai-node, ready]
    interval: 5s
    timeout: 5s
    retries: 3
    start_period: 60s
    start_interval: 1s

services:
  # Generates the keys, tokens, genesis and configuration, unless they exist. Root's only capability
  # here is CHOWN, to give the directories of the nodes and the gateway to the user that they run as.
  init:
    <<: *program
    user: "0:0"
    cap_add: [CHOWN]
    network_mode: none
    entrypoint: [/usr/bin/cretoai-node, init, --nodes, "4", --host, "node-0,node-1,node-2,node-3", --gateway-host, gateway, --data-dir, /data, --owner, "65532:65532", /chain]
    command: [--if-missing]
    volumes:
      - chain:/chain
      - admin:/chain/admin
      - control:/chain/control
      - gateway:/chain/gateway
      - clients:/chain/clients
      - node-0:/chain/node-0
      - node-1:/chain/node-1
      - node-2:/chain/node-2
      - node-3:/chain/node-3

  node-0:
    <<: *node
    volumes: ["node-0:/data"]

  node-1:
    <<: *node
    volumes: ["node-1:/data"]

  node-2:
    <<: *node
    volumes: ["node-2:/data"]

  node-3:
    <<: *node
    volumes: ["node-3:/data"]

  # Runs cretoai-backup with a directory as its bucket.
  backup:
    <<: *program
    profiles: [backup]
    user: "0:0"
    entrypoint: [/usr/bin/cretoai-backup]
    environment:
      CRETO_BACKUP_BUCKET: file:///backups
      CRETO_BACKUP_KEY:
    volumes: ["chain:/chain", "admin:/chain/admin:ro", "control:/chain/control:ro", "${CRETO_BACKUPS:-backups}:/backups"]

  # The client endpoint. It retries a payload on another node if one does not respond, and trusts no
  # single node.
  gateway:
    <<: *confined
    image: ${CRETO_API_IMAGE:-cretoai-api}
    build: {context: .., dockerfile: images/Containerfile, target: api}
    environment:
      CRETO_GENESIS: /chain/genesis
      CRETO_NODE_ADDRESS: https://{name}:8080
      CRETO_KEY: /gateway/gateway.key
      CRETO_TOKENS: /gateway/tokens.toml
      CRETO_TLS_CERTIFICATE: /gateway/tls.crt
      CRETO_TLS_KEY: /gateway/tls.key
      CRETO_ACCESS_RECORD: bestEffort
      CRETO_STATE_DIR: /gateway/state
    restart: unless-stopped
    stop_grace_period: 20s
    depends_on:
      init: {condition: service_completed_successfully}
    volumes: ["chain:/chain:ro", "gateway:/gateway"]
    ports: ["127.0.0.1:${CRETO_CLIENT_PORT-8080}:8080"]

  # Evaluates the Helm chart's alerts; `docs/runbooks` explains them.
  prometheus:
    <<: *confined
    image: ${CRETO_PROMETHEUS_IMAGE:-docker.io/prom/prometheus:v2.55.1}
    command:
      - --config.file=/etc/prometheus/prometheus.yaml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=1d
    restart: unless-stopped
    tmpfs: ["/prometheus:mode=1777,size=256m"]
    configs:
      - {source: prometheus, target: /etc/prometheus/prometheus.yaml}
      - {source: alerts, target: /etc/prometheus/alerts.yaml}
    ports: ["127.0.0.1:${CRETO_PROMETHEUS_PORT-9090}:9090"]

configs:
  prometheus:
    file: prometheus.yaml
  alerts:
    file: ../charts/creto-operator/monitoring/rules/nodes.yaml

volumes:
  # The signed genesis.
  chain:
  # The admin key and the control key, which only `init` and `backup` mount.
  admin:
  control:
  # The gateway's keys, the digests of the tokens, and the epochs that it has proved.
  gateway:
  # The tokens and the CA, which only `init` mounts.
  clients:
  backups:
  node-0:
  node-1:
  node-2:
  node-3:
