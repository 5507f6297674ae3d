# Packages the tree that build.sh has staged.
%global debug_package %{nil}
%global _build_id_links none

Name: crabcache
Version: %{crabcache_version}
Release: %{crabcache_revision}
Summary: Clustered in-memory cache that speaks the Redis protocol
License: Apache-2.0
Requires(pre): /usr/sbin/useradd
# From 4.19 on, rpm requires these for the owners of files. The pre script creates both.
Provides: user(crabcache)
Provides: group(crabcache)

%description
CrabCache works with existing Redis and memcached clients. It has a
write-ahead log, snapshots, sharding and automatic failover.

%install
cp -a %{staged}/. %{buildroot}
mkdir -p %{buildroot}/var/lib/crabcache

%pre
getent passwd crabcache > /dev/null \
    || useradd --system --user-group --home-dir /var/lib/crabcache --shell /sbin/nologin crabcache

%post
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

%preun
if [ "$1" -eq 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now crabcache-backup.timer crabcache.service || :
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

%files
/usr/bin/crabcache
/usr/lib/sysctl.d/00-crabcache.conf
/usr/lib/systemd/system/crabcache.service
/usr/lib/systemd/system/crabcache-backup.service
/usr/lib/systemd/system/crabcache-backup.timer
/usr/share/bash-completion/completions/crabcache
/usr/share/crabcache
/usr/share/fish/vendor_completions.d/crabcache.fish
/usr/share/zsh/site-functions/_crabcache
/usr/share/man/man1/*
%doc /usr/share/doc/crabcache
%license /usr/share/licenses/crabcache
%dir %attr(750, crabcache, crabcache) /etc/crabcache
%config(noreplace) %attr(640, crabcache, crabcache) /etc/crabcache/crabcache.toml
%dir %attr(750, crabcache, crabcache) /var/lib/crabcache
