# shellcheck shell=bash
# Read by tests/run: what it prints at its end. `LOGS` has the output of each step, and `LEFT_OUT` the tests that lacked a peer.

print_times() {
    say "seconds of each step; linters run beside other steps"
    cat "$LOGS/steps"
    printf '%6d  in all\n' "$SECONDS"
    say "seconds of each test program"
    awk '$1 == "Running" { name = $NF; gsub(/.*\/|-[0-9a-f]*\)$/, "", name); step = FILENAME; gsub(/.*\/|\.log$/, "", step) }
        /^test result:/ && name { printf "%6d  %s (%s)\n", $NF + 0.5, name, step; name = "" }' "$LOGS"/*.log
    say "the ten slowest tests"
    sed -n 's/^test \(.*\) \.\.\. .*<\([0-9.]*\)s>$/\2 \1/p' "$LOGS"/*.log | sort -rn |
        awk 'NR <= 10 { printf "%6d  %s\n", $1 + 0.5, $2 }'
}

# `count_results WORD FILE...`: how many tests the programs report as passed, failed or ignored.
count_results() {
    awk -v word="$1;" '/^test result:/ { for (i = 2; i <= NF; i++) if ($i == word) sum += $(i - 1) } END { print sum + 0 }' "${@:2}"
}

# `count_skipped FILE...`: the tests that have returned early, and said so. Their program reports them as passed.
count_skipped() { sed -n 's/.*skipped, nothing was tested: \([^ ]*\) .*/\1/p' "$@" | sort -u | wc -l; }

# `print_verdict SELECTION`
print_verdict() {
    local passed failed skipped slow left_out
    skipped="$(count_skipped "$LOGS"/*.log)"
    passed=$(($(count_results passed "$LOGS"/*.log) - skipped))
    failed="$(count_results failed "$LOGS"/*.log)"
    say "verdict"
    sed -n 's/^test \(.*\) \.\.\. FAILED.*/failed: \1/p' "$LOGS"/*.log
    if [ -e "$LOGS/failed" ]; then echo "these steps failed: $(xargs <"$LOGS/failed"); their output is in $LOGS"; fi
    if [ "$1" != quick ]; then
        echo "$passed passed, $failed failed, $skipped skipped"
        return
    fi
    slow="$(count_results ignored "$LOGS"/*.log)"
    left_out="$(sort -u -k1,1 "$LEFT_OUT/"{blackbox,alone})"
    printf '%7d left out: it is slow, or depends on the version of a peer\n' "$slow"
    sed -n 's/.*\t/left out: /p' <<<"$left_out" | sort | uniq -c
    left_out="$(grep -c . <<<"$left_out" || true)"
    echo "$((passed - left_out)) passed, $failed failed, $skipped skipped, $((slow + left_out)) left to \"tests/run rest\""
}
