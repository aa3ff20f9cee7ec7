# shellcheck shell=bash
# Turns what the usual Kafka images take from variables and mounts into settings of ottla-broker: docs/containers.md. Sourced.
# Afterwards `file` names a mounted server.properties, or is empty.

say() { echo "ottla-dev: $*" >&2; }

setting() { # KEY: its value in the environment, or else in the file
  local variable=KAFKA_${1//./_}
  variable=${variable^^}
  if [ -n "${!variable:-}" ]; then
    echo "${!variable}"
  elif [ -n "$file" ]; then
    sed -n "s/\r\$//; s/^ *${1//./\\.} *[=:] *//p" "$file" | tail -1
  fi
}

find_file() {
  for file in {/mnt/shared,/bitnami/kafka}/config/server.properties ''; do
    [ ! -f "$file" ] || break
  done
}

take_bitnamis_names() {
  local name
  for name in "${!KAFKA_CFG_@}"; do
    export "KAFKA_${name#KAFKA_CFG_}=${!name}"
    unset "$name"
  done
  # That image advertises the container's name, not localhost.
  [ -z "${ALLOW_PLAINTEXT_LISTENER:-}" ] || [ -n "$(setting listeners)$(setting advertised.listeners)" ] ||
    export KAFKA_LISTENERS=PLAINTEXT://:9092
}

ask_commands() { # wurstmeister's: each answer is the default of a variable, and replaces _{ITS_COMMAND} in all others
  local pair command answer name
  for pair in HOSTNAME:ADVERTISED_HOST_NAME PORT:ADVERTISED_PORT BROKER_ID:BROKER_ID RACK:BROKER_RACK; do
    command=${pair%:*}_COMMAND name=KAFKA_${pair#*:}
    [ -n "${!command:-}" ] || continue
    answer=$(bash -c "${!command}") && [ -n "$answer" ] || { say "$command failed or printed nothing: ${!command}"; exit 1; }
    export "$name=${!name:-$answer}"
    for name in "${!KAFKA_@}"; do export "$name=${!name//"_{$command}"/"$answer"}"; done
  done
}

derive_listeners() {
  local port=9092 advertised
  # A Kubernetes service or a link called kafka leaves KAFKA_PORT=tcp://….
  [[ ${KAFKA_PORT:-} =~ ^[0-9]+$ ]] && port=$KAFKA_PORT
  if [ -z "$(setting advertised.listeners)" ] && [ -n "${KAFKA_ADVERTISED_HOST_NAME:-}" ]; then
    export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://$KAFKA_ADVERTISED_HOST_NAME:${KAFKA_ADVERTISED_PORT:-$port}
    [ -n "$(setting listeners)" ] || export KAFKA_LISTENERS=PLAINTEXT://:$port
  fi
  unset KAFKA_PORT KAFKA_ADVERTISED_HOST_NAME KAFKA_ADVERTISED_PORT
  advertised=$(setting advertised.listeners)
  if [ -z "$(setting listeners)" ] && [ -n "$advertised" ]; then
    # shellcheck disable=SC2001 # the shell's own patterns cannot stop at a comma
    KAFKA_LISTENERS=$(sed 's|://[^,]*:|://:|g' <<<"$advertised")
    export KAFKA_LISTENERS
  fi
}

leave_zookeeper_out() {
  [ -n "${!KAFKA_ZOOKEEPER_*}" ] || return 0
  unset "${!KAFKA_ZOOKEEPER_@}"
  [ -n "$(setting process.roles)" ] ||
    say "ZooKeeper is not supported, so this node starts as a single-node cluster. For several nodes, set KAFKA_PROCESS_ROLES and KAFKA_CONTROLLER_QUORUM_VOTERS"
}

read_secrets() { # Apache's and Confluent's variables name files in one directory
  local secrets=/etc/kafka/secrets name password
  for name in KAFKA_SSL_{KEYSTORE,TRUSTSTORE}_FILENAME; do
    [ -z "${!name:-}" ] || export "${name%FILENAME}LOCATION=$secrets/${!name}"
    unset "$name"
  done
  for name in KAFKA_SSL_{KEY,KEYSTORE,TRUSTSTORE}_CREDENTIALS; do
    [ -n "${!name:-}" ] || continue
    password=$(cat "$secrets/${!name}") || { say "$name names a file that cannot be read"; exit 1; }
    export "${name%CREDENTIALS}PASSWORD=$password"
    unset "$name"
  done
}

choose_directory() { # the first that lies in a volume
  local pair
  [ -z "$(setting log.dirs)$(setting log.dir)" ] || return 0
  export KAFKA_LOG_DIRS=/var/lib/kafka/data
  for pair in /var/lib/kafka/data: /bitnami/kafka/data: /bitnami/kafka:/data /bitnami:/kafka/data /kafka:/kafka-logs \
    /tmp/kraft-combined-logs: /tmp/kafka-logs: /data:/data; do
    if cut -d' ' -f2 /proc/mounts | grep -qxF "${pair%:*}"; then
      KAFKA_LOG_DIRS=${pair/:/}
      break
    fi
  done
}

assume_cluster_id() { # new nodes that name none must agree on one; a formatted directory keeps its own
  local directories
  directories=$(setting log.dirs)
  directories=${directories:-$(setting log.dir)}
  [ -n "${CLUSTER_ID:-}${KAFKA_CLUSTER_ID:-}${KAFKA_KRAFT_CLUSTER_ID:-}" ] || [ -e "${directories%%,*}/meta.properties" ] ||
    export CLUSTER_ID=T3R0bGEgb24gYSBkZXNrIQ
}

# A missing safeguard is then a warning, not an error: docs/reference/dev-image.md.
export OTTLA_CONTAINER=dev

find_file
take_bitnamis_names
ask_commands
derive_listeners
leave_zookeeper_out
read_secrets
choose_directory
assume_cluster_id
