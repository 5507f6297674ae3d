# Runs the functions `stage_NAME` of .ci/run side by side, and reports their results and times.

# The output of the last run stays here.
logs=$cache/logs
rm -rf "$logs"
mkdir "$logs"
: > "$logs/results"

# Each sequence of stages has a process group of its own, which ends with this script.
groups=()
stop_groups() {
    [ ${#groups[@]} -gt 0 ] || return 0
    kill -- "${groups[@]/#/-}" 2> /dev/null || true
    # Tests that run a node in their own process catch the first signal.
    sleep 5
    kill -KILL -- "${groups[@]/#/-}" 2> /dev/null || true
}
trap stop_groups EXIT
trap 'exit 130' INT TERM

# Runs one stage, and prints its output in one piece when it ends.
run_stage() {
    local name=$1 result=passed wall user system TIMEFORMAT='%0R %0U %0S'
    echo "== $name started after $SECONDS s; its output is in $logs/$name.log"
    # Not in a condition, where bash would ignore `set -e` within the stage.
    set +e
    { time { (set -e; "stage_$name") >> "$logs/$name.log" 2>&1; }; } 2> "$logs/$name.time"
    [ $? -eq 0 ] || result=FAILED
    set -e
    read -r wall user system < <(tail -n 1 "$logs/$name.time")
    printf '%-16s %6d %6d  %s\n' "$name" "$wall" "$((user + system))" "$result" >> "$logs/results"
    echo "== $name $result in $wall s" | flock "$logs" cat "$logs/$name.log" -
}

# start [--idle] STAGE...: runs the stages one after another in the background. With --idle they
# get only CPU time that nothing else wants.
start() {
    set -m
    (
        set +m
        if [ "$1" = --idle ]; then
            local shell=$BASHPID
            chrt --idle --pid 0 "$shell" || renice -n 19 -p "$shell" > /dev/null
            shift
        fi
        for name; do run_stage "$name"; done
    ) < /dev/null &
    groups+=($!)
    set +m
}

# Waits until a stage of another sequence has ended, and fails if it has failed.
wait_for() {
    until grep -q "^$1 " "$logs/results"; do sleep 1; done
    grep -q "^$1 .* passed" "$logs/results"
}

# Waits for all stages that were started.
finish() {
    local group
    for group in "${groups[@]}"; do wait "$group"; done
    groups=()
}

# Prints the tests with the most CPU time, which .ci/isolate records in milliseconds.
costliest_tests() {
    printf '\n== costliest tests, in seconds of CPU time\n'
    find "$logs/ran" -type f -exec cat {} + | sort -rn | awk 'NR <= 15 { printf "%6.0f  %s\n", $1 / 1000, $2 }'
}

# Repeats why the tests failed, because CI systems often keep only the end of a long log.
failure_messages() {
    awk 'FNR == 1 { left = 0 }
        /^(FAIL|ERROR): (test|setUp|tearDown)/ { left = 25 }
        / panicked at |== the test was stopped/ { left = 4 }
        left-- > 0 && printed++ < 100 { print substr($0, 1, 300) }' "$@"
    grep -hE '^(test .* \.\.\. FAILED| *(FAIL|TIMEOUT|SIG[A-Z]+) \[|(FAIL|ERROR): )' "$@" | sort -u
}

report() {
    costliest_tests
    printf '\n%-16s %6s %6s\n' "== stage" "wall s" "CPU s"
    cat "$logs/results"
    printf '%-16s %6d\n\n' total "$SECONDS"
    for name in $(awk '/FAILED/ { print $1 }' "$logs/results"); do
        failure_messages "$logs/$name.log" || true
    done
    awk '/^ *Summary \[/ { sub(/.*\] /, ""); ran += $1; sub(/.*run: /, ""); passed += $1 }
        END { if (ran) printf "Rust: %d passed, %d failed\n", passed, ran - passed }' "$logs"/*.log
}

stop_if_failed() {
    grep -q FAILED "$logs/results" || return 0
    report
    exit 1
}
