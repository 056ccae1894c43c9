#!/bin/sh
# Writes key:N for N from $2 on to the deployment $1, and prints each N that a replica has confirmed.
# It pauses while the file `pause` exists.

server() {
    if [ "$1" = cluster ]; then
        echo "node-$((number % 6 + 1))"
    elif [ $((number % 2)) = 0 ]; then
        echo master
    else
        timeout 2 redis-cli -h "sentinel-$((number % 3 + 1))" -p 26379 sentinel get-master-addr-by-name mymaster | head -n 1
    fi
}

number=$2
while :; do
    number=$((number + 1))
    if [ -e pause ]; then
        touch paused
    else
        # WAIT uses the connection of SET, also after a redirect.
        replies=$(printf 'set key:%s %s\nwait 1 500\n' "$number" "$number" |
            timeout 2 redis-cli -c -h "$(server "$1")" 2>&1 | grep -v '^-> Redirected' | tr '\n' ' ')
        case $replies in 'OK '[1-9]' ') echo "$number" ;; esac
    fi
    sleep 0.02
done 2>/dev/null
