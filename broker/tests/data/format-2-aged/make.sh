#!/bin/sh
# Makes the archives anew: make.sh <absolute path of the milena binary>. Needs python3.
set -e
cd "$(dirname "$0")"
milena=$1
work=$(mktemp -d)
trap 'cat "$work"/*.pid 2> /dev/null | xargs -r kill -9; rm -r "$work"' EXIT
start() {
    "$milena" --override "node.id=$1" --override "log.dirs=$work/node-$1" --override controller.listener.names=CONTROLLER \
        --override "listeners=PLAINTEXT://127.0.0.1:2939$1,CONTROLLER://127.0.0.1:2949$1" \
        --override controller.quorum.voters=1@127.0.0.1:29491,2@127.0.0.1:29492,3@127.0.0.1:29493 \
        --override log.retention.ms=-1 --override log.cleaner.backoff.ms=100 > "$work/$1.log" 2>&1 &
    echo $! > "$work/$1.pid"
}
started() { until grep -qs 'Kafka Server started' "$work/$1.log"; do sleep 0.2; done; }
end() { pid=$(cat "$work/$2.pid"); rm "$work/$2.pid"; kill "$1" "$pid"; wait "$pid" || true; rm "$work/$2.log"; }
tool() { "$milena" "$@" --bootstrap-server 127.0.0.1:29391; }
# Each key:value is a batch of its own.
put() {
    topic=$1; shift
    for record; do echo "$record" | tool console-producer --topic "$topic" --property parse.key=true --property key.separator=:; done
}
move() {
    echo '{"version":1,"partitions":[{"topic":"'"$1"'","partition":0,"replicas":['"$2"']}]}' > "$work/move.json"
    tool reassign-partitions --execute --additional --reassignment-json-file "$work/move.json"
}
# Replaces a log of node 1 by one as another cluster leaves it: the same batches, in this leader epoch and at these offsets.
rewrite() {
    # shellcheck disable=SC2086 # a list of offsets
    python3 - "$work/node-1/$1-0" "$2" $3 <<'END'
import os, struct, sys
os.chdir(sys.argv[1])
log = open("00000000000000000000.log", "rb").read()
for name in os.listdir():
    os.remove(name)
base = 0
for offset in map(int, sys.argv[3:]):
    size = 12 + struct.unpack(">i", log[8:12])[0]
    base = offset if offset - base >= 2**31 else base
    with open("%020d.log" % base, "ab") as segment:
        segment.write(struct.pack(">qii", offset, size - 12, int(sys.argv[2])) + log[16:size])
    log = log[size:]
END
}

for id in 1 2 3; do start $id; done
for id in 1 2 3; do started $id; done
tool topics --create --topic copied --replica-assignment 1
put copied a:1 b:2
for id in 2 3; do
    tool topics --create --topic gaps-$id --replica-assignment 1 --config cleanup.policy=compact --config segment.ms=1 \
        --config min.cleanable.dirty.ratio=0
    put gaps-$id a:1 b:old b:2 c:old c:3 d:4
    until grep -q "^gaps-$id 0 5" "$work/node-1/cleaner-offset-checkpoint"; do sleep 0.2; done
    for topic in wide-compact-$id wide-delete-$id far-compact-$id far-delete-$id; do
        tool topics --create --topic "$topic" --replica-assignment 1 --config cleanup.policy=compact
        put "$topic" a:1 b:2 c:3
    done
done

end -TERM 1
rewrite copied 12 "0 1"
for id in 2 3; do
    for policy in compact delete; do
        rewrite wide-$policy-$id 0 "0 2147483650 2147483651"
        rewrite far-$policy-$id 0 "0 10737418240 10737418241"
    done
done
start 1
started 1
put copied c:3
move copied 1,2
for id in 2 3; do
    for topic in gaps-$id wide-delete-$id far-delete-$id; do
        tool configs --alter --topic "$topic" --add-config cleanup.policy=delete
    done
    tool configs --alter --topic gaps-$id --delete-config segment.ms
    for topic in gaps-$id wide-compact-$id wide-delete-$id far-compact-$id far-delete-$id; do
        move "$topic" $id
        while [ -e "$work/node-1/$topic-0" ]; do sleep 0.2; done
    done
    put wide-compact-$id d:4
    put wide-delete-$id d:4
done

end -KILL 3
end -TERM 2
end -TERM 1
for id in 1 2 3; do
    tar --sort=name --owner=0 --group=0 --mtime=@1600000000 --sparse --exclude=reserve --exclude='*.deleted' --exclude='*-0.*-delete' \
        -C "$work/node-$id" -cf - . | gzip -9n > node-$id.tar.gz
done
