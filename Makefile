# Each target runs a script that documents itself, installs what it needs, and may be run again.
.DEFAULT_GOAL := help
.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*\#\#.*/\1/p' $(lastword $(MAKEFILE_LIST)))
quickstart demo demo-shell demo-down docker-demo e2e hosts decade drills platform failover failover-time clients compatibility robustness: export CRETO_PROFILE ?= dev
TEST_BINARIES := CRETO_ROCKSDB=$${CRETO_ROCKSDB:-prebuilt} scripts/build/binaries
TESTS := env -u CRETO_IMAGE_REPOSITORY -u COSIGN_KEY -u COSIGN_PRIVATE_KEY -u COSIGN_PASSWORD scripts/check/tests
.NOTPARALLEL:

LIST := /^\#\#@/ {printf "\n%s\n", substr($$0, 5)} /^[a-z0-9-]+:.*\#\# / && $$1 !~ /^help/ {printf "  make %-20s %s\n", $$1, $$2}

help: ## the everyday targets
	@awk -F ':.*## ' '/^##@/ && groups++ {exit} $(LIST)' $(MAKEFILE_LIST)
	@printf '\nmake help-all also lists single suites, long checks, benchmarks and the release.\n'

help-all: ## all targets
	@awk -F ':.*## ' '$(LIST)' $(MAKEFILE_LIST)
	@printf '\nTimes are for 2 cores, once everything is compiled. docs/how-to/build.md has the details.\n'

##@ Everyday

quickstart: ## build node and CLI, start a chain, audit a period; needs no root
	@scripts/demo/embedded --quickstart

demo: ## the operator and four validators on Kubernetes; without root or CRETO_KUBECONFIG, on the embedded chain
	@scripts/demo/run up

demo-shell: ## a shell in which kubectl, kubectl creto, helm and cretoai reach the demo's Kubernetes
	@scripts/demo/kubernetes shell

demo-down: ## remove what the demo left running
	@scripts/demo/run down

check: ## the quick loop: lint and test the edited crates, and type-check their dependents; BASE=COMMIT
	@scripts/check/quick

test: ## the first tier: every crate, both clients, a real chain behind a gateway, a backup and its restore; needs no root
	@$(TESTS) first

test-all: ## what CI runs: quick lints, make test, then clippy, more seeds, browser, Kubernetes; needs root and Go
	@$(TESTS) prepare && $(MAKE) --no-print-directory test && $(TESTS) second

build: ## the binaries, in target/release, with the tuned RocksDB
	@scripts/build/binaries

images: ## optimised images, without tests; pushes to CRETO_IMAGE_REPOSITORY and prints the helm command
	@scripts/build/images shipped

fmt: ## format the Rust code
	@scripts/cargo fmt --all

##@ Generated files, tools and Docker

crds: ## regenerate the CustomResourceDefinitions, and the page of their fields
	@scripts/cargo run -p cretoai-crds --bin crdgen -- --write
	@CRETO_WRITE=1 scripts/check/lint crd-fields

reference: ## regenerate docs/reference/commands from the help screens
	@CRETO_WRITE=1 scripts/check/lint manual

tools: ## install the compilers (other targets do this themselves)
	@scripts/build/tools

docker-demo: ## config/compose.yaml with NODES=4 or 3; nodes are killed and partitioned, and a backup is restored (2 min)
	@NODES=$(or $(NODES),4) scripts/demo/docker up

docker-demo-down: ## remove it, with its volumes
	@scripts/demo/docker down

##@ Parts of make test-all

suite: ## one suite of either tier; NAME=rust, clients, quickstart, released, anchors, slow, exhaustive, doctests, lint, simulator, browser, robustness, packages, decade, kubernetes, docker or demos
	@$(TESTS) $(NAME)

lint: ## all static checks: Rust, Python, shell, licences, charts, alerts, docs
	@scripts/check/lint

e2e: ## the scenarios on Kubernetes; CRETO_KEEP=1 leaves the cluster up
	@scripts/check/e2e

clients: ## the Python and JavaScript clients, the web page and the HTTP API against a real chain (5 min)
	@$(TEST_BINARIES) && scripts/check/clients

compatibility: ## the stores, backups and receipts of every release open, and give the same results
	@$(TEST_BINARIES) && scripts/check/compatibility

robustness: ## seeded faults of nodes and bucket lose no acknowledged event; SEEDS="1 2" (4 min each)
	@$(TEST_BINARIES) && SEEDS="$(SEEDS)" scripts/check/robustness -s

