#!/bin/bash
# Installs, runs, upgrades and removes the packages in a directory. test_packages.py runs this in
# new namespaces, and an overlay keeps the machine's own files unchanged.
set -euxo pipefail
[ $$ -eq 1 ] || { echo "run this through test_packages.py" >&2; exit 2; }

if [ $# -eq 1 ]; then
    mkdir "$1/overlay"
    mount -t tmpfs none "$1/overlay"
    cd "$1/overlay"
    mkdir upper work root
    mount -t overlay none -o lowerdir=/,upperdir=upper,workdir=work root
    mount -t proc none root/proc
    mount -t tmpfs none root/run
    touch root/dev/null
    mount --bind /dev/null root/dev/null
    cp "$0" "$1"/*.{deb,rpm} root/run
    ip link set lo up
    exec chroot root bash /run/package_lifecycle.sh
fi

unit=/lib/systemd/system/crabcache.service
socket=/run/crabcache/crabcache.sock
# Starts the unit's command as its user, and waits for the notification like systemd.
start() {
    rm -f /run/notify
    timeout 240 /usr/bin/python3 - > /run/notified <<'END' &
import socket
receiver = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
receiver.bind("/run/notify")
print(receiver.recv(4096).decode())
END
    local listener=$!
    install -d -o crabcache "/run/$(sed -n 's/^RuntimeDirectory=//p' $unit)"
    timeout 240 sh -c 'until chmod 777 /run/notify; do sleep 0.1; done'
    # shellcheck disable=SC2046
    CRABCACHE_SERVER__UNIX_SOCKET=$socket NOTIFY_SOCKET=/run/notify \
        setpriv --reuid "$(sed -n 's/^User=//p' $unit)" --regid crabcache --clear-groups \
        $(sed -n 's/^ExecStart=//p' $unit) &
    node=$!
    wait $listener
    grep -x READY=1 /run/notified
    timeout 240 sh -c 'until crabcache healthcheck --ready; do sleep 0.1; done'
}
stop() { kill $node && wait $node; }
backup_unit=/lib/systemd/system/crabcache-backup.service
backups=/var/lib/crabcache-backups
back_up() {
    install -d -o crabcache "/var/lib/$(sed -n 's/^StateDirectory=//p' $backup_unit)"
    env "$(sed -n 's/^Environment=//p' $backup_unit)" setpriv --reuid crabcache --regid crabcache --clear-groups \
        sh -c "$(sed -n 's/^ExecStart=//p' $backup_unit)"
    crabcache restore --verify-only --from $backups/*.crab | grep ' 1 items'
}
use_and_upgrade() {
    start
    redis-cli -e -p 7001 set greeting hello
    redis-cli -e -p 7001 config set maxclients 77
    redis-cli -e -p 7001 config rewrite
    "$@"
    stop
    start
    [ "$(redis-cli -s $socket get greeting)" = hello ]
    # The last line wins, so the package must not follow a larger limit.
    mkdir -p /etc/sysctl.d && echo 'net.core.rmem_max = 8388608' > /etc/sysctl.d/10-network.conf
    /lib/systemd/systemd-sysctl --cat-config | sed -n 's/^net.core.rmem_max = //p' | xargs \
        | grep '^4194304 8388608'
    redis-cli -p 7001 config get maxclients | grep -x 77
    back_up
    stop
}

dpkg --path-include='*' -i /run/crabcache_*-1_*.deb
[ -L /etc/systemd/system/multi-user.target.wants/crabcache.service ]
systemd-analyze verify --man=no --recursive-errors=no /lib/systemd/system/crabcache*
systemd-analyze security --offline=true --threshold=20 $unit | tail -n 1
systemd-analyze security --offline=true --threshold=20 $backup_unit | tail -n 1
[ ! -L /etc/systemd/system/timers.target.wants/crabcache-backup.timer ]
systemctl --root=/ enable crabcache-backup.timer
# needrestart evaluates this file, and matches the names of services against its keys.
perl -e 'do "/etc/needrestart/conf.d/crabcache.conf"; my ($name, $restarts) = %{$nrconf{override_rc}};
    exit !("crabcache.service" =~ $name && $restarts eq "0")'
zgrep -q follow /usr/share/man/man1/crabcache-migrate.1.gz
bash -ec '. /usr/share/bash-completion/completions/crabcache; complete -p crabcache'
use_and_upgrade dpkg -i /run/crabcache_*-2_*.deb
dpkg --remove crabcache
[[ ! -e /usr/bin/crabcache && -d /var/lib/crabcache/wal ]]
# The log directory is on a disk of its own.
mkdir -p /var/log/crabcache && mount -t tmpfs none /var/log/crabcache
dpkg --purge crabcache
# A purge keeps the backups.
rm $backups/*.crab
rmdir $backups
[ -z "$(find /etc /var/lib /usr/share/doc /lib/systemd -maxdepth 4 -name '*crabcache*')" ]

userdel crabcache
# The libraries belong to dpkg, so rpm does not know that they are installed.
rpm --install --nodeps /run/crabcache-*-1.*.rpm
rpm --query --whatprovides 'user(crabcache)' 'group(crabcache)'
use_and_upgrade rpm --upgrade --nodeps /run/crabcache-*-2.*.rpm
rpm --erase crabcache
[ ! -e /usr/bin/crabcache ]
