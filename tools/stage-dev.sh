#!/bin/bash
# stage-dev.sh DIR BROKER: lays out in DIR the image ottla-dev. It is the broker's image with a shell, and with the paths of the usual Kafka images.
# Takes bash, busybox and OpenBSD's nc from this machine.
set -euo pipefail
umask 022
dir=$1 tools=$(dirname "$0")
bash=$(command -v bash) busybox=$(command -v busybox) nc=$(command -v nc.openbsd)

"$tools/stage-image.sh" "$dir" "$2" "$bash" "$busybox" "$nc"
install -m 755 "$tools/../docker/ottla-dev.sh" "$dir/usr/bin/ottla-dev"
install -D -m 644 "$tools/../docker/environment.sh" "$dir/usr/lib/ottla/environment.sh"
install -D -m 644 "$tools/../docker/server.properties" "$dir/opt/kafka/config/server.properties"
cd "$dir"

ln -s usr/bin bin
ln -s bash usr/bin/sh
ln -s nc.openbsd usr/bin/nc
for name in $("$busybox" --list); do
  [ -e "usr/bin/$name" ] || [ -L "usr/bin/$name" ] || ln -s busybox "usr/bin/$name"
done
printf '%s\n' root:x:0:0::/tmp:/bin/bash kafka:x:1000:1000::/tmp:/bin/bash >>etc/passwd
printf '%s\n' root:x:0: kafka:x:1000: >>etc/group

# A new volume gets the mode of the directory that it hides, and the container may run as any user.
install -d -m 1777 var/lib/kafka/data bitnami{,/kafka{,/data}} kafka tmp/{kraft-combined-logs,kafka-logs}
install -d usr/sbin opt/bitnami etc/kafka/docker
ln -s /opt/kafka opt/bitnami/kafka

# Testcontainers edits `configure` and `ensure`, has the first format the directories, and then calls `launch`.
install -d -m 777 etc/confluent/docker
chmod 755 etc/confluent
printf '%s\n' '#!/bin/bash' '. /usr/lib/ottla/environment.sh' >etc/confluent/docker/configure
touch etc/confluent/docker/{bash-config,ensure} etc/kafka/kafka.properties
chmod 777 etc/confluent/docker/{configure,ensure}
for start in etc/kafka/docker/run etc/confluent/docker/{run,launch}; do ln -s /usr/bin/ottla-dev "$start"; done
