# Finds Rust and Go, and installs them on Debian. Sourced from the repository's root.

RUST_VERSION=$(sed -n 's/^channel = "\(.*\)"/\1/p' rust-toolchain.toml)
GO_MINIMUM=1.26
GO_INSTALLED=1.27.3 # where the machine's Go is missing or too old
go_root=${XDG_CACHE_HOME:-$HOME/.cache}/ottla/go
export PATH=$go_root/bin:$PATH:${CARGO_HOME:-$HOME/.cargo}/bin:/usr/local/go/bin:/usr/sbin:/sbin

os_release() { (. /etc/os-release && echo "${!1:-}") 2>/dev/null; }
is_debian() { [ "$(os_release ID)" = debian ]; }
as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }
at_least() { [ -n "$2" ] && [ "$(printf '%s\n' "$1" "$2" | sort -t. -k1,1n -k2,2n -k3,3n | head -1)" = "$1" ]; }

go_version() { GOTOOLCHAIN=local go env GOVERSION 2>/dev/null | sed 's/^go//'; }
has_go() { at_least "$GO_MINIMUM" "$(go_version)"; }

has_rust() {
  local -x RUSTUP_AUTO_INSTALL=0
  at_least "$RUST_VERSION" "$(rustc --version | cut -d' ' -f2)" && cargo --version
}

has_rust_linters() { has_rust && cargo clippy --version && cargo fmt --version; }

# Each Rust release adds lints, so only the pinned one decides. Debian's own Rust ignores the pin.
rust_warnings() {
  if [[ $(rustc --version) = "rustc $RUST_VERSION "* ]]; then
    echo --deny=warnings
  else
    echo "lint: this is not Rust $RUST_VERSION, so its warnings are shown but do not fail" >&2
    echo --warn=warnings
  fi
}

from_conda_forge() { # PACKAGE DIRECTORY
  command -v micromamba >/dev/null && micromamba create --quiet --yes --prefix "$2" --override-channels --channel conda-forge "$1"
}

install_rust() {
  if ! command -v rustup >/dev/null; then
    # Debian 12 has no rustup package, but it keeps a current Rust for its web browsers.
    [ "$(os_release VERSION_CODENAME)" != bookworm ] || { kind/packages.sh rustc-web cargo-web rust-web-clippy rustfmt-web; return; }
    kind/packages.sh rustup
  fi
  kind/retry.sh rustup toolchain install "$RUST_VERSION" --profile minimal --component clippy,rustfmt --no-self-update
}

# Debian's Go is too old to build Kubernetes, but from 1.21 on Go can download and verify a newer toolchain.
install_go() {
  local go=go root
  if ! at_least 1.21 "$(go_version)"; then
    go=/usr/bin/go
    if [ "$(os_release VERSION_CODENAME)" = bookworm ]; then install_backport golang-go; else kind/packages.sh golang-go; fi
  fi
  root=$(GOTOOLCHAIN=go$GO_INSTALLED kind/retry.sh "$go" env GOROOT)
  mkdir -p "${go_root%/*}"
  ln -sfn "$root" "$go_root"
}

install_backport() { # PACKAGE: from Debian 12's backports, on the mirror that the machine already uses
  mirror() { apt-get indextargets --format '$(REPO_URI)' 'Identifier: Packages' "Codename: $1" "Origin: $2" | sed -n 1p; }
  if [ -z "$(mirror bookworm-backports 'Debian Backports')" ]; then
    echo "deb $(mirror bookworm Debian) bookworm-backports main" | as_root tee /etc/apt/sources.list.d/ottla-backports.list >/dev/null
  fi
  kind/packages.sh --target-release bookworm-backports "$1"
}
