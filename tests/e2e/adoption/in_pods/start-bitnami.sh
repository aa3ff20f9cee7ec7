#!/bin/bash
# Starts a node of the Bitnami fixture. With the argument `prepare`, it writes the node's configuration file instead.
set -eu
home=/opt/bitnami/kafka
config=$home/config/server.properties secrets=$home/config/secrets
java=(java -cp "$home/libs/*" -Dorg.slf4j.simpleLogger.showDateTime=true -Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss)

if [ "${1:-}" = prepare ]; then
  sed -e "s/advertised-address-placeholder/$HOSTNAME.$DOMAIN/g" \
    -e "s/interbroker-password-placeholder/$(<$secrets/inter-broker-password)/g" \
    -e "s/controller-password-placeholder/$(<$secrets/controller-password)/g" \
    -e "s/password-placeholder-0/$(<$secrets/client-passwords)/g" \
    -e "\$a node.id=${HOSTNAME##*-}" /configmaps/server.properties >/config/server.properties
  echo "$VOTERS" >/shared/initial-controllers.txt
  exit
fi

if [ ! -e /bitnami/kafka/data/meta.properties ]; then
  user="[name=$KAFKA_CLIENT_USERS,password=$(<"$KAFKA_CLIENT_PASSWORDS_FILE")]"
  "${java[@]}" kafka.tools.StorageTool format --config $config --cluster-id "$KAFKA_KRAFT_CLUSTER_ID" --feature kraft.version=1 \
    --initial-controllers "$(<"$KAFKA_INITIAL_CONTROLLERS_FILE")" --add-scram="SCRAM-SHA-"{256,512}"=$user"
fi
exec "${java[@]}" kafka.Kafka $config
