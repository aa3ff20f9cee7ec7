#!/bin/bash
# Starts a node of the Strimzi fixture. As with Strimzi, the volume is modified before Kafka locks it.
set -eu
mounted=/opt/kafka/custom-config config=/tmp/strimzi.properties
java=(java -cp '/opt/kafka/libs/*' -Dorg.slf4j.simpleLogger.showDateTime=true -Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss)
cat $mounted/server.config >$config
logs=$(sed -n 's/^metadata.log.dir=//p' $config)

[ -e "$logs/meta.properties" ] || "${java[@]}" kafka.tools.StorageTool format --config $config \
  --cluster-id "$(<$mounted/cluster.id)" --release-version "$(<$mounted/metadata.version)"
for found in /var/lib/kafka/data-*/"${logs##*/}"; do
  [ "$found" = "$logs" ] || rm -rf "$found/__cluster_metadata-0"
done
rm -f "$logs/__cluster_metadata-0/quorum-state"
exec "${java[@]}" kafka.Kafka $config
