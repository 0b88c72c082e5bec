# A chain in Docker: three nodes, a gateway and Prometheus; with the profile `four`, four nodes. It needs Docker Engine 25 and
# Compose 2.24 or later.
#
#   docker compose -f config/compose.yaml up -d                  three nodes; the first time builds the images (about 25 minutes)
#   docker compose -f config/compose.yaml --profile four up -d   four nodes
#   docker compose -f config/compose.yaml --profile four down -v removes everything, including the chain
#
# Three nodes tolerate no faults (f = 0): while one is down, nothing is lost or forked, but nothing
# is finalized. Four tolerate one. A chain keeps the node count that it was created with: run
# `down -v` before changing it.
#
# `make docker-demo` runs a demonstration with this file. Environment variables:
#   CRETO_NODE_IMAGE        a node image to use instead of building one
#   CRETO_API_IMAGE         likewise for the gateway
#   CRETO_PROMETHEUS_IMAGE  the Prometheus image
#   CRETO_BACKUPS           an absolute path for the backups, instead of the volume `backups`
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

# Generates the keys, genesis and configuration, with one volume per node, unless they exist. Root's
# only capability here is CHOWN, to give each node's directory to the user that the node runs as.
x-init: &init
  <<: *program
  user: "0:0"
  cap_add: [CHOWN]
  network_mode: none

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
  ports: ["127.0.0.1::8080"]

services:
  # Runs before `init`, which then finds an existing four-node chain.
  init-four:
    <<: *init
    profiles: [four]
    command: [init, --if-missing, --nodes, "4", --host, "node-0,node-1,node-2,node-3", --data-dir, /data, --owner, "65532:65532", /chain]
    volumes:
      - chain:/chain
      - admin:/chain/admin
      - control:/chain/control
      - node-0:/chain/node-0
      - node-1:/chain/node-1
      - node-2:/chain/node-2
      - node-3:/chain/node-3

  init:
    <<: *init
    command: [init, --if-missing, --nodes, "3", --host, "node-0,node-1,node-2", --data-dir, /data, --owner, "65532:65532", /chain]
    volumes:
      - chain:/chain
      - admin:/chain/admin
      - control:/chain/control
      - node-0:/chain/node-0
      - node-1:/chain/node-1
      - node-2:/chain/node-2
    depends_on:
      init-four: {condition: service_completed_successfully, required: false}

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
    profiles: [four]
    volumes: ["node-3:/data"]

  # Raises the protocol version of a new chain once its nodes are ready, and leaves any other chain
  # as it is. To raise that: docker compose -f config/compose.yaml run --rm protocol 3
  protocol:
    <<: *program
    user: "0:0"
    entrypoint: [/usr/bin/cretoai-node, protocol, --dir, /chain, --node, "{name}:9000"]
    command: [--if-new]
    volumes: ["chain:/chain", "admin:/chain/admin:ro", "control:/chain/control:ro"]
    depends_on:
      node-0: {condition: service_started}
      node-1: {condition: service_started}
      node-2: {condition: service_started}
      node-3: {condition: service_started, required: false}

  # Runs cretoai-backup with a directory as its bucket; docs/how-to/without-kubernetes.md has the steps.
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
      CRETO_NODE_ADDRESS: http://{name}:8080
    restart: unless-stopped
    stop_grace_period: 20s
    depends_on:
      init: {condition: service_completed_successfully}
      protocol: {condition: service_completed_successfully, required: false}
    volumes: ["chain:/chain:ro"]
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
  # The admin key and the control key, which only `init`, `protocol` and `backup` mount.
  admin:
  control:
  backups:
  node-0:
  node-1:
  node-2:
  node-3:
