# Starts two brokers as guides do, and stops one after the other.
# shellcheck shell=bash
exec 3>&1 1>&2
bin/zookeeper-server-start.sh -daemon config/zookeeper.properties | grep 'find each other through'
for id in 1 2; do
    printf '%s\n' broker.id=$id listeners=PLAINTEXT://localhost:909$id log.dirs=/tmp/$id >config/$id.properties
    bin/kafka-server-start.sh config/$id.properties &
    process[id]=$!
    cub kafka-ready -b localhost:909$id 1 120
done
kafka-server-stop --process-role=controller && exit 1
(cd / && kafka-server-stop.sh --node-id=2)
wait "${process[2]}" || echo "2 ended with $?" >&3
nc -z localhost 9091 && echo "1 serves" >&3
milena server-stop
wait "${process[1]}" || echo "1 ended with $?" >&3
zookeeper-server-stop
