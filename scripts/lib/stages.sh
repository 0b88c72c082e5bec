# shellcheck shell=bash
# Runs, times and counts the stages of scripts/check/tests. Source it after env.sh, with $logs set to a
# directory. Results go to a file there, so stages may run in several processes at once.

: "${logs:?}"

# Each prints "PASSED FAILED" for a log. Where tests must have run, a missing count is a failure.
no_tests() { echo 0 0; }
nextest_tests() { sed -n 's/.*Summary \[.*\] *\([0-9/]*\) tests\{0,1\} run: \([0-9]*\) passed.*/\1 \2/p' "$1" | tail -1 | awk '{split($1, run, "/"); print $2, run[1] - $2; found=1} END {if (!found) print 0, 1}'; }
doc_tests() { sed -n 's/^test result: .* \([0-9]*\) passed; \([0-9]*\) failed;.*/\1 \2/p' "$1" | awk '{p+=$1; f+=$2} END {print p+0, f+0}'; }
pytest_tests() { grep -E '^[0-9]+ [a-z]+.* in [0-9.]+s' "$1" | tail -1 | awk '{for (i = 2; i <= NF; i++) if ($i ~ /^passed/) p += $(i-1); else if ($i ~ /^(failed|error)/) f += $(i-1)} END {print p+0, (p+f ? f+0 : 1)}'; }
scenarios() { sed -n 's/^\([0-9]*\) passed, \([0-9]*\) failed$/\1 \2/p' "$1" | tail -1 | awk '{print; found=1} END {if (!found) print 0, 1}'; }
suites() { awk '/^[0-9]+ passed, [0-9]+ failed$/ {p += $1; f += $3} END {print p+0, (p+f ? f+0 : 1)}' "$1"; }

# Prints the CPU seconds that the host has left idle since it booted.
host_idle() { awk -v hz="$(getconf CLK_TCK)" '{print int(($5 + $6) / hz); exit}' /proc/stat; }

# Reports once a minute that a silent stage still runs.
pulse_of() { # LOG NAME
    local before=-1 now started=$SECONDS
    # It ends with the run, and holds none of its output open.
    while sleep 60 >/dev/null 2>&1 && kill -0 $$ 2>/dev/null; do
        now=$(stat -c %s "$1")
        [ "$now" != "$before" ] || say "   ... $2: $(as_duration $((SECONDS - started))) so far"
        before=$now
    done
}

record() { # NAME ELAPSED CPU HOST-IDLE PASSED FAILED RESULT
    printf '%s\t%s\t%s\t%s\t%s\t%s\t%s\n' "$@" >>"$logs/results.tsv"
}

not_tested() { record "$1" 0 0 0 0 0 "NOT TESTED: $2"; } # NAME REASON

