#!/bin/bash
# Starts a node as the usual Kafka images do: docs/containers.md. The broker becomes this process, so signals reach it.
set -u
# shellcheck source=docker/environment.sh
. /usr/lib/ottla/environment.sh

reached() { # HOST:PORT, as this container reaches it
  case ${1%:*} in '' | 0.0.0.0 | '[::]') echo "127.0.0.1:${1##*:}" ;; *) echo "$1" ;; esac
}

open_listener() { # the address of the first listener for clients without TLS and SASL
  local listeners listener name
  listeners=$(setting listeners)
  for listener in $(tr , ' ' <<<"${listeners:-PLAINTEXT://:9092}"); do
    name=${listener%%://*}
    [[ ,$(setting controller.listener.names),CONTROLLER, != *,$name,* ]] || continue
    [[ ,$(setting listener.security.protocol.map | tr -d ' '),PLAINTEXT:PLAINTEXT, == *,$name:PLAINTEXT,* ]] || continue
    reached "${listener#*://}"
    return
  done
}

create_topics() { # NAME:PARTITIONS:REPLICAS[:POLICY], separated by commas
  local topic name partitions replicas policy
  for topic in ${topics//,/ }; do
    IFS=: read -r name partitions replicas policy <<<"$topic"
    for _ in {1..60}; do # other nodes may still be starting
      kafka-topics --bootstrap-server "$(open_listener)" --create --if-not-exists --topic "$name" \
        ${partitions:+--partitions "$partitions"} ${replicas:+--replication-factor "$replicas"} \
        ${policy:+--config "cleanup.policy=$policy"} && continue 2
      sleep 1
    done
    say "KAFKA_CREATE_TOPICS: failed to create topic $topic"
  done
}

once_ready() {
  local probes id
  probes=$(setting ottla.http.listener) id=$(setting node.id)
  until wget -q -Y off -O /dev/null "http://$(reached "${probes:-:9404}")/readyz" 2>/dev/null; do
    if [ "$SECONDS" -lt 10 ]; then sleep 0.05; else sleep 1; fi
  done
  create_topics
  id=${id:-${KAFKA_BROKER_ID:-1}}
  # Testcontainers and scripts wait for one of these.
  echo "ottla-dev: ready"
  echo "ottla-dev: in Kafka's words: [KafkaServer id=$id] started; Kafka Server started; Transitioning from RECOVERY to RUNNING"
}

# Testcontainers formats the directories before `launch`, with an id of its own choice.
[ "${0##*/}" != launch ] || [ ! -e "${KAFKA_LOG_DIRS:-}/meta.properties" ] || unset CLUSTER_ID
topics=${KAFKA_CREATE_TOPICS:-}
unset KAFKA_CREATE_TOPICS
once_ready &
exec ottla-broker ${file:+"$file"} "$@"
