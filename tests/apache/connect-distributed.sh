#!/bin/bash
# Stands in for the script in the apache/kafka image, which Maven does not have. Both keep the file connectors off the class path.
set -eu
mkdir -p "${LOG_DIR:-/opt/kafka/logs}"
jars=$(find /opt/kafka/libs -name '*.jar' ! -name 'connect-file-*' | tr '\n' :)
exec java $KAFKA_HEAP_OPTS $KAFKA_LOG4J_OPTS ${KAFKA_OPTS:-} -cp "${jars%:}" org.apache.kafka.connect.cli.ConnectDistributed "$@"
