# Finds the compilers and runtimes, and installs them on Debian. Sourced from the repository's root.

RUST_VERSION=$(sed -n 's/^channel = "\(.*\)"/\1/p' rust-toolchain.toml)
PYTHON_VERSION=3.14 # as in .python-version. The tests need lz4, which has no wheel for 3.15.
JAVA_MINIMUM=25
NODE_MINIMUM=26
GO_MINIMUM=1.27 GO_INSTALLED=1.27.5
MAVEN_MINIMUM=3.10 MAVEN_INSTALLED=3.10.3
go_root=${XDG_CACHE_HOME:-$HOME/.cache}/ottla/go
runtimes=${XDG_CACHE_HOME:-$HOME/.cache}/ottla/runtimes # where the machine's are missing or too old
export PATH=$go_root/bin:$runtimes/bin:$PATH:${CARGO_HOME:-$HOME/.cargo}/bin:/usr/local/go/bin:/usr/sbin:/sbin

os_release() { (. /etc/os-release && echo "${!1:-}") 2>/dev/null; }
is_debian() { [ "$(os_release ID)" = debian ]; }
as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }
at_least() { [ -n "$2" ] && [ "$(printf '%s\n' "$1" "$2" | sort -t. -k1,1n -k2,2n -k3,3n | head -1)" = "$1" ]; }

go_version() { GOTOOLCHAIN=local go env GOVERSION 2>/dev/null | sed 's/^go//'; }
has_go() { at_least "$GO_MINIMUM" "$(go_version)"; }

has_jdk() { at_least "$JAVA_MINIMUM" "$(javac -version 2>&1 | awk '$1 == "javac" {print $2}')"; }
has_maven() { at_least "$MAVEN_MINIMUM" "$(mvn -B --version | awk '$1 " " $2 == "Apache Maven" {print $3}')"; }
has_node() { at_least "$NODE_MINIMUM" "$(node --version | sed 's/^v//')" && command -v npm; }

has_python() { # the scripts also run on a newer one, but the tests' virtual environment does not
  at_least "$PYTHON_VERSION" "$(python3 --version | cut -d' ' -f2)" && "python$PYTHON_VERSION" -c 'import ensurepip, venv'
}

has_rust() {
  local -x RUSTUP_AUTO_INSTALL=0
  at_least "$RUST_VERSION" "$(rustc --version | cut -d' ' -f2)" && cargo --version
}

has_rust_linters() { has_rust && cargo clippy --version && cargo fmt --version; }

# Each Rust release adds lints, so only the pinned one decides. A distribution's own Rust ignores the pin.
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

link_programs() { mkdir -p "$runtimes/bin" && ln -sf "$@" "$runtimes/bin/"; } # not whole directories: their openssl would hide the machine's

install_runtime() { # PACKAGE VERSION: from conda-forge, because Debian's is too old
  command -v micromamba >/dev/null ||
    { echo "prerequisites: Debian has no $1 $2. Install it yourself, or install micromamba and run the command again." >&2; return 1; }
  rm -rf "${runtimes:?}/$1"
  from_conda_forge "$1=$2" "$runtimes/$1"
}

install_python() { install_runtime python "$PYTHON_VERSION" && link_programs "$runtimes"/python/bin/python{3,"$PYTHON_VERSION"}; }
install_node() { install_runtime nodejs "$NODE_MINIMUM" && link_programs "$runtimes"/nodejs/bin/{node,npm}; }

install_jdk() {
  local home=$runtimes/openjdk/lib/jvm
  install_runtime openjdk "$JAVA_MINIMUM"

  # Debian's truststore also has the machine's own CAs, such as a proxy's. Its JRE creates that file.
  kind/packages.sh default-jre-headless
  ln -sf /etc/ssl/certs/java/cacerts "$home/lib/security/cacerts"
  link_programs "$home"/bin/*
}

install_maven() { # an older Maven downloads it
  command -v mvn >/dev/null || kind/packages.sh maven
  kind/retry.sh mvn -q -B dependency:copy -Dartifact="org.apache.maven:apache-maven:$MAVEN_INSTALLED:tar.gz:bin" -DoutputDirectory="$runtimes"
  tar -xf "$runtimes/apache-maven-$MAVEN_INSTALLED-bin.tar.gz" -C "$runtimes"
  link_programs "$runtimes/apache-maven-$MAVEN_INSTALLED/bin/mvn"
}

install_rustup() {
  if [ "$(os_release VERSION_CODENAME)" != bookworm ]; then
    kind/packages.sh rustup
  else # Debian 12 has no such package
    kind/packages.sh curl
    curl --proto '=https' --fail --silent --show-error --retry 3 https://sh.rustup.rs | sh -s -- -y --no-modify-path --default-toolchain none
    link_programs "${CARGO_HOME:-$HOME/.cargo}"/bin/* # ahead of Debian's older Rust
  fi
}

install_rust() {
  command -v rustup >/dev/null || install_rustup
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
