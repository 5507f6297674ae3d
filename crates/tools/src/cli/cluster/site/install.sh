#!/bin/sh
# Installs the node in this directory on this host. Run it as root, after installing the package.
# The first run starts the node. Later runs update its files, and neither start nor restart it.
set -eu
umask 077
cd "$(dirname "$0")"
etc=/etc/crabcache
login=/etc/default/crabcache-backup

say() { echo "$(cat host): $*"; }
fail() { say "$@" >&2; exit 1; }
# The node's user owns the directory, so root must not follow links in it.
as_node() { setpriv --reuid crabcache --regid crabcache --clear-groups "$@"; }
# Replaces a file in one step, because a running node may read it at any time.
put() {
    target=$etc/${2:-$1}
    cmp -s "$1" "$target" && return
    as_node dd of="$target.new" conv=fsync status=none < "$1"
    as_node mv "$target.new" "$target"
    sync $etc
}
# Whether a file was changed on this host. NAME.installed is what this script has installed last.
is_changed() { [ -e "$etc/$1" ] && ! cmp -s "$etc/$1" "$etc/$1.installed" && ! cmp -s "$etc/$1" "$1"; }
# Installs a file, and its key if one is given, unless the host has its own.
put_unless_changed() {
    if is_changed "$1"; then
        say "kept $etc/$1, because it was changed on this host. To replace it, move it elsewhere"
    else
        [ $# -eq 1 ] || put "$2"
        put "$1"
        put "$1" "$1.installed"
    fi
}
# Whether the running server has neither keys nor other clients, as after the package has started it.
is_unused() {
    for _ in 1 2 3 4 5; do
        info=$(timeout 20 env -i /usr/bin/crabcache cli -e INFO 2> /dev/null | tr -d '\r')
        if echo "$info" | grep -qx loading:0; then
            echo "$info" | grep -qx connected_clients:1 && ! echo "$info" | grep -q '^db[0-9]*:keys=[1-9]'
            return
        fi
        sleep 1
    done
    return 1
}

[ "$(id -u)" -eq 0 ] || fail "run this script as root"
systemctl cat crabcache.service > /dev/null 2>&1 || fail "install the crabcache package first"
if [ -e $etc/node.crt ] && ! cmp -s identity $etc/identity; then
    fail "this host has another node, so nothing was changed. To give that node up, stop it," \
        "and move the content of $etc and of its data directory elsewhere"
fi
if [ ! -e $etc/node.crt ] && is_changed crabcache.toml && ! cmp -s $etc/crabcache.toml /usr/share/crabcache/crabcache.toml; then
    fail "this host has a server with its own configuration, so nothing was changed." \
        "To make it this node, stop it, and move $etc/crabcache.toml elsewhere"
fi
if [ ! -e $etc/node.crt ] && systemctl --quiet is-active crabcache.service && ! is_unused; then
    fail "this host runs a server that has keys or clients, or does not reply to INFO, so nothing was changed." \
        "To make it this node, save its keys with 'crabcache backup --to FILE', run 'systemctl stop crabcache'," \
        "move the content of /var/lib/crabcache elsewhere, and repeat this command." \
        "'crabcache import FILE' then brings the keys into the cluster"
fi

for file in identity ca.crt node.key node.crt join.token cluster-settings.toml; do
    [ ! -e $file ] || put $file
done
[ ! -e tls-ca.crt ] || put_unless_changed tls-ca.crt
[ ! -e server.crt ] || put_unless_changed server.crt server.key

if [ ! -e $etc/crabcache.toml.installed ]; then
    [ ! -e $etc/crabcache.toml ] || [ -e $etc/crabcache.toml.orig ] || as_node cp $etc/crabcache.toml $etc/crabcache.toml.orig
    put crabcache.toml
    systemctl --quiet enable crabcache.service
    systemctl restart crabcache.service
    put crabcache.toml crabcache.toml.installed
    say "started $(cat identity)"
else
    is_changed crabcache.toml || cmp -s $etc/crabcache.toml crabcache.toml \
        || say "the new crabcache.toml applies from the node's next start"
    put_unless_changed crabcache.toml
    ! systemctl --quiet is-active crabcache.service || systemctl reload crabcache.service
    say "updated $(cat identity)"
fi

if [ -e backup.env ]; then
    # Other lines, such as KEEP, belong to the operator, who may also have disabled the timer.
    grep -qs '^CRABCACHE_NODES=' $login || systemctl --quiet enable --now crabcache-backup.timer
    { grep -Esv "^($(cut -d = -f 1 backup.env | paste -sd '|'))=" $login || true; cat backup.env; } > $login.new
    sync $login.new
    mv $login.new $login
    sync /etc/default
fi
