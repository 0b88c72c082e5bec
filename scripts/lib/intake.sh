# shellcheck shell=bash disable=SC2154
# The ledger of production.yaml with four nodes on loopback, for the checks that write to the intake.
# Source it after env.sh. What `start` starts is killed at the exit.
. scripts/lib/collector.sh

binaries=${CRETO_BINARIES:-$out/release} samples=config/samples/shippers
for program in "$binaries"/cretoai{,-node,-api,-backup,-e2e}; do
    [ -x "$program" ] || die "$program is missing; run make build"
done
require_packages jq curl openssl
install_s3_server

# The pods use fixed ports, so each run takes a loopback network of its own. Shippers run at $host.
network=127.$((192 + $$ % 32)).$(($$ / 32 % 256))
host=$network.1 gateway=$network.50
work=$(mktemp -d)
export CRETO_SERVER=https://$gateway:8080 CRETO_CA=$work/ca.crt CRETO_HOME=$work/home
export NO_PROXY=$host,$gateway,$network.10,$network.80,$network.90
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
search() { "$binaries/cretoai" --token "$(cat "$work/auditor.token")" -o json search "$@"; }
from_sample() { # FILE NAME-OF-TOKEN-AND-TOPIC
    sed "s|https://ledger.example.com|$CRETO_SERVER|; s|/etc/creto/token|$work/$2.token|
        s|/etc/creto|$work|; s|/run/|$work/|; s|/var/lib/[a-z-]*|$work|
        s|localhost:|$host:|; s|/v1/intake/audit|/v1/intake/$2|" "$samples/$1" >"$work/$1"
}
# Gives a client a new token, and revokes the old one without an overlap.
rotate_token() { # CLIENT
    local old new
    old=$(sha256sum <"$work/$1.token" | cut -d' ' -f1)
    openssl rand -hex 32 | tr -d '\n' >"$work/$1.token"
    new=$(sha256sum <"$work/$1.token" | cut -d' ' -f1)
    grep -rl "$old" "$work"/gateway-*/ | xargs sed -i "s/$old/$new/"
}
is_revoked() { # TOKEN
    [ "$(curl --silent --max-time 10 --cacert "$CRETO_CA" --output /dev/null --write-out '%{http_code}' \
        --oauth2-bearer "$1" "$CRETO_SERVER/v1/status")" = 401 ]
}

start_pod() { start "$1" "$work/$1/run"; } # NAME
start_node() { start_pod "node-$1"; }      # NUMBER
start_gateway() { start_pod gateway-0; }
# Each client is a copy of the manifest's shipper. Shippers write to the first gateway.
start_chain() { # CLIENTS-AND-THEIR-TOPICS [FIELDS-TO-SCALE]
    local pod scale
    scale=$(jq '{replicas: 4} + .' <<<"${2:-{\}}")
    (use_python_packages clients && use_harness &&
        python -m harness.production "$work" "$network" "$binaries" --shippers "$1" --scale "$scale")
    for pod in bucket node-{0..3}; do start_pod "$pod"; done
    eventually fetch --output /dev/null "http://$network.10:9090/ready"
    for pod in "$work"/{archiver,history-*,gateway-*}/run; do
        pod=${pod%/run} && start_pod "${pod##*/}"
    done
    eventually fetch --output /dev/null "http://$gateway:9090/ready"
}
