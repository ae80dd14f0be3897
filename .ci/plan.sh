# Chooses the checks of .ci/run. Source this file after checks.sh.
#
# Call `choose` with the command line, `plan` for each check, and then `end_planning`. After that,
# `is_needed` says what to install, and `start_planned` starts the planned checks.

words=()
is_listing=
is_quick=
is_repeating=           # --failed
part=1
parts=1
chosen=()               # the names of the checks that the options and words choose, in all parts
names=()                # those in this part
commands=()             # their commands, each quoted for `eval`
unset needs quick
needed=" "              # their needs, between spaces
# The names of the checks that have not passed since they were last planned, one on each line.
failed_file=$(git rev-parse --git-path ci-failed 2>/dev/null) || failed_file=$work/failed

refuse() {
    echo ".ci/run: $1" >&2
    exit 2
}

choose() {
    while [ $# -gt 0 ]; do
        case $1 in
        --list) is_listing=1 ;;
        --quick) is_quick=1 ;;
        --failed) is_repeating=1 ;;
        --part) choose_part "${2-}"; shift ;;
        --part=*) choose_part "${1#*=}" ;;
        -h | --help) sed -n '2,/^# To add/{/^# To add/!s/^# \?//p}' .ci/run; exit ;;
        *) words+=("$1") ;;
        esac
        shift
    done
}

# choose_part K/N
choose_part() {
    if [[ $1 =~ ^([1-9][0-9]{0,3})/([1-9][0-9]{0,3})$ ]]; then
        part=${BASH_REMATCH[1]}
        parts=${BASH_REMATCH[2]}
        [ "$part" -gt "$parts" ] || return 0
    fi
    refuse "--part takes K/N with K from 1 to N, such as 2/6, not ${1@Q}"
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
    if [[ ${#words[@]} -eq 0 && ! $is_quick && ! $is_repeating ]]; then
        [ "${quick-}" != only ]
        return
    fi
    [[ $is_quick && ${quick-} ]] && return
    [[ $is_repeating ]] && grep -qsxF -e "$1" "$failed_file" && return
    contains "$1" "${words[@]}"
}

# [quick=1] [needs="NEED..."] plan FUNCTION NAME COMMAND...: FUNCTION is check, when_idle or
# require. `quick=1` adds the check to --quick, and `quick=only` also leaves it out of the whole
# gate. The chosen checks go to the parts in turn, which spreads the long ones at the top evenly.
plan() {
    is_chosen "$2" || return 0
    local its_part=$((${#chosen[@]} % parts + 1))
    chosen+=("$2")
    [ "$its_part" -eq "$part" ] || return 0
    names+=("$2")
    commands+=("${*@Q}")
    needed+="${needs-} "
    [ -z "$is_listing" ] || echo "$2${needs:+ (needs $needs)}"
}

# Exit if there is nothing to run, with an error if a word is in no name.
end_planning() {
    local word IFS=$'\n'
    for word in "${words[@]}"; do
        contains "${chosen[*]}" "$word" ||
            refuse "no check has ${word@Q} in its name; \`.ci/run --list\` prints the names"
    done
    [ -z "$is_listing" ] || exit 0
    if [ ${#names[@]} -eq 0 ]; then
        echo "== no check is left to run"
        finish
    fi
    trap 'remember_failed; clean_up' EXIT
}

# Update $failed_file. It includes the checks that a failed `require` or Ctrl-C kept from passing.
remember_failed() {
    local failed
    sed -n 's/^[0-9]* 0 [0-9]* [0-9]* //p' "$work"/*.result >"$work/passed" 2>/dev/null
    failed=$(printf '%s\n' "${names[@]}" | cat - "$failed_file" 2>/dev/null |
        grep -vxFf "$work/passed" | sort -u)
    echo "$failed" >"$failed_file"
}

is_needed() {
    [[ $needed == *" $1 "* ]]
}

is_planned() {
    printf '%s\n' "${names[@]}" | grep -qxF -e "$1"
}

# skip NAME REASON: do not start this check, if it is planned.
skip() {
    local number
    for number in "${!names[@]}"; do
        [ "${names[number]}" = "$1" ] || continue
        echo "== $1 SKIPPED: $2"
        unset "names[number]" "commands[number]"
    done
}

# Start the checks that were planned with this FUNCTION.
start_planned() {
    local command
    for command in "${commands[@]}"; do
        [[ $command != "${1@Q} "* ]] || eval "$command"
    done
}
