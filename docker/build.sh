#!/bin/sh
# Builds a static binary and the image crabcache:latest around it, without a registry. PROFILE=quick
# builds faster, for experiments; BINARY=FILE takes a binary that is there already. LICENSES=FILE
# adds the output of config/packages/licenses.py.
set -eu
cd "$(dirname "$0")/.."
profile=${PROFILE:-dist}
if [ -z "${BINARY:-}" ]; then
    # A static binary takes a named target: this machine's own, be it x86-64 or ARM.
    target=$(rustc -vV | sed -n 's/^host: //p')
    RUSTFLAGS='-C target-feature=+crt-static --cfg getrandom_backend="linux_getrandom"' \
        cargo build --profile "$profile" --locked --target "$target" --bin crabcache
    BINARY=${CARGO_TARGET_DIR:-target}/$target/$profile/crabcache
fi
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
mkdir "$context/data" "$context/pki" "$context/libraries"
# A dynamically linked binary brings its libraries along.
for library in $(ldd "$BINARY" 2> /dev/null | grep -o '/[^ ]*'); do
    cp --parents -L "$library" "$context/libraries"
done
cp "$BINARY" "$context/crabcache"
cp LICENSE NOTICE "$context/"
[ -z "${LICENSES:-}" ] || cp "$LICENSES" "$context/libraries"
strip "$context/crabcache" 2>/dev/null || true
docker build -f docker/Dockerfile.scratch -t "${IMAGE:-crabcache:latest}" "$context"
