#!/usr/bin/env bash
# Builds packages for this machine's architecture and C library.
#
#   config/packages/build.sh [deb] [rpm]      default: both
#
# BINARY=FILE packages an existing binary. OUT=DIR (default target/packages), REVISION=N and
# MAINTAINER='NAME <ADDRESS>' are optional. Needs dpkg-dev for the .deb and rpmbuild for the .rpm.
# DEB_COMPRESSION=zstd is faster than the default, xz, but needs Debian 12 or later.
# LICENSES=FILE adds the output of licenses.py.
set -euo pipefail
umask 022

[ $# -gt 0 ] || set -- deb rpm
for format; do
    case $format in
        deb) tool=dpkg-shlibdeps ;;
        rpm) tool=rpmbuild ;;
        *) echo "usage: $0 [deb] [rpm]" >&2; exit 2 ;;
    esac
    command -v $tool > /dev/null || { echo "the .$format needs $tool" >&2; exit 1; }
done

root=$(realpath "$(dirname "$0")/../..")
here=$root/config/packages
target=${CARGO_TARGET_DIR:-$root/target}
out=$(realpath -m "${OUT:-$target/packages}")
[ -n "${BINARY:-}" ] || cargo build --manifest-path "$root/Cargo.toml" --profile dist --locked --bin crabcache
binary=$(realpath -e "${BINARY:-$target/dist/crabcache}")
version=$("$binary" --version | cut -d ' ' -f 2)
licenses=${LICENSES:+$(realpath -e "$LICENSES")}
revision=${REVISION:-1}
maintainer=${MAINTAINER:-CrabCache project <packages@crabcache.example>}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out"

# Fills the current directory. The arguments are the directories of units and of zsh's completions.
stage() {
    install -D "$binary" usr/bin/crabcache
    strip --remove-section=.comment usr/bin/crabcache
    install -Dm 644 -t etc/crabcache "$here/crabcache.toml"
    # With this copy, a node's install.sh recognizes a server that nobody has configured.
    install -Dm 644 -t usr/share/crabcache "$here/crabcache.toml"
    install -Dm 644 -t "$1" "$root"/config/systemd/*
    install -Dm 644 "$here/sysctl.conf" usr/lib/sysctl.d/00-crabcache.conf
    install -Dm 644 "$root/docker/monitoring/rules.yaml" usr/share/crabcache/crabcache-alerts.yaml
    install -Dm 644 -t usr/share/doc/crabcache "$root/NOTICE" ${licenses:+"$licenses"}
    install -Dm 644 -t usr/share/doc/crabcache/examples "$root"/config/{crabcache.toml,load-balancers/*}
    mkdir -p usr/share/{bash-completion/completions,fish/vendor_completions.d} "$2"
    "$binary" completions bash > usr/share/bash-completion/completions/crabcache
    "$binary" completions fish > usr/share/fish/vendor_completions.d/crabcache.fish
    "$binary" completions zsh > "$2/_crabcache"
    "$binary" man usr/share/man/man1
    gzip -9n usr/share/man/man1/*
}

deb() {
    stage lib/systemd/system usr/share/zsh/vendor-completions
    printf '%s\n\n%s\n' "Copyright $(date +%Y) the CrabCache project. NOTICE lists third-party work." \
        "Licensed under the Apache License 2.0: /usr/share/common-licenses/Apache-2.0" \
        > usr/share/doc/crabcache/copyright
    printf 'crabcache (%s) stable; urgency=medium\n\n  * Version %s.\n\n -- %s  %s\n' \
        "$version-$revision" "$version" "$maintainer" "$(date -R)" \
        | gzip -9n > usr/share/doc/crabcache/changelog.Debian.gz
    # The package is not part of Debian's archive.
    echo "crabcache: initial-upload-closes-no-bugs" > "$work/overrides"
    # Lintian mistakes a static, position-independent binary for a library.
    [[ $(readelf --dynamic "$binary") == *NEEDED* ]] \
        || echo "crabcache: shared-library-lacks-prerequisites" >> "$work/overrides"
    install -Dm 644 "$work/overrides" usr/share/lintian/overrides/crabcache

    install -Dm 755 -t DEBIAN "$here"/deb/{postinst,prerm,postrm}
    install -Dm 644 "$here/deb/needrestart.conf" etc/needrestart/conf.d/crabcache.conf
    find etc -type f -printf '/%p\n' | sort > DEBIAN/conffiles
    find usr lib -type f -exec md5sum {} + > DEBIAN/md5sums
    # dpkg-shlibdeps refuses to run without this file.
    install -D /dev/null "$work/debian/control"
    local libraries control
    libraries=$(cd "$work" && dpkg-shlibdeps -O deb/usr/bin/crabcache)
    control=$(< "$here/deb/control")
    control=${control/@VERSION@/"$version-$revision"}
    control=${control/@ARCHITECTURE@/"$(dpkg --print-architecture)"}
    control=${control/@MAINTAINER@/"$maintainer"}
    control=${control/@SIZE@/"$(du -sk | cut -f 1)"}
    # A static binary needs no libraries.
    echo "${control/@LIBRARIES@, /"${libraries:+${libraries#*=}, }"}" > DEBIAN/control
    dpkg-deb --root-owner-group -Z"${DEB_COMPRESSION:-xz}" -z1 --build . "$out"
}

rpm() {
    stage usr/lib/systemd/system usr/share/zsh/site-functions
    install -Dm 644 -t usr/share/licenses/crabcache "$root/LICENSE"
    rpmbuild -bb --quiet --define "_topdir $work/rpmbuild" --define "staged $PWD" \
        --define "_binary_payload w6.gzdio" --define "crabcache_version $version" \
        --define "crabcache_revision $revision" "$here/crabcache.spec"
    cp -v "$work"/rpmbuild/RPMS/*/*.rpm "$out"
}

for format; do
    mkdir "$work/$format"
    cd "$work/$format"
    "$format"
done
