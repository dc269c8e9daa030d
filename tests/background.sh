# shellcheck shell=bash
# Runs commands beside the sourcing script. On exit it stops them, and removes the temporary directory $scratch.

scratch=$(mktemp -d)
declare -gA background_pids=()

stop_background() {
    local pid
    for pid in "${background_pids[@]}"; do
        kill -- "-$pid" 2>/dev/null || true
    done
    rm -rf "$scratch"
}
trap stop_background EXIT

# in_background NAME COMMAND...
in_background() {
    # Job control gives the command a process group, so that its children can be stopped too.
    set -m
    "${@:2}" </dev/null >"$scratch/$1.log" 2>&1 &
    background_pids[$1]=$!
    set +m
}

# wait_for NAME: prints the command's output, and returns its status.
wait_for() {
    local status=0
    echo "--- $1"
    wait "${background_pids[$1]}" || status=$?
    unset "background_pids[$1]"
    cat "$scratch/$1.log"
    return "$status"
}
