#!/bin/sh
# Uses the `balas` on the PATH for a cluster, and checks the memory that it needs per key.
set -eu

[ "$(balas cluster run -- balas cli -c set a 1)" = OK ]
# Each of the three masters has one of these keys.
replies=$(balas cluster run -- sh -ec "for key in a b c; do balas cli -c incr \$key; balas cli -c incr \$key; done")
[ "$(echo "$replies" | tr '\n' ' ')" = "1 2 1 2 1 2 " ] || { echo "wrong replies: $replies" >&2 && exit 1; }

# A key of 16 bytes with a value of 32 is a block of 56 bytes, or of 64 if the allocator lacks its settings.
folder=$(mktemp -d)
balas server --port 0 --unixsocket "$folder/socket" --dir "$folder" --save '' --logfile log &
trap 'kill $!; wait; rm -r "$folder"' EXIT
resident() { balas cli -s "$folder/socket" info memory | tr -d '\r' | sed -n 's/^used_memory_rss://p'; }
timeout 60 sh -c "until [ -S '$folder/socket' ]; do sleep 0.1; done"
keys=2000000
before=$(resident)
seq -f "set key:%012.0f $(printf %032d 0 | tr 0 v)" $keys | balas cli -s "$folder/socket" --pipe >/dev/null
per_key=$((($(resident) - before) / keys))
echo "$(command -v balas): the cluster works, and a key needs $per_key bytes"
[ "$per_key" -lt 82 ]
