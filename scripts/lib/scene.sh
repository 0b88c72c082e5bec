# shellcheck shell=bash
# What scripts/long/nat, scripts/long/owners-nat and scripts/long/prometheus-operator share: networks with NATs between them, checks of one line each, and
# clients. A script sets `folder`, where its log is, and has a function `explain` that prints what it knows of a failure.

passed=0 failed=0

within() { # SECONDS COMMAND...: tries until it succeeds
    local end=$((SECONDS + $1))
    shift
    until "$@"; do [ $SECONDS -lt $end ] && sleep .3 || return 1; done
}
milliseconds() { date +%s%3N; }

# The command stands in a condition, where errexit does not act: each function that it names is a chain of && for that.
check() { # SENTENCE COMMAND...
    local sentence=$1 result=ok began
    began=$(milliseconds)
    shift
    echo "== $sentence" >>"$folder/log"
    if "$@" >>"$folder/log" 2>&1; then
        passed=$((passed + 1))
    else
        failed=$((failed + 1)) result=FAILED
        explain >>"$folder/log" 2>&1 || true
    fi
    printf '  %-6s  %5.1f s  %s\n' $result "$(($(milliseconds) - began))e-3" "$sentence"
}

# The network outside of the NATs, and empty networks of these names. All of them go with the mounts of this process.
make_middle() { # NETWORK...
    mount -t tmpfs -o mode=755 tmpfs /run
    local name
    for name in internet "$@"; do ip netns add "$name" && ip -n "$name" link set lo up; done
    ip -n internet link add middle type bridge
    ip -n internet link set middle up
}

join_middle() { # NETWORK INTERFACE ADDRESS
    ip -n internet link add "to-$1" type veth peer name "$2" netns "$1" &&
        ip -n internet link set "to-$1" master middle up &&
        ip -n "$1" addr add "$3/24" dev "$2" && ip -n "$1" link set "$2" up
}

# Each destination sees another port, and only answers come in.
make_nat() { # NAT NETWORK OUTSIDE-ADDRESS
    join_middle "$1" wan "$3"
    ip -n "$1" link add lan type veth peer name eth0 netns "$2"
    ip -n "$1" addr add 192.168.7.1/24 dev lan && ip -n "$1" link set lan up
    ip -n "$2" addr add 192.168.7.2/24 dev eth0 && ip -n "$2" link set eth0 up
    ip -n "$2" route replace default via 192.168.7.1
    ip netns exec "$1" sysctl -qw net.ipv4.ip_forward=1
    ip netns exec "$1" iptables -t nat -A POSTROUTING -o wan -j MASQUERADE --random-fully
    local chain
    for chain in INPUT FORWARD; do
        ip netns exec "$1" iptables -A $chain -i wan -m conntrack ! --ctstate ESTABLISHED,RELATED -j DROP
    done
}

# Submits payloads at a node, eight at a time. All of them have to be final.
load() { # NETWORK ADDRESS COUNT
    ip netns exec "$1" python3 - "$2" "$3" <<'PYTHON'
import concurrent.futures, http.client, os, sys, threading, time

address, count = sys.argv[1], int(sys.argv[2])
mine = threading.local()

def submit(_):
    began = time.monotonic()
    try:
        if not hasattr(mine, "http"):
            mine.http = http.client.HTTPConnection(address, 8080, timeout=10)
        headers = {"Content-Type": "application/octet-stream"}
        mine.http.request("POST", "/v1/payloads?wait=8000", os.urandom(100), headers)
        answer = mine.http.getresponse().read()
    except (OSError, http.client.HTTPException) as error:
        del mine.http
        answer = repr(error).encode()
    final = b'"status":"final"' in answer
    if not final:
        print(answer.decode(errors="replace"))
    return final, time.monotonic() - began

with concurrent.futures.ThreadPoolExecutor(8) as pool:
    results = list(pool.map(submit, range(count)))
times = sorted(took * 1000 for _, took in results)
final = sum(final for final, _ in results)
p50, p99 = times[count // 2], times[count * 99 // 100]
print(f"{final} of {count} final, p50 {p50:.1f} ms, p99 {p99:.1f} ms")
sys.exit(final != count)
PYTHON
}
measure() { # SENTENCE COMMAND...: one that submits payloads
    check "$@"
    printf '%21s%s\n' "" "$(grep ' final, p50 ' "$folder/log" | tail -1)"
}
