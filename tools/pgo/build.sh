#!/bin/bash
# build.sh TARGET NAME...: builds the binaries ottla-NAME as releases ship them, into TARGET/pgo.
# The broker gets profile-guided optimization (PGO) and LTO. The others are copies from the Cargo profile `release`.
# docs/dev/pgo.md describes the steps and the variables PGO_PROFILE, PGO_PORT and PGO_RUSTC_ARGS.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/../.."
. tools/toolchains.sh

target=$(realpath -m "$1"); shift
output=$target/pgo
training=$output/training
used_profile=$output/ottla-broker.profdata
host=$(rustc -vV | sed -n 's/^host: //p')
triple=${CARGO_BUILD_TARGET:-$host}
cargo_broker=$target/$triple/lto/ottla-broker
# Puts the hot functions on few pages, which saves memory and CPU time. LLD needs this option, and GNU ld ignores it.
group_hot_functions=-Clink-arg=-Wl,-z,keep-text-section-prefix

log() { echo "pgo: $*" >&2; }
fail() { log "$@"; exit 1; }

# docker buildx emulates the other architecture, and sets these two variables.
is_cross_build() { [ "$triple" != "$host" ] || [ "${BUILDARCH:-}" != "${TARGETARCH:-}" ]; }

build_release() { # NAME...
  local name
  cargo build --release --locked --target-dir "$target" "${@/#/--bin=ottla-}"
  for name; do install "$target/${CARGO_BUILD_TARGET:-}/release/ottla-$name" "$output/"; done
}

# A profile identifies functions by their symbol names, which depend on Cargo's profile, features and target.
# So only rustc's flags may differ between the builds. With --target, those do not apply to build scripts and macros.
build_with_lto() { # RUSTFLAG...
  local flags
  read -ra flags <<<"${RUSTFLAGS:-}"
  flags+=("$@")

  CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f'; echo "${flags[*]}") RUSTC_WRAPPER=$PWD/tools/pgo/rustc-wrapper.sh \
    cargo build --profile lto --locked --color never --target "$triple" --target-dir "$target" --bin ottla-broker
}

run_training() { # LLVM_PROFDATA
  local raw=$training/raw
  rm -rf "$raw" && mkdir -p "$raw/nodes" "$raw/tools"

  LLVM_PROFILE_FILE=$raw/tools/%m.profraw "$output/ottla-bench" train --ottla "$training/ottla-broker" \
    --profiles "$raw/nodes" --disk "$training/data" ${PGO_PORT:+--port "$PGO_PORT"} ||
    fail "the training failed. To build without a profile, set PGO_PROFILE=none"

  # The clients are the same binary. Their low weight lets the nodes decide which code is hot, and still keeps the tools fast.
  # Without --sparse, the profile also lists the functions that never ran, which the compiler then optimizes for size.
  "$1" merge --output "$training/merged.profdata" --weighted-input "20,$raw/nodes" "$raw/tools"
  rm -rf "$raw"
}

# Two trainings never give the same profile, and a new profile recompiles everything. So it is kept while its inputs stay the same.
train() {
  local llvm_profdata inputs
  tools/prerequisites.sh pgo
  llvm_profdata=$(tools/pgo/llvm-profdata.sh)

  log "building the instrumented broker"
  OTTLA_COMMIT=unknown OTTLA_BUILD=instrumented build_with_lto -Cprofile-generate
  install -D "$cargo_broker" "$training/ottla-broker"

  inputs=$(cat "$training/ottla-broker" bench/src/compare/training/*.rs tools/pgo/build.sh | sha256sum)
  if [ -f "$training/merged.profdata" ] && [ "$inputs" = "$(cat "$training/inputs" 2>/dev/null)" ]; then
    log "the broker and the training mix have not changed, so the last profile is used. To train again, delete $training"
    return
  fi

  log "training"
  rm -f "$training/inputs"
  build_release bench
  run_training "$llvm_profdata"
  echo "$inputs" >"$training/inputs"
}

check_profile_file() { # FILE
  [ -f "$1" ] || fail "PGO_PROFILE=$1 is not a file. Set it to a release's .profdata file or to 'none', or unset it to train"
  cmp --silent --bytes 8 "$1" <(printf '\xfflprofi\x81') ||
    fail "PGO_PROFILE=$1 is not an indexed LLVM profile. Use a release's .profdata file"
}

# rustc only warns about a profile that it cannot use, and says nothing about one from another build.
check_profile_was_applied() { # LOG
  local fix="Use the commit, Rust version and architecture that it was published for, or unset PGO_PROFILE to train" changed
  ! grep -qF "warning: $used_profile: " "$1" || fail "rustc cannot read the profile. $fix"

  # The symbol name of `main` contains a hash of the compiler, the settings and all dependencies.
  ! grep -qE 'no profile data available for function [^ ]*12ottla_broker4main(17h| )' "$1" ||
    fail "the profile is from another build, so it optimized nothing. $fix"

  changed=$(grep -c 'hash mismatch' "$1" || true)
  [ "$changed" = 0 ] || log "warning: $changed functions differ from those in the profile, and were optimized without it. See $1"
}

build_with_profile() { # FILE
  local description
  cmp --silent "$1" "$used_profile" || cp "$1" "$used_profile" # Cargo recompiles if the file is newer
  description="PGO profile $(sha256sum <"$used_profile" | head -c 12)"

  log "building the broker with $description"
  OTTLA_BUILD=$description${PGO_RUSTC_ARGS:+ $PGO_RUSTC_ARGS} \
    FINAL_RUSTC_ARGS="-Cllvm-args=-pgo-warn-missing-function $group_hot_functions ${PGO_RUSTC_ARGS:-}" \
    build_with_lto "-Cprofile-use=$used_profile" 2>&1 | tee "$output/build.log" | hide_profile_warnings >&2
  check_profile_was_applied "$output/build.log"
}

hide_profile_warnings() { sed --unbuffered -E '/^$|no profile data available|hash mismatch|^warning: .* generated [0-9]+ warning/d'; }

build_without_profile() { # REASON
  log "$1, so the broker has LTO but no PGO profile, and needs more CPU time and memory than a release"
  rm -f "$used_profile"
  OTTLA_BUILD="no PGO profile${PGO_RUSTC_ARGS:+ $PGO_RUSTC_ARGS}" FINAL_RUSTC_ARGS=${PGO_RUSTC_ARGS:-} build_with_lto
}

build_broker() {
  local -x OTTLA_COMMIT=$(tools/commit.sh)
  [ "${PGO_PROFILE:-none}" = none ] || check_profile_file "$PGO_PROFILE"
  rm -f "$output/ottla-broker"

  if [ "${PGO_PROFILE:-}" = none ]; then
    build_without_profile "PGO_PROFILE is 'none'"
  elif [ -n "${PGO_PROFILE:-}" ]; then
    build_with_profile "$PGO_PROFILE"
  elif is_cross_build; then
    build_without_profile "a cross build for $triple cannot run the training"
  else
    train
    build_with_profile "$training/merged.profdata"
  fi

  install "$cargo_broker" "$output/"
}

mkdir -p "$output"
others=()
for name; do [ "$name" = broker ] || others+=("$name"); done

[ ${#others[@]} = $# ] || build_broker
[ ${#others[@]} = 0 ] || build_release "${others[@]}"
