#!/bin/sh
# Makes the archive anew: make.sh <absolute path of the milena binary>
set -e
cd "$(dirname "$0")"
milena=$1
work=$(mktemp -d)
"$milena" server.properties --override log.dirs="$work/logs" --override rsm.config.dir="$work/store" \
    --override listeners=PLAINTEXT://127.0.0.1:29191,CONTROLLER://127.0.0.1:29291 \
    --override controller.quorum.voters=1@127.0.0.1:29291 > "$work/log" 2>&1 &
node=$!
until grep -q 'Kafka Server started' "$work/log"; do sleep 1; done
run() { tool=$1; shift; "$milena" "$tool" --bootstrap-server 127.0.0.1:29191 "$@"; }

# Records 1 to 30 are only in the store, in three segments. The first five are deleted. Records 31 to 40 are only on the disk.
run topics --create --topic history --config remote.storage.enable=true --config local.retention.ms=1
for end in 10 20 30; do
    seq $((end - 9)) $end | run console-producer --topic history
    until [ "$(run get-offsets --topic history --time earliest-local)" = "history:0:$end" ]; do sleep 1; done
done
echo '{"version": 1, "partitions": [{"topic": "history", "partition": 0, "offset": 5}]}' > "$work/delete.json"
run delete-records --offset-json-file "$work/delete.json"
run configs --alter --topic history --delete-config local.retention.ms
seq 31 40 | run console-producer --topic history

# The share group has accepted jobs 1 to 10, and has not seen 11 to 15.
run topics --create --topic jobs
run configs --alter --group workers --add-config share.auto.offset.reset=earliest
seq 1 10 | run console-producer --topic jobs
run console-share-consumer --topic jobs --group workers --max-messages 10 > /dev/null
seq 11 15 | run console-producer --topic jobs

kill -9 $node
wait
tar --sort=name --owner=0 --group=0 --mtime=@1600000000 --sparse --exclude=reserve --exclude='*.deleted' \
    -C "$work" -cf - logs store | gzip -9n > killed.tar.gz
rm -r "$work"
