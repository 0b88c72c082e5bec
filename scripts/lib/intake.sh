# shellcheck shell=bash disable=SC2154
# Four nodes and a gateway with TLS and tokens on loopback, for the checks that write to the intake.
# Source it after env.sh. What `start` starts is killed at the exit.

binaries=${CRETO_BINARIES:-$out/release} samples=config/samples/shippers
for program in "$binaries"/{cretoai,cretoai-node,cretoai-api}; do
    [ -x "$program" ] || die "$program is missing; run make build"
done
require_packages jq curl openssl

# Nodes use fixed ports, so each run takes a loopback address of its own.
host=127.$((192 + $$ % 32)).$(($$ / 32 % 256)).1
work=$(mktemp -d)
export CRETO_SERVER=https://$host:18080 CRETO_CA=$work/ca.crt CRETO_HOME=$work/home NO_PROXY=$host
declare -A pids
finish() {
    local status=$?
    kill -KILL "${pids[@]}" 2>/dev/null || true
    wait 2>/dev/null
    [ $status = 0 ] || tail -n 8 "$work"/*.log >&2 || true
    rm -rf "$work"
}
trap finish EXIT

start() { # NAME COMMAND...
    "${@:2}" >>"$work/$1.log" 2>&1 &
    pids[$1]=$!
}
stop() { # SIGNAL NAME
    kill "-$1" "${pids[$2]}"
    wait "${pids[$2]}" 2>/dev/null || true
    unset "pids[$2]"
}
eventually() { # COMMAND...
    local deadline=$((SECONDS + 180))
    until "$@"; do
        [ $SECONDS -lt $deadline ] || die "timed out: $*"
        sleep 1
    done
}
fetch() { curl --silent --fail --max-time 10 "$@"; }
search() { "$binaries/cretoai" --token "$(cat "$work/auditor")" -o json search "$@"; }
from_sample() { # FILE NAME-OF-TOKEN-AND-TOPIC
    sed "s|https://ledger.example.com|$CRETO_SERVER|; s|/etc/creto/token|$work/$2|
        s|/etc/creto|$work|; s|/run/|$work/|; s|/var/lib/otelcol|$work|
        s|localhost:|$host:|; s|/v1/intake/audit|/v1/intake/$2|" "$samples/$1" >"$work/$1"
}

start_node() { # NUMBER
    start "node-$1" "$binaries/cretoai-node" run --config "$work/chain/node-$1/node.toml" \
        --api-listen "$host:8${1}80"
}
start_gateway() {
    local number nodes=()
    for number in 0 1 2 3; do
        nodes+=(--node "node-$number=https://$host:8${number}80")
    done
    start gateway "$binaries/cretoai-api" --genesis "$work/chain/genesis" "${nodes[@]}" \
        --listen "$host:18080" --metrics-listen "$host:19090" --tokens "$work/tokens.toml" \
        --tls-certificate "$CRETO_CA" --tls-key "$work/tls.key" --access-log --key "$work/gateway.key"
}
start_chain() {
    local name number
    "$binaries/cretoai-node" init --nodes 4 --host "$host" "$work/chain" >/dev/null
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=gateway -keyout "$work/tls.key" \
        -addext "subjectAltName=IP:$host" -out "$CRETO_CA" 2>/dev/null
    for name in otel:submit syslog:submit kubernetes:submit minio:submit auditor:read \
        notary:extract shop:submit; do
        printf %s "$(openssl rand -hex 16)" >"$work/${name%:*}"
        printf '[[token]]\nname = "%s"\nroles = ["%s"]\nsha256 = "%s"\n' "${name%:*}" "${name#*:}" \
            "$(sha256sum <"$work/${name%:*}" | cut -d' ' -f1)"
    done >"$work/tokens.toml"
    openssl rand 32 >"$work/gateway.key"
    start_gateway
    # Nodes accept the senders of entries only from the gateway that they know.
    eventually grep -q 'loaded the key' "$work/gateway.log"
    for number in 0 1 2 3; do
        grep 'loaded the key' "$work/gateway.log" | grep -oE '[0-9a-f]{64}' \
            >"$work/chain/node-$number/gateway"
        start_node $number
    done
    eventually fetch --output /dev/null "http://$host:19090/ready"
}

# Unoptimised, because it compiles faster.
build_go() { # NAME PACKAGE
    (cd e2e/collector && CGO_ENABLED=0 nice -n 19 go build -buildvcs=false -gcflags='all=-N -l' \
        -o "$out/$1" "$2") || die "$1 in e2e/collector failed to build; it needs Go"
}
