# shellcheck shell=bash
# Runs named checks, and counts them for the line "N passed, N failed". Source it after env.sh.

passed=0 failed=0

# Runs COMMAND in a subshell with errexit, and shows its output only if it fails.
check() { # DESCRIPTION COMMAND...
    local started=$SECONDS log status
    log=$(mktemp)
    set +e
    (set -e && "${@:2}") >"$log" 2>&1
    status=$?
    set -e
    if [ $status = 0 ]; then
        passed=$((passed + 1)) && say "ok      $1 ($((SECONDS - started)) s)"
    else
        failed=$((failed + 1)) && say "FAILED  $1 ($((SECONDS - started)) s):" && tail -60 "$log" >&2
    fi
    rm -f "$log"
}

report() {
    printf '%s passed, %s failed\n' "$passed" "$failed"
    [ "$failed" = 0 ]
}
