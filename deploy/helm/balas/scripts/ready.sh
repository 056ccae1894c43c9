#!/bin/sh
# The readiness probe. A node is ready when it belongs to a cluster, has loaded its data and, if it is a replica, can take over.
# The state of the cluster is excluded, because an update that would repair it waits for ready pods.
# A member of a group must also be able to vote, because the next failover may need it.
set -u
# shellcheck source-path=SCRIPTDIR
. "${0%/*}/common.sh"

fail() {
    echo "$1"
    exit 1
}

own_port=${NODE_PORT:-6379}
# This comes first, because it explains why a group does not form.
if is_group && [ "$(voter_field 127.0.0.1 "$own_port" group-state)" != ok ]; then
    fail "The member has not joined its group, or hears no majority. $(voter_field 127.0.0.1 "$own_port" group-problem)"
fi
probe 4 '/readyz?exclude=cluster' || exit 1
info=$(info_of 127.0.0.1 "$own_port" 'acl getuser default' 'config get protected-mode')
case $info in
*flags?on?nopass*protected-mode?yes*)
    fail "The user default has no password, so the node refuses other pods. Give it one, or add 'protected-mode no' to config."
    ;;
*cluster_known_nodes:1[!0-9]* | *cluster_slots_assigned:0*)
    fail "The node belongs to no cluster. The job of the chart adds it, at each 'helm upgrade'."
    ;;
*cluster_known_nodes:*) ;;
*) is_group || fail "The node does not answer CLUSTER INFO." ;;
esac
# For /readyz, a replica may be without its master during a failover. The disruption budget must not count it.
has_current_data "$info" ||
    fail "The node is a replica that is not in sync, is cut off from the cluster bus or has been removed, or a master that waits for its replicas."
