# A chain in Docker: three nodes, a gateway and Prometheus; with the profile `four`, four nodes. It needs Docker Engine 25 and
# Compose 2.24 or later.
#
#   docker compose -f config/compose.yaml up -d                  three nodes; the first time builds the images (about 25 minutes)
#   docker compose -f config/compose.yaml --profile four up -d   four nodes
#   docker compose -f config/compose.yaml --profile four down -v removes everything, the chain with it
#
# Three nodes tolerate no faulty one (f = 0): nothing is lost or forked when one is away, and nothing becomes final until it is
# back. Four tolerate one. A chain keeps the number of nodes that it was made with: `down -v` comes before a change.
#
# `make docker-demo` does it all and shows it. These variables change what runs:
#   CRETO_NODE_IMAGE        an image of the node, instead of building one
#   CRETO_API_IMAGE         the same of the gateway
#   CRETO_PROMETHEUS_IMAGE  an image of Prometheus
#   CRETO_CLIENT_PORT       where the gateway serves clients on this machine (8080); empty: any free port. `docker compose port` tells it
#   CRETO_PROMETHEUS_PORT   the same of Prometheus (9090)
name: creto

x-confined: &confined
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-program: &program
  <<: *confined
  image: ${CRETO_NODE_IMAGE:-cretoai-node}
  build: {context: .., dockerfile: images/Containerfile, target: node}

# Makes keys, genesis and configuration, each node's in a volume of its own, and does nothing once they are there. Root's only
# power here is to give a node's folder to the user that the node runs as.
x-init: &init
  <<: *program
  user: "0:0"
  cap_add: [CHOWN]
  network_mode: none

x-node: &node
  <<: *program
  command: [run, --config, /data/node.toml]
  restart: unless-stopped
  # A node that is told to stop serves on for 3 s and hands its work over.
  stop_grace_period: 20s
  depends_on:
    init: {condition: service_completed_successfully}
  # Healthy is a node that serves clients, which needs a quorum.
  healthcheck:
    test: [CMD, /usr/bin/cretoai-node, ready]
    interval: 5s
    timeout: 5s
    retries: 3
    start_period: 60s
    start_interval: 1s
  ports: ["127.0.0.1::8080"]

services:
  # It comes before `init`, which then finds a chain of four.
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

  # Clients speak to it. It sends a payload to another node when one does not answer, and believes no single node.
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
    volumes: ["chain:/chain:ro"]
    ports: ["127.0.0.1:${CRETO_CLIENT_PORT-8080}:8080"]

  # The alerts of the Helm chart; `docs/runbooks` says what they mean.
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
  # The admin key and the control key, which only `init` sees.
  admin:
  control:
  node-0:
  node-1:
  node-2:
  node-3:
