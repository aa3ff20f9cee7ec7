#!/bin/bash
# run.sh BROKER RESULTS [SUITE...]: runs Apache Kafka's integration tests with the binary BROKER as the cluster.
# BROKER=apache runs them on Apache's own brokers, as a control. SUITE is a name in suites/, or a file of that form.
# run.sh --check: compiles the harness, with javac's warnings as errors, and runs its own test. It needs neither root nor a broker.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/ottla/conformance

fetch_jars() { # KAFKA_VERSION
  local libs=$cache/libs-$1
  cmp -s "$here/pom.xml" "$libs/.from" && return
  rm -rf "$libs"
  "$here/../../kind/retry.sh" mvn -q -B -f "$here/pom.xml" -P"$1" dependency:copy-dependencies -DoutputDirectory="$libs"
  cp "$here/pom.xml" "$libs/.from"
}

compile() { # KAFKA_VERSION DIRECTORY: `runner` is always on the class path, and `ottla` replaces Apache's servers
  fetch_jars "$1"
  mkdir -p "$2/runner" "$2/ottla"
  find "$here/src" "$here/src-$1" "$here/stub" -name '*.java' -print0 |
    xargs -0 javac -J-XX:TieredStopAtLevel=1 --release 25 -proc:none -Xlint:all,-path,-classfile,-try -Werror -d "$2/runner" -cp "$cache/libs-$1/*"
  rm "$2/runner/kafka/server/KafkaBroker.class"
  mv "$2/runner/kafka" "$2/ottla/"
  cp -r "$here/src/META-INF" "$2/runner/"
}

isolated() { # COMMAND...: with only a loopback device, because Apache's tests listen on all addresses
  unshare --net --mount --uts bash -c 'ip link set lo up && hostname kafka-host && mount --bind "$0" /etc/hosts && exec "$@"' "$here/hosts" "$@"
}

launch() { # KAFKA_VERSION LANES DIRECTORY LIST [WRAPPER]
  local classes=$out/classes-$1
  (cd "$out/tmp" && "${5:-isolated}" java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx1200m -Xss4m \
    -javaagent:"$(echo "$cache/libs-$1"/byte-buddy-agent-*.jar)" \
    --add-opens java.base/java.lang=ALL-UNNAMED -Djava.net.preferIPv4Stack=true \
    -Djava.io.tmpdir="$out/tmp" -Dlog4j2.configurationFile="$here/log4j2.properties" -Dlanes="$2" -Dskip="$here/not-applicable.txt" \
    -cp "${BROKER:+$classes/ottla:}$classes/runner:$cache/libs-$1/*" harness.Main "$3" "$4") >>"$out/jvm.log" 2>&1 ||
    { echo "the tests of $4 ended early: see $out/jvm.log" >&2; exit 1; }
}

run_suite() { # LIST: a test that fails beside others runs once more alone, unless it is a known failure
  local directory version lanes
  directory=$out/$(basename "$1" .list)
  read -r version lanes < <(sed -n '1s/^# kafka=\(\S*\) lanes=\(\S*\)/\1 \2/p' "$1") ||
    { echo "$1 must start with a line such as '# kafka=4.4.0 lanes=1'" >&2; exit 2; }
  echo "running $(basename "$1" .list); results appear in $directory/results.tsv"
  [ -d "$out/classes-$version" ] || compile "$version" "$out/classes-$version"
  launch "$version" "$lanes" "$directory" "$1"
  python3 "$here/report.py" --unexplained "$directory" >"$directory/again.list"
  launch "$version" 1 "$directory/again" "$directory/again.list"
}

check_harness() {
  compile 4.4.0 "$out/classes-4.4.0"

  # BROKER turns on the changes to Apache's classes. The test starts no server, so it needs no network namespace.
  mkdir "$out/tmp"
  echo harness.SelfTest >"$out/self.list"
  (BROKER=unused launch 4.4.0 1 "$out" "$out/self.list" env) && [ "$(cut -f1 "$out/results.tsv")" = PASS ] ||
    { cat "$out/jvm.log" "$out/results.tsv" >&2; exit 1; }
}

if [ "${1:-}" = --check ]; then
  out=$(mktemp -d); trap 'rm -rf "$out"' EXIT
  check_harness
  exit
fi

[ $# -ge 2 ] || { echo "usage: run.sh BROKER RESULTS [SUITE...]" >&2; exit 2; }
if [ "$1" = apache ]; then unset BROKER; else BROKER=$(realpath -e "$1"); export BROKER; fi
out=$(realpath -m "$2")/$(date +%Y%m%d-%H%M%S); shift 2
read -ra suites <<<"${*//,/ }"
[ ${#suites[@]} != 0 ] || suites=(core clients tools)
lists=()
for suite in "${suites[@]}"; do
  [ -f "$suite" ] || [ -f "$here/suites/$suite.list" ] ||
    { echo "there is no suite '$suite'. Omit SUITE to run all, or choose from: core clients tools" >&2; exit 2; }
  lists+=("$([ -f "$suite" ] && realpath "$suite" || echo "$here/suites/$suite.list")")
done
isolated true || { echo "the conformance tests need root, to create a network namespace" >&2; exit 1; }

mkdir -p "$out/tmp"; trap 'rm -rf "$out/tmp"' EXIT
for list in "${lists[@]}"; do run_suite "$list"; done
python3 "$here/report.py" "$out"
