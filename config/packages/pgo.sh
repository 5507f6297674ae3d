#!/usr/bin/env bash
# Builds target/pgo/crabcache with profile-guided optimization: compiles with counters, runs the
# load in train.sh, and compiles again with the counts.
#
# Needs redis-benchmark, redis-cli, and an llvm-profdata that is as new as rustc's LLVM.
# LLVM_PROFDATA=FILE, PROFILE=NAME (default dist), RUSTFLAGS and train.sh's PORT_BASE are optional.
set -euo pipefail

fail() { echo "$*" >&2; exit 1; }
[ $# -eq 0 ] || { echo "usage: $0" >&2; exit 2; }

root=$(realpath "$(dirname "$0")/../..")
out=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}/pgo")
profile=${PROFILE:-dist}
host=$(rustc --print host-tuple)
PATH=$(rustc --print sysroot)/lib/rustlib/$host/bin:$PATH
profdata=${LLVM_PROFDATA:-llvm-profdata}
advice='run `rustup component add llvm-tools`, or set LLVM_PROFDATA'
command -v "$profdata" > /dev/null || fail "cannot find $profdata: $advice"
for tool in redis-benchmark redis-cli; do
    command -v $tool > /dev/null || fail "cannot find $tool"
done
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Finds a mismatch of the tools before the long build does.
echo 'fn main() {}' | rustc -Cprofile-generate -o "$work/probe" -
LLVM_PROFILE_FILE=$work/probe.profraw "$work/probe"
"$profdata" merge -o "$work/probe.profdata" "$work/probe.profraw" \
    || fail "$profdata cannot read the profiles of this rustc: $advice"

# Naming the target keeps the flag away from build scripts and macros.
build() {
    RUSTFLAGS="${RUSTFLAGS:-} $1" cargo build --manifest-path "$root/Cargo.toml" --locked \
        --profile "$profile" --target "$host" --target-dir "$out" --bin crabcache
}
binary=$out/$host/$profile/crabcache

rm -f "$out/crabcache"
# With counters, rustc keeps unused functions. Some in `nix` need symbols that only a shared glibc has.
build '-Cprofile-generate -Clink-arg=-Wl,--gc-sections'
LLVM_PROFILE_FILE=$work/counts/%m.profraw "$root/config/packages/train.sh" "$binary"
"$profdata" merge -o "$work/crabcache.profdata" "$work/counts"
build "-Cprofile-use=$work/crabcache.profdata"
cp "$binary" "$out/crabcache"
echo "built $out/crabcache"
