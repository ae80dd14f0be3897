# Functions that .ci/run and .ci/measure share. Source this file at the top of the checkout.
#
# `check NAME COMMAND...` runs the command in the background, at most $slots at once. It passes with
# exit status 0. `require NAME COMMAND...` also waits for it, and ends the script if it fails.
# `when_idle NAME COMMAND...` runs a check at the lowest priority and without a slot; it must have
# no deadlines, and a failed `require` cancels it. `finish` waits for all checks, and prints their
# times, the end of each failure, a list of all failures, and `N passed, N failed`.

LIMIT_S=1800            # a guard against a check that hangs
OLDEST_PYTHON=3.14      # as in pyproject.toml
slots=1
started=0
idle_queue=()           # the arguments of `when_idle` for checks that have not started, quoted
idle_pids=()            # indexed by the number of the check
work=$(mktemp -d)       # logs, and installed checkers
venv=$work/venv
trap clean_up EXIT
trap 'exit 130' INT

# The checks start many Python processes. They share one bytecode cache, outside the checkout.
export PYTHONPYCACHEPREFIX=$work/bytecode
unset PYTHONDONTWRITEBYTECODE

clean_up() {
    jobs -pr | xargs -r kill 2>/dev/null
    wait
    rm -rf "$work"
}

check() {
    while [ "$(used_slots)" -ge "$slots" ]; do
        wait -n
        start_queued
    done
    start_check "$@"
}

when_idle() {
    idle_queue+=("${*@Q}")
    start_queued
}

