#!/bin/bash
# Installs OpenSSL's headers on Debian, for the TLS of librdkafka in bench/. Broker and operator do not need them.
set -euo pipefail
pkg-config --exists openssl 2>/dev/null || ! command -v apt-get >/dev/null || "$(dirname "$0")/../kind/packages.sh" libssl-dev pkg-config
