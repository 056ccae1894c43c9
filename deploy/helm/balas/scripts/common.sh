# shellcheck shell=sh
# What the scripts of the nodes and of the job have in common.

# Sends a command to the host $1 and the port $2, and prints the reply, or nothing after a timeout.
ask() {
    host=$1 port=$2
    shift 2
    timeout 4 redis-cli -h "$host" -p "$port" "$@" 2>/dev/null | tr -d '\r'
}

# Succeeds if the reply $1 says that the settings of the node forbid the command.
is_refusal() {
    case $1 in
    *NOPERM* | *'unknown command'*) return 0 ;;
    *) return 1 ;;
    esac
}

# Starts a subscriber of the channel $3 on the host $1 and the port $2. It outlasts the script, and ends with the node or at SIGKILL.
# Prints its process ID, and then the confirmation or the error.
# shellcheck disable=SC2016
subscribe() {
    (sh -c 'trap "" TERM; echo $$; exec redis-cli "$@"' sh -h "$1" -p "$2" subscribe "$3" </dev/null 2>/dev/null &) |
        timeout 10 sh -c 'read -r id && echo "$id" && read -r reply && echo "$reply" && [ "$reply" = subscribe ] && head -n 2'
}

# Asks the HTTP port of this node for the path $2, for at most $1 seconds. The option -T crashes the wget of Debian's BusyBox.
probe() {
    timeout "$1" wget -q -Y off -O /dev/null "http://127.0.0.1:${NODE_HTTP_PORT:-9121}$2"
}

# Prints INFO, CLUSTER INFO and CLUSTER NODES of the host $1 and the port $2, and the replies to the further arguments.
info_of() {
    host=$1 port=$2
    shift 2
    printf '%s\n' "$@" 'info server persistence replication' 'cluster info' 'cluster nodes' | ask "$host" "$port"
}

# Prints the field $1 of the INFO in $2.
field() {
    echo "$2" | sed -n "s/^$1://p"
}

# Prints the ID of the node with the CLUSTER NODES in $1.
id_of() {
    echo "$1" | awk '$3 ~ /myself/ { print $1 }'
}

# Succeeds if the output of info_of in $1 is that of a replica that was removed while it was down. Only the others know that.
is_forgotten() {
    [ "$(field role "$1")" = slave ] &&
        ask "$(field master_host "$1")" "$(field master_port "$1")" cluster count-failure-reports "$(id_of "$1")" | grep -q 'Unknown node'
}

# Succeeds if the CLUSTER NODES in $1 are those of a replica whose master does not answer on the cluster bus.
suspects_master() {
    echo "$1" | awk '{ flags[$1] = $3 } $3 ~ /myself/ { master = $4 } END { exit flags[master] !~ /fail[?]/ }'
}

is_group() {
    [ -n "${GROUP_MEMBERS-}" ]
}

# Prints the field $3 of SENTINEL MASTERS on the voter of the group member with the host $1 and the port $2.
voter_field() {
    ask "$1" $(($2 + 20000)) sentinel masters | sed -n "/^$3\$/{n;p;}"
}

# Succeeds if the output of info_of in $1 is that of a master that serves keys, or of a replica that can be elected.
has_current_data() {
    case $1 in
    *loading:1* | *master_link_status:down* | *in_sync_status:outside* | *in_sync_status:waiting*) return 1 ;;
    # Replication works without the cluster bus, as with another cluster-secret, but an election does not.
    *role:slave*cluster_stats_messages_received:0*) return 1 ;;
    *loading:0*) is_group || { ! suspects_master "$1" && ! is_forgotten "$1"; } ;;
    *) return 1 ;;
    esac
}
