#!/bin/sh
# Makes the archive anew: make.sh <absolute path of the milena binary>
set -e
cd "$(dirname "$0")"
milena=$1
work=$(mktemp -d)
start() {
    name=$1 digit=$2
    shift 2
    "$milena" server.properties --override log.dirs="$work/$name" --override controller.quorum.voters="1@127.0.0.1:2929$digit" \
        --override listeners="PLAINTEXT://127.0.0.1:2919$digit,CONTROLLER://127.0.0.1:2929$digit" "$@" > "$work/$name.log" 2>&1 &
    until grep -q 'Kafka Server started' "$work/$name.log"; do sleep 1; done
}
start source 1
source=$!
start copy 2 --override schema.registry.listener=http://127.0.0.1:29392
copy=$!
run() { digit=$1 tool=$2; shift 2; "$milena" "$tool" --bootstrap-server "127.0.0.1:2919$digit" "$@"; }
registry() { path=$1; shift; curl -fsS -H 'Content-Type: application/json' "http://127.0.0.1:29392$path" "$@"; echo; }

# The mirror has copied records 1 to 10, and is still running.
run 1 topics --create --topic orders
seq 1 10 | run 1 console-producer --topic orders
echo bootstrap.servers=127.0.0.1:29191 > "$work/mirror.properties"
run 2 cluster-mirrors --mirror old --create --mirror-config "$work/mirror.properties"
run 2 cluster-mirrors --mirror old --start --topics orders
until [ "$(run 2 get-offsets --topic orders)" = orders:0:10 ]; do sleep 1; done

# The default context has the ids 1 to 5. Id 6 is deleted softly, and id 7 permanently.
while read -r subject body; do registry "/subjects/$subject/versions" -d "$body"; done < registrations.txt
registry /subjects/hidden/versions -d '{"schema": "\"int\""}'
registry /subjects/erased/versions -d '{"schema": "\"long\""}'
for path in hidden erased 'erased?permanent=true'; do registry "/subjects/$path" -X DELETE; done
registry '/schemas?deleted=true' > "$work/served.json"

# The record is an Event.Paid of generated code, with the id 1.
printf '\0\0\0\0\1\4\0\2\10\7\n' | run 2 console-producer --topic events

kill -9 "$source" "$copy"
wait
tar --sort=name --owner=0 --group=0 --mtime=@1600000000 --sparse --exclude=reserve --exclude='*.deleted' \
    -C "$work" -cf - source copy served.json | gzip -9n > killed.tar.gz
rm -r "$work"
