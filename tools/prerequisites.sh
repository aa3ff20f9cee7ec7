#!/bin/bash
# prerequisites.sh build|check|docs|fuzz|engine|pgo|images|release|up|lint|test|parity: checks that this machine has what the make target needs.
# On Debian it installs what is missing. On other systems, or with OTTLA_INSTALL=0, it lists what to install and fails.
# Runs on macOS's bash 3.2, too.
set -eo pipefail
cd "$(dirname "$0")/.."
. tools/toolchains.sh
goal=${1:-}
missing=() packages=() installers=()

has() { local program; for program; do command -v "$program" >/dev/null || return; done; }
is_root() { [ "$(id -u)" = 0 ]; }
fail() { printf 'prerequisites: %s\n' "$@" >&2; exit 1; }

need() { # DESCRIPTION DEBIAN_PACKAGES CHECK...
  "${@:3}" >/dev/null 2>&1 && return
  missing+=("$1 (Debian: $2)") packages+=($2)
}

need_toolchain() { # DESCRIPTION INSTALLER CHECK...
  "${@:3}" >/dev/null 2>&1 && return
  missing+=("$1") installers+=("$2")
}

has_engine() { docker info || has docker dockerd iptables jq; }
has_compose() { docker compose version || has docker-compose; }
builds_kind() { [ "${OTTLA_KIND:-}" = build ] || { [ "${OTTLA_KIND:-}" != stock ] && ! has kind kubectl helm; }; }

for_rust() { # TOOLS CHECK
  need "a C compiler" "gcc libc6-dev" cc -E -include stdio.h -x c /dev/null
  need_toolchain "Rust $RUST_VERSION or newer, with $1: https://rustup.rs" install_rust "$2"
}

for_build() { for_rust cargo has_rust; }
for_check() { for_rust "cargo, clippy and rustfmt" has_rust_linters; }

for_docs() { has micromamba || for_build; } # to install mdBook

for_fuzz() { for_build; need "a C++ compiler" g++ has c++; } # for libFuzzer

for_load_generator() { # bench/ compiles librdkafka
  need "a C++ compiler and make" "g++ make" has c++ make
  need "OpenSSL's headers and pkg-config" "libssl-dev pkg-config" pkg-config --exists openssl
}

for_engine() { need "a running Docker engine" "docker.io runc containerd iptables jq$(docker_client)" has_engine; }
docker_client() { [ "$(os_release VERSION_CODENAME)" = bookworm ] || echo " docker-cli"; } # a separate package since Debian 13
for_dev() { need "BusyBox, and OpenBSD's netcat as nc.openbsd" "busybox netcat-openbsd" has busybox nc.openbsd; }
for_python() { need_toolchain "Python $PYTHON_VERSION, with venv: https://www.python.org/downloads/" install_python has_python; }
for_go() { need_toolchain "Go $GO_MINIMUM or newer: https://go.dev/doc/install" install_go has_go; }

for_kind() {
  for_engine
  if builds_kind && has apt-get; then
    need "debootstrap and jq, to build kind's node image" "debootstrap jq" has debootstrap jq
    return
  fi
  has kind || missing+=("kind: https://kind.sigs.k8s.io/docs/user/quick-start/")
  has kubectl || missing+=("kubectl: https://kubernetes.io/docs/tasks/tools/")
  has helm || missing+=("Helm 4: https://helm.sh/docs/intro/install/")
}

for_lint() { # includes what tests/setup.sh runs
  for_check
  for_load_generator
  for_go
  need "git" git has git
  for_python
  need_toolchain "JDK $JAVA_MINIMUM or newer: https://adoptium.net" install_jdk has_jdk
  need_toolchain "Maven $MAVEN_MINIMUM or newer: https://maven.apache.org/install.html" install_maven has_maven
  need_toolchain "Node.js $NODE_MINIMUM or newer, with npm: https://nodejs.org/en/download" install_node has_node
  need "flock" util-linux has flock
  need "ShellCheck" shellcheck has shellcheck
  has apt-get || has promtool || missing+=("promtool, which is part of Prometheus")
}

for_test() {
  for_lint
  for_kind
  need "kcat" kcat has kcat
  need "curl" curl has curl
  need "openssl" openssl has openssl
  need "Docker Compose" docker-compose has_compose
  need "chromium-headless-shell" chromium-headless-shell has chromium-headless-shell
  for_dev
  need "ip and iptables" "iproute2 iptables" has ip iptables
  need "mkfs.ext4" e2fsprogs has mkfs.ext4
  need "nsenter" util-linux has nsenter
  need "ps" procps has ps
}

for_parity() {
  for_lint
  need "strace" strace has strace
  need "mkfs.ext4" e2fsprogs has mkfs.ext4
  need "losetup and fsfreeze" "mount util-linux" has losetup fsfreeze
}

for_pgo() { # tools/pgo/llvm-profdata.sh finds or installs the rest
  for_build
  for_load_generator
  need "setpriv" util-linux has setpriv
}

for_images() {
  for_python
  for_engine
  [ "$(uname)" != Linux ] || { for_build; for_load_generator; }
}

for_release() { # all images are assembled here, so that they have the same broker
  for_images
  for_dev
}

for_up() {
  [ "$(uname)" != Linux ] || for_build # elsewhere the Dockerfile compiles
  for_kind
  if builds_kind && has apt-get; then for_go; fi
  need "kcat" kcat has kcat
}

# What no package can provide is checked before anything is installed.
check_privileges() {
  if [ "$goal" = test ]; then
    [ "$(uname)" = Linux ] || fail "the tests need Linux. Run them in a Linux VM, or run the Rust tests alone: cargo test"
    is_root || fail "the tests mount file systems and enter network namespaces, which needs root. Run them in a root shell (sudo -i)"
  elif [ "$goal" = parity ]; then
    [ "$(uname)" = Linux ] && is_root || fail "parity cases mount file systems and create cgroups. Run them on Linux, in a root shell (sudo -i)"
  elif [ "$goal" = pgo ] || [ "$goal" = release ]; then
    [ "$(uname)" = Linux ] || fail "the training of a release build needs Linux. Use a Linux VM, or: docker build --build-arg PROFILE=pgo ."
  elif [ "$goal" = up ] && ! is_root; then
    if builds_kind && has apt-get; then
      fail "kind, kubectl or helm is missing, and building them needs root. Install all three, or work in a root shell (sudo -i)"
    elif has docker && ! docker info >/dev/null 2>&1; then
      fail "cannot connect to Docker. Start it, and check that your user can run: docker info"
    fi
  fi
}

list_missing() { echo "prerequisites: $1" >&2; printf '  - %s\n' "${missing[@]}" >&2; }

case $goal in build | check | docs | fuzz | engine | pgo | images | release | up | lint | test | parity) ;; *) fail "usage: $0 build|check|docs|fuzz|engine|pgo|images|release|up|lint|test|parity" ;; esac
check_privileges
"for_$goal"
[ ${#missing[@]} != 0 ] || exit 0
if [ "${OTTLA_INSTALL:-1}" = 0 ] || ! is_debian || ! { is_root || has sudo; }; then
  list_missing "install the following, then run the command again:"
  exit 1
fi
list_missing "installing:"
kind/packages.sh ca-certificates "${packages[@]}"
for installer in "${installers[@]}"; do "$installer"; done
OTTLA_INSTALL=0 exec tools/prerequisites.sh "$goal"
