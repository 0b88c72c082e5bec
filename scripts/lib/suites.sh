# shellcheck shell=bash
# The test suites. Each is a list of stages, installs what it needs, and expects the programs to be
# built. Source it after stages.sh.

: "${logs:?}" "${out:?}" "${built:?}" "${profile:?}" "${architecture:?}"
# Selecting targets of the whole workspace, with the features of the programs' build, reuses it.
test_build=(--workspace --features external-tools --color never ${CI:+--locked})

# The first tier.

suite-rust() {
    [ "$profile" = dev ] || return 0
    local excluded install=install_s3_server
    excluded=$(second_tier_filter)
    if ! scripts/build/tools --prebuilt weed && ! has_python; then
        not_tested "backups to an S3 server" "$NO_PYTHON"
        excluded+=" | (package(cretoai-node) & test(/^backup::/))" install=true
    fi
    stage "S3 server" no_tests "$install" &&
        stage "nextest" no_tests scripts/build/tools cargo-nextest &&
        stage "build tests" no_tests "$CARGO" nextest run --no-run "${test_build[@]}" &&
        stage "rust" nextest_tests nextest 1 "not ($excluded)"
    stage "generated CRDs" no_tests "$out/$built/crdgen" --check
}

suite-clients() {
    local languages=()
    if has_python; then languages+=(python); else not_tested "the Python client" "$NO_PYTHON"; fi
    if has_node; then languages+=(javascript); else not_tested "the JavaScript client" "$NO_NODE"; fi
    [ ${#languages[@]} = 0 ] || stage "clients" scenarios scripts/check/clients "${languages[@]}"
}

suite-released() {
    local markers="not rustdoc"
    stage "README" scenarios scripts/check/tutorials README.md
    has_python || { not_tested "released data" "$NO_PYTHON" && return; }
    has_node || markers+=" and not javascript"
    stage "compatibility" pytest_tests scripts/check/compatibility -m "$markers"
}

suite-anchors() {
    has_python || { not_tested "anchors" "$NO_PYTHON" && return; }
    stage "anchors" pytest_tests scripts/check/anchors
}

# The second tier.

suite-slow() {
    [ "$profile" = dev ] || return 0
    # npm installs Azurite.
    use_node
    stage "servers" no_tests scripts/build/tools azurite-blob cargo-nextest minio turnserver weed
    build_byzantine_node
    stage "slow rust" nextest_tests nextest 2 "$(second_tier_filter) | test(/_explored$/)"
    stage "doctests" doc_tests "$CARGO" test --doc --no-fail-fast "${test_build[@]}"
}

suite-lint() {
    local check
    for check in format circles stages cpu-check python shell licences charts monitoring documents manual clippy fuzz-targets; do
        source_stage "$check" no_tests scripts/check/lint "$check"
    done
    stage "rustdoc" no_tests scripts/check/lint rustdoc
    stage "rust interfaces" pytest_tests scripts/check/compatibility -m rustdoc
}

suite-simulator() {
    local seed count=3000 record=crates/consensus-sim/explored-seed.txt
    seed=$(source_seed crates/{consensus,consensus-sim,types}/src)
    if [ "$profile" = dev ] && grep -qx "$seed" "$record"; then count=200; fi
    source_stage "mutants" scenarios "$out/debug/cretoai-sim" mutants
    stage "simulator" scenarios "$out/$built/cretoai-sim" seeds --seeds "$count" --base "$seed" &&
        { grep -qx "$seed" "$record" || say "to run fewer seeds until the engine changes, put $seed into $record"; }
}

suite-browser() {
    stage "browser and API" scenarios scripts/check/clients browser api packages verifiers
}

suite-robustness() { stage "robustness" pytest_tests scripts/check/robustness; }

suite-packages() {
    stage "install" scenarios scripts/check/install
    stage "tutorials" scenarios scripts/check/tutorials docs/start/quickstart.md docs/how-to/analytics.md
    stage "embedded demo" no_tests scripts/demo/embedded --no-build
}

suite-docker() { stage "docker" scenarios scripts/demo/docker test; }

suite-kubernetes() { stage "kubernetes" suites scripts/check/e2e all; }

# It prints the specification's figures. They depend on the host, so only an error fails it.
suite-benchmark() {
    [ "$CRETO_ROCKSDB $architecture" != "tuned amd64" ] || stage "old CPU" no_tests names_an_old_cpu
    stage "benchmark" no_tests scripts/bench/run --runs 1
}

# What the suites share.

NO_NODE="Node.js 20.19 or later is missing"
NO_PYTHON="Python 3.11 or later with its venv module is missing"
has_node() { scripts/build/tools --prebuilt node; }
has_python() { venv_python >/dev/null; }

build_byzantine_node() {
    [ -n "${has_byzantine_node-}" ] || stage "build byzantine" no_tests scripts/build/binaries byzantine
    has_byzantine_node=yes
}

# Many tests wait for timers and servers, so two share each CPU.
nextest() { # TIER FILTER
    local status report=$out/nextest/tier/junit.xml
    rm -f "$report"
    CRETO_TIER=$1 scripts/lib/with-s3 "$CARGO" nextest run --profile tier --filterset "$2" \
        --test-threads $((2 * $(nproc))) "${test_build[@]}"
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
