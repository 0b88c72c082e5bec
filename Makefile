# The few verbs that a person types; each is a script that says what it does, and each may be run again.
.DEFAULT_GOAL := help
.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*\#\#.*/\1/p' $(lastword $(MAKEFILE_LIST)))

help: ## this list
	@printf 'Times are for 2 cores; the first run of anything also compiles RocksDB, AWS-LC and the local Kubernetes once (about 30 min).\n\n'
	@sed -n 's/^\([a-z0-9-]*\):.*## \(.*\)/\1\t\2/p' $(MAKEFILE_LIST) | awk -F'\t' '{printf "  make %-19s %s\n", $$1, $$2}'
	@printf '\nCRETO_KUBECONFIG names a cluster that make demo uses instead of the local one; CRETO_IMAGE_REPOSITORY where it takes its images from.\n'

demo: ## a live quorum of 4 nodes on Kubernetes, shown step by step and left running (2 min; first time 34 min)
	@scripts/demo/kubernetes up

demo-down: ## removes what the demo made (5 s)
	@scripts/demo/kubernetes down

docker-demo: ## the same without Kubernetes: config/compose.yaml with NODES=3 or 4, a gateway and Prometheus beside them; nodes are killed and cut off (1 min)
	@NODES=$(or $(NODES),3) scripts/demo/docker up

docker-demo-down: ## removes it, with its volumes (10 s)
	@scripts/demo/docker down

test: ## everything: format, lints, licences, tests, simulator, generated files, charts, Docker, clients, e2e; ends with a count (22 min; first time about 65 min)
	@scripts/check/all

e2e: ## only the scenarios on a real Kubernetes; CRETO_KEEP=1 leaves it up (5 min)
	@scripts/check/e2e

clients: ## the clients for Python and JavaScript, and the HTTP API under random requests, against a real chain (1 min)
	@scripts/build/binaries && scripts/check/clients

nat: ## two of four nodes behind NATs, with a relay (coturn) that fails, and four that find each other by multicast DNS, in networks of their own; a table of latencies; needs root (3 min)
	@scripts/build/binaries && scripts/long/nat

owners-nat: ## four owners of one chain in two local Kubernetes clusters, one of them behind a NAT; needs root (3 min)
	@scripts/long/owners-nat

prometheus-operator: ## the real Prometheus Operator, Prometheus and Alertmanager watch a chain that loses its quorum, and then has an attacker; CRETO_PICTURES=1 draws the dashboards anew; needs root (8 min; first time 15 min)
	@scripts/long/prometheus-operator

soak: ## four nodes under load while pods are killed and cut off at random, MINUTES=30; then a lone one is killed KILLS=1000 times, and stopped as often (80 min)
	@scripts/long/under-load soak --minutes $(or $(MINUTES),30)
	@scripts/long/kills $(or $(KILLS),1000)

day-two: ## a cluster gets new keys, grows, shrinks, loses a volume and is upgraded under load; a table of outages; RATE=1000 BATCH=50 (12 min)
	@CRETO_OLD_BINARIES="$(OLD)" scripts/long/under-load day-two --rate $(or $(RATE),1000) --batch $(or $(BATCH),50) $(CHANGES)

fleet: ## the operator with 500 idle clusters: its writes, memory and CPU use; the API server is real, the nodes only answer the operator (6 min)
	@scripts/long/fleet

uptime: ## the same with gateways: a payload must be final within 1 s in 99.9 % of all seconds; MINUTES=30 (30 min)
	@scripts/long/under-load soak --minutes $(or $(MINUTES),30) --uptime 99.9

sim: ## the engine in the simulator, with faults and attackers; SEEDS=3000 SEED_BASE=0 name the runs (3 min)
	@scripts/check/sim $(or $(SEEDS),3000) $(or $(SEED_BASE),0)

mutants: ## the engine with each known fault built in: the simulator must notice every one (3 min)
	@scripts/check/sim mutants

model: ## the protocol as an explicit-state model, all states within bounds (8 min)
	@scripts/long/model

histories: ## the operator's rules for restarts in random histories of faults, drains and rollouts; COUNT=100000, or as many as MINUTES allow (20 min)
	@scripts/long/histories $(or $(COUNT),100000) $(or $(MINUTES),20)

fuzz: ## mutated bytes for the decoders and the engine; MINUTES=5, shared by the targets (7 min)
	@scripts/long/fuzz

fuzz-api: ## random requests to the HTTP API of a real chain, from a new seed or SEED; MINUTES=5 (7 min)
	@scripts/build/binaries && scripts/check/clients fuzz

bench: ## the specification's figures with three nodes and with four, on loopback; a table and target/bench/bench.json (6 min)
	@scripts/bench/run

bench-flood: ## what clients notice of a member that sends 2,000 forged votes a second to each other one; fails at 1.5 times the p99 (2 min)
	@scripts/bench/run flood

compare: ## Creto beside etcd and CometBFT under the same load, in turn, with ratios (3 min; first time 8 min)
	@scripts/bench/run compare

streams: ## 50 readers of the chain, half of them slow, while a node is killed: each gets every record once; then the time that a gateway adds (3 min)
	@scripts/bench/run streams && scripts/bench/run gateway

build: ## the binaries in target/release (1 min; first time 20 min)
	@scripts/build/binaries

plugin: ## kubectl creto as an archive with a krew manifest, in target/krew (1 min)
	@scripts/build/binaries && scripts/release/plugin

images: ## the images, with their sizes; loaded into the local Kubernetes when it is up (1 min)
	@scripts/build/binaries && scripts/build/images

lint: ## format, clippy with warnings denied, licences and sources of dependencies, charts, alerts, dashboards, documents (3 min)
	@scripts/check/lint

fmt: ## formats the Rust code (5 s)
	@scripts/cargo fmt --all

crds: ## writes the generated CustomResourceDefinitions (1 min)
	@scripts/cargo run --release -p cretoai-crds --bin crdgen -- --write

audit: ## known vulnerabilities of dependencies; fetches the RustSec database, or reads the copy of it in DB=FOLDER (1 min)
	@scripts/check/audit $(DB)

release: ## images, charts and programs with lists of their parts, signed, in target/dist; pushed where CRETO_IMAGE_REPOSITORY is set (10 min)
	@scripts/release/release

tools: ## installs what the other verbs need (30 s; they do this themselves)
	@scripts/build/tools
