#!/bin/bash
# llvm-profdata.sh: prints the path of an llvm-profdata that works with this rustc. The format of profiles changes between LLVM versions.
# If there is none, it installs one from conda-forge, rustup or Debian, unless OTTLA_INSTALL=0.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tools/toolchains.sh

llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
conda_prefix=${XDG_CACHE_HOME:-$HOME/.cache}/ottla/llvm-tools-$llvm
probe=$(mktemp -d); trap 'rm -rf "$probe"' EXIT

fail() { echo "pgo: $*" >&2; exit 1; }
compile_probe() { rustc "$probe/main.rs" -o "$probe/main" "$@"; }

write_raw_profile() {
  echo 'fn main() {}' >"$probe/main.rs"
  compile_probe -Cprofile-generate && LLVM_PROFILE_FILE=$probe/main.profraw "$probe/main"
}

works() { # PROGRAM: it reads what the binary wrote, and rustc reads what it writes
  local warnings
  "$1" merge --output "$probe/main.profdata" "$probe/main.profraw" 2>/dev/null &&
    warnings=$(compile_probe --emit=obj -Cprofile-use="$probe/main.profdata" 2>&1) && [ -z "$warnings" ]
}

print_and_exit_if_found() {
  local candidate
  for candidate in "$(rustc --print target-libdir)/../bin/llvm-profdata" "$conda_prefix/bin/llvm-profdata" "llvm-profdata-$llvm" llvm-profdata; do
    if command -v "$candidate" >/dev/null && works "$candidate"; then
      command -v "$candidate"
      exit
    fi
  done
}

install_with_micromamba() { from_conda_forge "llvm-tools=$llvm" "$conda_prefix"; }
install_with_rustup() { command -v rustup >/dev/null && rustup component add llvm-tools; }
install_with_apt() { is_debian && kind/packages.sh "llvm-$llvm"; }

write_raw_profile >&2 ||
  fail "this rustc cannot build an instrumented program. Use Rust $RUST_VERSION from https://rustup.rs, or set PGO_PROFILE to a profile or to 'none'"

print_and_exit_if_found
if [ "${OTTLA_INSTALL:-1}" != 0 ]; then
  for installer in micromamba rustup apt; do
    if "install_with_$installer" >&2; then print_and_exit_if_found; fi
  done
fi
fail "found no llvm-profdata for LLVM $llvm. Run 'rustup component add llvm-tools', or put that version on PATH (Debian: llvm-$llvm)"