sim: ## the simulator with faults and Byzantine nodes; SEEDS=3000 SEED_BASE=0 (1 min)
	@scripts/check/sim $(or $(SEEDS),3000) $(or $(SEED_BASE),0)

mutants: ## the simulator must catch every known bug (1 min)
	@scripts/check/sim mutants

##@ Long checks

explore: ## every exploration on fresh seeds, in rounds of about 15 min; MINUTES=20
	@MINUTES=$(or $(MINUTES),20) $(TESTS) explore

model: ## model-check the protocol (8 min)
	@scripts/long/model

last-copy: ## pruning under outages, restarts and key changes in seeded orders; COUNT=200
	@scripts/build/tools weed
	@CRETO_SEEDS=$(or $(COUNT),200) scripts/cargo test -p cretoai-node --features external-tools --test it last_copy

archive-sim: ## the archive's simulator; SEEDS=500 SEED_BASE=0 (5 min)
	@CRETO_SEED=$(or $(SEED_BASE),0) CRETO_SEEDS=$(or $(SEEDS),500) scripts/cargo test -p cretoai-backup --test sim explored

mutants-archive: ## cargo-mutants on the archive's pure rules
	@scripts/long/mutants-archive

histories: ## the operator's disruption rules in random histories; COUNT=100000 MINUTES=20
	@scripts/long/histories $(or $(COUNT),100000) $(or $(MINUTES),20)

fuzz: ## fuzz the decoders and the engine; MINUTES=5
	@scripts/long/fuzz

fuzz-api: ## random requests to the HTTP API; MINUTES=5, SEED
	@$(TEST_BINARIES) && scripts/check/clients fuzz

install-test: ## cargo install from git with and without --locked, and a project that depends on the client (over 40 min)
	@scripts/build/binaries && scripts/check/install --cargo

cross-check: ## type-check the CLI for Windows and macOS, and the node for macOS
	@scripts/long/cross-check

rollback: ## build RELEASE=0.9, the previous one; it takes turns with this commit on one chain
	@scripts/long/released rollback $(RELEASE)

upgrade: ## ledgers from both manifests of 0.9 are upgraded on Kubernetes under a writer; needs root (10 min)
	@scripts/long/upgrade

keycloak: ## OIDC rules and the explorer's sign-in against a real Keycloak; needs Java 25, Maven, Node.js and Chromium (3 min)
	@$(TEST_BINARIES) && scripts/long/keycloak

many-segments: ## an unknown id among 10,000 segments reads at most 50 files (5 min)
	@scripts/cargo test -p cretoai-store --test it among_10_000 -- --ignored --nocapture

power-loss: ## nodes start from STATES=1000 torn-write states of real stores (10 min)
	@scripts/build/tools cargo-nextest
	@CRETO_SEEDS=$(or $(STATES),1000) scripts/cargo nextest run --profile kills -p cretoai-node power_loss::

applications: ## gunicorn with the spool, and slog with both Collector samples, while the gateway is down and a token is rotated (3 min)
	@$(TEST_BINARIES) && scripts/long/applications

import: ## an import of a million events, killed 20 times; its rate and memory
	@scripts/build/binaries && scripts/long/import

log-lives: ## 500 seeded lives of an imported log
	@CRETO_SEEDS=500 scripts/cargo test -p cretoai-cli --test it each_event_of_a_log

alerts: ## five failures among 100,000 addresses fire in a real Prometheus
	@$(TEST_BINARIES) && scripts/long/alerts

opensearch: ## 2,000 generated queries in each syntax, compared with a real OpenSearch
	@$(TEST_BINARIES) && scripts/long/opensearch

shippers: applications ## kube-apiserver, OTel, MinIO and syslog-ng write to the intake while the quorum is lost
	@$(TEST_BINARIES) && scripts/long/shippers

witnesses: ## honest and altered histories against the real omniwitness; needs Go and micromamba (8 min)
	@$(TEST_BINARIES) && scripts/long/witnesses

verifier: ## build the standalone verifier, target/creto-verifier.html
	@scripts/release/verifier

verifier-large: ## that page in a browser, with a million entries and a year of ML-DSA cosignatures (12 min)
	@scripts/long/verifier

soak: ## load with random pod kills and partitions, MINUTES=30; then KILLS=1000 of one node (80 min)
	@scripts/long/under-load soak --minutes $(or $(MINUTES),30)
	@scripts/long/kills $(or $(KILLS),1000)

