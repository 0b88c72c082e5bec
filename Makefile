# Each target runs a script that documents itself, installs what it needs, and may be run again.
# A new check or benchmark gets a name in scripts/suite instead of a target.
.DEFAULT_GOAL := help
.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*\#\#.*/\1/p' $(lastword $(MAKEFILE_LIST)))
quickstart demo demo-shell demo-down docker-demo e2e failover failover-time compatibility: export CRETO_PROFILE ?= dev
TEST_BINARIES := CRETO_ROCKSDB=$${CRETO_ROCKSDB:-prebuilt} scripts/build/binaries
TESTS := scripts/check/tests
.NOTPARALLEL:

LIST := /^\#\#@/ {printf "\n%s\n", substr($$0, 5)} /^[a-z0-9-]+:.*\#\# / && $$1 !~ /^help/ {printf "  make %-20s %s\n", $$1, $$2}

help: ## the everyday targets
	@awk -F ':.*## ' '/^##@/ && groups++ {exit} $(LIST)' $(MAKEFILE_LIST)
	@printf '\nmake help-all also lists single suites, long checks, benchmarks and the release.\n'

help-all: ## all targets and suites
	@awk -F ':.*## ' '$(LIST)' $(MAKEFILE_LIST)
	@scripts/suite --list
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

# Both tiers together run for longer than they compile, so they get optimised code. It keeps its
# assertions and overflow checks. One codegen unit for each crate takes the least CPU time to compile.
test-all: export CARGO_PROFILE_DEV_OPT_LEVEL := 1
test-all: export CARGO_PROFILE_DEV_CODEGEN_UNITS := 1
test-all: export CARGO_INCREMENTAL := 0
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

##@ Single suites

suite: ## NAME=... runs a part of either tier, a long check or a benchmark; without a name, it lists them
	@scripts/suite $(NAME)

lint: ## all static checks: Rust, Python, shell, JavaScript, licences, charts, alerts, docs
	@scripts/check/lint

e2e: ## the scenarios on Kubernetes; CRETO_KEEP=1 leaves the cluster up
	@scripts/check/e2e

compatibility: ## the stores, backups and receipts of every release open, and give the same results
	@$(TEST_BINARIES) && scripts/check/compatibility

##@ Long checks

explore: ## every exploration on fresh seeds, in rounds of about 15 min; MINUTES=20
	@MINUTES=$(or $(MINUTES),20) $(TESTS) explore

cross-check: ## type-check the CLI for Windows and macOS, and the node for macOS
	@scripts/long/cross-check

rollback: ## build RELEASE=0.9, the previous one; it takes turns with this commit on one chain
	@scripts/long/released rollback $(RELEASE)

opensearch: ## 2,000 generated queries in each syntax, compared with a real OpenSearch
	@$(TEST_BINARIES) && scripts/long/opensearch

witnesses: ## honest and altered histories against the real omniwitness; needs Go and micromamba (8 min)
	@$(TEST_BINARIES) && scripts/long/witnesses

verifier-large: ## the standalone verifier in a browser, with a million entries and a year of ML-DSA cosignatures (12 min)
	@scripts/long/verifier

uptime: ## the soak through gateways: finality within 1 s in 99.9 % of seconds; MINUTES=30
	@scripts/long/under-load soak --minutes $(or $(MINUTES),30) --uptime 99.9

failover: ## two regions under load: a failover, the fence, a switchover and a failback; VALIDATORS=1; needs root (15 min)
	@VALIDATORS=$(or $(VALIDATORS),1) scripts/long/failover

failover-time: ## the time from a restore with --newest to the first write, for ledgers of MIB=16 and ten times that (5 min)
	@$(TEST_BINARIES) && MIB=$(or $(MIB),16) scripts/check/local -s e2e/local/test_failover_time.py

##@ Release

test-release: export CRETO_PROFILE := release
test-release: export CRETO_ROCKSDB := tuned
test-release: ## the stages of test-all that run binaries or images, on release binaries, the demos and the suite hosts; checks image sizes
	@$(TESTS) prepare && $(TESTS) first && $(TESTS) second

plugin: ## kubectl creto with a krew manifest, in target/krew
	@scripts/build/binaries shipped && scripts/release/plugin

verifier: ## build the standalone verifier, target/creto-verifier.html
	@scripts/release/verifier

artifacts: ## a release from a registry on loopback: install, upgrade, back up and restore; needs root (12 min)
	@scripts/long/artifacts

release: test-all test-release ## signed images, charts, archives and SBOMs in target/dist; pushed to CRETO_IMAGE_REPOSITORY if set
	@scripts/release/release
