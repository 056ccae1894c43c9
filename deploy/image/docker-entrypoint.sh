#!/bin/sh
# The entry point of the image. It has the conventions of the official Redis image.
set -eu

# For the services of CI systems that take variables, but no command. Spaces separate the options.
if [ -n "${BALAS_CLUSTER_UP-}" ] && [ "$*" = redis-server ]; then
    set -f
    # shellcheck disable=SC2086
    set -- balas cluster up $BALAS_CLUSTER_UP
fi

# An option or a configuration file is meant for the server.
case ${1-} in
'' | -* | *.conf) set -- redis-server "$@" ;;
esac

# Files are private, unless the container was given a mask of its own.
if [ "$(umask)" = 0022 ]; then
    umask 0077
fi

# Other commands keep their user. That includes redis-sentinel, which must write a file that often belongs to root.
case "$1 ${2-} ${3-}" in
'redis-server '* | 'valkey-server '* | 'balas server '* | 'balas cluster up' | 'balas sentinel up') ;;
*) exec "$@" ;;
esac

if [ "$(id -u)" != 0 ]; then
    exec "$@"
fi

# With `cap_drop: ALL`, root cannot become another user. Nor can it use the files of one.
if ! setpriv --reuid redis --regid redis --init-groups true 2>/dev/null; then
    foreign=$(find . -maxdepth 2 -user redis \( ! -readable -o ! -writable \) -print -quit 2>/dev/null || true)
    if [ -n "$foreign" ]; then
        echo "Warning: without capabilities, root cannot write $(realpath -s "$foreign"). Start the container as the user redis." >&2
    fi
    exec setpriv --no-new-privs -- "$@"
fi

# A read-only mount, or one of a network file system, keeps its owner. The server reports it if it needs such a file.
if [ "$(pwd -P)" != / ]; then
    find . ! -user redis -exec chown --no-dereference redis {} + || true
fi
exec setpriv --reuid redis --regid redis --init-groups --no-new-privs -- "$@"
