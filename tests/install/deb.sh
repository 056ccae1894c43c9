#!/bin/sh
# Installs, upgrades, removes and purges the Debian package. Runs as root in a container, with the packages in /test.
set -eux

outside_own_names=$(dpkg-deb --contents /test/first.deb | awk '$6 !~ /\/$/ && $6 !~ /balas/ {print $6}')
[ -z "$outside_own_names" ]

dpkg --install /test/first.deb
[ "$(stat -c '%U %a' /etc/balas/redis.conf)" = "balas 640" ]
[ -e /usr/lib/systemd/system/balas.service ] || [ -e /lib/systemd/system/balas.service ]
[ -e /usr/lib/systemd/system/balas@.service ] || [ -e /lib/systemd/system/balas@.service ]
[ -e /usr/lib/systemd/system/balas-backup.timer ]
[ "$(stat -c '%U %a' /etc/default/balas-backup)" = "root 600" ]
bash -ec '. /usr/share/bash-completion/completions/balas; complete -p balas'
sh /test/use.sh

# The server runs with the user, the folder and the configuration of the service.
install -d -m 700 -o balas -g balas /var/lib/balas
setpriv --reuid balas --regid balas --init-groups balas server /etc/balas/redis.conf &
timeout 60 sh -c 'until balas cli set key value | grep -q OK; do sleep 0.1; done'
balas cli config set maxmemory 1gb
[ "$(balas cli config rewrite)" = OK ]
balas cli shutdown
wait $!

dpkg --install /test/second.deb
grep '^maxmemory 1' /etc/balas/redis.conf

dpkg --remove balas
[ ! -e /usr/bin/balas ]
[ -e /etc/balas/redis.conf ]
[ -d /var/lib/balas/appendonlydir ]

dpkg --purge balas
[ ! -e /etc/balas ]
[ ! -e /var/lib/balas ]
