#!/bin/sh
# The preStop hook. It delays SIGTERM until the shard can do without this node, which serves its clients meanwhile.
#
# A StatefulSet whose pods start in parallel updates a pod even if one with a lower number is not ready, and some versions of
# Kubernetes ignore its minReadySeconds. So only the node can know that it may stop.
#
# The pods of a shard can be deleted together. So a node first announces that it leaves, and then checks that enough others stay.
# Of two nodes that do so at the same time, at least one sees the other, and tries again later.
set -u
# shellcheck source-path=SCRIPTDIR
. "${0%/*}/common.sh"

# A node that waits has a subscriber of this channel, so that the others can see it.
WAITING=balas:stopping
# A node that leaves has a subscriber of this channel, from before its last check until its server has ended.
LEAVING=balas:leaving
# The looks in a row that must show that the whole release stops. One could have been misled by a slow network.
LOOKS=3
own_port=${NODE_PORT:-6379}

ask_own() {
    ask 127.0.0.1 "$own_port" "$@"
}

# The output of a hook is not kept, so this writes to the log of the node. EVAL would wait while the node holds its writes.
log() {
    ask_own eval_ro 'redis.log(redis.LOG_WARNING, ARGV[1])' 0 "$1" >/dev/null
}

# Prints info_of the host $1 and the port $2, after the name of the channel if that node leaves. Prints nothing for a member of a
# group that cannot vote.
info_of_peer() {
    if is_group && [ "$(voter_field "$1" "$2" group-state)" != ok ]; then return; fi
    info_of "$1" "$2" "pubsub channels $LEAVING"
}

# Succeeds if the output of info_of_peer in $1 is that of a node that has the data of its shard, and stays.
can_stand_in() {
    has_current_data "$1" && ! echo "$1" | grep -qx "$LEAVING"
}

# Prints the number of other nodes in this shard that can stand in. Requires: $own describes this node.
ready_peers() {
    master=$own count=0
    if [ "$(field role "$own")" = slave ]; then
        master=$(info_of_peer "$(field master_host "$own")" "$(field master_port "$own")")
        # A master that leaves hands over to one of its replicas, which may be this node.
        if [ "$(field role "$master")" = master ] && can_stand_in "$master"; then count=1; else master=; fi
    fi
    for replica in $(echo "$master" | sed -n 's/^slave[0-9]*:ip=\([^,]*\),port=\([0-9]*\),state=online.*/\1:\2/p'); do
        info=$(info_of_peer "${replica%:*}" "${replica##*:}")
        if can_stand_in "$info" && [ "$(field run_id "$info")" != "$(field run_id "$own")" ]; then
            count=$((count + 1))
        fi
    done
    echo "$count"
}

# Ends the subscriber with the output of subscribe in $1.
unsubscribe() {
    [ -z "$1" ] || kill -KILL "$(echo "$1" | head -n 1)" 2>/dev/null
}

# Announces that this node leaves, and succeeds if $needed others stay. Otherwise, it withdraws the announcement.
try_to_leave() {
    [ "$needed" -gt 0 ] || return 0
    [ "$(ready_peers)" -ge "$needed" ] || return 1
    leaving=$(subscribe 127.0.0.1 "$own_port" "$LEAVING")
    if echo "$leaving" | grep -qx "$LEAVING" || is_refusal "$leaving"; then
        own=$(info_of 127.0.0.1 "$own_port")
        if [ "$(ready_peers)" -ge "$needed" ]; then return 0; fi
    fi
    unsubscribe "$leaving"
    # A random pause of up to 2.5 seconds separates the next attempts.
    sleep "$(od -An -N1 -tu1 /dev/urandom | awk '{ print $1 / 100 }')"
    return 1
}

# Succeeds if this node has not joined its group, or if the CLUSTER NODES in $1 are those of a master without slots.
is_unused() {
    if is_group; then
        [ "$(voter_field 127.0.0.1 "$own_port" group-state)" = joining ]
    else
        echo "$1" | awk '$3 ~ /myself/ && $3 ~ /master/ && NF == 8 { found = 1 } END { exit !found }'
    fi
}

# Prints the addresses of the masters with slots in the CLUSTER NODES in $1.
masters_in() {
    echo "$1" | awk '$3 ~ /master/ && NF > 8 { sub(/@.*/, "", $2); print $2 }'
}

# Succeeds if the node with the CLUSTER NODES in $1 counts as failed in a cluster that serves all slots without it. A node that
# is cut off from the cluster bus learns of no failover, and would wait for a shard that has changed.
is_replaced() {
    for master in $(masters_in "$1"); do
        info=$(info_of "${master%:*}" "${master##*:}")
        if [ "$(field cluster_slots_ok "$info")" = 16384 ]; then
            echo "$info" | grep -q "^$(id_of "$1") .*,fail[ ,]"
            return
        fi
    done
    return 1
}

# Succeeds if most of the voters with the addresses in $1 are gone, or if all others are about to stop, as after `helm uninstall`.
# No replica can be elected then, and none may return.
are_voters_stopping() {
    voters=0 running=0 staying=0
    for voter in $1; do
        voters=$((voters + 1))
        subscribers=$(ask "${voter%:*}" "${voter##*:}" pubsub numsub "$WAITING" "$LEAVING" | sed -n '2p;4p' | tr -d '\n')
        [ -z "$subscribers" ] || running=$((running + 1))
        [ "$subscribers" != 00 ] || staying=$((staying + 1))
    done
    [ $((2 * running)) -lt "$voters" ] || [ "$staying" = 0 ]
}

# If the node's settings shut this script out, it could never see the end of the wait. The timeout exceeds auth-delay-max.
if is_group; then first='info replication'; else first='cluster myid'; fi
case $(printf '%s\n' "$first" 'info cluster' | timeout 10 redis-cli -h 127.0.0.1 -p "$own_port" 2>&1) in
*WRONGPASS* | *NOPERM* | *'unknown command'* | *'Connection refused'* | *[Cc]ertificate* | *'cluster support disabled'*) exit 0 ;;
esac

waiting='' looks=0
trap 'unsubscribe "$waiting"' EXIT
# At the end of shardWaitSeconds, the node stops in any case.
trap 'subscribe 127.0.0.1 "$own_port" "$LEAVING" >/dev/null; exit 1' TERM
# A node that is stuck or gone is of no use to its shard.
while probe 30 /healthz; do
    # An upgrade can change this file meanwhile.
    needed=$(cat "${0%/*}/needed-peers")
    own=$(info_of 127.0.0.1 "$own_port")
    # A replica that is not ready waits only for its master. Otherwise, two such replicas would wait for each other.
    if [ "$needed" -gt 1 ] && [ "$(field role "$own")" = slave ] && ! has_current_data "$own"; then needed=1; fi
    nodes=$(is_group || ask_own cluster nodes)
    if is_unused "$nodes" || try_to_leave || is_replaced "$nodes"; then break; fi
    if [ -z "$waiting" ]; then
        log "The pod is to stop, and waits until $needed other node(s) of its shard are ready. SHUTDOWN ends the wait."
        waiting=$(subscribe 127.0.0.1 "$own_port" "$WAITING")
    fi
    if are_voters_stopping "${GROUP_MEMBERS:-$(masters_in "$nodes")}"; then looks=$((looks + 1)); else looks=0; fi
    if [ "$looks" -ge "$LOOKS" ]; then
        log "Most voters are gone or about to stop, so the pod stops, too."
        break
    fi
    sleep 1
done
