#!/bin/sh
# Makes the archives anew: make.sh <milena binary> <class path with Kafka's Java client>
set -e
cd "$(dirname "$0")"
work=$(mktemp -d)
for id in 1 2 3; do
    "$1" --override node.id=$id --override "log.dirs=$work/node-$id" --override controller.listener.names=CONTROLLER \
        --override listeners=PLAINTEXT://127.0.0.1:2919$id,CONTROLLER://127.0.0.1:2929$id \
        --override controller.quorum.voters=1@127.0.0.1:29291,2@127.0.0.1:29292,3@127.0.0.1:29293 \
        --override offsets.topic.num.partitions=3 --override transaction.state.log.num.partitions=3 > "$work/$id.log" 2>&1 &
    nodes="$nodes $!"
done
sleep 5
java -cp "$2" ../format-1/Write.java 127.0.0.1:29191
# shellcheck disable=SC2086 # a list
kill $nodes
wait
for id in 1 2 3; do
    tar --sort=name --owner=0 --group=0 --mtime=@1600000000 --exclude=reserve --exclude='*.deleted' \
        -C "$work/node-$id" -cf - . | gzip -9n > node-$id.tar.gz
done
rm -r "$work"
