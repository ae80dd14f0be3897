# Chooses the checks of .ci/run by their names. Source this file after checks.sh.
#
# Call `choose` with the command line, `plan` for each check, and then `end_planning`. After that,
# `is_needed` says what to install, and `start_planned` starts the chosen checks.

words=()
is_listing=
is_quick=
names=()                # of the chosen checks
commands=()             # the same, each quoted for `eval`
unset needs quick
needed=" "              # their needs, between spaces

choose() {
    local word
    for word in "$@"; do
        case $word in
        --list) is_listing=1 ;;
        --quick) is_quick=1 ;;
        -h | --help) sed -n '2,/^#$/s/^# //p' .ci/run; exit ;;
        *) words+=("$word") ;;
        esac
    done
}

# Succeed if NAME contains one of the WORDS, in any case.
contains() {
    local word
    for word in "${@:2}"; do
        [[ ${1,,} != *"${word,,}"* ]] || return 0
    done
    return 1
}

is_chosen() {
    [[ ${#words[@]} -eq 0 && ! $is_quick ]] || contains "$1" "${words[@]}"
}

# [quick=1] [needs="NEED..."] plan FUNCTION NAME COMMAND...: FUNCTION is check, when_idle or
# require. `quick` makes the check a part of --quick.
plan() {
    [[ $is_quick && ${quick-} ]] || is_chosen "$2" || return 0
    names+=("$2")
    commands+=("${*@Q}")
    needed+="${needs-} "
    [ -z "$is_listing" ] || echo "$2${needs:+ (needs $needs)}"
}

# Exit after a listing, or with an error if a word is in no name.
end_planning() {
    local word IFS=$'\n'
    for word in "${words[@]}"; do
        contains "${names[*]}" "$word" && continue
        echo ".ci/run: no check has ${word@Q} in its name; \`.ci/run --list\` prints the names" >&2
        exit 2
    done
    [ -z "$is_listing" ] || exit 0
}

is_needed() {
    [[ $needed == *" $1 "* ]]
}

# skip NAME REASON: do not start a planned check.
skip() {
    local number
    echo "== $1 SKIPPED: $2"
    for number in "${!names[@]}"; do
        [ "${names[number]}" != "$1" ] || unset "commands[number]"
    done
}

# Start the checks that were planned with this FUNCTION.
start_planned() {
    local command
    for command in "${commands[@]}"; do
        [[ $command != "${1@Q} "* ]] || eval "$command"
    done
}
