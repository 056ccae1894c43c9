#!/bin/sh
# Installs, upgrades, removes and purges the Debian package. Runs as root in a system of its own, with the package in /test.
set -eux

outside_own_names=$(dpkg-deb --contents /test/balas.deb | awk '$6 !~ /\/$/ && $6 !~ /balas/ {print $6}')
[ -z "$outside_own_names" ]

# systemd does not run here. This records which units the scripts of the package start and stop.
mkdir -p /run/systemd/system /test/bin
printf '#!/bin/sh\necho "$*" >>/test/invoked\n' >/test/bin/deb-systemd-invoke
chmod +x /test/bin/deb-systemd-invoke
ln -s /bin/true /test/bin/systemctl
PATH=/test/bin:$PATH

dpkg --install /test/balas.deb
[ ! -e /test/invoked ]
[ "$(stat -c '%U %a' /etc/balas/redis.conf)" = "balas 640" ]
for unit in balas.service balas@.service balas-backup.service balas-backup.timer; do
    [ -e /lib/systemd/system/$unit ]
done
# No unit is enabled.
[ -z "$(find /etc/systemd -name 'balas*')" ]
[ -s /usr/share/man/man1/balas.1.gz ]
for file in changelog.gz CHANGELOG.md licenses/crates.txt licenses/LICENSE docs/alerts.md docs/images/dashboard.png \
    deploy/monitoring/rules.yml deploy/monitoring/grafana-dashboard.json; do
    [ -s /usr/share/doc/balas/$file ]
done
[ "$(stat -c '%U %a' /etc/default/balas-backup)" = "root 600" ]
bash -ec '. /usr/share/bash-completion/completions/balas; complete -p balas'
sh /test/use.sh

# The server runs with the user, the folder and the configuration of the service.
install -d -m 750 -o balas -g balas /var/lib/balas
setpriv --reuid balas --regid balas --init-groups balas server /etc/balas/redis.conf &
timeout 60 sh -c 'until balas cli set key value | grep -q OK; do sleep 0.1; done'
balas cli config set maxmemory 1gb
[ "$(balas cli config rewrite)" = OK ]
balas cli shutdown
wait $!

# For the same version, dpkg takes the steps of an upgrade.
dpkg --install /test/balas.deb
grep '^maxmemory 1' /etc/balas/redis.conf
[ "$(cat /test/invoked)" = "try-restart balas.service" ]

dpkg --remove balas
grep -Fx 'stop balas-backup.timer balas.service balas@*.service' /test/invoked
[ ! -e /usr/bin/balas ]
[ -e /etc/balas/redis.conf ]
[ -d /var/lib/balas/appendonlydir ]

dpkg --purge balas
[ ! -e /etc/balas ]
[ ! -e /var/lib/balas ]
