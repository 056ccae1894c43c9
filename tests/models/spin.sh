# shellcheck shell=bash
# What the scripts that check a model with Spin have in common. It changes to a temporary directory.
#
# A model reads its sizes from the environment with size("name"), and its rules with RULE(name).

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder" || exit

fail() {
    echo "FAILED: $1" >&2
    exit 1
}

# Builds the checker. The arguments are the model, a pattern for the assertions that are promises, and the default sizes.
use_model() {
    cp "$1" model.pml
    promises=$2
    defaults=("${@:3}")
    spin -a model.pml
    cc -O1 -w -DSAFETY -DNOREDUCE -DNOFAIR -DNOCOMP -DSFH -DMEMLIM=2000 -o pan pan.c
}

# Runs the checker. The first argument has its options, the others are the configuration.
pan() {
    local options
    read -ra options <<<"$1"
    shift
    env -i "${defaults[@]}" "$@" ./pan "${options[@]}"
}

# Searches a configuration, and prints `safe`, `violation` or `incomplete`.
search() {
    # It is no fault if nothing more can happen (-E).
    pan "-n -E -w22 -m10000" "$@" >output 2>&1 || true
    if grep -qE "assertion violated.*($promises)" output; then
        echo violation
    elif grep -q 'errors: 0$' output && ! grep -qE 'not completed|too small|MEMLIM|out of memory' output; then
        echo safe
    else
        echo incomplete
    fi
}

expect_safe() {
    case $(search "$@") in
    safe) printf '%9d states, no violation: %s\n' "$(awk '/states, stored/ { printf "%d", $1 }' output)" "$*" ;;
    violation)
        pan -S "$@" | grep -E '^ *(node|voter|the|broken:) ' || true
        fail "a promise is broken: $*"
        ;;
    *)
        cat output
        fail "the search is not complete: $*"
        ;;
    esac
}

# Checks rows of the form `configuration | events | rules`. With `rules` as the first argument, only that the rules are needed.
check() {
    local row sizes events rules event rule
    for row in "${@:2}"; do
        IFS='|' read -r sizes events rules <<<"${row//$'\n'/ }"
        read -ra sizes <<<"$sizes"
        if [ "$1" != rules ]; then
            expect_safe "${sizes[@]}"
            for event in $events; do
                grep -qx "reached $event" output || fail "'$event' is not reached: ${sizes[*]}"
            done
        fi
        for rule in $rules; do
            [ "$(search "${sizes[@]}" "without=$rule")" = violation ] || fail "no violation without $rule: ${sizes[*]}"
            printf '%16s  a violation without %s\n' '' "$rule"
        done
    done
}

# Fails if a rule of the model is in none of the arguments.
expect_all_rules_in() {
    local rule
    while read -r rule; do
        grep -qw "$rule" <<<"$*" || fail "no configuration needs the rule $rule"
    done < <(grep -v '^#define' model.pml | grep -oP 'RULE\(\K\w+')
}

# Searches the configuration that the user has given.
explore() {
    local argument
    for argument; do
        case $argument in
        --all) fail "--all takes no other argument" ;;
        without=*) grep -qF "RULE(${argument#*=})" model.pml || fail "no such rule: ${argument#*=}" ;;
        *=[0-9]) grep -qF "size(\"${argument%=*}\")" model.pml || fail "no such name: ${argument%=*}" ;;
        *) fail "unknown argument: $argument. The top of this script has the usage." ;;
        esac
    done
    expect_safe "$@"
}
