# shellcheck shell=bash
# The test suites. Each is a list of stages, installs what it needs, and expects the programs to be
# built. Source it after stages.sh.

: "${logs:?}" "${out:?}" "${built:?}" "${profile:?}" "${architecture:?}"
# Selecting targets of the whole workspace, with the features of the programs' build, reuses it.
test_build=(--workspace --features external-tools --color never ${CI:+--locked})

# The first tier.

suite-rust() {
    [ "$profile" = dev ] || return 0
    local selected="default()" install=install_s3_server
    if ! scripts/build/tools --prebuilt weed && ! has_python; then
        not_tested "backups to an S3 server" "$NO_PYTHON"
        selected+=" - (package(cretoai-node) & test(/^backup::/))" install=true
    fi
    stage "S3 server" no_tests "$install" &&
        stage "nextest" no_tests scripts/build/tools cargo-nextest &&
        stage "build tests" no_tests "$CARGO" nextest run --no-run "${test_build[@]}" &&
        stage "rust" nextest_tests nextest 1 "$selected"
    stage "generated CRDs" no_tests "$out/$built/crdgen" --check
}

suite-clients() {
    local languages=()
    if has_python; then languages+=(python); else not_tested "the Python client" "$NO_PYTHON"; fi
    if has_node; then languages+=(javascript); else not_tested "the JavaScript client" "$NO_NODE"; fi
    [ ${#languages[@]} = 0 ] || stage "clients" scenarios env CRETO_TIER=1 scripts/check/clients "${languages[@]}"
}

suite-quickstart() { stage "quickstart" scenarios scripts/check/tutorials docs/start/quickstart.md; }

# The second tier.

suite-released() {
    has_python || { not_tested "released data" "$NO_PYTHON" && return; }
    stage "compatibility" pytest_tests scripts/check/compatibility
}

suite-local() {
    has_python || { not_tested "local" "$NO_PYTHON" && return; }
    stage "local" pytest_tests scripts/check/local
}

suite-slow() {
    [ "$profile" = dev ] || return 0
    # npm installs Azurite.
    use_node
    stage "servers" no_tests scripts/build/tools azurite-blob cargo-nextest minio turnserver weed
    build_byzantine_node
    stage "slow rust" nextest_tests nextest 2 "($SECOND_TIER) - ($DETERMINISTIC)"
}

suite-exhaustive() {
    source_stage "exhaustive rust" nextest_tests run_nextest idle 2 "($SECOND_TIER) & ($DETERMINISTIC)"
}

# `default()` would not do here, because the profile `idle` cannot inherit the filter of `tier`.
FIRST_TIER=$(sed -n '/^default-filter = """/,/"""$/{s/^default-filter = //; s/"""//; p}' .config/nextest.toml)
SECOND_TIER="not ($FIRST_TIER) | test(/_explored$/)"
# These tests only compute. They read no clock and start no server, so a starved one still passes.
DETERMINISTIC='package(/^cretoai-(archive|consensus.*|roster|types|verify)$/)
    | binary_id(cretoai-backup::sim) | (package(cretoai-operator) & test(/^cluster::plan::/))
    | binary_id(cretoai-ledger::budget) | (package(cretoai-gateway) & test(/^quorum::relay::tests::/))
    | test(every_vector_is_accepted_or_refused_as_it_says)'

suite-doctests() { source_stage "doctests" doc_tests "$CARGO" test --doc --no-fail-fast "${test_build[@]}"; }

suite-lint() {
    source_stage "quick lints" no_tests scripts/check/lint quick
    suite-slow-lint
}

# `make test-all` has run the quick lints before the first tier.
suite-slow-lint() {
    local check
    for check in monitoring manual clippy fuzz-targets; do
        source_stage "$check" no_tests scripts/check/lint "$check"
    done
    source_stage "rustdoc" no_tests scripts/check/lint rustdoc
}

suite-simulator() {
    local count=3000
    [ "$profile" != dev ] || count=200
    source_stage "mutants" scenarios "$out/debug/cretoai-sim" mutants
    stage "simulator" scenarios "$out/$built/cretoai-sim" seeds --seeds "$count" --base 0
}

# The first tier compares the verifiers too. A release and `make explore` do so on more seeds.
suite-browser() {
    local parts=(browser api packages exhaustive)
    [ "$profile" = dev ] || parts+=(verifiers)
    stage "browser and API" scenarios scripts/check/clients "${parts[@]}"
}

suite-robustness() { stage "robustness" pytest_tests scripts/check/robustness; }

suite-packages() {
    stage "install" scenarios scripts/check/install
    stage "tutorials" scenarios scripts/check/tutorials docs/start/{receipts,repair}.md docs/how-to/analytics.md
}

suite-kubernetes() {
    local selection=all
    [ "$profile" != dev ] || selection=distinct
    stage "kubernetes" suites scripts/check/e2e "$selection"
}

suite-decade() { stage "decade" pytest_tests scripts/check/local -m decade; }

# Only `make test-release` runs the following. The demos repeat faults that other suites cover.

suite-docker() {
    scripts/lib/with-docker true || [ $? != 77 ] || { not_tested "Docker" "no Docker Engine can run here" && return; }
    stage "docker" scenarios scripts/demo/docker test
}

suite-demos() {
    stage "embedded demo" no_tests scripts/demo/embedded --no-build
    stage "kubernetes demo" suites scripts/check/e2e tutorial
}

# It prints the specification's figures. They depend on the host, so only an error fails it.
suite-benchmark() {
    [ "$CRETO_ROCKSDB $architecture" != "tuned amd64" ] || stage "old CPU" no_tests names_an_old_cpu
    stage "benchmark" no_tests scripts/bench/run --runs 1
}

# `make explore`: every exploration on fresh seeds. A round that has begun is finished, and further
# rounds begin until MINUTES have passed. It stops after a round that fails.
suite-explore() {
    local end=$((SECONDS + 60 * ${MINUTES:-20})) seed
    use_node
    stage "servers" no_tests scripts/build/tools cargo-nextest minio weed || return
    while true; do
        seed=$(od -An -N4 -tu4 /dev/urandom | tr -d ' ')
        say "explore: this round has CRETO_SEED=$seed"
        explore_round "$seed" && [ $SECONDS -lt $end ] || return
    done
}

explore_round() { # SEED
    local -x CRETO_SEED=$1 PROPTEST_RNG_SEED=$1
    local status=0
    stage "rust $1" nextest_tests nextest 2 "$SEEDED_TESTS | $PROPERTY_TESTS" || status=1
    stage "simulator $1" scenarios "$out/$built/cretoai-sim" seeds --seeds 200 --base "$1" || status=1
    stage "verifiers $1" scenarios scripts/check/clients verifiers || status=1
    stage "API $1" scenarios env MINUTES=1 SEED="$1" scripts/check/clients fuzz || status=1
    stage "robustness $1" pytest_tests env SEEDS="$1" scripts/check/robustness -k test_robustness || status=1
    return $status
}

# The tests that read CRETO_SEED.
SEEDED_TESTS='test(/_explored$/) | test(kills_lose_nothing_that_was_called_final)'
# The modules with tests that proptest generates.
PROPERTY_TESTS='package(cretoai-control) | package(cretoai-types) | test(/^(agree|config|encoding|transport::nat::turn)::/)'

# What the suites share.

NO_NODE="Node.js 26 or later is missing"
NO_PYTHON="Python 3.15 or later with its venv module is missing"
has_node() { scripts/build/tools --prebuilt node; }
has_python() { venv_python >/dev/null; }

build_byzantine_node() {
    [ -n "${has_byzantine_node-}" ] || stage "build byzantine" no_tests scripts/build/binaries byzantine
    has_byzantine_node=yes
}

# Many tests wait for timers and servers, so two share each CPU.
nextest() { # TIER FILTER
    NEXTEST_TEST_THREADS=$((2 * $(nproc))) run_nextest tier "$1" "$2" scripts/lib/with-s3
}

run_nextest() { # PROFILE TIER FILTER [WRAPPER]
    local status report=$out/nextest/$1/junit.xml host options=()
    host=$(rustc --print host-tuple | tr 'a-z-' 'A-Z_')
    [ "$2" != 1 ] || options=(--tool-config-file "creto:$PWD/.config/nextest-mixed.toml")
    rm -f "$report"
    env CRETO_TIER="$2" CRETO_CPU_REPORT="$CRETO_JUNIT.cpu" "CARGO_TARGET_${host}_RUNNER=scripts/lib/cpu-time" \
        "${@:4}" "$CARGO" nextest run --profile "$1" --ignore-default-filter --filterset "$3" \
        "${options[@]}" "${test_build[@]}"
    status=$?
    mv "$report" "$CRETO_JUNIT.xml"
    return $status
}

# The tuned RocksDB would end with SIGILL on such a CPU. The C library hides the instructions.
names_an_old_cpu() {
    local output
    output=$(GLIBC_TUNABLES=glibc.cpu.hwcaps=-SSE4_2 "$out/$built/cretoai-node" version 2>&1)
    [ $? = 1 ] && grep 'needs a processor with SSE 4.2' <<<"$output"
}