uptime: ## the soak through gateways: finality within 1 s in 99.9 % of seconds; MINUTES=30
	@scripts/long/under-load soak --minutes $(or $(MINUTES),30) --uptime 99.9

day-two: ## key rotation, scaling, a lost volume and an upgrade under load; RATE=1000 BATCH=50 (12 min)
	@CRETO_OLD_BINARIES="$(OLD)" scripts/long/under-load day-two --rate $(or $(RATE),1000) --batch $(or $(BATCH),50) $(CHANGES)

nat: ## nodes behind NATs, a TURN relay and multicast DNS; needs root (3 min)
	@$(TEST_BINARIES) && scripts/long/nat

hosts: ## four Nodes with NetworkPolicies: a drain, lost hosts, full volumes, restores; needs root and Go (20 min)
	@scripts/long/hosts

decade: ## production.yaml for ten years of a fast clock, day by day (hours)
	@$(TEST_BINARIES) && CRETO_STEP_DAYS=1 scripts/check/local e2e/local/test_decade.py

drills: ## each case of docs/how-to/disaster-recovery.md under load, with six validators in three zones or four in each region; needs root and Go
	@$(TEST_BINARIES) && scripts/check/local e2e/local/test_recoveries.py e2e/local/test_lost_quorum.py
	@scripts/long/hosts -o python_files=drills.py -k two_hosts
	@ZONES=3 scripts/long/hosts -o python_files=drills.py
	@ZONES=3 scripts/long/hosts -o python_files=zones.py
	@VALIDATORS=4 scripts/long/failover

platform: ## a namespace with strict policies, a new storage class, each kill of the operator; needs root (15 min)
	@scripts/cargo test -p cretoai-operator --lib -- --ignored no_single_kill
	@scripts/long/platform

failover: ## two regions under load: a failover, the fence, a switchover and a failback; VALIDATORS=1; needs root (15 min)
	@VALIDATORS=$(or $(VALIDATORS),1) scripts/long/failover

failover-clouds: ## a witnessed failover and switchover without Kubernetes, on a mock of each cloud's replication
	@$(TEST_BINARIES) && CRETO_CLOUDS=all scripts/check/local e2e/local/test_replication.py

failover-time: ## the time from a restore with --newest to the first write, for ledgers of MIB=16 and ten times that (5 min)
	@$(TEST_BINARIES) && MIB=$(or $(MIB),16) scripts/check/local -s e2e/local/test_failover_time.py

owners-nat: ## four owners in two clusters, one behind a NAT; needs root (3 min)
	@scripts/long/owners-nat

prometheus-operator: ## alerts through the real Prometheus Operator; CRETO_PICTURES=1 redraws the dashboards; needs root (8 min)
	@scripts/long/prometheus-operator

audit: ## known vulnerabilities, from the RustSec database or a copy in DB=DIRECTORY
	@scripts/check/audit $(DB)

##@ Benchmarks

bench: ## writes and queries beside PostgreSQL and VictoriaLogs; a fleet of shippers; latency and throughput; up to 16 nodes; distance; allocations (45 min)
	@scripts/bench/run questions && scripts/bench/run fleet && scripts/bench/run && scripts/bench/run scale && scripts/bench/run costs

years: ## lasting bytes per payload, and chains of 1 and 10 million records (20 min, 12 GB of disk)
	@scripts/bench/run years

bench-flood: ## the cost to clients of a member that floods forged votes (2 min)
	@scripts/bench/run flood

compare: ## Creto beside etcd and CometBFT under the same load (3 min)
	@scripts/bench/run compare

streams: ## 50 stream readers while a node is killed (1 min)
	@scripts/bench/run streams

fleet: ## the operator with 500 idle clusters (6 min)
	@scripts/long/fleet

##@ Release

test-release: export CRETO_PROFILE := release
test-release: export CRETO_ROCKSDB := tuned
test-release: ## the stages of test-all that run binaries or images, on release binaries, and the demos and make hosts; checks image sizes
	@$(TESTS) prepare && $(TESTS) first && $(TESTS) second

plugin: ## kubectl creto with a krew manifest, in target/krew
	@scripts/build/binaries shipped && scripts/release/plugin

artifacts: ## a release from a registry on loopback: install, upgrade, back up and restore; needs root (12 min)
	@scripts/long/artifacts

release: test-all test-release ## signed images, charts, archives and SBOMs in target/dist; pushed to CRETO_IMAGE_REPOSITORY if set
	@scripts/release/release
