#!/usr/bin/env bash
# Builds the program `pogo` as a whole, guided by a profile of its own benches, and prints where it is. Arguments go to
# `cargo build`, as in `--features full`. It is built twice; to measure the gain, see
# design/running-benchmarks.md. Needs Linux.
# Flags for the compiler are taken from RUSTFLAGS alone, not from cargo's settings.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

if [[ ${1:-} == -h || ${1:-} == --help ]]; then
    sed -n '2,4s/^# //p' scripts/tuned.sh
    exit
fi

host=$(rustc --print host-tuple)
profdata=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
if [[ ! -x $profdata ]]; then
    echo "llvm-profdata of this compiler is missing: rustup component add llvm-tools" >&2
    exit 1
fi

tuned=$(realpath -m "${CARGO_TARGET_DIR:-target}/tuned")
mkdir -p "$tuned"
# Anew each time: a profile fits one state of the sources.
folder=$(mktemp -d -p "$tuned")
trap 'rm -rf "$folder"' EXIT
program=$folder/$host/release/pogo
options=("$@")
read -ra flags <<<"${RUSTFLAGS:-}"

# With these flags for the compiler. As the target is named, they do not reach build scripts.
build() {
    local all=("${flags[@]}" -Cllvm-args=-disable-vp "$@") IFS=$'\x1f'
    CARGO_ENCODED_RUSTFLAGS="${all[*]}" CARGO_PROFILE_RELEASE_LTO=fat \
        cargo build --locked --release --package pogo-cli --features bench --bin pogo --target "$host" --target-dir "$folder" "${options[@]}" >&2
}

# A bench kills its agents, so they count right into their files (`%c`). For that the counters must be movable, and
# neither build may profile values (`vp`).
train() {
    LLVM_PROFILE_FILE=$folder/counts/%p%c.profraw "$program" bench --trials 1 --scenario "$@" >&2
}

build -Cprofile-generate -Cllvm-args=-runtime-counter-relocation
train start --children 3000 --nodes 10
for scenario in failover join heal; do train "$scenario" --children 5000; done
"$profdata" merge --output "$folder/profile" "$folder/counts"
build "-Cprofile-use=$folder/profile"
install "$program" "$tuned/pogo"
echo "$tuned/pogo"
