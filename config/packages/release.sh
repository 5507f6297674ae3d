#!/usr/bin/env bash
# Builds the files of a release for this machine's architecture, all from one static binary that is
# compiled with profile-guided optimization.
#
# BINARY=FILE packages an existing binary instead. OUT=DIR (default target/releases/VERSION),
# IMAGE=NAME (default crabcache:VERSION) and the variables of pgo.sh and build.sh are optional.
# Needs Debian or a derivative, Docker, Helm, Python, and the tools of those two scripts.
set -euo pipefail
umask 022

fail() { echo "$*" >&2; exit 1; }
[ $# -eq 0 ] || { echo "usage: $0" >&2; exit 2; }

root=$(realpath "$(dirname "$0")/../..")
here=$root/config/packages
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$root/Cargo.toml")
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
OUT=$(realpath -m "${OUT:-$CARGO_TARGET_DIR/releases/$version}")
[ -z "${BINARY:-}" ] || BINARY=$(realpath -e "$BINARY")
export CARGO_TARGET_DIR OUT BINARY IMAGE=${IMAGE:-crabcache:$version}
# Cargo looks for .cargo/config.toml from the current directory.
cd "$root"

# Whatever can fail without the binary does so before the long build.
[ -z "$(ls -A "$OUT" 2> /dev/null)" ] || fail "$OUT is not empty: remove it, or set OUT"
for tool in docker dpkg-shlibdeps helm rpmbuild; do
    command -v $tool > /dev/null || fail "cannot find $tool"
done
docker info > /dev/null
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export LICENSES=$work/THIRD-PARTY-LICENSES
"$here/licenses.py" > "$LICENSES"

if [ -z "${BINARY:-}" ]; then
    # docker/Dockerfile explains these flags.
    static='-C target-feature=+crt-static --cfg getrandom_backend="linux_getrandom"'
    RUSTFLAGS="${RUSTFLAGS:-} $static" "$here/pgo.sh"
    BINARY=$CARGO_TARGET_DIR/pgo/crabcache
fi
[ "$("$BINARY" --version | cut -d ' ' -f 2)" = "$version" ] || fail "$BINARY is not version $version"
[[ $(readelf --dynamic "$BINARY") != *NEEDED* ]] || echo "warning: $BINARY is not static" >&2

name=crabcache-$version-linux-$(uname -m)
install -Ds "$BINARY" "$work/$name/crabcache"
install -m 644 -t "$work/$name" LICENSE NOTICE "$LICENSES" config/crabcache.toml
install -Dm 644 -t "$OUT" "$LICENSES"
tar -C "$work" --owner=0 --group=0 -czf "$OUT/$name.tar.gz" "$name"
"$here/build.sh"
docker/build.sh
docker save "$IMAGE" | gzip > "$OUT/crabcache-$version-image-$(uname -m).tar.gz"
helm package config/helm --destination "$OUT"

(cd "$OUT" && sha256sum -- *) > "$work/SHA256SUMS"
cp "$work/SHA256SUMS" "$OUT"
echo "built $OUT"