# Runs a stage with its output shown and kept. Test runners write their JUnit reports to files whose
# names start with $CRETO_JUNIT.
stage() { # NAME COUNT-FUNCTION COMMAND...
    local name=$1 count=$2 log=$logs/${1// /-}.log TIMEFORMAT='%0R %1U %1S'
    local code pulse host elapsed user system good bad result=ok
    local -x CRETO_JUNIT=${log%.log} PYTEST_ADDOPTS="${PYTEST_ADDOPTS-} --junitxml='${log%.log}.pytest.xml'"
    # RocksDB preallocates about 70 MB for each node, so the directories of passed tests would fill 20 GB.
    # pytest then keeps one only if the test's body fails; run a suite's own script to debug a fixture.
    PYTEST_ADDOPTS+=" -o tmp_path_retention_policy=failed"
    shift 2
    heading "$name (after $(as_duration $SECONDS))"
    : >"$log"
    pulse_of "$log" "$name" &
    pulse=$! host=$(host_idle)
    { time "$@" 2>&1 </dev/null; } 2>"$log.time" | tee "$log"
    code=${PIPESTATUS[0]}
    kill "$pulse" 2>/dev/null
    wait "$pulse" 2>/dev/null
    read -r elapsed user system < <(tail -1 "$log.time")
    read -r good bad < <("$count" "$log")
    junit_of_scenarios "$name" "$log"
    # A stage that fails without a failed test, such as a build or a lint, counts as one failure.
    [ "$code" = 0 ] || [ "$bad" != 0 ] || bad=1
    [ "$bad" = 0 ] || result="FAILED (exit $code; ${log#"$PWD"/})"
    record "$name" "$elapsed" $(((10#${user/./} + 10#${system/./} + 5) / 10)) $(($(host_idle) - host)) "$good" "$bad" "$result"
    [ "$bad" = 0 ]
}

# Writes a JUnit report of the result lines that checks.sh and the Kubernetes scenarios print.
junit_of_scenarios() { # NAME LOG
    awk -v suite="$1" -v report="${2%.log}.scenarios.xml" '
        function add(name, seconds) {
            gsub(/&/, "\\&amp;", name); gsub(/</, "\\&lt;", name); gsub(/"/, "\\&quot;", name)
            cases = cases sprintf("<testcase classname=\"%s\" name=\"%s\" time=\"%s\">%s</testcase>\n",
                suite, name, seconds, $1 == "ok" ? "" : "<failure/>")
        }
        /^(ok|FAIL) +[a-z-]+ +[0-9.]+ s / { add($2, $3); next }
        /^(ok      |FAILED  ).* \([0-9]+ s\):?$/ {
            name = substr($0, 9); sub(/ \([0-9]+ s\):?$/, "", name); add(name, substr($(NF - 1), 2))
        }
        END { if (cases) printf "<testsuite name=\"%s\">\n%s</testsuite>\n", suite, cases >report }' "$2"
}

# A stage whose result does not depend on the profile of the binaries.
source_stage() { [ "${profile:?}" != dev ] || stage "$@"; }

declare -A lanes=()

# Runs suites beside the caller and in a session of their own. The lane is named after the first.
start_lane() { # [--idle] SUITE...
    local name=$1
    [ "$name" != --idle ] || name=$2
    rm -f "$logs/$name.done"
    # The job opens its file only after the fork, and join_lane may read it before that.
    : >"$logs/$name.lane"
    # A background job would ignore SIGINT, with which tests stop their chains.
    setsid env --default-signal=INT,QUIT SECONDS=$SECONDS scripts/check/lane "$logs" "$@" \
        >"$logs/$name.lane" 2>&1 </dev/null &
    lanes[$name]=$!
}

# Shows a lane's output until it ends. A lane that dies has skipped stages, so that is a failure.
# Its exit status would not do: process ids wrap around during a run, and bash can then forget it.
join_lane() { # NAME
    if [ -e "$logs/$1.done" ]; then
        cat "$logs/$1.lane"
    else
        tail -n +1 -f --pid="${lanes[$1]}" "$logs/$1.lane" &
        wait $!
    fi
    [ -e "$logs/$1.done" ] || record "$1 lane" 0 0 0 0 1 "FAILED (it ended early)"
    unset "lanes[$1]"
}

stop_lanes() {
    local pid
    for pid in "${lanes[@]}"; do kill -- "-$pid" 2>/dev/null; done
}

slowest_tests() {
    heading "the 20 slowest tests, from the JUnit reports in ${logs#"$PWD"/}"
    cat "$logs"/*.xml 2>/dev/null | grep -oE '<testcase [^>]*' |
        sed -E 's/.* name="([^"]*)".* time="([^"]*)".*/\2 \1/' | sort -rn |
        awk 'NR <= 20 {time = $1; $1 = ""; printf "%7.1f s %s\n", time, $0}'
    [ -e "$logs/rust.cpu" ] || return 0
    heading "Rust tests of the first tier with over 5 s of CPU time, which belong in the second"
    awk '$1 + $2 > 5 {printf "%7.1f s  %s %s\n", $1 + $2, $4, $5}' "$logs/rust.cpu" | sort -rn
}

# Prints the table of stages, the causes of failures, and "N passed, N failed".
summary() { # TITLE
    local passed failed
    heading "$1 took $(as_duration $SECONDS)"
    awk -F '\t' 'function time(s) {return sprintf("%d:%02d", s / 60, s % 60)}
        BEGIN {row = "%-22s %8s %7s %9s %7s %7s  %s\n"; printf row, "stage", "elapsed", "CPU", "host idle", "passed", "failed", "result"}
        {printf row, $1, time($2), time($3), time($4), $5, $6, $7}' "$logs/results.tsv"
    read -r passed failed < <(awk -F '\t' '{p += $5; f += $6} END {print p+0, f+0}' "$logs/results.tsv")
    if [ "$failed" != 0 ]; then
        # CI may show only the end of the output.
        awk '/thread .* panicked at/ && !seen[$2]++ {print; getline; print}' "$logs"/*.log | cut -c-1000 | head -20
        grep -hE '^ *(FAIL(ED)?|ERROR|TIMEOUT|SIG[A-Z]+) ' "$logs"/*.log | sort -u | cut -c-1000
    elif [ "$passed" = 0 ]; then
        failed=1 && echo "no test ran: that is a failure"
    fi
    printf '\n%s passed, %s failed\n' "$passed" "$failed"
    [ "$failed" = 0 ]
}
