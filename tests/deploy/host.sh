#!/bin/sh
# Boots systemd in a container of hosts.py. The container sees this machine's /usr read-only, and an
# overlay takes its changes.
set -eu
[ $$ -eq 1 ] || { echo "run this through hosts.py" >&2; exit 2; }

mkdir -p /var/upper /var/work /var/lib/dpkg /var/log/journal /root /tmp /var/tmp
chmod 1777 /tmp /var/tmp
mount -t overlay none -o lowerdir=/usr,upperdir=/var/upper,workdir=/var/work /usr
# The container has a cgroup namespace, so this is only its own part of the hierarchy.
if [ -d /sys/fs/cgroup/systemd ]; then cgroups=/sys/fs/cgroup/systemd; else cgroups=/sys/fs/cgroup; fi
mount -o remount,bind,rw $cgroups

if [ ! -e /etc/passwd ]; then
    cp /usr/share/base-passwd/passwd.master /etc/passwd
    cp /usr/share/base-passwd/group.master /etc/group
    mkdir -p /etc/default /etc/dpkg /etc/haproxy /etc/prometheus /etc/systemd/system
    touch /etc/login.defs /etc/machine-id /etc/default/prometheus
    useradd --system --user-group haproxy
    useradd --system --user-group prometheus
    install -d -o prometheus /var/lib/prometheus /var/lib/haproxy
    # The libraries are there, but dpkg's database is empty.
    printf 'force-depends\nforce-unsafe-io\n' > /etc/dpkg/dpkg.cfg
    # Only the units that the test enables are started, and packages start theirs as on a server.
    rm -rf /usr/lib/systemd/system/*.wants /usr/lib/systemd/system-generators /usr/sbin/policy-rc.d
    systemctl --quiet --root=/ add-wants sysinit.target systemd-journald.service
    printf '#!/bin/sh\nexec "$@"\n' > /usr/local/bin/sudo
    chmod +x /usr/local/bin/sudo
    printf '[Manager]\nDefaultTimeoutStartSec=480\nDefaultEnvironment=%s\n' "$*" > /etc/systemd/system.conf
fi
exec /usr/lib/systemd/systemd --unit=multi-user.target
