#!/bin/sh
# Makes the archive anew: make.sh <absolute path of the milena binary>
set -e
archive=$(cd "$(dirname "$0")" && pwd)/nodes.tar.gz
milena=$1
cd "$(mktemp -d)"
launch() {
    cat > "$1.properties" <<EOF
node.id=$1
process.roles=broker,controller
controller.quorum.voters=1@127.0.0.1:29291,2@127.0.0.1:29292,3@127.0.0.1:29293
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:2919$1,CONTROLLER://127.0.0.1:2929$1
log.dirs=node-$1
metadata.log.dir=node-$1-metadata
EOF
    "$milena" "$1.properties" > "$1.log" 2>&1 &
    echo $! > "$1.pid"
}
await() { until grep -q 'Kafka Server started' "$1.log"; do sleep 1; done; }
run() { tool=$1; shift; "$milena" "$tool" --bootstrap-server 127.0.0.1:29191 "$@"; }
for node in 1 2 3; do launch $node; done
for node in 1 2 3; do await $node; done

# Node 3 gets new disks.
kill "$(cat 3.pid)"
wait "$(cat 3.pid)" || true
rm -r node-3 node-3-metadata 3.log
launch 3
await 3

# The topic has the records 1 to 10, and its replicas have been compared.
run topics --create --topic t --replication-factor 3
seq 1 10 | run console-producer --topic t
sleep 2
run verify

cat ./*.pid | xargs kill -STOP
cat ./*.pid | xargs kill -KILL
# The reserve has a megabyte of random bytes, and a startup makes it again.
tar --exclude=reserve --owner=0 --group=0 --numeric-owner -czf "$archive" node-*
