#!/bin/sh
# Runs its arguments as the only job that changes the cluster. Helm does not delete the job of a failed upgrade, and Argo CD
# deletes none unless it prunes.
#
# The file current-job names the job of the last upgrade, and any other job ends when it sees that. Kubernetes can take minutes
# to update the file in a pod. So a job also subscribes to a channel on the nodes in WITNESSES, and begins when it is alone there.
#
# Requires: it is the main process of a container, whose end stops the children.
set -u
# shellcheck source-path=SCRIPTDIR
. "${0%/*}/common.sh"

# The seconds for which a new pod may see an old version of the file.
FILE_DELAY=180
channel=balas:job:$(uname -n):$$

is_current() {
    # The file can be missing for a moment while Kubernetes updates it.
    current=$(cat "${0%/*}/current-job") || return 0
    [ "$current" = "$JOB_ID" ]
}

exit_as_replaced() {
    echo "A later upgrade has replaced this job. Its job continues the work."
    exit 0
}

# Subscribes where this job is not subscribed, as after the restart of a node. Sets `obstacle` unless it is alone on all witnesses.
announce() {
    obstacle=
    for node in $WITNESSES; do
        host=${node%:*} port=${node##*:}
        if [ -z "$(ask "$host" "$port" ping)" ]; then
            obstacle=${obstacle:-"$node: no reply"}
            continue
        fi
        channels=$(ask "$host" "$port" pubsub channels 'balas:job:*')
        if ! is_refusal "$channels" && ! echo "$channels" | grep -qxF "$channel"; then
            channels=$(subscribe "$host" "$port" "$channel")
            is_refusal "$channels" || channels=$(ask "$host" "$port" pubsub channels 'balas:job:*')
        fi
        case $channels in
        "$channel") ;;
        balas:job:*) obstacle="another job to end" ;;
        *) is_refusal "$channels" || obstacle=${obstacle:-"$node: ${channels:-no reply}"} ;;
        esac
    done
}

# Signals the script when this job is replaced, and keeps the subscriptions until then.
watch() {
    seconds=0
    while sleep 1 && kill -0 $$ 2>/dev/null; do
        is_current || kill -USR1 $$
        seconds=$((seconds + 1))
        [ $((seconds % 5)) != 0 ] || announce
    done
}

# As process 1, a shell would ignore SIGTERM.
trap 'exit 1' TERM INT
started_at=$(date +%s)
until is_current; do
    [ $(($(date +%s) - started_at)) -lt "$FILE_DELAY" ] || exit_as_replaced
    sleep 1
done

reported=
while announce && [ -n "$obstacle" ]; do
    is_current || exit_as_replaced
    if [ $(($(date +%s) - started_at)) -ge "$BALAS_FORM_TIMEOUT" ]; then
        echo "Gave up waiting for $obstacle" >&2
        exit 1
    fi
    [ "$obstacle" = "$reported" ] || echo "Waiting for $obstacle"
    reported=$obstacle
    sleep 1
done
is_current || exit_as_replaced

"$@" &
work=$!
trap exit_as_replaced USR1
watch &
wait "$work"