# Run one check of `when_idle` on each core. More would take turns, and evict each other from the
# processor's caches, which costs about a quarter more CPU time.
start_queued() {
    while [ ${#idle_queue[@]} -gt 0 ] && [ "$(running_idle)" -lt "$(nproc)" ]; do
        eval "start_idle ${idle_queue[0]}"
        idle_queue=("${idle_queue[@]:1}")
    done
}

# Such a check may wait for the CPU for any time, so its guard counts only CPU time.
start_idle() {
    local cpu_limit_s=$LIMIT_S
    LIMIT_S=0 start_check "$1" at_lowest_priority "$cpu_limit_s" "${@:2}"
    idle_pids[started]=$!
}

# at_lowest_priority CPU_SECONDS COMMAND...
at_lowest_priority() {
    ulimit -t "$1"
    exec nice -n 19 "${@:2}"
}

# Wait for all checks. When only those of `when_idle` are left, give them the usual priority, so
# that other programs on the machine cannot starve them. Only root may do that.
wait_for_checks() {
    while [ -n "$(jobs -pr)" ] || [ ${#idle_queue[@]} -gt 0 ]; do
        start_queued
        if [ "$(used_slots)" -eq 0 ]; then
            cat "$work"/*.group | xargs -r renice "$(nice)" -g
        fi >/dev/null 2>&1
        sleep 1
    done
    wait
}

used_slots() {
    jobs -pr | grep -cvxF "$(printf '%s\n' "${idle_pids[@]}")"
}

running_idle() {
    jobs -pr | grep -cxF "$(printf '%s\n' "${idle_pids[@]}")"
}

start_check() {
    started=$((started + 1))
    run_check "$work/$started" "$@" &
}

require() {
    check "$@"
    wait "$!" && return
    cancel_idle
    finish
}

# End the checks of `when_idle`. They count neither as passed nor as failed.
cancel_idle() {
    local number
    idle_queue=()
    for number in "${!idle_pids[@]}"; do
        jobs -pr | grep -xF "${idle_pids[number]}" | xargs -r kill 2>/dev/null
        wait "${idle_pids[number]}"
        rm -f "$work/$number.result"
        started=$((started - 1))
    done
}

# Run a check. Write its output to PREFIX.log, and "passed failed seconds CPU-seconds name" to
# PREFIX.result.
run_check() {
    local prefix=$1 name=$2 began=$SECONDS status verdict=took
    shift 2
    echo "== $name: $*" >"$prefix.log"
    # bash runs exported functions too.
    timeout --kill-after=10 "$LIMIT_S" bash -c '"$@"' check "$@" >>"$prefix.log" 2>&1 </dev/null &
    trap 'kill $!; wait; exit 1' INT TERM
    echo "$!" >"$prefix.group"      # `timeout` starts a process group
    wait "$!"
    status=$?
    rm "$prefix.group"
    [ "$status" -eq 0 ] || verdict="FAILED with status $status after"
    echo "== $name $verdict $((SECONDS - began)) s" >>"$prefix.log"
    times >"$prefix.times"
    echo "$(count_tests "$prefix.log" "$status") $((SECONDS - began))" \
        "$(cpu_seconds "$prefix.times") $name" >"$prefix.result"
    if [ "$status" -ne 0 ]; then
        tail -n 60 "$prefix.log" >>"$work/failures"
        summarize_failure "$prefix.log" >>"$work/summary"
    fi
    cat "$prefix.log"
    return "$status"
}

# Print the verdict of a failed check's LOG, and its last lines that name a test or an error.
summarize_failure() {
    tail -n 1 "$1"
    sed '$d' "$1" | grep -aE '^(FAIL|ERROR): |FAILED:|(Error|Failure)(:|$)' | tail -n 4 |
        cut -c -200
}

# Print the user and system time of the child processes, from a FILE with the output of `times`.
cpu_seconds() {
    awk -F '[ms ]+' 'NR == 2 { printf "%d", ($1 + $3) * 60 + $2 + $4 }' "$1"
}

# Print "passed failed" for a LOG and exit STATUS: unittest's counts, or one for any other command.
count_tests() {
    awk -v status="$2" '
        function figure(name) {
            return match(last, "(\\(|, )" name "=[0-9]+") ? after_equals(substr(last, RSTART)) : 0
        }
        function after_equals(text) { return substr(text, index(text, "=") + 1) + 0 }
        /^Ran [0-9]+ tests? in / { ran = $2 }
        /^(OK|FAILED)/ { last = $0 }
        END {
            if (ran == "") ran = 1
            failed = figure("failures") + figure("errors") + figure("unexpected successes")
            if (status != 0 && !failed) failed = 1
            passed = ran - failed - figure("skipped")       # each failing subtest counts
            print (passed > 0 ? passed : 0), failed
        }' "$1"
}

finish() {
    wait_for_checks
    [ "$started" -gt 0 ] || { echo "0 passed, 0 failed"; exit; }       # all were skipped
    echo "== seconds and CPU seconds of each check; all together took $SECONDS s"
    cat "$work"/*.result | cut -d ' ' -f 3- | sort -rn | sed 's/ /\t/; s/ /\t/'
    if [ -f "$work/failures" ]; then
        cat "$work/failures"
        echo "== all failures"      # some CI systems show only the end of the output
        cat "$work/summary"
    fi
    # A check that was killed left no result, and has failed.
    cat "$work"/*.result | awk -v started="$started" '
        { passed += $1; failed += $2 }
        END {
            failed += started - NR
            printf "%d passed, %d failed\n", passed, failed
            exit failed > 0
        }'
    exit
}

# Install a Debian PACKAGE, unless its COMMAND exists. By default, that has the package's name.
install_debian() {
    command -v "${2-$1}" >/dev/null && return
    apt-get update && apt-get install --yes --no-install-recommends "$1"
}

install_postgres() {
    command -v pg_ctl >/dev/null || compgen -G '/usr/lib/postgresql/*/bin/pg_ctl' >/dev/null ||
        install_debian postgresql pg_ctlcluster
}

# Unpack Debian PACKAGES into DIRECTORY. Installing them would start their services.
unpack_debian() {
    mkdir -p "$1" && cd "$1" && shift || return
    apt-get download "$@" || { apt-get update && apt-get download "$@"; } || return
    for package in *.deb; do dpkg --extract "$package" . || return; done
}

# Print the path of a Python of that VERSION: from PATH or pyenv, or else installed by micromamba.
find_python() {
    local python
    for python in "python$1" "${PYENV_ROOT:-$HOME/.pyenv}/versions/$1".*/bin/python3; do
        "$python" -c '' 2>/dev/null && echo "$python" && return
    done
    command -v micromamba >/dev/null &&
        micromamba create --yes --quiet --prefix "$work/python$1" -c conda-forge "python=$1" >&2 &&
        echo "$work/python$1/bin/python3"
}

# install_python DIRECTORY [--group NAME]... [PACKAGE]...: install dependency groups of
# pyproject.toml, and other packages, into a temporary environment.
install_python() {
    local directory=$1
    shift
    if [ ! -d "$directory" ] && ! python3 -m venv "$directory"; then
        apt-get update && apt-get install --yes python3-venv &&     # Debian packages it separately
            python3 -m venv "$directory" || return
    fi
    "$directory/bin/pip" install --quiet --no-compile "$@"
}

export -f at_lowest_priority install_debian install_postgres unpack_debian install_python
