#!/bin/sh
# Installs nodes' directories on their hosts, with ssh and sudo.
#
#   deploy.sh [NODE_DIR...]      default: all beside this script
#
# It is safe to repeat. You may adapt this file; no command overwrites it.
set -u
[ $# -gt 0 ] || set -- "$(dirname "$0")"/node-*/

deploy() {
    host=$(cat "$1/host") || return
    # shellcheck disable=SC2016
    copy=$(tar -C "$1" -cf - . | ssh -- "$host" 'dir=$(mktemp -d) && tar -C "$dir" -xmf - && printf "\n%s\n" "$dir"') || return
    # The remote shell's startup files may have printed something first.
    copy=$(printf '%s\n' "$copy" | tail -n 1)
    case $copy in
        "" | [!/]* | *[!A-Za-z0-9/._-]*) echo "$host: unexpected temporary directory: $copy" >&2; return 1 ;;
    esac
    # sudo needs a terminal to ask for a password.
    if [ -t 0 ]; then terminal=-t; else terminal=-n; fi
    ssh $terminal -- "$host" "trap 'rm -r \"$copy\"' EXIT; sudo sh '$copy/install.sh'"
}

status=0
for dir; do
    deploy "$dir" || { echo "could not install $dir" >&2; status=1; }
done
exit $status
