#!/bin/sh
# Makes the archive anew: make.sh <absolute path of the milena binary>
set -e
archive=$(cd "$(dirname "$0")" && pwd)/nodes.tar.gz
milena=$1
cd "$(mktemp -d)"
trap 'cat ./*.pid 2> /dev/null | xargs -r kill -KILL' EXIT
launch() {
    cat > "$1.properties" <<END
node.id=$1
process.roles=broker,controller
controller.quorum.voters=1@127.0.0.1:29491,2@127.0.0.1:29492,3@127.0.0.1:29493
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:2939$1,CONTROLLER://127.0.0.1:2949$1
log.dirs=node-$1
log.retention.ms=-1
log.index.size.max.bytes=1024
log.cleaner.enable=false
END
    "$milena" "$1.properties" > "$1.log" 2>&1 &
    echo $! > "$1.pid"
}
await() { until grep -qs 'Kafka Server started' "$1.log"; do sleep 1; done; }
start() { launch "$1"; await "$1"; }
stop() { kill "$(cat "$1.pid")"; wait "$(cat "$1.pid")" || true; rm "$1.pid" "$1.log"; }
run() { tool=$1; shift; "$milena" "$tool" --bootstrap-server 127.0.0.1:29391 "$@"; }
create() { topic=$1; shift; run topics --create --topic "$topic" --replica-assignment "$@"; }
# Each record gets its own batch, and has its value as its key.
put() { topic=$1; shift; for value; do echo "$value:$value" | run console-producer --topic "$topic" --reader-property parse.key=true --reader-property key.separator=:; done; }
shows() { until run topics --describe --topic "$1" | grep -q "$2"; do sleep 1; done; }
for node in 1 2 3; do launch $node; done
for node in 1 2 3; do await $node; done

create t 1:2:3 --config flush.messages=1 --config min.insync.replicas=2
create elected 3:2 --config cleanup.policy=compact
for topic in lost corrupt; do create $topic 1:3 --config segment.ms=1; done
for topic in t elected lost corrupt; do put $topic first second third; done

# Only node 3 has the record `passed`. It stays down, and an unclean election passes its log over.
stop 2
put elected passed
stop 3
start 2
until run leader-election --election-type unclean --topic elected --partition 0; do sleep 1; done
shows elected 'Leader: 2'
put elected fourth

# Node 1 loses the first record of one topic, and the operator declares it lost. In another topic, a scrub finds a corrupt batch.
shows t 'Isr: [12],[12]'
stop 1
rm node-1/lost-0/00000000000000000000.*
sed -i 's/second/secon#/' node-1/corrupt-0/00000000000000000001.log
start 1
shows lost 'Leader: 1'
run verify --topic lost --partition 0 --prefer 1 || true
grep 'of lost-0 are lost' 1.log
run verify --topic corrupt || true

# The replicas of `t` on the nodes 1 and 2 are witnesses, and node 1 leads.
shows t 'Isr: [12],[12]'
run leader-election --election-type preferred --topic t --partition 0
shows t 'Leader: 1'
put t fourth
sleep 2
ls node-1/t-0/milena-synced node-2/t-0/milena-synced

cat ./*.pid | xargs kill -STOP
cat ./*.pid | xargs kill -KILL
rm ./*.pid
# The reserve has a megabyte of random bytes, and a startup makes it again.
tar --exclude=reserve --owner=0 --group=0 --numeric-owner -czf "$archive" node-*
